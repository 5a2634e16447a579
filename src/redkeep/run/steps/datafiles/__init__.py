"""Steps that save, move or bring back a server's data files."""
