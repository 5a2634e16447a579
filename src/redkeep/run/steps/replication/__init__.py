"""Steps that set the roles of servers, and what Sentinels watch."""
