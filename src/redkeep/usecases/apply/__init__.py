"""``apply`` and ``plan``. ``command.py`` has the loop; ``restart`` and ``rotate`` run their plans with ``runplan.py``."""
