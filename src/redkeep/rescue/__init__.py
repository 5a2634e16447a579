"""Recovers data from the disk of a lost or compromised server. Nothing on that old disk is executed or modified.

``open_disk`` in ``disk/source.py`` provides a ``Tree`` for a directory, device or image. All reads go through it.
"""
