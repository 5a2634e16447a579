"""``init --from`` and ``status`` for servers that Redkeep did not deploy."""
