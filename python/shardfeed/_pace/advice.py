"""Name the cause of a loop's wait, and its cure."""

from __future__ import annotations

import math
from dataclasses import dataclass

from .meter import MOST_AHEAD

GAPS = "each epoch starts with an empty prefetch queue"
SLOW_SAMPLES = "slow samples block the prefetch queue while other workers are idle"
WAITING = "data loading is I/O-bound"
COMPUTING = "data loading is CPU-bound"
UNKNOWN = "of an unknown cause (this system does not report whether workers are waiting for I/O or for a CPU)"
BURSTS = "the training loop requests more batches at once than are prefetched, as with gradient accumulation"
SAMPLER = "the sampler is slow"
NO_DATA = "some workers have no data"
_MANY_ROWS = 32  # in flight, from which more workers get no more from a mount


@dataclass
class Report:
    """What a loader has measured, as in Go's pace.Report. Times are seconds, and shares go from 0 to 1."""

    workers: int = 0
    prefetch: int = 0
    start: float = 0
    gaps: float = 0
    wait: float = 0
    blocked: float = 0  # the part of wait that was for workers
    shortfall: float = 0
    fetch: float = 0
    computing: float = 0
    batch_rows: float = 0  # the rows that a worker requests at once, if Go reads them from files
    lacks_memory: bool = False  # for more workers
    sampling: float = 0  # the part of wait that was for the user's sampler
    ended: int = 0  # workers whose copy of an IterableDataset had ended
    has_bursts: bool = False  # see Sums
    hides_demand: bool = False  # whether computing lacks the time in which workers queue for a core
    is_short: bool = False  # whether there are too few batches to tell a cause
    read_threads: int = 0  # the threads of each worker for a method marked with read_ahead, or 0 without one
    read_batch_size: int = 0  # the rows of a batch that those threads read
    prefetch_factor: int = 0
    read_ahead_is_ineffective: bool = False  # whether a warning has said why a marked method is rarely read ahead

    def is_in_loop(self) -> bool:
        """Report whether most of the wait is work in the loop's own process, although there are workers."""
        return self.workers > 0 and self.blocked < self.wait / 2


@dataclass
class Setup:
    """What a loader has, which decides the options that can help it."""

    cores: float
    for_gaps: str  # the cure
    auto: bool = False
    for_waiting: str = 'set num_workers="auto"'  # the cure without auto
    streams: bool = False
    has_custom_dataset: bool = False  # whether the data is a map-style Dataset whose code the user can change
    collates_in_loop: bool = False
    for_images: str = ""  # a cure, if images are what takes the time


def diagnose(report: Report) -> tuple[str, str]:
    """Return the main cause of the wait or "", and a sentence without its end that names it."""
    text = (
        f"Training waited for data {100 * report.wait:.0f}% of the time in recent steps "
        f"(plus {100 * report.gaps:.0f}% of the total time between epochs, and {report.start:.1f} s at startup)"
    )
    if report.wait + report.gaps < 0.05:
        return "", f"{text}: data loading is not the bottleneck"
    if report.is_short:
        return "", f"{text}: there are too few batches to determine the cause"
    if report.sampling > (report.wait + report.gaps) / 2:
        cause = SAMPLER
    elif report.workers and report.gaps > report.wait and min(report.shortfall, report.wait) < report.gaps / 2:
        cause = GAPS
    elif report.is_in_loop():
        cause = COMPUTING
    elif report.ended and report.ended >= report.workers / 4:
        cause = NO_DATA
    elif report.workers and report.shortfall < report.wait / 2 and report.fetch > 0.001:
        cause = BURSTS if report.has_bursts else SLOW_SAMPLES
    elif report.computing < 0.5:
        cause = UNKNOWN if report.hides_demand else WAITING
    else:
        cause = COMPUTING
    return cause, f"{text}, because {cause}"


