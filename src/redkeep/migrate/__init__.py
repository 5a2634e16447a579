"""``redkeep migrate``: moves an existing Redis or Valkey server into a deployment while applications use it.

The deployment's primary replicates from the old server (``replicate.py``), every key is compared (``verify.py``), and
then they swap roles (``cutover.py``, ``cutover.sh``). If replication is impossible, keys are copied (``bycopy.py``).
``cleanup.py`` finishes or cancels the migration, and ``migration.py`` stores its state.
"""
