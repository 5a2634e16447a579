"""``redkeep watch``: tries writes all the time, sends alerts when they fail, and records incidents.

In this package, "the watch" is the running ``redkeep watch`` process. Start reading at ``monitor.py``, its main loop.
The loop gets outages from ``probes/probe.py``, groups them into incidents with ``alerts/incidents.py``, stores them with
``history/store.py``, and hands them to ``alerts/announcer.py``. The texts of ``alerts/texts.py``, with the advice of
``health/nextstep.py``, wait in ``outbox.py``, and are sent by ``notify.py``.
"""
