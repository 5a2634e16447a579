"""Replicas and Sentinels outside Cluster mode, and what syncs cost. ``planning/cluster.py`` forms a Cluster."""
