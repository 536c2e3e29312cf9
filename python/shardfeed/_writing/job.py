"""Send the rows of one part to the Go writer, skipping those that are already stored."""

import sys
import time
from collections.abc import Callable
from contextlib import closing, suppress
from datetime import timedelta
from pathlib import Path
from typing import Any

from .._options.checks import integer
from .._options.sequences import is_sequence
from .block import Block
from .iterable import NO_END
from .migrate import warn_of_recomputing
from .probes import ProbeRecord, restore_state, verify_other_parts, verify_part, warn_if_stateful, warn_unverified
from .program import BLOCK_ROWS, FilesKept, WriterSession, Overtaken, SubprocessSession
from .rows import Rows
from .target import StatusWatcher, is_url

_LATE_STATE_ADVICE = (
    " The interrupted write had not noticed that, so the state was not restored. Pass resume=False to start over. If "
    "the variable is only a cache or a statistic, resume with num_workers=1."
)


def run(
    path: str,
    rows: Rows,
    rows_per_shard: int,
    part: object,
    resume: bool,
    *,
    span: range | None = None,
    is_task: bool = False,
    is_adopted: bool = False,
) -> int:
    """Write one part of the dataset to `path`, and return the number of rows in that part.

    `path` must already have been validated by target.check(). `span`, if given, overrides the range of source rows
    implied by `part`. Set `is_task` when running as an executor task: no progress is shown, and driver.py is
    responsible for verifying and joining the parts. Only write_orphans() sets `is_adopted`.
    """
    with closing(rows):
        number, parts = _parse_part(part)
        rows.is_partial = parts > 1
        if span is None:
            span = _part_row_range(number, parts, rows, rows_per_shard)
        job: dict[str, Any] | None = None  # None tells the Go process not to save progress
        if rows.saves_progress:
            rows.compute_identity()
            job = {
                **common_job_fields(rows, rows_per_shard, parts, resume),
                "Part": number,
                "First": span.start,
                "Driven": is_task,
                "IsAdopted": is_adopted,
            }
        return _Attempt(path, rows, rows_per_shard, span, resume, is_task).finish(job)


def write_orphans(path: str, make_rows: Callable[[], Rows], rows_per_shard: int) -> None:
    """Recompute the parts that were finished with an earlier format version, if all other parts are done.

    The calls that wrote those parts have succeeded, so the user has no reason to repeat them.
    """
    with closing(StatusWatcher(path)) as watcher:
        status = watcher.status()
    done = [number for number, part in status.progress.items() if part.done]
    if len(done) + len(status.earlier.orphans) < status.parts:
        return  # the call that finishes the last of the other parts does it
    for number in status.earlier.orphans:
        run(path, make_rows(), rows_per_shard, (number, status.parts), True, is_adopted=True)


def common_job_fields(rows: Rows, rows_per_shard: int, parts: int, resume: bool) -> dict[str, object]:
    """Return the job settings that all parts share, as fields of the Go struct writing.Job.

    Call rows.compute_identity() first.
    """
    plan = {**rows.plan, "rows_per_shard": str(rows_per_shard or None)}
    return {
        "Parts": parts,
        "Resume": resume,
        "Plan": plan,
        "Checks": rows.checks,
        "EarlierPlan": {**plan, **rows.earlier_plan},
    }


