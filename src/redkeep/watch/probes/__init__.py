"""The test writes of the watch, and their connections."""
