"""Measure where a loader spends its time, and build the result of stats().

Times records each batch request of the training loop. A step is one wait for a batch, followed by one run of the loop's
body. The wait starts with Times.record_request, and ends with Times.record_delivery or Times.end_wait. Each step is
also passed to the Pacer, which tunes the number of workers and keeps sums of the recent steps.

Times.stats has diagnosis.py combine all this with the times of the reader process (the Go process that reads files).
"Native" means image processing that Go does in place of Python.
"""

import math
import multiprocessing.util
import os
import sys
import time
import weakref
from collections.abc import Callable, Iterator
from contextlib import suppress
from time import perf_counter
from typing import Any, TypeVar

from .._base.devices import is_cuda_in_use
from .._base.hints import Json
from .._base.warning import warn
from .._imaging import Tally, describe
from .._pace.advice import Setup
from .._pace.meter import StepTimes
from .._pace.pacer import Pacer
from .._pace.usage import Stopwatch
from .._workers.read_ahead.report import ReadAheadTotals
from .diagnosis import STAGES, Diagnosis

_STALL = 0.1  # a wait that is still in progress is reported once it has lasted this many seconds
_FIRST_REPORT = 60  # seconds until SHARDFEED_STATS prints its first full report
_ADVICE_WAIT = 2.0  # the seconds that training must have waited, after its first batch, before a warning gives advice
_MIN_RESTART_SHARE = 0.1  # restarting workers deserves a warning only if it takes this fraction of the time
_UPPER_BOUND = " With CUDA, the wait is an upper bound, because the GPU may still be busy while the host waits."
_READ_AHEAD_LINE = "\nread_ahead: {threads} threads per worker; {ready_share:.0%} of {reads} reads were ready in time"
_EXECUTOR_LINE = "\nexecutor: {threads} threads in the cluster; {bytes_received:,} bytes received"

_T = TypeVar("_T")


class Stats(dict[str, Any]):
    """Performance statistics from a loader's stats() method: a dict that prints as a short report.

    The statistics cover all iterations over the loader so far. The keys are:

    batches: The number of batches delivered.
    wait_share: The fraction of time that the training loop waited for data, from 0 to 1. With CUDA, it is an upper
        bound on the time that the GPU waited.
    recent_wait_share: The same fraction for roughly the last half of the run or the last minute, whichever is shorter.
        It excludes the start of each epoch.
    download, decode, gather, user_code: The seconds spent in each loading stage, summed over all workers.
    workers, prefetch: The current number of workers and of prefetched batches.
    worker_bytes: The approximate private memory of all local workers that build batches, as of their latest batches.
    replacements: The number of workers that num_workers="auto" replaced because they used too much memory.
    restarts: The number of failed workers that restart_workers replaced.
    skipped_rows: The number of distinct rows that a DataLoader's skip_bad replaced. It is None for a Loader.
    bottleneck: The slowest stage: "download", "decode", "gather" or "user code". It is "none" if training has recently
        waited for data less than 5% of the time.
    advice: A description of why training waits for data, and what would help. It also reports workers that may be
        copying a large list or dict.
    native: None, unless the program has transforms that could run natively (in Go). It is then a dict with these keys:
        samples, python_samples: The number of samples processed at least partly in Go, and entirely in Python.
        transforms: The names of the transforms that run in Go.
        reason: The transform, Dataset or patch that has to run in Python, or "".
        refused: The last file that fell back to Python, with the reason, or "".
    read_ahead: None, unless the Dataset has called a method decorated with read_ahead. It is then a dict with:
        threads: The number of threads per worker that call the method.
        reads: The number of results that were used in batches.
        ready_share: The fraction of those results that were ready when __getitem__ needed them, from 0 to 1.
    executor: None, unless a DataLoader builds its batches on a Dask cluster. It is then a dict with:
        threads: The number of threads of all the cluster's workers.
        bytes_received: The total size of the batches that this loader has received.
    """

    def __str__(self) -> str:
        stages = ", ".join(f"{name.replace('_', ' ')} {self[name]:.2f} s" for name in STAGES)
        native = f"\n{describe(self['native'])}" if self.get("native") else ""
        workers = f"; workers {self['workers']}, prefetch {self['prefetch']}" if self.get("workers") else ""
        workers += f", replacements {self['replacements']}" if self.get("replacements") else ""
        workers += f", restarts {self['restarts']}" if self.get("restarts") else ""
        workers += f"; skipped rows {self['skipped_rows']}" if self.get("skipped_rows") else ""
        read_ahead = _READ_AHEAD_LINE.format(**self["read_ahead"]) if self.get("read_ahead") else ""
        executor = _EXECUTOR_LINE.format(**self["executor"]) if self.get("executor") else ""
        return f"{self['advice']}\n{self['batches']} batches: {stages}{workers}{executor}{read_ahead}{native}".rstrip()


