"""Which copy of a shard has the newest data, and which servers wait for it."""
