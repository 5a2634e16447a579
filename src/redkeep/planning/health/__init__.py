"""The conditions of health, as pure functions of an observation. ``run/health/assess.py`` observes, and joins them."""
