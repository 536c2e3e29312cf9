"""Send the rows of one part to the Go writer, skipping those that are already stored."""

from __future__ import annotations

import sys
import time
from contextlib import closing, suppress
from datetime import timedelta
from pathlib import Path
from time import perf_counter
from typing import Any

from .._options.checks import integer
from .._options.sequences import is_sequence
from .block import Block
from .iterable import NO_END
from .probes import ProbeRecord, check_other_parts, check_own, warn_of, warn_of_memory
from .program import BLOCK, Conversation, Overtaken, Program
from .rows import Rows
from .target import StatusWatcher, is_url

_PROBE_SECONDS = 0.5  # minimum interval between probe updates when blocks are large


def run(
    path: str,
    rows: Rows,
    rows_per_shard: int,
    part: object,
    resume: bool,
    *,
    span: range | None = None,
    driven: bool = False,
) -> int:
    """Write one part of the dataset to `path`, and return the number of rows in that part.

    `path` must already have been validated by target.check(). `span`, if given, overrides the range of source rows
    implied by `part`. Set `is_task` when running as an executor task: no progress is shown, and driver.py is
    responsible for verifying and joining the parts.
    """
    with closing(rows):
        number, parts = _checked(part)
        rows.is_partial = parts > 1
        if span is None:
            span = _span(number, parts, rows, rows_per_shard)
        job: dict[str, Any] | None = None  # None tells the Go process not to save progress
        if rows.keeps_progress:
            rows.identify()
            job = {
                **describe(rows, rows_per_shard, parts, resume),
                "Part": number,
                "First": span.start,
                "Driven": driven,
            }
        return _Attempt(path, rows, rows_per_shard, span, resume, driven).finish(job)


def describe(rows: Rows, rows_per_shard: int, parts: int, resume: bool) -> dict[str, object]:
    """Return the job settings that all parts share, as fields of the Go struct writing.Job.

    Call rows.compute_identity() first.
    """
    plan = {**rows.plan, "rows_per_shard": str(rows_per_shard or None)}
    return {
        "Version": rows.job_version,
        "Parts": parts,
        "Resume": resume,
        "Plan": plan,
        "Checks": rows.checks,
        **rows.job_fields,
    }


