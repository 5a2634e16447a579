"""``redkeep explain``: its pages, and the figures that they draw."""
