"""Recovers data from the disk of a lost or compromised host. Nothing on that disk is executed or modified.

That host is the *old host*, and its disk is the *old disk*. The *source* is what the user gives on the command line: a
directory, device or image with the old disk, or a *bundle* (the files that ``rescue extract`` has copied).

``open_disk`` in ``disk/source.py`` turns a source into a ``Tree``. All reads go through that tree.
"""
