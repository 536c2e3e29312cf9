"""Collect statistics about the methods marked with @read_ahead, for stats() and for warnings."""

from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from ..._base.warning import warn

HIDDEN = (
    "@read_ahead has no effect on {name}. If the method has other decorators, @read_ahead must be the outermost one, "
    "so write it above them. Otherwise, the loader cannot predict which indices it will be called with. "
    "Only methods of the loader's map-style Dataset are read ahead, including Datasets inside a Subset or "
    "ConcatDataset. If a different class wraps the Dataset or overrides {name}, move the read into a method of that "
    "class, and decorate that method instead."
)
USES_RANDOM = (
    "{name} is decorated with @read_ahead, but it uses {source}. Decorated methods run in background threads in no "
    "fixed order, so random numbers would make the batches nondeterministic. Move the random operations into "
    "__getitem__. Read-ahead is disabled for this method while it uses random numbers."
)
RULE = "A method decorated with @read_ahead must be thread-safe, and its result must depend only on the index."
_ADVICE = (
    f"{RULE} Check whether its calls share a file handle, a connection or other state. If they do, rows that the "
    "worker has already loaded may be wrong."
)
FAILS_IN_THREADS = (
    "A row failed with {error} while {name} ran in background threads, but loaded when it was read alone. If that "
    "happens again soon, the worker stops reading this method ahead. " + _ADVICE
)
RESULTS_DIFFER = (
    "{name} returned different results for the same index in background threads, so the worker has stopped reading it "
    "ahead. " + _ADVICE
)
_UNPREDICTED = (
    "Most calls of {name} were not read ahead, because @read_ahead only prefetches one call per sample, with the index "
    "that __getitem__ received as the only argument. If a sample needs several frames or files, read them all in that "
    "call."
)
_UNUSED = (
    "Most results that @read_ahead prefetched for {name} were not used, because __getitem__ did not call the method "
    "with the index that it received. Pass that index unchanged as the only argument, and look up the file or key "
    "inside {name}. If a sample needs several frames or files, read them all in that call. If the method is rarely "
    "needed, remove the decorator."
)

# Warn when unused results or unpredicted calls outnumber used results by this margin, which is unlikely by chance.
_UNUSED_MARGIN = 16


@dataclass
class ReadAheadReport:
    """The read-ahead statistics and warnings for one batch.

    The loader predicts which calls __getitem__ will make, and runs them early. The Counters are keyed by method name.
    """

    rows: int = 0
    threads: int = 0  # the highest thread limit of any method
    used: Counter[str] = field(default_factory=Counter)  # predicted calls that __getitem__ made
    unused: Counter[str] = field(default_factory=Counter)  # predicted calls that __getitem__ never made
    unpredicted: Counter[str] = field(default_factory=Counter)  # calls with other indices or arguments
    in_threads: int = 0  # used calls that ran in a background thread
    ready: int = 0  # background calls that finished before their result was needed
    warnings: set[str] = field(default_factory=set)


class ReadAheadTotals:
    """Accumulates a loader's per-batch read-ahead reports, and issues each warning once."""

    def __init__(self) -> None:
        self.threads = 0  # 0 if no marked method has been called
        self.batch_rows = 0  # the size of the largest batch
        self._used: Counter[str] = Counter()
        self._unused: Counter[str] = Counter()
        self._unpredicted: Counter[str] = Counter()
        self._mispredicted: dict[str, str] = {}  # the one warning about each method's arguments
        self._in_threads = self._ready = 0
        self._warned: set[str] = set()

    def add(self, report: ReadAheadReport | None) -> None:
        """Add one batch's read-ahead statistics to the totals, and issue any new warnings. Ignore a None report."""
        if report is None:
            return
        self.threads = max(self.threads, report.threads)
        self.batch_rows = max(self.batch_rows, report.rows)
        self._used += report.used
        self._unused += report.unused
        self._unpredicted += report.unpredicted
        self._in_threads += report.in_threads
        self._ready += report.ready
        for name in {*report.unused, *report.unpredicted} - self._mispredicted.keys():
            used, unused = self._used[name], self._unused[name]
            if max(unused, self._unpredicted[name]) >= used + _UNUSED_MARGIN:
                self._mispredicted[name] = (_UNUSED if unused > used else _UNPREDICTED).format(name=name)
        warnings = report.warnings.union(self._mispredicted.values())
        for warning in sorted(warnings - self._warned):
            self._warned.add(warning)
            warn(warning)

    @property
    def is_ineffective(self) -> bool:
        """Whether read-ahead has triggered a warning and has prefetched at most half of the calls."""
        calls = sum((self._used + (self._unused | self._unpredicted)).values())  # | takes the larger count
        return bool(self._warned) and self._in_threads <= calls / 2

    def summary(self) -> dict[str, Any] | None:
        """Return the "read_ahead" entry for the loader's stats(), or None if no reads were recorded."""
        reads = sum((self._used + self._unpredicted).values())
        return {"threads": self.threads, "reads": reads, "ready_share": self._ready / reads} if reads else None
