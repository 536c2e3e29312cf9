"""Decide whether a reader may process its images in Go, and collect statistics."""

from collections.abc import Callable, Sequence
from time import perf_counter

from .._base.hints import Array, Json
from .._base.system import windows_obstacle
from .._feed.calls import Ended
from .._handshake import Misfit
from . import stock
from .causes import LibraryObstacle
from .engine import Buffer, Engine, FileBytes, Memory, Unavailable
from .interception import recording_into
from .report import Report, Settings, Verdict, add_to_cache

_MISMATCH_WARNING = (
    "Falling back to slower Python code because the native results do not match for these transforms: %s. Your "
    "batches are still correct. Please report this with your torchvision and Pillow versions. Set SHARDFEED_NATIVE=0 "
    "to use Python without this warning."
)
_LIBRARY_WARNING = (
    "With %s, image processing falls back to slower Python code: %s. Your batches are still correct. Try upgrading "
    "shardfeed, or set SHARDFEED_NATIVE=0 to use Python without this warning."
)
_EXIT_WARNING = (
    "The reader process that runs the native transforms exited twice in a row, so the transforms now run in Python, "
    "which is slower. The machine may be out of memory."
)


class NativeRunner:
    """Manages native (Go) image processing for one worker, or for the main process if there are none.

    It owns the Go process, decides whether Go may be used, and collects statistics. new_memory creates the shared
    memory allocator for the results. workers is the number of workers in this rank, or 0.
    """

    def __init__(self, settings: Settings, new_memory: Callable[[], Memory], workers: int) -> None:
        share = {"LocalRanks": settings.local_ranks, "RanksOnCores": settings.ranks_on_cores, "Readers": workers}
        self.engine = Engine(new_memory, share)
        self.report = Report()  # statistics for the current batch
        self.readers = max(1, workers) * settings.local_ranks  # the number of loading processes on this machine
        self.earlier_samples = settings.earlier_samples
        self.earlier_pause = settings.earlier_pause
        self._settings = settings
        self._workers = workers
        self._verdicts = dict(settings.verdicts)
        self._obstacle: str | None = None  # why Go is disabled in this iteration; None until checked
        self._last_batch: tuple[object, int] | None = None  # the most recent arguments of note_batch

    def begin_iteration(self) -> None:
        """Reset the cached check for monkey patches and settings, so that it reruns when Go is next needed."""
        self._obstacle = None

    def note_batch(self, epoch: object, number: int) -> bool:
        """Return whether this batch starts a new iteration for this worker, and if so, call begin_iteration.

        Workers aren't told when an iteration begins. They detect it from a changed epoch, or from a batch number
        that has not increased.
        """
        last = self._last_batch
        self._last_batch = epoch, number
        is_first = last is None or epoch != last[0] or number <= last[1]
        if is_first:
            self.begin_iteration()
        return is_first

    def obstacle(self) -> str:
        """Return the reason why Go cannot process images in this iteration, or "" if it can.

        The first call in an iteration takes a few milliseconds.
        """
        if self._obstacle is None:
            self._obstacle = self._find_obstacle()
        return self._obstacle

    def known_obstacle(self) -> str:
        """Return any already known reason why Go cannot be used, or "", without searching for monkey patches."""
        return self._obstacle or self._settings.obstacle

    def disable_after_error(self, error: Exception) -> str:
        """Disable native processing for this iteration after an Engine error, and return the reason."""
        self._obstacle = self.describe_error(error)
        return self._obstacle

    def describe_error(self, error: Exception) -> str:
        """Return a message that describes an Engine error. Add a warning to the report if it is unexpected."""
        if isinstance(error, ValueError):  # the shardfeed executable is a different version
            return str(error)
        if isinstance(error, Ended):
            self.report.warning = _EXIT_WARNING
            return "the reader process exited twice in a row"
        if isinstance(error.args[0], Misfit):
            self.report.warning = f"The transforms will run in Python, which is slower: {error}"
        return f"the reader process failed to start: {error}"

    def is_worker(self) -> bool:
        """Return whether this runs in a worker, whose shared memory reaches the training loop without a copy."""
        return self._workers > 0

    def compute(self, deferred: Json, buffers: Sequence[Buffer]) -> list[Json] | None:
        """Call Engine.compute and return the images that Go rejected, or None if Go is disabled or failed."""
        start_time = perf_counter()
        try:
            return None if self._obstacle else self.engine.compute(deferred, buffers)
        except (Unavailable, Ended, ValueError) as error:
            self.disable_after_error(error)
        finally:
            self.report.seconds += perf_counter() - start_time
        return None

    def decode_images(self, images: Sequence[FileBytes], sizes: Sequence[int]) -> tuple[list[Array | None], str]:
        """Decode images like Engine.decode_images.

        Return each image's pixels (None on failure), and the first error or "".
        """
        try:
            arrays, errors = self.engine.decode_images(images, sizes)
        except (Unavailable, Ended, ValueError) as error:
            return [None] * len(images), self.disable_after_error(error)
        return [None if error else array for array, error in zip(arrays, errors)], next(filter(None, errors), "")

    def verdict(self, key: str, compare: Callable[[], Verdict]) -> Verdict:
        """Return the cached self-check result for key, calling compare only if there is none.

        The cache includes results from earlier iterations and from other workers.
        """
        if key not in self._verdicts:
            shared = self._settings.shared
            with recording_into(None):
                self.report.verdicts[key] = compare() if shared is None else shared.verdict(key, compare)
            add_to_cache(self._verdicts, key, self.report.verdicts[key])
        return self._verdicts[key]

    def difference(self, verdict: Verdict, names: str) -> str:
        """Describe the mismatch in verdict and add a warning to the report, or return "" if there is none.

        names identifies the Python functions that Go was compared with.
        """
        if not verdict.difference:
            return ""
        self.report.warning = _MISMATCH_WARNING % f"{names} ({verdict.difference})"
        return f"the native results do not match {names}: {verdict.difference}"

    def first_mismatch(self) -> str:
        """Return the first unexpected mismatch that any self-check found between Go and Python, or ""."""
        differences = (verdict.difference for verdict in self._verdicts.values() if verdict.is_compared)
        return next(filter(None, differences), "")

    def count(self, native: int, python: int) -> None:
        """Add the numbers of samples processed natively and in Python to the current report."""
        self.report.samples += native
        self.report.python_samples += python

    def note(self, reason: str) -> None:
        """Record reason for a fallback to Python in the report, with a warning if a library caused it."""
        self.report.reason = self.report.reason or str(reason)
        if isinstance(reason, LibraryObstacle):
            self.report.warning = _LIBRARY_WARNING % (reason.versions, reason)

    def take_report(self) -> Report:
        """Return the statistics collected since the last call, and start a new report."""
        report, self.report = self.report, Report()
        return report

    def close(self) -> None:
        """Stop the Go process."""
        self.engine.close()

    def _find_obstacle(self) -> str:
        if self._settings.obstacle:
            return self._settings.obstacle
        self.report.has_searched = True
        return windows_obstacle("native image processing") or stock.changed()
