"""The copies of a shard's data: which is newer, where their histories fork, and the files that a host has kept."""
