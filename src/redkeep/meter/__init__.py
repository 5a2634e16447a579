"""Clients that write continuously, and measure outages and lost writes. ``run/measure.py`` runs them on a deployment."""
