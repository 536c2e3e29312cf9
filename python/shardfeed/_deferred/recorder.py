"""Decide whether to record a batch, and report what came of it."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field

from .._base.hints import Collated, Collator, Sample
from .._base.importing import is_imported
from .._base.lazy_pixels import unknown_version
from .._feed.calls import Ended
from .._imaging import causes
from .._imaging.engine import Unavailable
from .._imaging.interception import Diversion, diverting, recording_into, thread
from .._imaging.report import CHEAP_CALLS, FEW_CALLS, NO_CALLS, NO_GAIN, ON_TRIAL, SMALL_FILES, Report, Verdict
from .._imaging.runner import NativeRunner
from . import check, handlers, rounding
from .recording import Recording
from .specs import has_torchvision
from .trials import Trials

_LONGEST_PAUSE = 32  # batches

# Starting Go and comparing it with Pillow takes about 0.1 s, and a small file saves about 0.05 ms. So the library
# decodes small files until the loader has made enough samples to suggest that the start will pay off.
_SMALL_FILE_PIXELS = 80 * 80
_SAMPLES_BEFORE_SMALL_FILES = 2048


@dataclass
class _Outcome:
    """What has happened to the images of one batch."""

    rows: int = 0
    has_failed: bool = False
    deferred: int = 0  # how many sources Go has computed. A row usually has one.
    reason: str = ""  # why the batch, or the next one, is left to Python
    refused: str = ""  # as in a Report
    forced: dict[str, int] = field(default_factory=dict)  # as in a Report


class Recorder:
    """Records the batches of one reader, and shares its NativeRunner.

    Recording costs time too. After a batch that is certain to have gained nothing, the recorder pauses for one batch,
    then for two, four and so on. Trials decides about all other batches. The results are the same either way.
    """

    def __init__(self, runner: NativeRunner) -> None:
        self._runner = runner
        self._recording: Recording | None = None
        self._pause = 0  # the length of the last pause, in batches
        self._batches_to_wait = 0  # until the pause ends
        self._reason_to_pause = ""
        self._trials = Trials()
        self._lasting_obstacle = ""
        self._has_seen_calls = False  # of diverted functions, in any batch
        self._samples = runner.earlier_samples  # of the loader's earlier iterations, and of this reader's batches
        self._last = _Outcome()

    def batch(self, rows: int) -> AbstractContextManager[None]:
        """Return the context in which to make a batch.

        When the batch ends, all deferred images and tensors that are alive are computed. So release the samples first,
        and keep only the batch.
        """
        if thread.recording is not None:
            reason = "the loader is being iterated inside another loader's Dataset"
        elif self._batches_to_wait:
            self._batches_to_wait -= 1
            reason = self._runner.known_obstacle() or self._reason_to_pause
        elif not hasattr(sys.modules.get("PIL.Image"), "Image"):
            reason = self._runner.known_obstacle() or NO_CALLS
        else:
            reason = self._runner.known_obstacle() or self._lasting_obstacle
        self._last = _Outcome(rows, reason=str(reason))
        min_file_pixels = _SMALL_FILE_PIXELS if self._samples < _SAMPLES_BEFORE_SMALL_FILES else 0
        self._samples += rows
        if reason:
            return nullcontext()
        return self._record(min_file_pixels) if self._trials.should_record() else self._measure()

    def report(self, report: Report | None = None) -> Report:
        """Return the NativeRunner's report, including the deferred images of the last batch.

        If you have already taken the report from the runner, pass it in.
        """
        report = report or self._runner.take_report()
        last, self._last = self._last, _Outcome()
        report.has_images = bool(self._has_seen_calls or report.reason or report.transforms)
        if report.reason or not report.transforms:
            report.forced = last.forced
        if report.transforms:  # a plan has counted the samples, and says which transforms it leaves to Python
            if report.reason and last.deferred:
                report.reason += ", but later Pillow and torchvision calls still run natively"
            return report
        rows = report.python_samples if report.samples or report.python_samples else last.rows
        deferred = min(last.deferred, rows)
        report.samples += deferred
        report.python_samples = rows - deferred
        # Go computed the images, so the reason for having no plan does not mean that Python did the work.
        if deferred and not (last.reason or last.has_failed):
            report.reason = ""
        report.reason = report.reason or last.reason
        report.refused = report.refused or last.refused
        return report

    def begin_collating(self) -> None:
        """Say that the samples are complete. From here, the first use of a pending tensor computes all."""
        if self._recording is not None:
            self._recording.is_collating = True

    def collator(self, collate: Collator) -> Collator:
        """Return a function that calls begin_collating, and then collate."""

        def join(samples: Sample) -> Collated:
            self.begin_collating()
            return collate(samples)

        return join

    @contextmanager
    def _measure(self) -> Iterator[None]:
        """Make a batch without recording, and count its time."""
        self._last.reason = ON_TRIAL if self._trials.recording_wins else NO_GAIN
        began = cpu_time(self._runner)
        yield
        self._trials.add(cpu_time(self._runner) - began, self._last.rows, has_gained=False)

    @contextmanager
    def _record(self, min_file_pixels: int) -> Iterator[None]:
        began = cpu_time(self._runner)
        diversions, obstacle = all_diversions(self._runner.is_worker())
        if version := unknown_version():
            obstacle = causes.of_libraries(version, "PIL")
        # With an obstacle, the functions are still diverted, to learn whether the program calls them.
        recording = self._recording = Recording(self._runner, self._find_obstacle, obstacle)
        recording.min_file_pixels = min_file_pixels
        has_ended = False
        try:
            with diverting(diversions), recording_into(recording):
                try:
                    yield
                except Exception as error:
                    has_ended = isinstance(error, StopIteration)
                    self._last.has_failed = not has_ended
                    recording.finish()  # the Dataset may have kept something
                    raise
                recording.finish()
        finally:
            self._recording = None
            self._runner.engine.end_batch()
            if not has_ended:  # the end of an IterableDataset is no batch
                self._judge(recording)
        if not self._pause:
            self._trials.add(cpu_time(self._runner) - began, self._last.rows, recording.cost.has_gained())

    def _find_obstacle(self) -> str:
        """Say why nothing may be deferred, or return "". The first answer of an iteration takes some milliseconds."""
        runner = self._runner
        key = f"deferred images, with torchvision: {has_torchvision()}"
        with recording_into(None):
            if obstacle := runner.obstacle():
                return obstacle
            try:
                differing = rounding.differing(runner)
            except (Unavailable, Ended, ValueError) as error:
                return runner.give_up(error)
            assert self._recording is not None
            self._recording.differing = differing
            verdict = runner.verdict(key, lambda: Verdict(check.difference(runner, differing)))
        return runner.difference(verdict, "Pillow's functions") or runner.any_difference()

    def _judge(self, recording: Recording) -> None:
        """After a batch, decide whether to pause, and note its outcome."""
        self._lasting_obstacle = recording.lasting_obstacle
        self._has_seen_calls = self._has_seen_calls or recording.was_called
        self._pause = min(max(1, 2 * self._pause), _LONGEST_PAUSE) if recording.cost.has_lost() else 0
        self._batches_to_wait = self._pause
        self._reason_to_pause = self._reason_of(recording)
        if isinstance(self._reason_to_pause, causes.LibraryObstacle):
            self._runner.note(self._reason_to_pause)
        self._last.deferred = recording.sources
        self._last.reason = "" if recording.sources and not self._pause else str(self._reason_to_pause)
        self._last.forced = dict(recording.forced)
        self._last.refused = recording.refused

    def _reason_of(self, recording: Recording) -> str:
        """Say why a batch has gained nothing, if it hasn't."""
        if not recording.was_called:
            return self._runner.known_obstacle() or (FEW_CALLS if self._has_seen_calls else NO_CALLS)
        obstacle = recording.obstacle or self._lasting_obstacle or self._runner.known_obstacle()
        if obstacle:
            return obstacle
        if recording.has_computed:
            return NO_GAIN
        return SMALL_FILES if recording.has_skipped_small_file else CHEAP_CALLS


def all_diversions(in_worker: bool) -> tuple[list[Diversion], str]:
    """Return handlers.diversions, plus the diversions of transformers if its image processors are imported."""
    possible, obstacle = handlers.diversions(in_worker)
    if is_imported("transformers.image_processing_utils"):
        from . import processors

        possible += processors.diversions()
    return possible, obstacle


def cpu_time(runner: NativeRunner) -> float:
    """Return the CPU seconds of a reader and its Go process. In the loop's process, other threads do other work."""
    own = time.process_time() if runner.is_worker() else time.thread_time()
    return own + runner.engine.cpu_time()
