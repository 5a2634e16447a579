"""``redkeep size``: finds types of cloud hosts that fit the data and the load. Start reading at ``size.py``.

``shapes.py`` describes the data, ``measuring.py`` measures a sample of it, and ``layouts.py`` compares the result with
the host types of ``catalogue.py``.
"""
