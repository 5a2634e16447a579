"""Access to a victim's disk: partitions, file systems, and a read-only file tree over them."""
