"""Recompute stored rows, to verify that the source and transform still produce them.

If a fingerprint has changed, all rows are compared with their checksums (segments.py). Otherwise, and for rows that
have no such checksums, only probes are compared. A probe is the checksum of one stored block. A mismatch is an error,
because the output would mix two versions of the data. Matching probes prove nothing about the rows between them, so
the checks return a set of unverified changes, which warn_unverified turns into a warning. Each is the name of a
changed fingerprint, such as "code" or "files", or "state" if the transform returns different rows on each call.
"""

import json
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from typing import Any, NamedTuple

from .._base.warning import warn
from .block import Block
from .fingerprint import spaced_indices
from .pace import MAX_BLOCK_ROWS
from .program import BLOCK_ROWS
from .rows import Rows, WriteDiagnostics
from .segments import Segment, covers, find_mismatch

_MOST = 128  # maximum number of probes per part
# The other fingerprints can differ between the parts of an unchanged program: it may read its part number, or a local
# copy of the files.
_SAME_IN_ALL_PARTS = {"code", "defaults", "companions"}

ShowProgress = Callable[[int], object]  # is called with the number of source rows verified so far

_STATEFUL_ADVICE = (
    " State is not shared between workers, tasks, parts or resumed calls, so deduplication can miss duplicates, "
    "counters can repeat, and buffered rows can be lost. If this affects your transform, delete the output and write "
    "it in a single call with num_workers=0 and without executor or part."
)


def _hide_progress(done: int) -> None:
    pass


class Probe(NamedTuple):
    """A checksum of the output for `rows` source rows starting at index `first`, verified on resume."""

    first: int
    rows: int
    hash: str

    @property
    def span(self) -> range:
        return range(self.first, self.first + self.rows)


