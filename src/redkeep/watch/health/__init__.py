"""What the watch learns from ``redkeep status``, ``check``, ``keys`` and ``top``, and what it predicts."""
