"""Where the servers' data files belong."""
