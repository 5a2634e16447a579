"""Decides what a migration does next, without I/O.

``record.py`` reads what is stored, and ``facts.py`` adds what is observed. ``states.py`` derives one state from both.
``next.py`` has the steps for each state and request, and ``texts.py`` says them to users.
"""
