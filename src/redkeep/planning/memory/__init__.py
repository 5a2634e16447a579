"""The value of ``maxmemory``, and whether the data fits into a server and the servers into a host."""