class ProbeRecord:
    """The checksums (probes and segments) for one part, and fingerprints of the code that wrote it.

    The Go writer saves this record with the part's progress, in the "probe" field.
    """

    def __init__(self, stored: dict[str, Any] | None) -> None:
        stored = stored or {}
        # Records from earlier releases have no fingerprints.
        self.fingerprints: dict[str, str] = stored.get("fingerprints", {})
        # `main` covers the first non-empty block. `samples` are spread over the part, at least `gap` rows apart.
        self.main = Probe(stored["first"], stored["rows"], stored["hash"]) if stored else None
        self.samples = [Probe(*probe) for probe in stored.get("others", ())]
        self.gap: int = stored.get("gap", 0)
        # Code hashes of the executor workers that stored rows: see Rows.hash_code.
        self.workers: list[str] = stored.get("workers", [])
        # Always probe the first block of an attempt, so that its rows are never stored under another attempt's
        # record.
        self._next_probe = 0
        # Rows that earlier releases stored are in no segment.
        self.segments = [Segment(*segment) for segment in stored.get("segments", ())]
        self.is_stateful: bool = stored.get("stateful", False)  # whether the transform was found to be stateful
        self._is_segment_open = False  # whether this attempt began the last segment
        self._tail = self.segments[-1:]  # the last segment as it is saved: see _extend_segment
        self._encoded = ""  # the start of to_json()'s result, or "" if it is out of date

    def to_json(self) -> str:
        """Encode the record. This runs for each block, so all but the last segment is encoded only if it changes."""
        assert self.main is not None
        if not self._encoded:
            stored = {
                **self.main._asdict(),
                "code": "",
                "fingerprints": self.fingerprints,
                "others": self.samples,
                "gap": self.gap,
                **({"workers": self.workers} if self.workers else {}),
                **({"stateful": True} if self.is_stateful else {}),
                "segments": self.segments[:-1],
            }
            self._encoded = json.dumps(stored).removesuffix("]}") + ("," if len(self.segments) > 1 else "")
        return self._encoded + ",".join(map(json.dumps, self._tail)) + "]}"

    def truncate(self, end: int, rows: Rows) -> None:
        """Discard the checksums of blocks that start at or after source row `end`.

        A checksum is sent before its block, so a killed write can leave checksums for rows that were never stored.
        """
        self.samples = [probe for probe in self.samples if probe.first < end]
        self.segments = [segment for segment in self.segments if segment.first < end]
        if rows.iterable is not None:  # it can be rewound by only one block, so it must not be read far beyond `end`
            self.segments = [segment for segment in self.segments if segment.span[::BLOCK_ROWS][-1] <= end]
        self._tail = self.segments[-1:]
        if self.main is not None and self.main.first >= end:
            self.main = None

    def add(self, first: int, block: Block, is_main: bool, rows: Rows) -> bool:
        """Add `block` to the last segment, sample it if that is due, and return whether the record has changed.

        `first` is the index of the block's first source row. `is_main` marks the first non-empty block, which is
        always sampled. Initially, every block is sampled. Whenever the number of samples exceeds the limit, every
        other one is dropped and the sampling interval doubles, which keeps them evenly spaced.
        """
        is_due = first >= self._next_probe
        if not (is_due or is_main or rows.records_segments):
            return False
        probe = Probe(first, block.used, rows.digest(block))
        if rows.records_segments:
            self._extend_segment(probe, block.size_limit)
        if not self.is_stateful and rows.diagnostics.finding.is_certain:
            self.is_stateful, self._encoded = True, ""
        if not (is_due or is_main):
            return True
        self._encoded = ""
        if is_main or self.main is None:
            self.main = probe
        if is_due:
            self.samples.append(probe)
        if len(self.samples) > _MOST:
            self.samples = self.samples[::2]
            self.gap = 2 * max(self.gap, BLOCK_ROWS, block.used)
        self._next_probe = self.samples[-1].first + self.gap
        return True

    def _extend_segment(self, block: Probe, size_limit: int) -> None:
        """Add a block to the last segment, or to a new one.

        The block is saved as a segment of its own until the next one follows. If the Go writer rejects one of its
        values, truncate() can then discard it, and a corrected transform can resume.
        """
        if not self._is_segment_open or self.segments[-1].size_limit != size_limit:
            self.segments.append(Segment(block.first, 0, size_limit, ""))
            self._is_segment_open, self._encoded = True, ""
        earlier = self.segments[-1]
        alone = Segment(block.first, 0, size_limit, "").extended(block.rows, block.hash)
        self._tail = [earlier, alone] if earlier.rows else [alone]
        self.segments[-1] = earlier.extended(block.rows, block.hash)

    def has_segments_for(self, stored: range) -> bool:
        """Return whether the segments cover the source rows in `stored`, which is empty for a complete part."""
        spans = [segment.span for segment in self.segments]
        return bool(spans) and covers(spans, range(stored.start, max(stored.stop, spans[-1].stop)))

    def segments_to_replay(self, stored: range) -> list[Segment]:
        """Return segments that contain each source row in `stored` exactly once.

        After a kill, a segment may extend beyond the rows that were stored. It is then shortened, and has no checksum.
        """
        if not self.segments or self.segments[0].first != stored.start:
            return [Segment(stored.start, len(stored), MAX_BLOCK_ROWS, "")]
        stops = [segment.first for segment in self.segments[1:]] + [stored.stop]
        return [
            segment if segment.span.stop == stop else segment._replace(rows=stop - segment.first, hash="")
            for segment, stop in zip(self.segments, stops)
        ]

    def has_checksums_for(self, stored: range) -> bool:
        """Return whether restore_state compares every source row in `stored` with a checksum."""
        return all(segment.hash for segment in self.segments_to_replay(stored))

    def find_mismatch(
        self, rows: Rows, segments: Sequence[Segment], blocks: Iterable[Block], show_progress: ShowProgress
    ) -> range | None:
        """Compare `segments` with their recomputed `blocks`, and return a range that contains a changed row, if any."""
        samples = {probe.span: probe.hash for probe in self.samples}
        hashes = ((block.used, rows.digest(block, drop=True)) for block in blocks)
        return find_mismatch(segments, samples, hashes, show_progress)

    def update_fingerprints(self, rows: Rows) -> None:
        """Record the fingerprints and worker code hash of `rows`, which will produce the remaining output.

        If the fingerprints have changed, the current worker has just verified the stored rows, so it replaces the
        previously recorded workers.
        """
        if not self.samples or self.changes(rows):
            self.workers = []
        if rows.worker_hash and rows.worker_hash not in self.workers:
            self.workers.append(rows.worker_hash)
        self.fingerprints = rows.fingerprints

    def changes(self, rows: Rows) -> set[str]:
        """Return the names of the recorded fingerprints that differ from the current ones in `rows`."""
        return {name for name, value in self.fingerprints.items() if rows.fingerprints.get(name) != value}


def restore_state(rows: Rows, record: ProbeRecord, stored: range, folder: str, show_progress: ShowProgress) -> bool:
    """Rebuild a stateful transform's state, by transforming the source rows in `stored` again in this process.

    Return whether that was done. Raise ValueError if the results differ from the stored rows. Call this before any
    other check, because each call of the transform changes its state.
    """
    if record.main is None or not stored or not rows.transforms_in_this_process:
        return False
    may_be_stateful = record.is_stateful or len(stored) <= BLOCK_ROWS  # one batched call does not reveal state
    if not may_be_stateful:
        return False
    segments = record.segments_to_replay(stored)
    with closing(rows.recompute_segments(segments)) as blocks:
        mismatch = record.find_mismatch(rows, segments, blocks, show_progress)
    if mismatch is None:
        return True
    if mismatch == record.main.span and not record.changes(rows):
        return False  # the output may differ on every call, as with timestamps, which verify_part finds out
    raise _changed_rows_error(rows, mismatch, folder, "in the previous run", record.is_stateful)


