"""Where the time of a Loader has gone."""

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
_STALL = 0.1  # seconds after which a wait counts before it ends
_FEW_BATCHES = 3  # that show no cause
_FIRST_REPORT = 60  # seconds
_READ_AHEAD_LINE = "\nread_ahead: {threads} threads per worker; {ready_share:.0%} of {reads} reads were ready in time"

_T = TypeVar("_T")


class Stats(dict[str, Any]):
    """The result of a loader's method stats: a dict that prints as a short report.

    It covers all loops over the loader so far.

    batches: How many the loops got.
    wait_share: The share of the loops' time that they waited for a batch, from 0 to 1.
    recent_wait_share: The same for about the last half of the run, or its last minute, without the starts of epochs.
    download, decode, gather, user_code: Seconds that batches spent in each stage, summed over the workers.
    workers, prefetch: The current number of workers, and of batches that they read ahead.
    replacements: How many workers "auto" has replaced, since they had outgrown their memory.
    bottleneck: "download", "decode", "gather" or "user code". It is "none" if the loop has lately waited less than 5 % of its time.
    advice: A sentence that names the measured cause of the wait, and what would help.
    native: None, or if the program has code that may run natively, a dict with
        samples, python_samples: How many were made natively, at least in part, and how many in Python alone.
        transforms: The names of those that run in Go.
        reason: Names the transform, Dataset or patch that runs in Python, or is "".
        refused: The last file that Go has left to Python and why, or "".
    read_ahead: None, or if the Dataset has called a method that is marked with read_ahead, a dict with
        threads: The number of threads on which each worker calls it.
        reads: How many of its results the batches have used.
        ready_share: The share of those that were ready when __getitem__ asked for them, from 0 to 1.
    """

    def __str__(self) -> str:
        stages = ", ".join(f"{name.replace('_', ' ')} {self[name]:.2f} s" for name in _STAGES)
        native = f"\n{describe(self['native'])}" if self.get("native") else ""
        pace = f"; workers {self['workers']}, prefetch {self['prefetch']}" if self.get("workers") else ""
        pace += f", replacements {self['replacements']}" if self.get("replacements") else ""
        read_ahead = _READ_AHEAD_LINE.format(**self["read_ahead"]) if self.get("read_ahead") else ""
        return f"{self['advice']}\n{self['batches']} batches: {stages}{pace}{read_ahead}{native}".rstrip()


def are_shown() -> bool:
    """Report whether the user wants statistics printed, for a program that can't ask for them."""
    return os.environ.get("SHARDFEED_STATS", "0") not in ("", "0")


def show(loader: str, after: str, stats: object) -> None:
    """Print statistics to standard error."""
    print(f"shardfeed: the {loader}, after {after}:\n{stats}", file=sys.stderr)


