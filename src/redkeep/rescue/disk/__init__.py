"""Access to the old disk: partitions, file systems, and a read-only file tree over them."""