def verify_part(
    rows: Rows, record: ProbeRecord, stored: range, status: dict[str, Any], show_progress: ShowProgress = _hide_progress
) -> set[str]:
    """Verify the rows already stored for a part by recomputing them, or a sample. Raise ValueError on a mismatch.

    Return the kinds of change that may have affected the output without being detected. A code change alone is not
    an error, so that fixing one bad row doesn't force a restart.

    `stored` is the range of source rows processed so far. status["done"] indicates whether the part is complete,
    and status["dir"] is the directory to show in messages.
    """
    if record.main is None:
        return set()
    changes = record.changes(rows)
    is_complete = record.has_segments_for(stored)
    can_read_twice = rows.iterable is None  # the probes must be compared too if the segments are incomplete
    if changes - {"workers"} and (is_complete or can_read_twice):
        has_compared = _verify_segments(rows, record, status["dir"], "in the previous run", show_progress)
        if has_compared and is_complete:
            return set()
    samples = record.samples if changes else []
    if rows.is_sequential and not changes and not status["done"]:
        samples = record.samples[-1:]  # detects whether the iterable has gained or lost rows
    will_transform = rows.has_transform and not status["done"]
    is_conclusive = _verify_probes(
        rows, record.main, samples, bool(changes), status["dir"], "in the previous run", will_transform
    )
    if not is_conclusive and (will_transform or rows.diagnostics.finding.variable):
        return {"state"}
    if will_transform and not record.fingerprints:
        return {"code"}
    is_fully_covered = (
        bool(record.samples) and not record.gap and covers([probe.span for probe in record.samples], stored)
    )
    return changes - {"settings", "defaults"} if is_fully_covered else changes


