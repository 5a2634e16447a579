"""A cheaper alternative to the full product of two ``parametrize`` marks."""

from itertools import cycle, islice


def paired(cases, variants):
    """Gives each case the next variant (an engine, a mode) in turn, so that each of both runs at least once."""
    rows = [case if isinstance(case, tuple) else (case,) for case in cases]
    pairs = islice(zip(cycle(rows), cycle(variants)), max(len(rows), len(variants)))
    return [(*row, variant) for row, variant in pairs]
