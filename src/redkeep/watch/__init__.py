"""``redkeep watch``: probes writes, sends alerts when they fail, and records incidents.

Start reading at ``monitor.py``, the main loop. It gets faults from ``probe.py``, groups them with ``incidents.py``,
stores them with ``history.py``, and sends the texts of ``texts.py`` through ``notify.py``.
"""
