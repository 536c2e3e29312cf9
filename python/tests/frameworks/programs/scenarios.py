"""Record the result of each scenario of a program, so that one run serves several test IDs.

Launcher.check_scenario in support/launcher.py reads the results.
"""

import functools
import os
import traceback
from pathlib import Path

import pytest

RESULTS = Path.cwd()  # the program may change its working directory later


def scenario(check):
    """Decorate a top-level function so that its result is reported as a separate test.

    If the function fails, a single-rank program continues with the next scenario.
    """

    @functools.wraps(check)
    def run(*args):
        try:
            check(*args)
        except Exception, pytest.fail.Exception:
            with open(RESULTS / f"{check.__name__}.failed", "a", encoding="utf-8") as report:
                report.write(f"Rank {os.environ.get('RANK', 0)}: {traceback.format_exc()}")
            if int(os.environ.get("WORLD_SIZE", 1)) > 1:
                raise  # the other ranks may be waiting for this one
        else:
            passed = RESULTS / f"{check.__name__}.passed.{os.environ.get('RANK', 0)}"
            passed.write_text(os.environ.get("WORLD_SIZE", "1"))

    return run
