"""Measure how long a killed worker delays training with restart_workers. Run it as: python bench/restarts.py

The batches take almost no time to build, so the longest wait for a batch after a kill is the cost of the restart.
"""

from __future__ import annotations

import random
import statistics
import time
import warnings
from typing import Any, Literal

from shardfeed import DataLoader

KILLS = 20
BATCHES_PER_KILL = 200
ROWS: Any = range(1_000_000)


def longest_wait(iterator: Any) -> float:
    """Read the batches up to the next kill, and return the longest wait in seconds."""
    waits = []
    for _ in range(BATCHES_PER_KILL):
        began = time.perf_counter()
        next(iterator)
        waits.append(time.perf_counter() - began)
    return max(waits)


def measure(workers: int | Literal["auto"]) -> None:
    choices = random.Random(0)
    with DataLoader(ROWS, 32, num_workers=workers, multiprocessing_context="fork", restart_workers=True) as loader:
        iterator: Any = iter(loader)
        longest_wait(iterator)  # includes the workers' startup
        pauses = []
        for _ in range(KILLS):
            choices.choice(iterator._workers).kill()
            pauses.append(longest_wait(iterator))
        print(
            f"num_workers={workers}: {loader.stats()['restarts']} restarts, "
            f"median pause {statistics.median(pauses):.3f} s, longest {max(pauses):.3f} s"
        )


if __name__ == "__main__":
    warnings.filterwarnings("ignore", "Restarted a DataLoader worker")
    measure(2)
    measure("auto")
