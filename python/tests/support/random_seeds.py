"""Seed ranges for randomized tests."""

import os


def seeds(variable: str, default: str) -> range:
    """Return the seed range FIRST:END (excluding END) from an environment variable, or from `default` if unset."""
    first, end = os.environ.get(variable, default).split(":")
    return range(int(first), int(end))
