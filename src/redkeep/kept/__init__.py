"""``redkeep kept``: lists, compares, restores and dismisses the files that hosts kept before a server replaced them.

Start at ``records.py`` (list, dismiss) and ``recovery.py`` (show, restore). ``hosts/keptcopies.py`` reads the records.
"""
