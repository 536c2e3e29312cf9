"""Settings and statistics for native transforms, exchanged between the main process and its workers.

A pickled Loader holds an empty Tally. If that class moves, add this module to _pickles.
"""

import json
import os
import zlib
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from .._base.memory_files import memory_file
from .._base.warning import warn


# The values of Report.reason for which native execution is possible, but has little or nothing to gain.
NO_CALLS = (
    "the thread that loads batches does not call any Pillow or torchvision function that has a native implementation"
)
FEW_CALLS = "only some batches call a Pillow or torchvision function that has a native implementation"
CHEAP_CALLS = "the Pillow calls are too cheap to benefit from native execution, or are not supported for these images"
NO_GAIN = (
    "native execution would not be faster, because the images are small, must be copied, or have their pixels "
    "accessed too early"
)
SMALL_FILES = "the images are so small that native execution only pays off after a few thousand samples"
ON_TRIAL = "a few batches run in Python to measure whether native execution is faster"
_NOTHING_TO_GAIN = frozenset({NO_CALLS, FEW_CALLS, CHEAP_CALLS, NO_GAIN, SMALL_FILES, ON_TRIAL})

_MAX_CACHE_ENTRIES = 256  # limited because a schedule may change the transforms for every batch


def is_enabled() -> bool:
    """Return whether native image processing is enabled. Setting SHARDFEED_NATIVE=0 disables it."""
    return os.environ.get("SHARDFEED_NATIVE") != "0"


def add_to_cache[Value](cache: dict[str, Value], key: str, value: Value) -> None:
    """Set cache[key] to value, and evict the oldest entry if the cache exceeds its size limit."""
    cache[key] = value
    if len(cache) > _MAX_CACHE_ENTRIES:
        del cache[next(iter(cache))]


class Verdict(NamedTuple):
    """The result of a self-check that runs the same image operations in Go and in Python."""

    difference: str  # describes the mismatch, or "" if the results match
    interleaves: bool = False  # whether the tensors produced in Python are stored channels-last
    # False if a mismatch should not cause a warning, for example because the transforms could not run on the test
    # images.
    is_compared: bool = True


class SharedVerdicts:
    """An in-memory file through which forked workers share the results of Go-versus-Python self-checks.

    The first worker that needs a result runs the check while the others wait. Each line of the file holds a key
    and its Verdict. Each key is guarded by a one-byte file lock, which the kernel releases if its holder dies.
    """

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    @staticmethod
    @contextmanager
    def for_forks() -> Iterator[SharedVerdicts]:
        """Create a SharedVerdicts file that is inherited by workers forked inside the with block."""
        import fcntl

        descriptor = memory_file("shardfeed-verdicts")
        try:
            fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_APPEND)
            yield SharedVerdicts(descriptor)
        finally:
            os.close(descriptor)

    def verdict(self, key: str, compare: Callable[[], Verdict]) -> Verdict:
        """Return the Verdict that a worker has stored for key, or else call compare and store its result."""
        import fcntl

        byte = zlib.crc32(key.encode())
        with ExitStack() as stack:
            with suppress(OSError, ValueError):  # on error, it is always safe to repeat the comparison
                fcntl.lockf(self._descriptor, fcntl.LOCK_EX, 1, byte)
                stack.callback(fcntl.lockf, self._descriptor, fcntl.LOCK_UN, 1, byte)
                lines = os.pread(self._descriptor, os.fstat(self._descriptor).st_size, 0).splitlines()
                for known, *fields in map(json.loads, lines):
                    if known == key:
                        return Verdict(*fields)
            verdict = compare()
            with suppress(OSError):
                os.write(self._descriptor, json.dumps([key, *verdict]).encode() + b"\n")
            return verdict


class Settings(NamedTuple):
    """The settings for native image processing that the main process passes to each NativeRunner."""

    # Why native processing is disabled, or "". The main process decides this, since a fork server's environment
    # variables may be out of date.
    obstacle: str
    local_ranks: int
    ranks_on_cores: float  # the number of local ranks that share this rank's CPU cores
    verdicts: dict[str, Verdict]  # cached self-check results from the loader's earlier batches
    shared: SharedVerdicts | None = None  # shares new self-check results; set only for forked workers
    earlier_samples: int = 0  # the number of samples that the loader has already produced
    earlier_pause: int = 0  # Report.pause of the loader's latest batch


