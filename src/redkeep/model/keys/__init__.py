"""Names of keys: their patterns, and sums by pattern."""
