"""Steps that give a running deployment TLS or Cluster mode."""
