"""Code that the rules in ``doctor/rules`` and the repairs in ``doctor/repairs`` share. It contains no rules."""
