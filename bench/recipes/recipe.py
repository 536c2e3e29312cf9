"""What a recipe consists of."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

CORES = len(os.sched_getaffinity(0))
COST, NATIVE = "CPU time", "native share"  # the figures of recipes that compare CPU times


@dataclass
class Figure:
    """A measured value. Higher is better if the unit ends in /s, and else lower."""

    value: float
    unit: str
    cpu: float | None = None  # CPU seconds for each sample, summed over all processes
    serial: float | None = None  # the share of cpu that the loop's thread spent


Turn = dict[str, Figure]  # by name; a recipe's main figure may have the name ""
Setting = dict[str, Any]


@dataclass
class Job:
    """The folders and sizes for one run of a recipe. Each system gets the same."""

    root: Path  # of all data sets
    scratch: Path  # is empty at the start of a recipe, and removed at its end
    seconds: float  # how long a turn is timed
    tiny: bool

    def size(self, full: int, tiny: int) -> int:
        return tiny if self.tiny else full


@dataclass
class System:
    """One way to run a recipe. run(job, **setting) yields a Turn for each round."""

    name: str
    package: str  # as pip knows it
    run: Callable[..., Iterator[Turn]]
    settings: list[Setting] = field(default_factory=lambda: [{}])
    module: str = ""  # is imported once, before the processes are forked


@dataclass
class Recipe:
    """Work that several systems do. The first is shardfeed."""

    name: str
    title: str
    systems: list[System]
    data: Callable[[Job], object] = lambda job: None  # writes what all systems read
    around: Callable[[Job], AbstractContextManager[object]] = nullcontext  # a context for all rounds, such as a server
    cold: bool = False  # each turn has a new process with an empty cache
    spawn: bool = False  # processes inherit no memory, so that theirs can be measured
    needs: tuple[str, ...] = ()  # modules without which the recipe is left out, such as "cv2" or "transformers>=5"
    trials: int = 3  # turns for each setting, since a short one may fall into a slow moment


def ours(run: Callable[..., Iterator[Turn]]) -> System:
    return System("shardfeed", "shardfeed", run, module="shardfeed")


def require(holds: object, otherwise: str) -> None:
    """Reject a system that doesn't do the recipe's work."""
    if not holds:
        raise ValueError(f"not the same work: {otherwise}")
