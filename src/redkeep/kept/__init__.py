"""``redkeep kept``: lists, compares, restores and dismisses the files that hosts kept before a server replaced them.

Start at ``records.py`` (list, dismiss) and ``recovery.py`` (show, restore). ``hosts/facts/keptcopies.py`` reads the records.
"""
