"""The conditions of health, as pure functions of an observation. ``run/health.py`` observes, and joins them."""
