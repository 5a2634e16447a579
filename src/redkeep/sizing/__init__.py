"""``redkeep size``: finds server types that fit the data and the load. Start reading at ``size.py``.

``shapes.py`` describes the data, ``measuring.py`` measures a sample of it, and ``layouts.py`` matches the result
against the server types of ``catalogue.py``.
"""
