"""Pure functions that compute what to change. They do no I/O.

``compose.py`` builds the desired state (``desired.py``) from the deployment file. ``planner.py`` compares it with an
observation, and collects the steps that the other modules plan.
"""
