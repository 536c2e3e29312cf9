"""Compute some stored rows again, to check that the transform and the source still give them.

A probe is the hash of one stored block. A different hash is an error, since the output would mix two versions of the
data. Equal hashes prove nothing about the rows between the probes. So the checks return doubts, which warn_of turns
into a warning. A doubt is the name of a changed fingerprint ("code", "settings" or "files"), or "state" if the
transform gives other rows each time.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from .._base.warning import warn
from .block import Block
from .fingerprint import spread
from .program import BLOCK
from .rows import Rows, TransformMemory

_MOST = 128  # the most probes that a part keeps

_MEMORY_ADVICE = (
    " State is not shared between workers, tasks, parts or resumed calls, so deduplication can miss duplicates, "
    "counters can repeat, and buffered rows can be lost. If this affects your transform, delete the output and write "
    "it in a single call with num_workers=0 and without executor or part."
)


class Probe(NamedTuple):
    """The hash of the block that some rows of the source gave."""

    first: int
    rows: int
    hash: str

    @property
    def span(self) -> range:
        return range(self.first, self.first + self.rows)


class ProbeRecord:
    """A part's probes, and the fingerprints of the program that computed them. Go stores this as the part's probe."""

    def __init__(self, stored: dict[str, Any] | None) -> None:
        stored = stored or {}
        # Records from earlier releases have no fingerprints.
        self.fingerprints: dict[str, str] = stored.get("fingerprints", {})
        # main is the first block that has rows. The others are spread over the part, at least gap rows apart.
        self.main = Probe(stored["first"], stored["rows"], stored["hash"]) if stored else None
        self.others = [Probe(*probe) for probe in stored.get("others", ())]
        self.gap: int = stored.get("gap", 0)
        # The code hashes of the executor's workers that have stored rows: see Rows.hash_code.
        self.workers: list[str] = stored.get("workers", [])
        # The first block of each attempt is a probe, so that its rows are never stored under the record of another.
        self._next_probe = 0

    def stored(self) -> dict[str, Any]:
        assert self.main is not None
        stored = {
            **self.main._asdict(),
            "code": "",
            "fingerprints": self.fingerprints,
            "others": self.others,
            "gap": self.gap,
        }
        return {**stored, "workers": self.workers} if self.workers else stored

    def truncate(self, end: int) -> None:
        """Discard the probes at or after source row end.

        Go receives a probe before its block, so a killed write can leave probes without rows.
        """
        self.others = [probe for probe in self.others if probe.first < end]
        if self.main is not None and self.main.first >= end:
            self.main = None

    def add(self, first: int, block: Block, is_main: bool, rows: Rows) -> bool:
        """Record a block as a probe if one is due, and report whether it was recorded.

        At first every block is a probe. Whenever there are more than _MOST, every second one is dropped and the gap
        doubles, so the probes stay evenly spread over a part of any length.
        """
        due = first >= self._next_probe
        if not (due or is_main):
            return False
        probe = Probe(first, block.used, rows.digest(block))
        if is_main or self.main is None:
            self.main = probe
        if due:
            self.others.append(probe)
        if len(self.others) > _MOST:
            self.others = self.others[::2]
            self.gap = 2 * max(self.gap, BLOCK, block.used)
        self._next_probe = self.others[-1].first + self.gap
        return True

    def covers(self, span: range) -> bool:
        """Report whether each of these rows is in a probe."""
        end = span.start
        for probe in self.others:
            if probe.first <= end:
                end = max(end, probe.span.stop)
        return end >= span.stop

    def continue_with(self, rows: Rows) -> None:
        """Record the fingerprints and the worker that will compute the next rows.

        If the code has changed, this worker has just checked the stored rows, so it replaces the earlier workers in the
        list.
        """
        if not self.others or self.changes(rows):
            self.workers = []
        if rows.worker and rows.worker not in self.workers:
            self.workers.append(rows.worker)
        self.fingerprints = rows.fingerprints

    def changes(self, rows: Rows) -> set[str]:
        """Return the names of the fingerprints that differ now."""
        return {name for name, value in self.fingerprints.items() if rows.fingerprints.get(name) != value}


def check_own(rows: Rows, record: ProbeRecord, stored: range, status: dict[str, Any]) -> set[str]:
    """Check the stored rows of this part. Return the names of the changes that the probes can't prove harmless.

    Changed code may give the same rows, so a fix for one bad row is no reason to start over.

    stored is the range of source rows that the part has finished. status has "done", which says whether the part is
    complete, and "dir", its folder for messages.
    """
    if record.main is None:
        return set()
    changes = record.changes(rows)
    others = record.others if changes else []
    if rows.is_sequential and not changes and not status["done"]:
        others = record.others[-1:]  # it shows whether the iterable has gained or lost rows
    will_transform = rows.has_transform and not status["done"]
    is_proven = _compare(rows, record.main, others, bool(changes), status["dir"], "in the previous run", will_transform)
    if not is_proven and (will_transform or rows.memory.finding.variable):
        return {"state"}
    if will_transform and not record.fingerprints:
        return {"code"}
    complete = bool(record.others) and not record.gap and record.covers(stored)
    return changes - {"settings"} if complete else changes


def check_other_parts(rows: Rows, records: Sequence[ProbeRecord], folder: str) -> set[str]:
    """Check that this process gives the rows that other parts have stored. Return the doubts that remain."""
    changed = [record for record in records if record.changes(rows)]
    most = max(2, _MOST // max(1, len(changed)))
    doubts: set[str] = set()
    for record in records:
        if record.main is None:
            continue
        changes = record.changes(rows)
        others = [record.others[k] for k in spread(len(record.others), most)] if changes else []
        _compare(rows, record.main, others, bool(changes), folder, "in another part")
        if "files" in changes or record.gap or len(others) < len(record.others):
            doubts |= changes
    return doubts


def is_repeatable(rows: Rows, probe: Probe) -> bool:
    """Report whether computing a probe twice gives the same rows. A filter for duplicates, for example, doesn't."""
    try:
        blocks = _computed(rows, probe, 2)
    except Exception:  # the transform may refuse a row that it has seen before
        return False
    return len({block.hash for block in blocks}) == 1 and blocks[0].rows > 0


