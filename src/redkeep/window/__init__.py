"""The key ``updates``: the hosts install fixes in a window, one at a time, without the operator's computer.

``hostscripts/window.sh`` starts ``main.py`` each minute of an open window. ``round.py`` exchanges notices with the other
hosts (``board.py``), and votes. ``turn.py`` does this host's work, through ``ownnodes.py``, with what ``ownhost.py``
and ``nodes.py`` see. ``backup.py`` and ``outage.py`` surround the stop of a primary that has no failover.
``memory.py`` is what survives a run, and ``reports.py`` tells the owner. The decisions are in ``planning/window/``
and ``planning/restarts/stopping/``.
"""
