"""What fills the memory of a server, and who else holds the memory of its host."""
