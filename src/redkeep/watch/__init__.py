"""``redkeep watch``: probes writes, sends alerts when they fail, and records incidents.

monitor.py     the main loop
probe.py       tests whether a shard accepts writes and has a replica in sync
incidents.py   groups faults into incidents, and decides when to alert. Pure
texts.py       incidents as text. Pure
notify.py      sends a text through Apprise
history.py     incidents in SQLite, for redkeep history
service.py     the systemd unit
"""
