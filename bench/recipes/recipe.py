"""The types that describe a recipe, its systems and its measurements."""

import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

CORES = len(os.sched_getaffinity(0))
COST, NATIVE = "CPU time", "native share"  # names of the figures reported by recipes that compare CPU times


@dataclass
class Figure:
    """A measured value. Higher is better if the unit ends in "/s"; otherwise lower is better."""

    value: float
    unit: str
    cpu: float | None = None  # CPU seconds per sample, summed over all processes
    serial: float | None = None  # fraction of the CPU time spent on the training loop's thread


Turn = dict[str, Figure]  # the figures of one timed run, keyed by name; the main figure's name may be ""
Setting = dict[str, Any]


@dataclass
class Job:
    """The directories and size settings for one run of a recipe, shared by all systems."""

    root: Path  # parent directory of all generated datasets
    scratch: Path  # temporary directory, created when the recipe starts and removed when it ends
    seconds: float  # duration of each timed run
    tiny: bool

    def size(self, full: int, tiny: int) -> int:
        return tiny if self.tiny else full


@dataclass
class System:
    """One loader's implementation of a recipe. run(job, **setting) yields a Turn for each round."""

    name: str
    package: str  # the pip distribution name
    run: Callable[..., Iterator[Turn]]
    settings: list[Setting] = field(default_factory=lambda: [{}])
    module: str = ""  # a module to import once, before the benchmark processes are forked


@dataclass
class Recipe:
    """A benchmark workload and the systems that run it. The first system is shardfeed."""

    name: str
    title: str
    systems: list[System]
    data: Callable[[Job], object] = lambda job: None  # writes the input data for all systems
    # Returns a context manager that stays active during all rounds, for example to run a server.
    context: Callable[[Job], AbstractContextManager[object]] = nullcontext
    cold: bool = False  # run each turn in a new process with an empty cache
    spawn: bool = False  # spawn instead of fork, so that inherited pages don't distort memory measurements
    # Required modules, such as "cv2" or "transformers>=5"; the recipe is skipped if one is missing.
    needs: tuple[str, ...] = ()
    trials: int = 3  # turns per candidate setting, because a single short turn may coincide with a slowdown
    # Returns a reason for each required device that is missing; the recipe is skipped if there is one.
    find_missing_hardware: Callable[[], dict[str, str]] = dict


def shardfeed_system(run: Callable[..., Iterator[Turn]]) -> System:
    return System("shardfeed", "shardfeed", run, module="shardfeed")


def require(condition: object, message: str) -> None:
    """Raise ValueError with message if condition is false, to disqualify a loader whose output is wrong."""
    if not condition:
        raise ValueError(f"not the same work: {message}")