class _Attempt:
    """One process's attempt to write a part of the dataset.

    In object storage, other processes may be trying to write the same part concurrently.
    """

    def __init__(self, path: str, rows: Rows, rows_per_shard: int, span: range, resume: bool, is_task: bool) -> None:
        self._path, self._rows, self._rows_per_shard, self._part_row_range = path, rows, rows_per_shard, span
        self._resume, self._is_task = resume, is_task
        self._expected = range(rows.length or 0)[span.start : span.stop]
        self._has_started = False  # whether this attempt has started sending rows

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
                    with closing(StatusWatcher(self._path)) as watcher:
                        status = watcher.status()
                    if not status.finished or status.plan != job["Plan"]:
                        raise
                    return status.progress[job["Part"]].rows
                job = {**job, "Resume": True}
            except BaseException as error:
                has_partial_output = self._has_started and job is not None
                should_keep_output = self._resume or isinstance(error, FilesKept) or is_url(self._path)
                if has_partial_output and not should_keep_output:
                    assert job is not None
                    self._discard_part(job)
                raise

    def _discard_part(self, job: dict[str, Any]) -> None:
        """Remove the part's files, by starting its job again and sending no rows."""
        with suppress(OSError, ValueError), SubprocessSession(self._path, self._rows_per_shard) as session:
            session.send_json({"job": {**job, "Resume": False}})

    def _run(self, job: dict[str, Any] | None) -> int:
        """Verify the rows already stored for this part, send the remaining rows, and return the total count."""
        with self._rows.session(self._path, self._rows_per_shard) as session:
            session.send_json({"job": job, "schema": self._rows.schema()})
            writer = _PartWriter(self._rows, session)
            if job is not None:
                with closing(ProgressLine(None, 0, self._is_task)) as progress:
                    writer.load_and_verify(self._part_row_range.start, progress, self._is_task)
            if self._rows.earlier.must_recompute:  # the Go process has accepted the settings
                warn_of_recomputing(self._path)
            try:
                if not writer.done:
                    self._has_started = True
                    with closing(ProgressLine(len(self._expected), writer.used, self._is_task)) as progress:
                        self._send_blocks(writer, progress)
                    session.send_json({"rows": 0})
                writer.check_before_join()
                return writer.rows
            except BaseException as error:
                if writer.failure_marker and not self._resume and not isinstance(error, BrokenPipeError):
                    with suppress(OSError):
                        Path(writer.failure_marker).touch()
                raise

    def _send_blocks(self, writer: _PartWriter, progress: ProgressLine) -> None:
        """Send the rows that are not stored yet to the Go writer.

        Warn if the transform is stateful, and the rows are split among several processes or calls.
        """
        rows = self._rows
        lacks_state = writer.used > 0 and not writer.has_restored_state
        rows.is_partial |= lacks_state
        is_only_process = rows.transforms_in_this_process and self._part_row_range == range(NO_END)
        with closing(rows.blocks(self._part_row_range[writer.used :])) as blocks:
            for number, block in enumerate(blocks):
                if number > 0 and rows.workers > 1:
                    rows.is_partial = True  # from the second block on, no single worker sees all rows
                if rows.diagnostics.finding.is_certain:
                    if lacks_state and is_only_process and not self._is_task:
                        raise ValueError(rows.diagnostics.finding.warning("The transform") + _LATE_STATE_ADVICE)
                    self._warn_if_state_is_split()
                writer.add(self._part_row_range.start + writer.used, block)
                progress.show(writer.used, max(0, writer.used - writer.rows))
        self._warn_if_state_is_split()  # if each worker had only one call, the finding is still uncertain

    def _warn_if_state_is_split(self) -> None:
        if self._rows.is_partial and not self._is_task:  # the driver warns for all tasks
            warn_if_stateful(self._rows.diagnostics)


def _parse_part(part: object) -> tuple[int, int]:
    """Validate the `part` argument of write(), and return (part index, number of parts)."""
    if part is None:
        return 0, 1
    if not is_sequence(part) or len(part) != 2:
        raise TypeError(f"part must be a pair (index, count), such as (0, 8), but got {part!r}.")
    parts = integer("part[1]", part[1], 1)
    return integer("part[0]", part[0], 0, parts - 1), parts


