"""Users and their rights, and what a plan means for applications. ``hostfiles/acl.py`` renders the users."""
