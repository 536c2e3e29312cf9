"""Decide whether to record the image operations of each batch, and report the outcome."""

import importlib
import sys
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field

from .._base.hints import Collated, Collator, Sample
from .._base.importing import is_imported
from .._base.lazy_pixels import unsupported_version_reason
from .._feed.calls import Ended
from .._imaging import causes
from .._imaging.engine import Unavailable
from .._imaging.interception import Diversion, diverting, recording_into, thread
from .._imaging.report import CHEAP_CALLS, FEW_CALLS, NO_CALLS, NO_GAIN, ON_TRIAL, SMALL_FILES, Report, Verdict
from .._imaging.runner import NativeRunner
from .._imaging.whole_files import WholeFiles
from . import check, handlers, rounding
from .recording import Recording
from .specs import has_torchvision
from .trials import Trials

_MAX_PAUSE_BATCHES = 32

# Starting Go and comparing it with Pillow takes about 0.1 s, and a small file saves about 0.05 ms. So the library
# decodes small files until the loader has produced enough samples to suggest that the startup cost will pay off.
_SMALL_FILE_PIXELS = 80 * 80
_SAMPLES_BEFORE_SMALL_FILES = 2048


@dataclass
class _BatchStats:
    """Statistics on how the images of one batch were processed."""

    rows: int = 0
    has_failed: bool = False
    deferred: int = 0  # the number of source images that Go processed, usually one per row
    reason: str = ""  # why this batch or the next one runs in Python
    refused: str = ""  # why an individual file or operation fell back to Python
    forced: dict[str, int] = field(default_factory=dict)  # early pixel accesses, counted by function name


