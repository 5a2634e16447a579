"""What ``redkeep check`` and ``redkeep top`` observe. The rules that judge it are in ``doctor/rules``."""
