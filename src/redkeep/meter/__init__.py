"""Clients that write continuously, and measure outages and lost writes. ``run/measure.py`` points them at a deployment."""
