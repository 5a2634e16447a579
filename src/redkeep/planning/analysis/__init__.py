"""Facts derived from what servers report, for use by doctor rules and repairs. Pure."""
