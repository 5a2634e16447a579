"""Code that the rules in ``doctor/rules`` and the repairs in ``doctor/repairs`` share. It contains no rules.

A function whose name ends in ``_fix`` returns the fix of a finding: sentences and commands for the user.
"""
