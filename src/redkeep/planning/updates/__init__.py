"""Which fixes are available, and which series and flaws the installed packages have."""