class Times:
    """The seconds that Python measures: wait for a batch, work in the loop's body, user code, and decoding in workers."""

    def __init__(self) -> None:
        self.batches = 0
        self.given_at = 0.0  # when the loop got the last batch
        self.wait = self.work = self.user = self.decode = self.collated = 0.0
        self.native = Tally()
        self.read_ahead = ReadAheadTotals()
        self.pacer = Pacer()
        self.runs_code = False  # whether Python makes the batches, and not Go
        self._asked: float | None = None  # since when the loop has been waiting
        self.at_close: Stats | None = None  # of a Loader, whose Go process no longer answers then
        self._shown = 0  # the batches at the last report
        self._shown_rank = 0
        self._after_a_minute: weakref.ref[Callable[[str], None]] | None = None

    def __getstate__(self) -> dict[str, object]:
        return {"batches": 0}  # a checkpoint must name no further class, which its owner would have to allow

    def __setstate__(self, attributes: dict[str, object]) -> None:
        Times.__init__(self)  # a copy starts anew

    def call(self, function: Callable[[object], object], batch: object) -> object:
        """Call the collate_fn of files, which runs in the loop's process."""
        began = perf_counter()
        result = function(batch)
        self.collated += perf_counter() - began
        return result

    def sampled(self, steps: Iterator[_T]) -> Iterator[_T]:
        """Yield the steps of the user's sampler, and measure their time."""
        began = perf_counter()
        for step in steps:
            self.pacer.latest.sampling += perf_counter() - began
            yield step
            began = perf_counter()

    def begin_iteration(self) -> float:
        """Note that the loop asks for a new iteration, and return the time."""
        self.pacer.flush()
        return self.ask(None)

    def ask(self, given: float | None) -> float:
        """Note that the loop asks for a batch, and return the time. given is when it got the last one of this iteration."""
        now = self._asked = perf_counter()
        if given is not None:
            self.work += now - given
            self.pacer.add_work(now - given)
        return now

    def give(self, asked: float, is_first: bool) -> float:
        """Note that the loop gets a batch, and return the time."""
        now = self.given_at = perf_counter()
        self._asked = None
        self.wait += now - asked
        self.batches += 1
        self.pacer.add_step(now - asked, is_first)
        if self._after_a_minute is not None and self.wait + self.work >= _FIRST_REPORT:
            report, self._after_a_minute = self._after_a_minute(), None
            if report is not None:
                report("its first minute")
        return now

    def give_nothing(self, is_recent: bool = True) -> None:
        """End a wait that has brought no batch, if there is one. Without is_recent, only wait_share counts it."""
        asked, self._asked = self._asked, None
        if asked is not None:
            waited = perf_counter() - asked
            self.wait += waited
            self.pacer.latest.wait += waited if is_recent else 0

    def stats(self, setup: Setup, go: Json | None = None) -> Stats:
        """Return the statistics. go has those of a Loader's Go process."""
        stall = self._stall()
        report = self._report(stall)
        native = self.native.summary()
        stages = self._stages_of_dataloader() if go is None else {name: go[name] for name in _STAGES}
        wait = self.wait + stall.wait
        if go is not None:
            wait += go["opening"]
            report.start += go["opening"]
            report.batch_rows = go.get("batch_rows", 0)
            if not self.runs_code:  # Go's workers make the batches
                report = replace(
                    report,
                    **{
                        name: go[name] for name in ("workers", "prefetch", "blocked", "shortfall", "fetch", "computing")
                    },
                )
            if setup.streams and sum(stages.values()) > self.user + self.collated:  # all wait for the lanes
                report = replace(report, blocked=report.wait, computing=go["computing"])
            stages["user_code"] += self.user + self.collated
            stages["decode"] += self.decode
        if setup.streams:  # their lanes do the work, so the workers may idle for any reason
            report.fetch = 0
        if self.runs_code and not is_linux():  # no other system tells what the Go processes of workers compute
            report.computing = max(report.computing, stages["decode"] / (sum(stages.values()) or 1))
        if self.runs_code and max(stages["download"], stages["decode"], stages["gather"]) < stall.wait:
            stages["user_code"] += stall.wait
        stage = max(stages, key=stages.__getitem__).replace("_", " ")
        cause, advice = diagnose(report)
        if cause:
            fix = suggest_fix(cause, stage, report, replace(setup, for_images=self._for_images(stage, go)))
            advice += f"; {fix}. The slowest loading stage is {stage}"
        totals = {
            "batches": self.batches,
            "wait_share": wait / (wait + self.work or 1),
            "workers": report.workers,
            "prefetch": report.prefetch,
        }
        totals.update(recent_wait_share=report.wait, replacements=self.pacer.memory.replacements)
        return Stats(
            totals,
            **stages,
            bottleneck=stage if cause else "none",
            advice=f"{advice}.",
            native=native,
            read_ahead=self.read_ahead.summary(),
        )

    def _stall(self) -> Sums:
        """Return the wait of a loop that is stalled now. Its workers can't report yet, so watch for a moment whether they compute."""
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
        pacer, meter = self.pacer, self.pacer.meter
        start = meter.start or Sums()
        recent = meter.recent() + pacer.latest + stall
        report = Report(
            pacer.workers, pacer.depth(), start.wait, (meter.gaps + meter.others + pacer.latest).share(meter.gaps.wait)
        )
        recent.shortfall += meter.shortfall(pacer.latest)
        firsts = meter.gaps if meter.gaps.steps else start
        if not recent.wait and (not self.runs_code or firsts.need * max(1, pacer.workers) > firsts.wait / 2):
            recent += firsts  # each iteration has had one batch, which took longer than starting the workers
            recent.shortfall = recent.blocked = recent.wait
            report.gaps = 0
        report.is_short = (
            self.runs_code and self.batches < _FEW_BATCHES and not stall.wait
        )  # Go measures its own stages
        report.sampling = recent.share(recent.sampling) + report.gaps * meter.gaps.sampling / (meter.gaps.wait or 1)
        report.ended = round(recent.ended / max(1, recent.steps))
        report.has_bursts = self.runs_code and recent.has_bursts(pacer.workers)
        report.hides_demand = not tells_demand()
        report.wait = recent.share(recent.wait)
        report.blocked = recent.share(recent.blocked)
        report.shortfall = min(1, recent.share(recent.shortfall))
        report.fetch = recent.need_of_step() * pacer.workers
        report.computing = recent.computing / (recent.need or 1)
        report.lacks_memory = pacer.workers == pacer.most_workers < pacer.settings.most_workers()
        report.read_threads = self.read_ahead.threads
        report.read_batch_size = self.read_ahead.batch_rows
        report.prefetch_factor = pacer.settings.factor
        report.read_ahead_is_ineffective = self.read_ahead.is_ineffective
        return report

    def _stages_of_dataloader(self) -> dict[str, float]:
        """Divide the time of a DataLoader's readers into native transforms, gathering a TensorDataset, and user code."""
        total = self.native.total
        decode = total.seconds if total else 0.0
        gather = self.user if total and total.samples and not decode else 0.0
        return {"user_code": max(0.0, self.user - decode - gather), "download": 0.0, "decode": decode, "gather": gather}

    def _for_images(self, stage: str, go: Json | None) -> str:
        """Return a cure for a stage if it has worked on images, or else ""."""
        native = self.native.summary()
        if stage == "decode":
            return (go["for_images"] if go else "") or (
                "store smaller images" if go is None or self.decode > go["decode"] else ""
            )
        if stage != "user code" or native is None or not (self.native.total and self.native.total.has_images):
            return ""
        if native["reason"]:
            return f"let more of the image processing run natively ({native['reason']})"
        return "store the images as plain JPEG files, which can be decoded natively" if native["refused"] else ""

    def show(self, loader: str, after: str, stats: Callable[[], Stats]) -> None:
        """Print the statistics, unless those of all batches so far have been printed. Ranks other than 0 print only if they wait."""
        if self._shown != self.batches:
            self._shown = self.batches
            report = stats()
            if self._shown_rank == 0:
                show(loader, after, report)
            elif report["bottleneck"] != "none":
                show(f"{loader} on rank {self._shown_rank}", after, report)

    def show_first(self, owner: object, loader: str, rank: int, stats: Callable[[], Stats]) -> None:
        """Report on the first batch. A run may never end an iteration, so also call show after a minute, and at the end of owner or the process."""
        self._shown_rank = rank
        if rank == 0 and (native := self.native.summary()) and describe(native):
            show(loader, "its first batch", describe(native))
        pid = os.getpid()

        def report(after: str) -> None:
            with suppress(RuntimeError, OSError):  # the Go process has died
                if os.getpid() == pid:
                    self.show(loader, after, stats)

        self._after_a_minute = weakref.ref(report)  # stats may refer to the workers, which must end with owner
        multiprocessing.util.Finalize(
            None, weakref.finalize(owner, report, "its last batch"), exitpriority=0
        )  # a forked rank runs only these
