"""What the loop tells its readers about native transforms, and what they tell it.

A pickled Loader holds an empty Tally. If that class moves, add this module to _pickles.
"""

from __future__ import annotations

import json
import os
import zlib
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeVar

from .._base.memory_files import memory_file
from .._base.warning import warn

_Value = TypeVar("_Value")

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

_MOST_REMEMBERED = 256  # entries of a cache. A schedule may change the transforms for each batch.


def is_enabled() -> bool:
    """Report whether the user allows fast paths that replace the program's code."""
    return os.environ.get("SHARDFEED_NATIVE") != "0"


def remember(known: dict[str, _Value], key: str, value: _Value) -> None:
    """Add an entry to a cache, and drop the oldest if there are many."""
    known[key] = value
    if len(known) > _MOST_REMEMBERED:
        del known[next(iter(known))]


class Verdict(NamedTuple):
    """The result of running a plan both in Go and in Python."""

    difference: str  # "" if Go may run it
    interleaves: bool = False  # see Plan
    is_compared: bool = True  # False if the plan doesn't fit the test pictures, which is no cause for a warning


class SharedVerdicts:
    """An in-memory file through which forked workers share their verdicts.

    The first worker that needs a verdict runs the comparison while the others wait.

    Each line has a key and its Verdict. Each key has a byte whose lock the kernel releases if its holder dies.
    """

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    @staticmethod
    @contextmanager
    def for_forks() -> Iterator[SharedVerdicts]:
        """Return the context in which to fork the workers."""
        import fcntl

        descriptor = memory_file("shardfeed-verdicts")
        try:
            fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_APPEND)
            yield SharedVerdicts(descriptor)
        finally:
            os.close(descriptor)

    def verdict(self, key: str, compare: Callable[[], Verdict]) -> Verdict:
        """Return another worker's Verdict for a key, or else that of compare."""
        import fcntl

        byte = zlib.crc32(key.encode())
        with ExitStack() as stack:
            with suppress(OSError, ValueError):  # comparing again is always right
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
    """The loop's settings for a NativeRunner."""

    # Why nothing may run natively, or "". The main process decides this, since a fork server has an older environment.
    obstacle: str
    local_ranks: int
    ranks_on_cores: float  # how many of those share the cores of this one
    verdicts: dict[str, Verdict]  # of the plans that earlier readers have compared
    shared: SharedVerdicts | None = None  # only for workers that are forked
    earlier_samples: int = 0  # how many samples the loader's earlier readers have made


@dataclass
class Report:
    """What a reader has done for one batch."""

    samples: int = 0  # that were made natively, at least in part
    python_samples: int = 0
    seconds: float = 0  # that it has waited for Go
    transforms: list[str] = field(default_factory=list)  # that have run in Go
    reason: str = ""  # why a transform or a Dataset runs in Python
    refused: str = ""  # a file that Go has left to Python, and why
    # How often each call has needed the pixels of a deferred image.
    forced: dict[str, int] = field(default_factory=dict)
    warning: str = ""
    verdicts: dict[str, Verdict] = field(default_factory=dict)  # that are new
    has_images: bool = False  # whether the reader has met any


class Tally:
    """The sum of a loader's reports."""

    def __init__(self) -> None:
        self.total: Report | None = None
        self._verdicts: dict[str, Verdict] = {}
        self._warned: set[str] = set()
        self._forced: Counter[str] = Counter()

    def settings(self, local_ranks: int, ranks_on_cores: float) -> Settings:
        """Return the settings for new readers."""
        obstacle = "" if is_enabled() else "SHARDFEED_NATIVE is 0"
        samples = 0 if self.total is None else self.total.samples + self.total.python_samples
        return Settings(obstacle, local_ranks, ranks_on_cores, dict(self._verdicts), earlier_samples=samples)

    def add(self, report: Report | None, begins_iteration: bool = False) -> None:
        """Add a report, and issue its warning unless it was issued before.

        The transforms and the reason describe only the latest iteration.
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
        if report.forced:
            self._forced.update(report.forced)
        for key, verdict in report.verdicts.items():
            remember(self._verdicts, key, verdict)
        cause = report.warning.partition(":")[0]  # the rest may change with each batch
        if cause and cause not in self._warned:
            self._warned.add(cause)
            warn(report.warning)

    def native_could_help(self) -> bool:
        """Report whether the loader processes images, and native execution has not been found useless for them."""
        return self.total is not None and self.total.has_images and self.total.reason not in _NOTHING_TO_GAIN

    def summary(self) -> dict[str, Any] | None:
        """Return the value of native in a loader's stats."""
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
    """Return some sentences about a summary, or "" if there were no images and nothing ran natively."""
    native, python = summary["samples"], summary["python_samples"]
    if not (native or summary["transforms"] or summary["refused"]) and summary["reason"] in ("", NO_CALLS):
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
