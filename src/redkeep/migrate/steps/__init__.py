"""The effects and questions that ``planning/migrate/`` chooses. ``command.py`` runs them."""
