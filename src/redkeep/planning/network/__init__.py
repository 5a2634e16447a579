"""The addresses and names of nodes, the paths between them, and their traffic."""
