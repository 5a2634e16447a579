"""Builds the rebuild plan. The disk is read in the isolated process, which passes on only values and text."""
