"""A server's data files: the disk that they are on, and why a server has not loaded them."""
