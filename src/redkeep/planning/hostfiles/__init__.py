"""Renders the files on a host: settings, users, systemd units and scripts."""
