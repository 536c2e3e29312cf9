"""A benchmark of how long a killed worker delays training with restart_workers.

The batches take almost no time to build, so the longest wait for a batch after a kill is the cost of the restart.
"""

import random
import statistics
from collections.abc import Iterator
from functools import partial
from typing import Any, Literal

from .meter import timed
from .recipe import Figure, Job, Recipe, System, Turn, require, shardfeed_system

BATCHES_PER_KILL = 200
ROWS: Any = range(1_000_000)


def longest_wait(iterator: Any) -> float:
    """Read the batches up to the next kill, and return the longest wait in milliseconds."""
    return 1000 * max(timed(iterator.__next__, 1) for _ in range(BATCHES_PER_KILL))


def kill_workers(workers: int | Literal["auto"], job: Job) -> Iterator[Turn]:
    from shardfeed import DataLoader

    rng = random.Random(0)
    kills = job.size(20, 2)
    with DataLoader(ROWS, 32, num_workers=workers, multiprocessing_context="fork", restart_workers=True) as loader:
        iterator: Any = iter(loader)
        longest_wait(iterator)  # includes the workers' startup
        pauses = []
        for _ in range(kills):
            rng.choice(iterator._workers).kill()
            pauses.append(longest_wait(iterator))
        restarts = loader.stats()["restarts"]
    require(restarts == kills, f"{kills} workers were killed, but {restarts} were restarted")
    yield {"median pause": Figure(statistics.median(pauses), "ms"), "longest pause": Figure(max(pauses), "ms")}


RECIPES = [
    Recipe(
        "restart",
        "the pause after a worker is killed",
        [
            shardfeed_system(partial(kill_workers, 2)),
            System('shardfeed with "auto"', "shardfeed", partial(kill_workers, "auto")),
        ],
        cold=True,
    )
]
