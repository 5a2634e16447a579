"""What a host shows about the next start of its nodes, and about all else that a reboot stops."""
