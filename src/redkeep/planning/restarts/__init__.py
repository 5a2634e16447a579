"""Restarts of nodes and reboots of hosts: their order, and whether a node may stop and would start again."""
