"""Name the cause of a loop's wait, and its cure."""

from __future__ import annotations

import math
from dataclasses import dataclass

from .meter import MOST_AHEAD

GAPS = "each epoch begins with an empty queue"
SLOW_SAMPLES = "slow samples hold up the queue while workers idle"
WAITING = "loading mostly waits, as for storage"
COMPUTING = "loading is busy computing"
UNKNOWN = "of an unknown cause, since this system doesn't tell whether workers wait for storage or for a core"
BURSTS = "the loop takes more batches at once than the queue holds, as for gradient accumulation"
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
        f"The loop waited for data {100 * report.wait:.0f} % of its recent time, "
        f"{100 * report.gaps:.0f} % between epochs, and {report.start:.1f} s at the start"
    )
    if report.wait + report.gaps < 0.05:
        return "", f"{text}: loading is not the bottleneck"
    if report.is_short:
        return "", f"{text}: there are too few batches to tell why"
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
        return "it runs in the loop's own process, where no worker can help, so do its work once for each epoch, or in the Dataset"
    if cause == NO_DATA:
        return f"only {report.workers - report.ended} of {report.workers} workers read, so give the data at least one shard for each"
    if stage == "download" and not setup.streams:
        return 'raise SHARDFEED_CACHE_SIZE until the data fits, and make sure that order is "streaming:auto"'
    if report.is_in_loop() and setup.collates_in_loop:
        return "collate_fn runs in the loop's own process, so do its work in transform or collate_rows, which run in num_workers others"
    if report.is_in_loop():
        return "taking a batch over is work for the loop's own process, so use larger batches, with few arrays in place of many objects"
    if cause == SLOW_SAMPLES and report.prefetch >= MOST_AHEAD * report.workers:
        return f"the queue is deep, but each loop begins with an empty one: {setup.for_gaps}, or make the slowest samples faster"
    if cause in (SLOW_SAMPLES, BURSTS):
        return f"set prefetch_factor={4 * max(2, math.ceil(report.prefetch / report.workers))}, if the memory allows it"
    if (
        cause == WAITING
        and stage == "gather"
        and not setup.streams
        and report.workers * report.batch_rows >= _MANY_ROWS
    ):
        return "the rows are requested in parallel already, so the mount or disk is the limit: copy the data to a faster one"
    if cause in (WAITING, UNKNOWN):
        may_read_ahead = setup.has_custom_dataset or report.read_threads > 0
        if stage == "user code" and may_read_ahead:
            return _for_waiting_dataset(report, setup)
        return _for_waiting(report, setup)
    more = (
        f"set num_workers={int(setup.cores)}"
        if report.workers < int(setup.cores)
        else "use more cores, and as many num_workers"
    )
    less = {"user code": "store the result of the steps that aren't random", "decode": "run shardfeed convert once"}
    return f"{more}, or {setup.for_images or less.get(stage, 'read fewer columns in larger batches')}"


def _for_waiting_dataset(report: Report, setup: Setup) -> str:
    """Return the advice for a map-style Dataset that is blocked on I/O."""
    if report.read_ahead_is_ineffective:
        return "a method that is marked with read_ahead isn't read ahead, so follow the warning about it"
    threads = report.read_threads
    if not threads:
        otherwise = _for_waiting(report, setup)
        return f"mark the Dataset's method that reads from storage with @shardfeed.read_ahead. Otherwise, {otherwise}"
    knows_one_batch = setup.auto or not report.workers
    known_rows = report.read_batch_size * (1 if knows_one_batch else report.prefetch_factor)
    if known_rows > threads:
        return (
            f"try read_ahead(threads={2 * threads}) or more workers, and check that all reads are in the marked "
            "method. If that doesn't help, the storage is the limit"
        )
    problem = f"a worker knows only {known_rows} rows in advance, which can't keep {threads} read_ahead threads busy"
    if not knows_one_batch:
        return f"{problem}. Set prefetch_factor={math.ceil(2 * threads / report.read_batch_size)}"
    setting = 'Under "auto"' if setup.auto else "Without workers"
    return f"{problem}. {setting}, only the current batch is read, so set num_workers and prefetch_factor to numbers"


def _for_waiting(report: Report, setup: Setup) -> str:
    if setup.streams:
        return "raise num_workers and the Stream's lanes"
    if report.lacks_memory:
        return f"the memory allows no more workers than {report.workers}, so raise SHARDFEED_WORKER_BYTES if you can"
    if setup.auto:
        return f"the loader adds workers by itself, so if they stay at {report.workers}, use faster storage or a higher num_workers"
    return setup.for_waiting
