"""Record the result of each scenario of a program, so that one run serves several test IDs.

Launcher.check_scenario in support/launcher.py reads the results.
"""

import functools
import os
import traceback
from pathlib import Path

import pytest

RESULTS = Path.cwd()  # the program may change its directory later


def scenario(check):
    """Mark a top-level function as a scenario. After a failure, the program continues if it has a single rank."""

    @functools.wraps(check)
    def run(*args):
        try:
            check(*args)
        except (Exception, pytest.fail.Exception):
            with open(RESULTS / f"{check.__name__}.failed", "a", encoding="utf-8") as report:
                report.write(f"Rank {os.environ.get('RANK', 0)}: {traceback.format_exc()}")
            if int(os.environ.get("WORLD_SIZE", 1)) > 1:
                raise  # the other ranks may be waiting for this one
        else:
            passed = RESULTS / f"{check.__name__}.passed.{os.environ.get('RANK', 0)}"
            passed.write_text(os.environ.get("WORLD_SIZE", "1"))

    return run
