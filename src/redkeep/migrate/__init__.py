"""``redkeep migrate``: moves an existing Redis or Valkey server into a deployment while applications use it.

The existing server is the *old server*, and the deployment's primary is the *new server*. The new server replicates from
the old server (``replication/``), or else its keys are copied (``copy/``). In the *cutover*, it becomes the primary.

``command.py`` is the loop, and ``planning/migrate/`` decides what it does. Start with these two.
"""
