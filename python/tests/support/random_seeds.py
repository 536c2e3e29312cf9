"""The seeds of the tests that draw random cases."""

import os


def seeds(variable: str, usual: str) -> range:
    """Return the seeds that an environment variable names as FIRST:END (excluding END), or else the usual ones."""
    first, end = os.environ.get(variable, usual).split(":")
    return range(int(first), int(end))
