"""Measure where a loader spends its time, and build the result of stats().

Times records each batch request of the training loop. It combines these times with those of the reader process (Go),
and _pace/advice.py turns them into advice. "Native" means image processing that Go does in place of Python.

A step is one wait for a batch, followed by one run of the training loop's body. The wait starts with Times.ask, and
ends with Times.give or Times.give_nothing. The Pacer, which tunes the number of workers, adds up steps as Sums:

  - wait, work: the time spent waiting for batches, and in the body of the training loop.
  - blocked: the part of `wait` in which the main process was idle.
  - need: the time to build the batches, divided by the number of workers. `computing` is the part that needed a CPU.
  - shortfall: how long training would have waited even with the maximum prefetch depth.

sums.share(seconds) is a time as a fraction of wait + work. A Report contains mostly such fractions, and is the input
for the advice.
"""

from __future__ import annotations

import multiprocessing.util
import os
import sys
import time
import weakref
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from time import perf_counter
from typing import Any, TypeVar

from .._base.hints import Json
from .._base.system import is_linux
from .._imaging import Tally, describe
from .._pace.advice import Report, Setup, diagnose, suggest_fix
from .._pace.meter import Sums
from .._pace.pacer import Pacer
from .._pace.usage import Stopwatch, tells_demand
from .._workers.read_ahead.report import ReadAheadTotals

_STAGES = "download", "decode", "gather", "user_code"
_STALL = 0.1  # a wait that is still in progress is reported once it has lasted this many seconds
_FEW_BATCHES = 3  # the minimum number of batches for diagnosing a cause
_FIRST_REPORT = 60  # seconds until SHARDFEED_STATS prints its first full report
_READ_AHEAD_LINE = "\nread_ahead: {threads} threads per worker; {ready_share:.0%} of {reads} reads were ready in time"

_T = TypeVar("_T")


class Stats(dict[str, Any]):
    """Performance statistics from a loader's stats() method: a dict that prints as a short report.

    The statistics cover all iterations over the loader so far. The keys are:

    batches: The number of batches delivered.
    wait_share: The fraction of time that the training loop waited for data, from 0 to 1.
    recent_wait_share: The same fraction for roughly the last half of the run or the last minute, whichever is shorter.
        It excludes the start of each epoch.
    download, decode, gather, user_code: The seconds spent in each loading stage, summed over all workers.
    workers, prefetch: The current number of workers and of prefetched batches.
    replacements: The number of workers that num_workers="auto" replaced because they used too much memory.
    bottleneck: The slowest stage: "download", "decode", "gather" or "user code". It is "none" if training has recently
        waited for data less than 5% of the time.
    advice: A description of why training waits for data, and what would help.
    native: None, unless the program has transforms that could run natively (in Go). It is then a dict with these keys:
        samples, python_samples: The number of samples processed at least partly in Go, and entirely in Python.
        transforms: The names of the transforms that run in Go.
        reason: The transform, Dataset or patch that has to run in Python, or "".
        refused: The last file that fell back to Python, with the reason, or "".
    read_ahead: None, unless the Dataset has called a method decorated with read_ahead. It is then a dict with:
        threads: The number of threads per worker that call the method.
        reads: The number of results that were used in batches.
        ready_share: The fraction of those results that were ready when __getitem__ needed them, from 0 to 1.
    """

    def __str__(self) -> str:
        stages = ", ".join(f"{name.replace('_', ' ')} {self[name]:.2f} s" for name in _STAGES)
        native = f"\n{describe(self['native'])}" if self.get("native") else ""
        pace = f"; workers {self['workers']}, prefetch {self['prefetch']}" if self.get("workers") else ""
        pace += f", replacements {self['replacements']}" if self.get("replacements") else ""
        read_ahead = _READ_AHEAD_LINE.format(**self["read_ahead"]) if self.get("read_ahead") else ""
        return f"{self['advice']}\n{self['batches']} batches: {stages}{pace}{read_ahead}{native}".rstrip()


def are_shown() -> bool:
    """Report whether SHARDFEED_STATS is set, which prints statistics without the program calling stats()."""
    return os.environ.get("SHARDFEED_STATS", "0") not in ("", "0")


