"""Turns faults into incidents, and incidents into messages. ``alerts/`` has the alerts that the hosts send."""
