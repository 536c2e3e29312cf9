"""Detect a stateful transform, such as one that drops duplicates, numbers rows, or carries tokens to its next call.

StateDetector never calls the transform. It "scans" the transform's variables before and after the real calls, by
computing a cheap fingerprint of each (variables.py). A variable that changes once is taken to be initialized,
as when a tokenizer is loaded on the first call. A variable that changes repeatedly makes the transform stateful.
"""

from enum import Enum, auto
from typing import NamedTuple

from .variables import Change, Fingerprints, VariableScanner, changes_between, deep_fingerprints

_PER_CALL_BUDGET = 3000  # scanning after every call stops once this many fingerprints have been computed
_SCAN_OVERHEAD = 4  # the fixed cost of a scan, in fingerprints
_ROWS_PER_FINGERPRINT = 32  # once the budget is spent, a scan of n fingerprints runs once per 32 * n rows
_MAX_GROWTH = 256  # a container that gains more items than this between scans may just have been initialized


class Finding(NamedTuple):
    """The result of checking whether a transform is stateful. From weakest to strongest, the possible values are:

        Finding()                                  the transform has not been called
        Finding(variable="seen")                   the only call so far has changed this variable, the "suspect"
        Finding(is_cleared=True)                   any changes so far look like initialization
        Finding(is_certain=True, variable="seen")  this variable has changed twice, so the transform is stateful

    Findings from several workers are combined with max, so field order matters.
    """

    is_certain: bool = False
    is_cleared: bool = False
    variable: str = ""

    def warning(self, transform_name: str) -> str:
        """Return a warning message that says that the transform is stateful. The caller appends the suggested fix."""
        subject = transform_name[:1].upper() + transform_name[1:]
        return (
            f"{subject} is stateful: calling it modifies the variable {self.variable!r}. This is only a problem if "
            "the output depends on that variable, for example when deduplicating or numbering rows."
        )


class _ScanMode(Enum):
    """How thoroughly to check a transform's variables for changes at the end of a batch."""

    NONE = auto()
    QUICK = auto()  # reads only the first few items of each container
    DEEP = auto()  # reads many items of large containers


class _ScanSchedule:
    """Decides when to check a transform's variables, keeping the amortized cost below a microsecond per row."""

    def __init__(self) -> None:
        self.batches = 0  # the number of batches begun
        self.per_call_budget = _PER_CALL_BUDGET  # while this is positive, every call is followed by a scan
        self._unscanned_rows = 0  # the number of rows since the last batch that was scanned

    def next_batch(self, rows: int, fingerprints_per_scan: int) -> _ScanMode:
        """Count a new batch of `rows` rows, and return how thoroughly to check the transform's variables after it.

        `fingerprints_per_scan` is the number of values that a check hashes. Costlier checks run less often.
        """
        self.batches += 1
        self._unscanned_rows += rows
        is_power_of_two = (self.batches & (self.batches - 1)) == 0  # batches 1, 2, 4, 8 and so on
        is_worth_the_cost = self._unscanned_rows >= _ROWS_PER_FINGERPRINT * fingerprints_per_scan
        if is_power_of_two:
            scan = _ScanMode.DEEP
        elif self.per_call_budget > 0 or is_worth_the_cost:
            scan = _ScanMode.QUICK
        else:
            return _ScanMode.NONE
        self._unscanned_rows = 0
        return scan


