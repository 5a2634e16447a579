"""Reads facts about a host and its servers. Most files parse what a script of ``hostscripts/facts/`` prints."""
