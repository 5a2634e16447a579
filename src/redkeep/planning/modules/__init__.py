"""The key ``modules``. A module is added in this order, so that no replica drops a write that it cannot run:

1. A trial server on each host loads it (``run/edits/moduletrial.py``), and ``refusals.py`` judges the results.
2. The hosts record it (``wanted.py``). From then on, an older Redkeep refuses the deployment.
3. The servers restart with it, one at a time (``running.py``). Applications may not use its commands (``rights.py``).
4. Once every server has it, the hosts record it as usable, and applications get its commands.
"""
