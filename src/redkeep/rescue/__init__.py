"""Reads the disk of a dead or compromised server. Nothing on the disk is executed or modified.

``open_disk`` in ``disk/source.py`` provides a ``Tree`` for a directory, device or image. All reads go through it.
"""
