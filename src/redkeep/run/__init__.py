"""Connects to a deployment, observes it, and runs the steps of a plan. Start reading at ``converge.py``."""