class Recorder:
    """Records the image operations of each batch that a worker or the main process loads, for Go to run.

    Recording has overhead. After a batch on which it certainly saved no time, the recorder pauses for one batch,
    then for two, four and so on. Otherwise, timing measurements (Trials) decide whether to record. The batches are
    identical either way.

    The next iteration's Recorder always records its first batch, since the program may have changed its transforms. If
    that saves no time either, the pauses continue to grow from their earlier length.
    """

    def __init__(self, runner: NativeRunner) -> None:
        self._runner = runner
        self._recording: Recording | None = None
        self._pause = runner.earlier_pause  # the length of the last pause, in batches
        self._batches_to_wait = 0  # batches left in the current pause
        self._reason_to_pause = ""
        self._trials = Trials()
        self._whole_files = WholeFiles()
        self._permanent_obstacle = ""
        self._has_seen_calls = False  # whether any batch has called an intercepted function
        self._samples = runner.earlier_samples  # samples loaded so far, including the loader's earlier iterations
        self._last = _BatchStats()

    def batch(self, rows: int) -> AbstractContextManager[None]:
        """Return a context manager to wrap around the loading of one batch with the given number of rows.

        On exit, it computes every deferred image and tensor that is still referenced. So release the individual
        samples first, and keep only the collated batch.
        """
        if thread.recording is not None:
            reason = "the loader is being iterated inside another loader's Dataset"
        elif self._batches_to_wait:
            self._batches_to_wait -= 1
            reason = self._runner.known_obstacle() or self._reason_to_pause
        elif not hasattr(sys.modules.get("PIL.Image"), "Image"):
            reason = self._runner.known_obstacle() or NO_CALLS
        else:
            reason = self._runner.known_obstacle() or self._permanent_obstacle
        self._last = _BatchStats(rows, reason=str(reason))
        min_file_pixels = _SMALL_FILE_PIXELS if self._samples < _SAMPLES_BEFORE_SMALL_FILES else 0
        self._samples += rows
        if reason:
            return self._unrecorded()
        return self._record(min_file_pixels) if self._trials.should_record() else self._measure_unrecorded()

    def report(self, report: Report | None = None) -> Report:
        """Return the NativeRunner's report, including the deferred images of the last batch.

        If you have already taken the report from the runner, pass it in.
        """
        report = report or self._runner.take_report()
        last, self._last = self._last, _BatchStats()
        report.pause = self._pause
        report.has_images = bool(self._has_seen_calls or report.reason or report.transforms)
        if report.reason or not report.transforms:
            report.forced = last.forced
        if report.transforms:  # _native has already counted the samples, and reported which transforms run in Python
            if report.reason and last.deferred:
                report.reason += ", but later Pillow and torchvision calls still run natively"
            return report
        rows = report.python_samples if report.samples or report.python_samples else last.rows
        deferred = min(last.deferred, rows)
        report.samples += deferred
        report.python_samples = rows - deferred
        # Go computed the images, so drop the reason why _native could not: it would suggest that Python did the
        # work.
        if deferred and not (last.reason or last.has_failed):
            report.reason = ""
        report.reason = report.reason or last.reason
        report.refused = report.refused or last.refused
        return report

    def begin_collating(self) -> None:
        """Mark the start of collation, after all samples of the batch have been loaded.

        From now on, accessing one pending tensor also computes all similar ones.
        """
        if self._recording is not None:
            self._recording.is_collating = True

    def collator(self, collate: Collator) -> Collator:
        """Wrap collate so that begin_collating is called before it runs."""

        def collate_samples(samples: Sample) -> Collated:
            self.begin_collating()
            return collate(samples)

        return collate_samples

    def _unrecorded(self) -> AbstractContextManager[None]:
        """Return the context manager for a batch that is not recorded.

        Only recorded batches look for slow storage, so that the others cost nothing extra unless it was found.
        """
        return self._whole_files.batch() if self._whole_files.is_useful() else nullcontext()

    @contextmanager
    def _measure_unrecorded(self) -> Iterator[None]:
        """Measure the CPU time of loading one batch with recording turned off."""
        self._last.reason = ON_TRIAL if self._trials.recording_wins else NO_GAIN
        start_time = cpu_time(self._runner)
        with self._unrecorded():
            yield
        self._trials.add(cpu_time(self._runner) - start_time, self._last.rows, has_saved_time=False)

    @contextmanager
    def _record(self, min_file_pixels: int) -> Iterator[None]:
        start_time = cpu_time(self._runner)
        diversions, obstacle = all_diversions(self._runner.is_worker())
        if version := unsupported_version_reason():
            obstacle = causes.blame_libraries(version, "PIL")
        # Intercept the functions even if nothing may be deferred, to learn whether user code calls them.
        recording = self._recording = Recording(self._runner, self._find_obstacle, obstacle)
        recording.min_file_pixels = min_file_pixels
        has_ended = False
        try:
            with diverting(diversions), recording_into(recording), self._whole_files.batch():
                try:
                    yield
                except Exception as error:
                    has_ended = isinstance(error, StopIteration)
                    self._last.has_failed = not has_ended
                    recording.finish()  # the Dataset may still hold deferred images or tensors
                    raise
                recording.finish()
        finally:
            self._recording = None
            self._runner.engine.end_batch()
            if not has_ended:  # reaching the end of an IterableDataset does not count as a batch
                self._evaluate_batch(recording)
        if not self._pause:
            self._trials.add(cpu_time(self._runner) - start_time, self._last.rows, recording.cost.has_saved_time())

    def _find_obstacle(self) -> str:
        """Return the reason why image operations cannot be deferred to Go, or "" if they can.

        The first call in an iteration takes a few milliseconds.
        """
        runner = self._runner
        key = f"deferred images, with torchvision: {has_torchvision()}"
        with recording_into(None):
            importlib.import_module("PIL.JpegImagePlugin")  # Go replaces its decoder, so the search must include it
            if obstacle := runner.obstacle():
                return obstacle
            try:
                mismatched_ops = rounding.mismatched_ops(runner)
            except (Unavailable, Ended, ValueError) as error:
                return runner.disable_after_error(error)
            assert self._recording is not None
            self._recording.mismatched_ops = mismatched_ops
            verdict = runner.verdict(key, lambda: Verdict(check.difference(runner, mismatched_ops)))
        return runner.difference(verdict, "Pillow's functions") or runner.first_mismatch()

    def _evaluate_batch(self, recording: Recording) -> None:
        """Save the statistics of a finished batch, and pause recording if it saved no time."""
        self._permanent_obstacle = recording.permanent_obstacle
        self._has_seen_calls = self._has_seen_calls or recording.was_called
        self._pause = min(max(1, 2 * self._pause), _MAX_PAUSE_BATCHES) if recording.cost.has_lost() else 0
        self._batches_to_wait = self._pause
        self._reason_to_pause = self._explain_no_speedup(recording)
        if isinstance(self._reason_to_pause, causes.LibraryObstacle):
            self._runner.note(self._reason_to_pause)
        self._last.deferred = recording.sources
        self._last.reason = "" if recording.sources and not self._pause else str(self._reason_to_pause)
        self._last.forced = dict(recording.forced)
        self._last.refused = recording.refused

    def _explain_no_speedup(self, recording: Recording) -> str:
        """Return the explanation to report if recording did not speed up the batch."""
        if not recording.was_called:
            return self._runner.known_obstacle() or (FEW_CALLS if self._has_seen_calls else NO_CALLS)
        obstacle = recording.obstacle or self._permanent_obstacle or self._runner.known_obstacle()
        if obstacle:
            return obstacle
        if recording.has_computed:
            return NO_GAIN
        return SMALL_FILES if recording.has_skipped_small_file else CHEAP_CALLS


def all_diversions(in_worker: bool) -> tuple[list[Diversion], str]:
    """Return the Diversions (call interceptors) for Pillow, torchvision and, if imported, transformers.

    The second result is a message naming a required function that is patched or missing, or "" if there is none.
    """
    possible, obstacle = handlers.diversions(in_worker)
    if is_imported("transformers.image_processing_utils"):
        from . import processors

        possible += processors.diversions()
    return possible, obstacle


def cpu_time(runner: NativeRunner) -> float:
    """Return the CPU seconds used so far by the caller and by runner's Go process.

    In the main process, only the current thread is counted, because other threads do unrelated work.
    """
    python_time = time.process_time() if runner.is_worker() else time.thread_time()
    return python_time + runner.engine.cpu_time()
