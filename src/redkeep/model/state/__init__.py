"""The formats of what Redkeep stores. ``state/`` reads and writes the records."""
