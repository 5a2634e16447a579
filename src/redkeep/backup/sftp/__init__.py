"""A backup store on a machine that the owner reaches with SSH.

``service.py`` decides for ``plan``, ``apply`` and ``destroy``. ``trial.py`` logs in from a host, ``hostkey.py`` keeps the
key on the hosts, and ``machine.py`` installs it through the owner's login.
"""