def suggest_fix(cause: str, stage: str, report: Report, setup: Setup) -> str:
    """Name the options that remove a cause."""
    if cause == GAPS:
        return setup.for_gaps
    if cause == SAMPLER:
        return "the sampler runs in the main process, so do its expensive work once per epoch or in the Dataset"
    if cause == NO_DATA:
        active = report.workers - report.ended
        return f"only {active} of {report.workers} workers are reading, so provide at least one shard per worker"
    if stage == "download" and not setup.streams:
        return 'increase SHARDFEED_CACHE_SIZE until the dataset fits, and make sure that order is "streaming:auto"'
    if report.is_in_loop() and setup.collates_in_loop:
        return (
            "collate_fn runs in the main process, so move its work to transform or collate_rows, "
            "which run in num_workers worker processes"
        )
    if report.is_in_loop():
        return (
            "the main process is busy receiving batches, so use larger batches, "
            "made of a few arrays instead of many objects"
        )
    if cause == SLOW_SAMPLES and report.prefetch >= MOST_AHEAD * report.workers:
        return (
            "the prefetch queue is large, but starts empty in each epoch, "
            f"so {setup.for_gaps}, or speed up the slowest samples"
        )
    if cause in (SLOW_SAMPLES, BURSTS):
        factor = max(2, math.ceil(report.prefetch / report.workers))
        return f"set prefetch_factor={4 * factor} if there is enough memory"
    if (
        cause == WAITING
        and stage == "gather"
        and not setup.streams
        and report.workers * report.batch_rows >= _MANY_ROWS
    ):
        return "rows are already read in parallel, so copy the data to a faster disk or file system"
    if cause in (WAITING, UNKNOWN):
        may_read_ahead = setup.has_custom_dataset or report.read_threads > 0
        if stage == "user code" and may_read_ahead:
            return _for_waiting_dataset(report, setup)
        return _for_waiting(report, setup)
    more = (
        f"set num_workers={int(setup.cores)}"
        if report.workers < int(setup.cores)
        else "use more cores and increase num_workers to match"
    )
    less = {"user code": "precompute the deterministic preprocessing steps", "decode": "run shardfeed convert once"}
    return f"{more}, or {setup.for_images or less.get(stage, 'read fewer columns in larger batches')}"


def _for_waiting_dataset(report: Report, setup: Setup) -> str:
    """Return the advice for a map-style Dataset that is blocked on I/O."""
    if report.read_ahead_is_ineffective:
        return "a method decorated with read_ahead is not being prefetched, so see the earlier warning for the reason"
    threads = report.read_threads
    if not threads:
        otherwise = _for_waiting(report, setup)
        return f"decorate the Dataset method that reads from storage with @shardfeed.read_ahead. Otherwise, {otherwise}"
    knows_one_batch = setup.auto or not report.workers
    known_rows = report.read_batch_size * (1 if knows_one_batch else report.prefetch_factor)
    if known_rows > threads:
        return (
            f"try read_ahead(threads={2 * threads}) or more workers, and check that all reads are in the decorated "
            "method. If that does not help, storage is the bottleneck"
        )
    problem = f"each worker has only {known_rows} rows queued, too few to keep {threads} read_ahead threads busy"
    if not knows_one_batch:
        return f"{problem}. Set prefetch_factor={math.ceil(2 * threads / report.read_batch_size)}"
    setting = 'With num_workers="auto"' if setup.auto else "Without workers"
    return f"{problem}. {setting}, only the current batch is queued, so set num_workers and prefetch_factor explicitly"


def _for_waiting(report: Report, setup: Setup) -> str:
    if setup.streams:
        return "increase num_workers and the Stream's lanes argument"
    if report.lacks_memory:
        return f"the memory limit allows only {report.workers} workers, so increase SHARDFEED_WORKER_BYTES if possible"
    if setup.auto:
        return (
            f"workers are added automatically, so if their number stays at {report.workers}, "
            "use faster storage or increase num_workers"
        )
    return setup.for_waiting
