"""Conclusions from what servers report, mostly for doctor rules and repairs. Pure."""
