"""What Redkeep remembers, on this computer and on the hosts: members, the lock, the journal, and ``secrets/``."""