def should_print_stats() -> bool:
    """Report whether the SHARDFEED_STATS environment variable enables automatic printing of statistics."""
    return os.environ.get("SHARDFEED_STATS", "0") not in ("", "0")


def _print_report(loader_name: str, milestone: str, stats: object) -> None:
    """Print statistics to standard error. milestone completes the heading, as in "after its first batch"."""
    print(f"shardfeed: the {loader_name}, after {milestone}:\n{stats}", file=sys.stderr)


class Times:
    """Accumulates a loader's timings that are measured in Python, in seconds."""

    def __init__(self) -> None:
        self.batches = 0
        self.created_at = perf_counter()
        self.delivered_at = 0.0  # when the last batch was delivered
        self.wait = 0.0  # time that the training loop waited for batches
        self.work = 0.0  # time in the body of the training loop
        self.user = 0.0  # time in the user's Dataset and transforms
        self.decode = 0.0  # time that workers spent decoding
        self.collated = 0.0  # time in collate_fn in the main process
        self.restarts = 0
        self.skipped_rows: set[int | str] = set()  # the rows that count toward a DataLoader's skip_bad
        self.has_warned_of_long_run = False  # whether a Loader has reported many consecutive bad rows
        self.native = Tally()
        self.read_ahead = ReadAheadTotals()
        self.executor: dict[str, int] | None = None  # the entry of that name in Stats
        self.pacer = Pacer()
        self.runs_code = False  # set by the loader if Python builds the batches, rather than Go
        self._requested_at: float | None = None  # when the current wait began, or None if the loop is not waiting
        self._has_new_workers = False  # whether batches() has started new workers for the current request
        self._next_advice = _ADVICE_WAIT  # the wait at which is_advice_due is true again
        self.at_close: Stats | None = None  # the final statistics, which a Loader stores here when it closes

        # The state of the reports that SHARDFEED_STATS prints.
        self._shown_batches = 0  # the batch count at the last printed report
        self._shown_rank = 0  # this process's rank, for printed reports
        # The function that prints the report after the first minute, while that report is still due.
        self._delayed_report: weakref.ref[Callable[[str], None]] | None = None

    def __getstate__(self) -> dict[str, object]:
        # Pickle only a placeholder. Users would have to allowlist the classes of the real attributes for torch.load.
        return {"batches": 0}  # not empty, because pickle may skip __setstate__ for an empty state

    def __setstate__(self, attributes: dict[str, object]) -> None:
        Times.__init__(self)  # a copy starts with all times at zero

    def time_collate(self, collate_fn: Callable[[object], object], batch: object) -> object:
        """Return collate_fn(batch), and add the call's duration to the main process's total collation time."""
        began = perf_counter()
        result = collate_fn(batch)
        self.collated += perf_counter() - began
        return result

    def time_sampler(self, steps: Iterator[_T]) -> Iterator[_T]:
        """Yield the items of a custom sampler's iterator, and measure the time spent producing them."""
        began = perf_counter()
        for step in steps:
            self.pacer.latest.sampling += perf_counter() - began
            yield step
            began = perf_counter()

    def begin_iteration(self) -> float:
        """Record that a new iteration requests its first batch, and return the current time."""
        self.pacer.flush()
        return self.record_request(delivered_at=None)

    def record_request(self, delivered_at: float | None) -> float:
        """Record a batch request, and return the current time.

        delivered_at is when this iteration's previous batch was delivered, or None for its first batch.
        """
        now = self._requested_at = perf_counter()
        if delivered_at is not None:
            self.work += now - delivered_at
            self.pacer.add_work(now - delivered_at)
        return now

    def note_new_workers(self) -> None:
        """Record that batches() starts workers for an epoch, so that the current wait counts as one between epochs."""
        self.pacer.flush()
        self._has_new_workers = True

    def record_wait_for_reader(self, seconds: float) -> None:
        """Record that `seconds` of the current wait were spent waiting for a batch that Go builds."""
        self.pacer.latest.blocked += seconds

    def record_delivery(self, requested_at: float, is_first: bool) -> float:
        """Record that the training loop receives the batch that it requested, and return the current time."""
        now = self.delivered_at = perf_counter()
        self._requested_at = None
        self.wait += now - requested_at
        self.batches += 1
        self.pacer.add_step(now - requested_at, is_first or self._has_new_workers)
        self._has_new_workers = False
        if self._delayed_report is not None and self.wait + self.work >= _FIRST_REPORT:
            report = self._delayed_report()  # None if the function has been garbage collected
            self._delayed_report = None
            if report is not None:
                report("its first minute")
        return now

    def end_wait(self, is_recent: bool = True) -> None:
        """Stop timing a batch request that produced no batch, because the epoch ended or an error occurred.

        Do nothing if no request is pending. If `is_recent` is false, exclude the time from Stats.recent_wait_share.
        """
        requested_at, self._requested_at = self._requested_at, None
        if requested_at is not None:
            waited = perf_counter() - requested_at
            self.wait += waited
            if is_recent:
                self.pacer.latest.wait += waited

    def is_advice_due(self) -> bool:
        """Report whether to check if other worker options would help. That is true whenever the wait has doubled."""
        start = self.pacer.meter.start
        if start is None or self.wait - start.wait < self._next_advice:
            return False
        self._next_advice = 2 * (self.wait - start.wait)
        return True

    def advise_once(self, message: str) -> None:
        """Issue a warning with advice about the worker options, and give no further advice for this loader."""
        self._next_advice = math.inf
        warn(message)

    def advise_persistent_workers(self) -> None:
        """Warn if training has waited mostly for workers to start in each epoch."""
        meter = self.pacer.meter
        if not self.pacer.workers or meter.start is None:
            return
        # Persistent workers would also have to wait for the sampler, and to build the epoch's first batch.
        restarting = meter.gaps.wait - meter.gaps.sampling - meter.gaps.load_time * self.pacer.workers
        wait = self.wait - meter.start.wait
        share = restarting / (wait + self.work)
        if restarting > wait / 2 and share >= _MIN_RESTART_SHARE:
            self.advise_once(
                f"Training spent {share:.0%} of its time waiting for new workers to start in each epoch. To keep the "
                "workers, set persistent_workers=True. They may then miss changes that your program makes to the "
                "Dataset or its settings between epochs."
            )

    def stats(self, setup: Setup, go_stats: Json | None = None) -> Stats:
        """Build the result of loader.stats(). go_stats comes from the reader process, and is None for a DataLoader."""
        stall = self._ongoing_stall()
        diagnosis = Diagnosis(self, stall, setup, go_stats)
        bottleneck, advice = diagnosis.bottleneck_and_advice()
        if self.batches and is_cuda_in_use():
            advice += _UPPER_BOUND
        wait = self.wait + stall.wait
        if go_stats is not None:
            wait += go_stats["opening"]  # the time that it took to open the data
        return Stats(
            batches=self.batches,
            wait_share=wait / ((wait + self.work) or 1),
            workers=diagnosis.report.workers,
            prefetch=diagnosis.report.prefetch,
            recent_wait_share=diagnosis.report.wait,
            replacements=self.pacer.memory.replacements,
            worker_bytes=self.pacer.footprint.total_bytes(),
            restarts=self.restarts,
            skipped_rows=len(self.skipped_rows) if go_stats is None else None,
            **diagnosis.stage_seconds,
            bottleneck=bottleneck,
            advice=advice + self.pacer.footprint.advice(),
            native=self.native.summary(),
            read_ahead=self.read_ahead.summary(),
            executor=None if self.executor is None else dict(self.executor),
        )

    def _ongoing_stall(self) -> StepTimes:
        """Return the times of the wait that is in progress, or zeros if there is none.

        The workers report their times only with the batch. Until then, attribute the whole wait to slow loading, and
        estimate the CPU-bound part by briefly measuring this process and its children.
        """
        requested_at = self._requested_at
        if requested_at is None or perf_counter() - requested_at < _STALL:
            return StepTimes()
        stopwatch = Stopwatch()
        stopwatch.start()
        time.sleep(_STALL / 5)
        waited = perf_counter() - requested_at
        cpu_share = min(1, stopwatch.stop().computing)
        return StepTimes(wait=waited, blocked=waited, load_time=waited, shortfall=waited, computing=waited * cpu_share)

    def print_stats(self, loader_name: str, milestone: str, stats: Callable[[], Stats]) -> None:
        """Print statistics if there are new batches. Ranks other than 0 print only if loading is the bottleneck."""
        if self._shown_batches != self.batches:
            self._shown_batches = self.batches
            report = stats()
            if self._shown_rank == 0:
                _print_report(loader_name, milestone, report)
            elif report["bottleneck"] != "none":
                _print_report(f"{loader_name} on rank {self._shown_rank}", milestone, report)

    def schedule_reports(self, owner: object, loader_name: str, rank: int, stats: Callable[[], Stats]) -> None:
        """Print a report for the first batch, and schedule two more, since a run may never finish an iteration.

        One is printed after a minute, and the other when owner is garbage collected or the process exits.
        """
        self._shown_rank = rank
        native = self.native.summary() if rank == 0 else None
        if native and describe(native):  # after one batch, only the use of native transforms is worth reporting
            _print_report(loader_name, "its first batch", describe(native))
        pid = os.getpid()

        def report(milestone: str) -> None:
            with suppress(RuntimeError, OSError):  # the reader process may have died
                if os.getpid() == pid:  # a forked child inherits the finalizers, but must not print the report
                    self.print_stats(loader_name, milestone, stats)

        # The reference is weak because stats may refer to the workers, which must not outlive owner.
        self._delayed_report = weakref.ref(report)
        final_report = weakref.finalize(owner, report, "its last batch")
        # A forked rank skips atexit handlers, and runs only multiprocessing's finalizers.
        multiprocessing.util.Finalize(None, final_report, exitpriority=0)
