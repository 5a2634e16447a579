"""Takes over servers that were set up by hand. ``plan.py`` has the steps; the other files examine the old servers."""
