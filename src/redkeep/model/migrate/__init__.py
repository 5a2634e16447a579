"""What ``redkeep migrate`` stores and says about the old servers."""