class _Attempt:
    """One process's attempt to write a part of the dataset.

    In object storage, other processes may be trying to write the same part concurrently.
    """

    def __init__(self, path: str, rows: Rows, rows_per_shard: int, span: range, resume: bool, driven: bool) -> None:
        self._path, self._rows, self._rows_per_shard, self._span = path, rows, rows_per_shard, span
        self._resume, self._driven = resume, driven
        self._expected = range(rows.length or 0)[span.start : span.stop]
        self._begun = False  # whether this attempt has started sending rows

    def finish(self, job: dict[str, Any] | None) -> int:
        """Write the part to completion, and return its row count.

        If a concurrent attempt stores conflicting shards first, resume after those shards where possible.
        """
        while True:
            try:
                return self._run(job)
            except Overtaken:
                if job is None:
                    raise
                if self._rows.is_sequential and self._rows.length is None:  # the source can't be read again
                    with closing(StatusWatcher(self._path)) as watch:
                        status = watch.status()
                    if not status.finished or status.plan != job["Plan"]:
                        raise
                    return status.progress[job["Part"]].rows
                job = {**job, "Resume": True}
            except BaseException as error:
                # This text comes from Go's atomicdir.ErrKept.
                kept = isinstance(error, OSError) and "the written files are kept" in str(error)
                has_partial_output = self._begun and job is not None
                should_keep_output = self._resume or kept or is_url(self._path)
                if has_partial_output and not should_keep_output:
                    with suppress(OSError, ValueError), Program(self._path, self._rows_per_shard) as program:
                        # Remove the failed part's files, by starting its job again and sending no rows.
                        program.line({"job": job})
                raise

    def _run(self, job: dict[str, Any] | None) -> int:
        """Verify the rows already stored for this part, send the remaining rows, and return the total count."""
        arrow = None
        if self._rows.is_released and self._rows.arrow is not None and self._expected:
            from .released.arrow import Stream as ArrowSender  # imports pyarrow

            arrow = ArrowSender(self._rows.arrow)
        with self._rows.program(self._path, self._rows_per_shard) as program:
            program.line({"job": job, "arrow": arrow is not None, "schema": self._rows.schema()})
            stored = _StoredPart(self._rows, program)
            if job is not None:
                stored.check(self._span.start)
            try:
                if not stored.done:
                    self._begun = True
                    with closing(ProgressLine(len(self._expected), stored.used, self._driven)) as progress:
                        if arrow is not None:
                            shard = self._rows_per_shard if is_url(self._path) else None
                            arrow.send(
                                self._expected[stored.used :],
                                shard,
                                program.input,
                                lambda sent: progress.show(stored.used + sent),
                            )
                            return len(self._expected)
                        self._send_blocks(stored, progress)
                    stored.send_probes()
                    program.line({"rows": 0})
                stored.check_before_join()
                return stored.rows
            except BaseException as error:
                if isinstance(error, Exception):  # an interrupt may have cut a block short
                    with suppress(OSError):
                        stored.send_probes()
                if stored.give_up and not self._resume and not isinstance(error, BrokenPipeError):
                    with suppress(OSError):
                        Path(stored.give_up).touch()
                raise

    def _send_blocks(self, stored: _StoredPart, progress: ProgressLine) -> None:
        """Send the rows that are not stored yet to the Go writer.

        Warn if the transform is stateful and the rows are split among several processes or calls.
        """
        rows = self._rows
        rows.is_partial = rows.is_partial or stored.used > 0
        with closing(rows.blocks(self._span[stored.used :])) as blocks:
            for number, block in enumerate(blocks):
                if number > 0 and rows.workers > 1:  # from the second block on, no single worker sees all rows
                    rows.is_partial = True
                if rows.memory.finding.is_certain and rows.is_partial and not self._driven:
                    warn_of_memory(rows.memory)
                stored.add(self._span.start + stored.used, block)
                progress.show(stored.used, max(0, stored.used - stored.rows))
        if rows.is_partial and not self._driven:  # the driver warns for all tasks
            warn_of_memory(rows.memory)


def _checked(part: object) -> tuple[int, int]:
    """Validate the `part` argument of write(), and return (part index, number of parts)."""
    if part is None:
        return 0, 1
    if not is_sequence(part) or len(part) != 2:
        raise TypeError(f"part must be a pair (index, count), such as (0, 8), but got {part!r}.")
    parts = integer("part[1]", part[1], 1)
    return integer("part[0]", part[0], 0, parts - 1), parts


