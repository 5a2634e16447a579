"""Places nodes on hosts, chooses their addresses, and computes which failures the result survives."""
