"""The server software, Redis or Valkey: its versions, commands, defaults, flaws and sources."""
