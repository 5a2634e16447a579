"""Builds the files of ``rescue plan``. ``facts.py`` reads the old disk. ``deployments.py`` and ``instructions.py`` turn
those facts into deployment files and REBUILD.md.
"""
