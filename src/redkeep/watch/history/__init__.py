"""What the watch has recorded, and ``redkeep history``."""
