"""The one judgement of health. ``assess.py`` asks, ``causes.py`` orders, and ``verdict.py`` chooses the next step."""
