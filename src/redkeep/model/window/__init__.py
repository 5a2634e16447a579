"""The update window: its hours, its pauses, its last round, and the updater that a host has by itself."""
