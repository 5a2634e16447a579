"""Examines any deployment, also one that Redkeep did not create. Start reading at ``discovery.py``."""