def verify_other_parts(rows: Rows, records: Sequence[ProbeRecord], folder: str, is_join: bool = False) -> set[str]:
    """Verify that this process reproduces the rows stored by other parts of the write.

    Raise ValueError on a mismatch. Return the names of the changed fingerprints whose effect on the output could
    not be ruled out. Only a sample is compared, unless `is_join` is set and a part had different code or labels.
    """
    changed = [record for record in records if record.changes(rows)]
    max_per_part = max(2, _MOST // max(1, len(changed)))
    unverified: set[str] = set()
    for record in records:
        if record.main is None:
            continue
        if record.is_stateful and rows.transforms_in_this_process and not is_join:
            continue  # the other part's rows would change the state before this part is written
        changes = record.changes(rows)
        if (
            is_join
            and changes & _SAME_IN_ALL_PARTS
            and _verify_segments(rows, record, folder, "in another part", _hide_progress)
        ):
            if record.has_segments_for(range(record.samples[0].first, record.samples[-1].span.stop)):
                continue
        samples = [record.samples[k] for k in spaced_indices(len(record.samples), max_per_part)] if changes else []
        _verify_probes(rows, record.main, samples, bool(changes), folder, "in another part")
        if "files" in changes or record.gap or len(samples) < len(record.samples):
            unverified |= changes
    return unverified


def is_repeatable(rows: Rows, probe: Probe) -> bool:
    """Return whether transforming the rows in `probe` twice produces the same non-empty output.

    This is false for a deduplicating filter, for example.
    """
    try:
        blocks = _recompute_block(rows, probe, 2)
    except Exception:  # the transform may raise on a row that it has already seen
        return False
    return len({block.hash for block in blocks}) == 1 and blocks[0].rows > 0


def _verify_segments(rows: Rows, record: ProbeRecord, folder: str, when: str, show_progress: ShowProgress) -> bool:
    """Recompute all segments of `record`, and raise ValueError on a mismatch. Return False if they can't be compared.

    `folder` and `when` are only used in the error message.
    """
    if record.main is None or not record.segments:
        return False
    # An earlier task or check in this process may already have modified the transform's state.
    if rows.diagnostics.finding.variable and not is_repeatable(rows, record.main):
        return False
    with closing(rows.recompute_segments(record.segments)) as blocks:
        mismatch = record.find_mismatch(rows, record.segments, blocks, show_progress)
    if mismatch is not None:
        raise _changed_rows_error(rows, mismatch, folder, when)
    return True


def _verify_probes(
    rows: Rows,
    main: Probe,
    samples: Sequence[Probe],
    has_changed: bool,
    folder: str,
    when: str,
    run_twice: bool = False,
) -> bool:
    """Recompute the blocks for `main` and `samples`, and raise ValueError if a checksum doesn't match.

    Return False if the check is inconclusive because the transform's output varies between calls, and True
    otherwise. `run_twice` tests for such variation even if the first result matches.

    `has_changed` indicates that the code, settings or files have changed since the blocks were written. `folder`
    and `when` are only used in the error message.
    """
    # An earlier task or check in this process may already have modified the transform's state.
    is_stateful = bool(rows.diagnostics.finding.variable)
    try:
        blocks = _recompute_block(rows, main, 2 if run_twice else 1)
    except Exception:
        if has_changed:
            raise
        return True  # nothing suggests a change, and the input of finished rows may have been removed
    matches = bool(blocks) and blocks[0].hash == main.hash
    may_be_stateful = is_stateful or not has_changed
    if not matches and not run_twice and may_be_stateful:
        blocks = _recompute_block(rows, main, 2)
    varies = len({block.hash for block in blocks}) > 1
    if varies and (matches or not has_changed):
        return False
    # State only explains a mismatch if it affects the output, which a statistics counter, for example, doesn't.
    state_affects_output = is_stateful and (varies or not any(block.rows for block in blocks))
    if not matches and state_affects_output:
        return False
    mismatch = main
    if matches:
        samples = [probe for probe in samples if probe.first > main.first or (probe != main and not rows.is_sequential)]
        hashes = _recompute_hashes(rows, samples) if samples else []
        mismatches = [probe for k, probe in enumerate(samples) if hashes[k : k + 1] != [probe.hash]]
        if not mismatches:
            return True
        mismatch = mismatches[0]
    raise _changed_rows_error(rows, mismatch.span, folder, when)


def _changed_rows_error(rows: Rows, span: range, folder: str, when: str, was_stateful: bool = False) -> ValueError:
    variable = rows.diagnostics.finding.variable
    advice = ""
    if variable or was_stateful:  # a filter that has seen all of these rows no longer changes its variable
        state = f"state in {variable!r}" if variable else "state"
        advice = (
            f" If the transform keeps {state}, for example to drop duplicates, reset that state or restart the "
            "program before you resume, and do not use num_workers, executor or part."
        )
    return ValueError(
        f"Directory {folder} contains rows from a different write. The transform or the source has changed: rows "
        f"{span.start} to {span[-1]} now have different values than {when}. Restore the original "
        f"source, transform and settings, or delete the directory to start over.{advice}"
    )


def warn_if_stateful(diagnostics: WriteDiagnostics) -> None:
    """Warn once if the transform is stateful. Call this only if rows are split among workers, parts or calls."""
    if diagnostics.finding.variable and not diagnostics.has_warned:
        diagnostics.has_warned = True
        warn(diagnostics.finding.warning("The transform") + _STATEFUL_ADVICE)


def warn_unverified(unverified: set[str], kept: str, diagnostics: WriteDiagnostics) -> None:
    """Warn that previously written rows are being kept, although they could not be fully verified.

    `unverified` contains the kinds of change returned by verify_part or verify_other_parts. `kept`
    describes the rows in the message, as in "the 100 rows in /data/out".
    """
    diagnostics.has_warned = diagnostics.has_warned or "state" in unverified
    if unverified & {"files", "companions"}:
        what = "A source file, or a file that accompanies it, was replaced or touched. If its contents have changed,"
    elif "state" in unverified and diagnostics.finding.variable:
        what = (
            diagnostics.finding.warning("The transform")
            + " The transform returned different rows when called again, and its state is not restored on resume. "
            "To get consistent output,"
        )
    elif "state" in unverified:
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


class _BlockSummary(NamedTuple):
    """The row count and checksum of a recomputed block."""

    rows: int
    hash: str


def _recompute_block(rows: Rows, probe: Probe, times: int) -> list[_BlockSummary]:
    """Recompute the block for `probe` the given number of times, and return each row count and checksum.

    All repetitions run in one process, so that a stateful transform sees the same rows again.
    """
    return [
        _BlockSummary(block.rows, rows.digest(block, drop=True))
        for block in rows.recompute_blocks([probe.span] * times, in_one_process=True)
    ]


def _recompute_hashes(rows: Rows, probes: Sequence[Probe]) -> list[str]:
    return [rows.digest(block, drop=True) for block in rows.recompute_blocks([probe.span for probe in probes])]
