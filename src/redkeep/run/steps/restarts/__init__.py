"""Steps that restart nodes and reboot hosts."""
