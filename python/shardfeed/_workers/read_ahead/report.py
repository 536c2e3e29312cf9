"""Count how well reading ahead works, for stats() and for warnings."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from ..._base.warning import warn

HIDDEN = (
    "{name} is marked with read_ahead, but it can't be read ahead, because the loader doesn't know which index it "
    "will be called with. The loader finds marked methods only on its own map-style Dataset, also through Subset and "
    "ConcatDataset. If another class wraps the Dataset or overrides {name}, move the read into a method of that "
    "class, and mark that method."
)
USES_RANDOM = (
    "{name} is marked with read_ahead, but a call of it used {source}. A marked method must depend only on its "
    "index: it runs in threads, in no fixed order, so its random numbers would make the batches nondeterministic. "
    "Move the random choices into __getitem__. The method is not read ahead as long as every call uses random numbers."
)
_UNUSED = (
    "{name} is marked with read_ahead, but reading ahead doesn't help, because for most rows __getitem__ doesn't call "
    "it with only the index that __getitem__ received. Pass that index unchanged, without other arguments, and look "
    "up the file or key inside {name}. If the method is rarely needed, remove the decorator."
)

# The warning about unused results comes when they outnumber the used ones by this many, which chance rarely explains.
_UNUSED_MARGIN = 16


@dataclass
class ReadAheadReport:
    """What happened to the marked methods during one batch. The counters are by the method's name."""

    rows: int = 0
    threads: int = 0  # the highest limit among the methods
    used: Counter[str] = field(default_factory=Counter)  # planned calls that __getitem__ made
    unused: Counter[str] = field(default_factory=Counter)
    in_threads: int = 0  # used calls that a thread has made
    ready: int = 0  # those among them whose result was already there
    warnings: set[str] = field(default_factory=set)


class ReadAheadTotals:
    """The reports of all batches of a loader. It gives each warning once."""

    def __init__(self) -> None:
        self.threads = 0  # 0 if no marked method has been called
        self.batch_rows = 0  # the size of the largest batch
        self._used: Counter[str] = Counter()
        self._unused: Counter[str] = Counter()
        self._in_threads = self._ready = 0
        self._warned: set[str] = set()

    def add(self, report: ReadAheadReport | None) -> None:
        """Count the ReadAheadReport of a batch, if it has one."""
        if report is None:
            return
        self.threads = max(self.threads, report.threads)
        self.batch_rows = max(self.batch_rows, report.rows)
        self._used += report.used
        self._unused += report.unused
        self._in_threads += report.in_threads
        self._ready += report.ready
        mostly_unused = [name for name in report.unused if self._unused[name] >= self._used[name] + _UNUSED_MARGIN]
        warnings = report.warnings | {_UNUSED.format(name=name) for name in mostly_unused}
        for warning in sorted(warnings - self._warned):
            self._warned.add(warning)
            warn(warning)

    @property
    def is_ineffective(self) -> bool:
        """Whether most calls aren't read ahead, for a reason that a warning has given."""
        planned = sum(self._used.values()) + sum(self._unused.values())
        return bool(self._warned) and self._in_threads <= planned / 2

    def summary(self) -> dict[str, Any] | None:
        """Return the value of the key read_ahead in stats()."""
        reads = sum(self._used.values())
        return {"threads": self.threads, "reads": reads, "ready_share": self._ready / reads} if reads else None