def _compare(
    rows: Rows, main: Probe, others: Sequence[Probe], changed: bool, folder: str, when: str, twice: bool = False
) -> bool:
    """Compute probes again, and raise ValueError unless they have their stored hashes.

    Return False if the transform gives other rows at each call, so that the probes prove nothing. With twice, it tests
    for that even if the first call gives the stored rows.

    changed says that a fingerprint differs. folder and when only go into the error message.
    """
    # An earlier task or check in this process may have filled the transform's memory already.
    has_memory = bool(rows.memory.finding.variable)
    try:
        blocks = _computed(rows, main, 2 if twice else 1)
    except Exception:
        if changed:
            raise
        return True  # nothing suggests a change, and the input of finished rows may have been removed
    equal = bool(blocks) and blocks[0].hash == main.hash
    if not equal and not twice and (has_memory or not changed):
        blocks = _computed(rows, main, 2)
    varies = len({block.hash for block in blocks}) > 1
    if varies and (equal or not changed):
        return False
    # The transform's memory explains a mismatch only if it affects the rows. A counter for statistics doesn't.
    if not equal and has_memory and (varies or not any(block.rows for block in blocks)):
        return False
    different = main
    if equal:
        others = [probe for probe in others if probe.first > main.first or (probe != main and not rows.is_sequential)]
        hashes = _hashes(rows, others) if others else []
        wrong = [probe for k, probe in enumerate(others) if hashes[k : k + 1] != [probe.hash]]
        if not wrong:
            return True
        different = wrong[0]
    variable = rows.memory.finding.variable
    advice = (
        f" If the transform keeps state in {variable!r}, for example to drop duplicates, write the data in a single "
        "call with num_workers=0."
    )
    raise ValueError(
        f"Directory {folder} contains rows from a different write. The transform or the source has changed: rows "
        f"{different.first} to {different.span[-1]} now have different values than {when}. Restore the original "
        "source, transform and settings, or delete the directory to start over." + (advice if variable else "")
    )


def warn_of_memory(memory: TransformMemory) -> None:
    """Warn once if the transform is stateful. Call this only if rows are split among workers, parts or calls."""
    if memory.finding.variable and not memory.has_warned:
        memory.has_warned = True
        warn(memory.finding.warning("The transform") + _MEMORY_ADVICE)


def warn_of(doubts: set[str], kept: str, memory: TransformMemory) -> None:
    """Warn of the changes that check_own or check_other_parts has returned. kept names the stored rows."""
    memory.has_warned = memory.has_warned or "state" in doubts
    if "files" in doubts:
        what = (
            "A source file was replaced or touched, although its size and modification time are unchanged. If its "
            "contents have changed,"
        )
    elif "state" in doubts and memory.finding.variable:
        what = (
            memory.finding.warning("The transform")
            + " The transform returned different rows when called again, and its state is not restored on resume. "
            "To get consistent output,"
        )
    elif "state" in doubts:
        what = (
            "The transform returned different rows when called again. Any state that it keeps, for example to drop "
            "duplicates, has been lost. If the transform is stateful,"
        )
    else:
        what = (
            "The transform or the source may have changed, although a recomputed sample of rows still matches. If "
            "other rows could be affected,"
        )
    warn(
        f"{what} delete the output {'prefix' if '://' in kept else 'directory'} and start over. For now, write() keeps "
        f"{kept}."
    )


class _Computed(NamedTuple):
    """A block that was computed again."""

    rows: int
    hash: str


def _computed(rows: Rows, probe: Probe, times: int) -> list[_Computed]:
    """Compute a probe several times in one process, so that a transform that remembers rows sees them again."""
    return [
        _Computed(block.rows, rows.digest(block, drop=True))
        for block in rows.blocks_again([probe.span] * times, in_one_process=True)
    ]


def _hashes(rows: Rows, probes: Sequence[Probe]) -> list[str]:
    return [rows.digest(block, drop=True) for block in rows.blocks_again([probe.span for probe in probes])]
