"""Moves hash slots and their keys from one primary (the source) to another (the target).

Start reading at ``run/steps/slots.py``, which chooses between ``atomic.py`` and ``windows.py`` (key by key).
"""