class StateDetector:
    """Detects a stateful transform by checking whether calls modify its variables.

    For each batch, call begin_batch(), then after_call() after each transform call, and finally end_batch().

    Set `in_main_process` if the transform runs in the training process, where other code may modify those variables.
    """

    def __init__(self, transform: object, in_main_process: bool) -> None:
        self.finding = Finding()
        self._transform, self._in_main_process = transform, in_main_process
        self._variables = VariableScanner(None)  # empty until the first batch
        self._calls = 0
        self._schedule = _ScanSchedule()
        self._batch_scan = _ScanMode.NONE  # the scan that ends the current batch
        self._baseline: Fingerprints = {}  # what the next scan is compared with
        self._rows_since_baseline = 0
        self._changed_earlier: set[object] = set()  # the keys of the fingerprints that have changed in earlier scans

    def begin_batch(self, rows: int) -> None:
        """Start a batch of `rows` rows, recording the transform's variables for later comparison if necessary."""
        if self.finding.is_certain:
            return
        self._batch_scan = self._schedule.next_batch(rows, fingerprints_per_scan=len(self._baseline))
        if self._batch_scan is _ScanMode.NONE:
            return
        is_first_batch = self._schedule.batches == 1
        if is_first_batch:
            self._variables = VariableScanner(self._transform)
        # A worker uses its previous scan as the baseline. The training process takes a new baseline, so that changes
        # made by the training loop are not blamed on the transform.
        if is_first_batch or self._in_main_process:
            self._baseline = self._variables.fingerprints(is_deep=self._batch_scan is _ScanMode.DEEP)
            self._rows_since_baseline = 0

    def after_call(self, rows: int = 1) -> None:
        """Record that the transform has processed `rows` more rows. Early in the run, also check its variables."""
        self._calls += 1
        self._rows_since_baseline += rows
        if self._schedule.per_call_budget > 0:
            # The first call often initializes variables. Scan deeply after it, to record all those changes at once.
            self._scan(is_deep=self._calls == 1)

    def end_batch(self) -> Finding:
        """Check the transform's variables if a check is due, and return the evidence so far that it is stateful."""
        if self._batch_scan is not _ScanMode.NONE and self._calls:
            self._scan(is_deep=self._batch_scan is _ScanMode.DEEP)
        return self.finding

    def _scan(self, is_deep: bool) -> None:
        """Check which of the transform's variables have changed since the last scan, and update self.finding.

        If `is_deep` is true, inspect many items of each large container instead of only the first few.
        """
        current = self._variables.fingerprints(is_deep)
        self._schedule.per_call_budget -= len(current) + _SCAN_OVERHEAD

        changes = changes_between(self._baseline, current)
        self.finding = self._classify_changes(changes)
        self._changed_earlier.update(change.key for change in changes)
        if self.finding.is_certain:  # turn off the scans in after_call and end_batch
            self._schedule.per_call_budget = 0
            self._batch_scan = _ScanMode.NONE

        if not is_deep:  # carry the deep fingerprints forward, so that the next deep scan can compare with them
            current.update(deep_fingerprints(self._baseline))
        self._baseline = current
        self._rows_since_baseline = 0

    def _classify_changes(self, changes: list[Change]) -> Finding:
        """Decide whether `changes` to the transform's variables indicate state or just one-time initialization."""
        for change in changes:
            if self._is_repeated(change):
                return Finding(is_certain=True, variable=change.variable)
        if self._calls > 1:  # several calls, and no repeated change
            return Finding(is_cleared=True)

        # After only one call, state cannot be told from initialization, so just name a suspect. A variable that was
        # None or a bool is not suspected, because of code like `if tokenizer is None: tokenizer = load()`.
        for change in changes:
            if not change.was_none_or_bool:
                return Finding(variable=change.variable)
        # Both after_call and end_batch may scan after that one call. The second scan must keep the first one's suspect.
        if self.finding.variable:
            return self.finding
        return Finding(is_cleared=True)

    def _is_repeated(self, change: Change) -> bool:
        """Report whether the variable in `change` appears to have been modified more than once."""
        if change.key in self._changed_earlier:
            return True
        # A container may also have changed several times between two scans. A set that gains 50 items during 64 rows
        # probably grew row by row. One that gains 50,000 was probably loaded at once.
        return 1 < change.added_items <= min(self._rows_since_baseline, _MAX_GROWTH)
