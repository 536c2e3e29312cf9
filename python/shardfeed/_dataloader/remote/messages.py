"""The values that the training process, the relay, the Dask workers and their children exchange."""

import math
from dataclasses import dataclass
from typing import NamedTuple

from ..._base.hints import Array
from ..._pace.usage import Cost
from ..reading.reader_spec import ReaderSpec
from .executor import Executor


class Job(NamedTuple):
    """Identifies the user's code on a Dask worker."""

    loader: str  # stays the same in a loader's next iteration, which can therefore reuse the children
    iteration: str  # identifies one pickle of the Dataset
    has_init_fn: bool  # a worker_init_fn may patch libraries, so a child that has run it serves no other iteration


class Fingerprint(NamedTuple):
    """A machine's environment and output, used to compare a Dask worker with the training machine."""

    environment: dict[str, str]  # see comparison.environment
    digest: str | None = None  # the hash of one batch, or None if that batch could not be built


@dataclass
class Reply:
    """A child's Result. It stays pickled until it reaches the training process, which has the user's classes."""

    parts: list[Array]  # the pickle, and then its large buffers
    cost: Cost
    environment: dict[str, str]  # empty, except for a child's first batch

    def __sizeof__(self) -> int:
        """Return the size of the data, which Dask uses to manage a worker's memory."""
        return sum(part.nbytes for part in self.parts)


@dataclass
class Health:
    """The problems that a loader has observed on a Dask worker. They are remembered across iterations."""

    is_responsive: bool = True  # False while the worker is joining, and from an overdue batch until its next answer
    has_failed: bool = False  # whether it could not build a batch that another worker then built
    via_scheduler_until: float = -math.inf  # until this monotonic time, its results pass through the scheduler


class RelayReply(NamedTuple):
    """The message in which the relay returns a batch to the training process."""

    reply: Reply
    check_results: list[CheckResult]  # the new results since the previous RelayReply
    health: dict[str, Health]  # by address, for the workers that have a problem


class CheckResult(NamedTuple):
    """The outcome of comparing a Dask worker with the training machine."""

    worker: str  # the identity of the worker's process, or "" for a warning that does not come from a comparison
    warning: str  # empty if there is no difference


class ExecutorFailure(NamedTuple):
    """A reply that reports a failure of the executor itself, rather than an error raised while loading a batch."""

    problem: str


class RelaySettings(NamedTuple):
    """The settings and state that the relay inherits from the training process."""

    executor: Executor
    job: Job
    spec: ReaderSpec
    num_workers: int
    is_persistent: bool
    ranks: tuple[int, int]  # the rank and the world size, by which the cluster's threads are divided
    environment: dict[str, str]  # the training process's library versions and source hashes
    compared: set[str]  # the identities of the workers that earlier iterations have compared
    health: dict[str, Health]  # by address; the relay updates its own copy
    threads: memoryview  # one shared integer, in which the relay publishes the number of the cluster's threads
