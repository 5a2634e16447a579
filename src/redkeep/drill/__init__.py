"""``redkeep drill`` and ``redkeep demo``: cause a fault, undo it, and measure its effect on clients.

Start reading at ``drill.py``.
"""
