"""Places nodes on hosts, checks these hosts, and removes the nodes that leave."""