def _part_row_range(number: int, parts: int, rows: Rows, rows_per_shard: int) -> range:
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
        multiple = BLOCK_ROWS
    first, end = (-(-length // multiple) * k // parts * multiple for k in (number, number + 1))
    return range(first, end if number + 1 < parts else NO_END)


class _PartWriter:
    """Sends the blocks for one part of the dataset to the Go writer, and tracks the part's progress.

    When a write is resumed, it also verifies the rows that are already stored.
    """

    def __init__(self, source: Rows, session: WriterSession) -> None:
        self._source, self._session = source, session
        self.rows = 0
        self.used = 0  # number of source rows consumed so far
        self.done = False
        self.failure_marker = ""  # file to create after an exception, to distinguish a failure from a kill
        self._record: ProbeRecord | None = None  # None if the write doesn't save progress
        self.has_restored_state = False  # whether the transform has processed the rows of earlier calls again
        self._has_warned = False

    def load_and_verify(self, first_row: int, progress: ProgressLine, is_task: bool) -> None:
        """Load the progress of earlier runs, and verify that this process reproduces their output.

        The Go process supplies block checksums for this part and, if there is one, for one other part. `first_row`
        is the index of this part's first source row.
        """
        status = self._session.expect_reply()
        self.rows = status["rows"]
        self.used = status["used"]
        self.done = status["done"]
        self.failure_marker = status.get("give_up", "")
        record, *others = map(ProbeRecord, status["probes"])
        if not self.done:
            record.truncate(first_row + self.used, self._source)
        stored = range(first_row, first_row + self.used)

        def show_progress(done: int) -> None:
            progress.show(done, 0, "verified ")

        # The tasks of an executor may share a process, and with it the transform's state.
        if not self.done and not is_task:
            self.has_restored_state = restore_state(self._source, record, stored, status["dir"], show_progress)
        if self.has_restored_state:
            unverified = set() if record.has_checksums_for(stored) else record.changes(self._source)
        else:
            unverified = verify_part(self._source, record, stored, status, show_progress)
        kept_output = f"the {self.rows} rows" if unverified else "the other parts"
        unverified |= verify_other_parts(self._source, others, status["dir"])
        if unverified:
            self._has_warned = True
            warn_unverified(unverified, f"{kept_output} in {status['dir']}", self._source.diagnostics)
        record.update_fingerprints(self._source)
        self._record = record
        self._session.send_json({})

    def add(self, first_row: int, block: Block) -> None:
        """Send a block to the Go writer, after the checksums with which a resumed write verifies it.

        `first_row` is the index of the block's first source row.
        """
        is_first_output = bool(block.rows and not self.rows)
        if self._record is not None and self._record.add(first_row, block, is_first_output, self._source):
            self._session.send_line(f'{{"probe": {self._record.to_json()}}}')
        if block.held_id:
            self._session.send_block_id(block.held_id)
        else:
            self._session.input.write(block.data)
            self._session.input.flush()  # so that the block isn't lost if this process is killed
        self.rows += block.rows
        self.used += block.used

    def check_before_join(self) -> None:
        """If this part is the last to finish, verify the other parts before the Go writer joins them."""
        status = None if self._record is None else self._session.reply()
        if status is None:
            return
        records = [ProbeRecord(probe) for probe in status["probes"]]
        unverified = verify_other_parts(self._source, records, status["dir"], is_join=True)
        if unverified and not self._has_warned:
            warn_unverified(unverified, f"the other parts in {status['dir']}", self._source.diagnostics)
        self._session.send_json({})


class ProgressLine:
    """Shows progress on standard error.

    On a terminal, one line is updated in place. In a log, a new line is printed every 10 to 300 seconds.
    """

    def __init__(self, total: int | None, initial_count: int, is_hidden: bool = False) -> None:
        self.total, self.initial_count, self.is_hidden = total, initial_count, is_hidden
        self.start_time = self.last_update = time.monotonic()
        self.is_visible = False
        self.width = 0  # the length of the last line
        self.is_terminal = sys.stderr is not None and sys.stderr.isatty()

    def is_due(self, now: float) -> bool:
        """Return whether enough time has passed since the last update to print another."""
        return now - self.last_update >= (
            0.1 if self.is_terminal else min(max(10, self.last_update - self.start_time), 300)
        )

    def show(self, done: int, dropped: int = 0, prefix: str = "") -> None:
        now = time.monotonic()
        if self.is_hidden or not self.is_due(now):
            return
        self.last_update, self.is_visible = now, self.is_terminal
        rate = (done - self.initial_count) / (now - self.start_time)
        total_text = f" / {self.total:,}" if self.total else ""
        line = (
            f"{prefix}{done:,}{total_text} rows, "
            + (f"{dropped:,} dropped, " if dropped else "")
            + f"{rate:,.0f} rows/s"
        )
        if self.total and rate and done < self.total:
            line += f", {timedelta(seconds=round((self.total - done) / rate))} left"
        # Pad with spaces, because Windows' classic console would print an escape sequence.
        text = f"\r{line.ljust(self.width)}" if self.is_terminal else f"shardfeed.write: {line}\n"
        print(text, end="", file=sys.stderr, flush=True)
        self.width = len(line)

    def close(self) -> None:
        if self.is_visible:
            print(f"\r{' ' * self.width}\r", end="", file=sys.stderr, flush=True)