@dataclass
class Report:
    """Statistics and diagnostics on the native (Go) image processing of one batch."""

    samples: int = 0  # the number of samples processed at least partly in Go
    python_samples: int = 0
    seconds: float = 0  # the time spent waiting for Go
    transforms: list[str] = field(default_factory=list)  # the names of the transforms that ran in Go
    reason: str = ""  # why a transform or a Dataset runs in Python
    refused: str = ""  # describes a file that fell back to Python, with the reason
    # How often each function forced a deferred image to be computed early.
    forced: dict[str, int] = field(default_factory=dict)
    warning: str = ""
    verdicts: dict[str, Verdict] = field(default_factory=dict)  # self-check results obtained since the last report
    has_images: bool = False  # whether any image processing has been seen
    has_searched: bool = False  # whether the libraries had to be searched for monkey patches
    pause: int = 0  # the length of the Recorder's latest pause in batches, or 0 if recording may be saving time


class Tally:
    """Accumulates a loader's per-batch Reports on native image processing, and issues their warnings."""

    def __init__(self) -> None:
        self.total: Report | None = None
        self._verdicts: dict[str, Verdict] = {}
        self._warned: set[str] = set()
        self._forced: Counter[str] = Counter()

    def settings(self, local_ranks: int, ranks_on_cores: float) -> Settings:
        """Return the Settings for a new NativeRunner, including the self-check results collected so far."""
        obstacle = "" if is_enabled() else "SHARDFEED_NATIVE is 0"
        total = self.total or Report()
        return Settings(
            obstacle,
            local_ranks,
            ranks_on_cores,
            dict(self._verdicts),
            earlier_samples=total.samples + total.python_samples,
            earlier_pause=total.pause,
        )

    def add(self, report: Report | None, begins_iteration: bool = False) -> None:
        """Add report to the totals, and issue its warning unless it was issued before.

        If begins_iteration is true, the transform names and the fallback reason of earlier iterations are
        discarded.
        """
        if report is None:
            return
        total = self.total = self.total or Report()
        total.samples += report.samples
        total.python_samples += report.python_samples
        total.seconds += report.seconds
        total.transforms = report.transforms if begins_iteration else report.transforms or total.transforms
        total.reason = report.reason if begins_iteration else report.reason or total.reason
        total.refused = report.refused or total.refused
        total.has_images = total.has_images or report.has_images
        total.has_searched = total.has_searched or report.has_searched
        total.pause = report.pause
        if report.forced:
            self._forced.update(report.forced)
        for key, verdict in report.verdicts.items():
            add_to_cache(self._verdicts, key, verdict)
        cause = report.warning.partition(":")[0]  # the rest may change with each batch
        if cause and cause not in self._warned:
            self._warned.add(cause)
            warn(report.warning)

    def native_could_help(self) -> bool:
        """Return whether the loader processes images, and native execution has not been found useless for them."""
        return self.total is not None and self.total.has_images and self.total.reason not in _NOTHING_TO_GAIN

    def summary(self) -> dict[str, Any] | None:
        """Return the "native" entry of loader.stats(), or None if no report has been added yet."""
        if self.total is None:
            return None
        total = self.total
        counts = {"samples": total.samples, "python_samples": total.python_samples}
        reasons = [total.reason] if total.reason else []
        reasons += [
            f"pixel data was most often accessed by {call} ({count} times)"
            for call, count in self._forced.most_common(1)
        ]
        return {**counts, "transforms": list(total.transforms), "reason": "; ".join(reasons), "refused": total.refused}


def describe(summary: dict[str, Any]) -> str:
    """Format the result of Tally.summary as text. Return "" if there is no image processing to report."""
    native, python = summary["samples"], summary["python_samples"]
    has_native_activity = native or summary["transforms"] or summary["refused"]
    if not has_native_activity and summary["reason"] in ("", NO_CALLS):
        return ""
    if summary["transforms"]:
        text = f"{', '.join(summary['transforms'])} ran natively for {native} samples."
    else:
        text = (
            (f"{native} of {native + python} samples were processed natively.") if native else "Nothing ran natively."
        )
    if native and python:
        text += f" {python} samples ({python / (native + python):.0%}) were processed in Python."
    if summary["refused"]:
        text += f" At least one file fell back to Python: {summary['refused']}."
    if summary["reason"] not in ("", NO_CALLS):
        text += f" {'The remaining' if native else 'All'} processing runs in Python ({summary['reason']})."
    return text
