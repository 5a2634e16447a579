"""Failovers: their timeouts, those that have happened, what survives a loss, and what ends an outage."""
