"""Seed ranges for randomized tests."""

import os


def seeds(variable: str, usual: str) -> range:
    """Return the seed range FIRST:END (excluding END) from an environment variable, or from `default` if unset."""
    first, end = os.environ.get(variable, usual).split(":")
    return range(int(first), int(end))