def show(loader: str, after: str, stats: object) -> None:
    """Print statistics to standard error."""
    print(f"shardfeed: the {loader}, after {after}:\n{stats}", file=sys.stderr)


class Times:
    """Accumulates the times that are measured in Python, in seconds."""

    def __init__(self) -> None:
        self.batches = 0
        self.given_at = 0.0  # when the last batch was delivered
        self.wait = 0.0  # time that the training loop waited for batches
        self.work = 0.0  # time in the body of the training loop
        self.user = 0.0  # time in the user's Dataset and transforms
        self.decode = 0.0  # time that workers spent decoding
        self.collated = 0.0  # time in collate_fn in the main process
        self.native = Tally()
        self.read_ahead = ReadAheadTotals()
        self.pacer = Pacer()
        self.runs_code = False  # set by the loader if Python builds the batches, rather than Go
        self._asked: float | None = None  # when the current wait began, or None if the loop is not waiting
        self.at_close: Stats | None = None  # the final statistics, which a Loader stores here when it closes
        self._shown = 0  # the batch count at the last printed report
        self._shown_rank = 0  # this process's rank, for printed reports
        # The function that prints the report after the first minute, while that report is still due.
        self._after_a_minute: weakref.ref[Callable[[str], None]] | None = None

    def __getstate__(self) -> dict[str, object]:
        return {"batches": 0}  # pickle no other classes, which users would have to allowlist for torch.load

    def __setstate__(self, attributes: dict[str, object]) -> None:
        Times.__init__(self)  # a copy starts anew

    def call(self, function: Callable[[object], object], batch: object) -> object:
        """Call collate_fn in the main process, and measure its time."""
        began = perf_counter()
        result = function(batch)
        self.collated += perf_counter() - began
        return result

    def sampled(self, steps: Iterator[_T]) -> Iterator[_T]:
        """Yield a custom sampler's steps, and measure the time spent in the sampler."""
        began = perf_counter()
        for step in steps:
            self.pacer.latest.sampling += perf_counter() - began
            yield step
            began = perf_counter()

    def begin_iteration(self) -> float:
        """Record that a new iteration requests its first batch, and return the current time."""
        self.pacer.flush()
        return self.ask(given=None)

    def ask(self, given: float | None) -> float:
        """Record a batch request, and return the current time. given is when the previous batch was delivered."""
        now = self._asked = perf_counter()
        if given is not None:
            self.work += now - given
            self.pacer.add_work(now - given)
        return now

    def give(self, asked: float, is_first: bool) -> float:
        """Record the delivery of the batch that was requested at time `asked`, and return the current time."""
        now = self.given_at = perf_counter()
        self._asked = None
        self.wait += now - asked
        self.batches += 1
        self.pacer.add_step(now - asked, is_first)
        if self._after_a_minute is not None and self.wait + self.work >= _FIRST_REPORT:
            report = self._after_a_minute()  # None if the function has been garbage collected
            self._after_a_minute = None
            if report is not None:
                report("its first minute")
        return now

    def give_nothing(self, is_recent: bool = True) -> None:
        """End the current wait, if any, without a batch. If is_recent is false, recent_wait_share excludes the wait."""
        asked, self._asked = self._asked, None
        if asked is not None:
            waited = perf_counter() - asked
            self.wait += waited
            if is_recent:
                self.pacer.latest.wait += waited

    def stats(self, setup: Setup, go_stats: Json | None = None) -> Stats:
        """Return the statistics. go_stats contains the reader process's statistics, or is None for a DataLoader."""
        stall = self._stall()
        report = self._report(stall)
        native = self.native.summary()
        stages = self._stages_of_dataloader() if go_stats is None else {name: go_stats[name] for name in _STAGES}
        wait = self.wait + stall.wait

        # Merge the reader process's measurements with ours. "opening" is the time it took to open the data.
        if go_stats is not None:
            wait += go_stats["opening"]
            report.start += go_stats["opening"]
            report.batch_rows = go_stats.get("batch_rows", 0)
            if not self.runs_code:  # Go's workers make the batches
                measured_in_go = "workers", "prefetch", "blocked", "shortfall", "fetch", "computing"
                report = replace(report, **{name: go_stats[name] for name in measured_in_go})
            # So far, stages has only the reader process's times. If they exceed Python's, reading the Stream
            # dominates, so count the whole wait as idle time and report the CPU use that the reader process measured.
            if setup.streams and sum(stages.values()) > self.user + self.collated:
                report = replace(report, blocked=report.wait, computing=go_stats["computing"])
            stages["user_code"] += self.user + self.collated
            stages["decode"] += self.decode

        # Correct for what the measurements cannot show.
        if setup.streams:  # a Stream does its work before batching, so idle workers do not indicate slow samples
            report.fetch = 0
        # Only Linux reports the CPU use of the workers' Go subprocesses. Elsewhere, assume that decoding is CPU-bound.
        if self.runs_code and not is_linux():
            report.computing = max(report.computing, stages["decode"] / (sum(stages.values()) or 1))
        if self.runs_code and max(stages["download"], stages["decode"], stages["gather"]) < stall.wait:
            stages["user_code"] += stall.wait  # no other stage has taken long enough to explain the current stall

        # Build the advice. There is no cause if loading is not found to be a bottleneck.
        slowest_stage = max(stages, key=stages.__getitem__).replace("_", " ")
        cause, advice = diagnose(report)
        if cause:
            image_fix = self._for_images(slowest_stage, go_stats)
            fix = suggest_fix(cause, slowest_stage, report, replace(setup, for_images=image_fix))
            advice += f"; {fix}. The slowest loading stage is {slowest_stage}"
        return Stats(
            batches=self.batches,
            wait_share=wait / (wait + self.work or 1),
            workers=report.workers,
            prefetch=report.prefetch,
            recent_wait_share=report.wait,
            replacements=self.pacer.memory.replacements,
            **stages,
            bottleneck=slowest_stage if cause else "none",
            advice=f"{advice}.",
            native=native,
            read_ahead=self.read_ahead.summary(),
        )

    def _stall(self) -> Sums:
        """Return the wait that is in progress, if any. The workers have not reported yet, so sample their CPU use."""
        asked = self._asked
        if asked is None or perf_counter() - asked < _STALL:
            return Sums()
        stopwatch = Stopwatch()
        stopwatch.start()
        time.sleep(_STALL / 5)
        waited = perf_counter() - asked
        return Sums(
            wait=waited,
            blocked=waited,
            need=waited,
            shortfall=waited,
            computing=waited * min(1, stopwatch.stop().computing),
        )

    def _report(self, stall: Sums) -> Report:
        """Summarize the measurements for diagnose, including the stall that is in progress."""
        # Each step is in one of four Sums:
        #   meter.start   the very first step
        #   meter.gaps    the first step of each later iteration, that is, the gaps between epochs
        #   meter.others  all other steps, of which meter.recent() returns the recent ones
        #   pacer.latest  the newest steps, which the meter has not received yet
        pacer, meter = self.pacer, self.pacer.meter
        start = meter.start or Sums()
        recent = meter.recent() + pacer.latest + stall
        after_startup = meter.gaps + meter.others + pacer.latest
        report = Report(pacer.workers, pacer.depth(), start=start.wait, gaps=after_startup.share(meter.gaps.wait))
        recent.shortfall += meter.shortfall(pacer.latest)  # steps have no shortfall until the meter receives them

        # If every iteration had only one batch, there are no recent steps. Use the first steps instead, unless their
        # time was mostly worker startup.
        first_steps = meter.gaps if meter.gaps.steps else start
        # need * workers is the time spent building their batches. If that is at most half the wait, blame startup.
        is_mostly_startup = self.runs_code and first_steps.need * max(1, pacer.workers) <= first_steps.wait / 2
        if not recent.wait and not is_mostly_startup:
            recent += first_steps
            recent.shortfall = recent.blocked = recent.wait  # more prefetching cannot speed up a first batch
            report.gaps = 0  # the gaps are now part of `recent`, and must not be counted twice

        has_little_data = self.batches < _FEW_BATCHES and not stall.wait
        report.is_short = self.runs_code and has_little_data  # Go measures its own stages, even for few batches
        # If the gaps take 20% of the time, and the sampler runs for half of each gap, it accounts for another 10%.
        sampling_in_gaps = report.gaps * meter.gaps.sampling / (meter.gaps.wait or 1)
        report.sampling = recent.share(recent.sampling) + sampling_in_gaps
        report.ended = round(recent.ended / max(1, recent.steps))  # the mean number of workers with no data left
        report.has_bursts = self.runs_code and recent.has_bursts(pacer.workers)
        report.hides_demand = not tells_demand()  # the system does not report time spent waiting for a CPU
        report.wait = recent.share(recent.wait)
        report.blocked = recent.share(recent.blocked)
        report.shortfall = min(1, recent.share(recent.shortfall))
        report.fetch = recent.need_of_step() * pacer.workers  # the mean time for one worker to build a batch
        report.computing = recent.computing / (recent.need or 1)
        # Memory is the limit if the workers have reached a cap that is lower than the one in the settings.
        is_at_cap = pacer.workers == pacer.most_workers
        report.lacks_memory = is_at_cap and pacer.most_workers < pacer.settings.most_workers()
        report.read_threads = self.read_ahead.threads
        report.read_batch_size = self.read_ahead.batch_rows
        report.prefetch_factor = pacer.settings.factor
        report.read_ahead_is_ineffective = self.read_ahead.is_ineffective
        return report

    def _stages_of_dataloader(self) -> dict[str, float]:
        """Split a DataLoader's loading time into native transforms, gathering from a TensorDataset, and user code."""
        total = self.native.total
        decode = total.seconds if total else 0.0
        # Fast-path samples that took no time in Go come from a TensorDataset.
        gather = self.user if total and total.samples and not decode else 0.0
        return {"user_code": max(0.0, self.user - decode - gather), "download": 0.0, "decode": decode, "gather": gather}

    def _for_images(self, stage: str, go_stats: Json | None) -> str:
        """Return an image-specific fix for the slowest stage, or "" if that stage did not process images."""
        native = self.native.summary()
        if stage == "decode":
            if go_stats and go_stats["for_images"]:
                return str(go_stats["for_images"])
            decodes_in_workers = go_stats is None or self.decode > go_stats["decode"]
            return "store smaller images" if decodes_in_workers else ""
        has_images = self.native.total and self.native.total.has_images
        if stage != "user code" or native is None or not has_images:
            return ""
        if native["reason"]:
            return f"let more of the image processing run natively ({native['reason']})"
        return "store the images as plain JPEG files, which can be decoded natively" if native["refused"] else ""

    def show(self, loader: str, after: str, stats: Callable[[], Stats]) -> None:
        """Print the statistics if there are new batches. Ranks other than 0 print only if loading is a bottleneck."""
        if self._shown != self.batches:
            self._shown = self.batches
            report = stats()
            if self._shown_rank == 0:
                show(loader, after, report)
            elif report["bottleneck"] != "none":
                show(f"{loader} on rank {self._shown_rank}", after, report)

    def show_first(self, owner: object, loader: str, rank: int, stats: Callable[[], Stats]) -> None:
        """Print a report for the first batch, and schedule two more, since a run may never finish an iteration.

        One is printed after a minute, and the other when owner is garbage collected or the process exits.
        """
        self._shown_rank = rank
        if rank == 0 and (native := self.native.summary()) and describe(native):
            show(loader, "its first batch", describe(native))
        pid = os.getpid()

        def report(after: str) -> None:
            with suppress(RuntimeError, OSError):  # the reader process may have died
                if os.getpid() == pid:
                    self.show(loader, after, stats)

        # The reference is weak because stats may refer to the workers, which must not outlive owner.
        self._after_a_minute = weakref.ref(report)
        final_report = weakref.finalize(owner, report, "its last batch")
        # A forked rank skips atexit handlers, and runs only multiprocessing's finalizers.
        multiprocessing.util.Finalize(None, final_report, exitpriority=0)
