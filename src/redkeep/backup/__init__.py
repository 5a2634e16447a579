"""``redkeep backup`` and ``redkeep restore``: save snapshots to an encrypted store, and restore them.

``backup/main.sh`` does the work on the hosts, and ``hosts.py`` installs and calls it. ``backups.py`` determines which
backups are complete and verified. ``chain.sh`` and ``chains.py`` add point-in-time restore.
"""