def _span(number: int, parts: int, rows: Rows, rows_per_shard: int) -> range:
    """Return the range of source rows assigned to part `number` out of `parts`.

    The last part is open-ended, because an iterable's len() may be an estimate.
    """
    length = rows.length
    if length == 0 and (parts > 1 or not rows.is_sequential):
        raise ValueError("Cannot write an empty dataset.")
    if length is None:
        if parts > 1:
            raise ValueError("The part argument requires data that supports len(), such as a Dataset or a list.")
        return range(NO_END)
    # Divide at shard boundaries if each part gets at least one shard.
    multiple = rows_per_shard if rows_per_shard and length > rows_per_shard * (parts - 1) else 1
    if rows.is_batched:  # the transform's batches must not depend on the number of parts
        multiple = BLOCK
    first, end = (-(-length // multiple) * k // parts * multiple for k in (number, number + 1))
    return range(first, end if number + 1 < parts else NO_END)


class _StoredPart:
    """Sends the blocks for one part of the dataset to the Go writer, and tracks the part's progress.

    When a write is resumed, it also verifies the rows that are already stored.
    """

    def __init__(self, source: Rows, program: Conversation) -> None:
        self._source, self._program = source, program
        self.rows = 0
        self.used = 0  # number of source rows consumed so far
        self.done = False
        self.give_up = ""  # file to create after an exception, to distinguish a failure from a kill
        self._record: ProbeRecord | None = None  # None if the write doesn't save progress
        self._has_new_probes = False
        self._probes_due = 0.0
        self._warned = False

    def check(self, first: int) -> None:
        """Load the progress of earlier runs, and verify that this process reproduces their output.

        The Go process supplies block checksums for this part and, if there is one, for one other part. `first_row`
        is the index of this part's first source row.
        """
        status = self._program.expect()
        self.rows = status["rows"]
        self.used = status["used"]
        self.done = status["done"]
        self.give_up = status.get("give_up", "")
        record, *others = map(ProbeRecord, status["probes"])
        if not self.done:
            record.truncate(first + self.used)
        doubts = check_own(self._source, record, range(first, first + self.used), status)
        kept = f"the {self.rows} rows" if doubts else "the other parts"
        doubts |= check_other_parts(self._source, others, status["dir"])
        if doubts:
            self._warned = True
            warn_of(doubts, f"{kept} in {status['dir']}", self._source.memory)
        record.continue_with(self._source)
        self._record = record
        self._program.line({})

    def add(self, first: int, block: Block) -> None:
        """Send a block to the Go writer, periodically recording a checksum for verification on resume.

        `first_row` is the index of the block's first source row.
        """
        is_first_output = bool(block.rows and not self.rows)
        is_probed = self._record is not None and self._record.add(first, block, is_first_output, self._source)
        if is_probed:
            self._has_new_probes = True
            # Large blocks arrive quickly, so their probe updates are throttled.
            if block.used <= BLOCK or perf_counter() > self._probes_due or not self.rows:
                self.send_probes()
        if block.held:
            self._program.send_held(block.held)
        else:
            self._program.input.write(block.data)
            self._program.input.flush()  # so that the block isn't lost if this process is killed
        self.rows += block.rows
        self.used += block.used

    def send_probes(self) -> None:
        """Send the recorded block checksums (probes) to the Go writer, if there are new ones."""
        if self._has_new_probes and self._record is not None:
            self._has_new_probes = False
            self._probes_due = perf_counter() + _PROBE_SECONDS
            self._program.line({"probe": self._record.stored()})

    def check_before_join(self) -> None:
        """If this part is the last to finish, verify the other parts before the Go writer joins them."""
        status = None if self._record is None else self._program.answer()
        if status is None:
            return
        doubts = check_other_parts(self._source, [ProbeRecord(probe) for probe in status["probes"]], status["dir"])
        if doubts and not self._warned:
            warn_of(doubts, f"the other parts in {status['dir']}", self._source.memory)
        self._program.line({})


class ProgressLine:
    """Shows progress on standard error.

    On a terminal, one line is updated in place. In a log, a new line is printed every 10 to 300 seconds.
    """

    def __init__(self, total: int | None, before: int, is_hidden: bool = False) -> None:
        self.total, self.before, self.is_hidden = total, before, is_hidden
        self.began = self.shown = time.monotonic()
        self.visible = False
        self.terminal = sys.stderr is not None and sys.stderr.isatty()

    def is_due(self, now: float) -> bool:
        """Return whether enough time has passed since the last update to print another."""
        return now - self.shown >= (0.1 if self.terminal else min(max(10, self.shown - self.began), 300))

    def show(self, done: int, dropped: int = 0, prefix: str = "") -> None:
        now = time.monotonic()
        if self.is_hidden or not self.is_due(now):
            return
        self.shown, self.visible = now, self.terminal
        rate = (done - self.before) / (now - self.began)
        of = f" / {self.total:,}" if self.total else ""
        line = f"{prefix}{done:,}{of} rows, " + (f"{dropped:,} dropped, " if dropped else "") + f"{rate:,.0f} rows/s"
        if self.total and rate and done < self.total:
            line += f", {timedelta(seconds=round((self.total - done) / rate))} left"
        print(f"\r{line}\x1b[K" if self.terminal else f"shardfeed.write: {line}\n", end="", file=sys.stderr, flush=True)

    def close(self) -> None:
        if self.visible:
            print("\r\x1b[K", end="", file=sys.stderr, flush=True)
