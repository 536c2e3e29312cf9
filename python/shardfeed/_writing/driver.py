"""Write with an executor: divide the data into parts, submit a task for each, and join the results.

The driver is the process that calls write(). An "unverified change" is a possible change in the output that probes
can't rule out, so it only causes a warning. A Finding records whether the transform is stateful, and the findings
of several tasks are combined with max().
"""

from __future__ import annotations

import os
import time
import uuid
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from typing import TypeVar

from .._base.warning import warn
from .._data.dataset import is_plain
from .._data.stream import Stream
from .._version import __version__
from . import Executor, job, target
from .division import Division, divide
from .executors import TaskLost, TaskRunner, died, unsendable
from .fingerprint import spread
from .images import ImageFormat
from .iterable import NO_END
from .probes import ProbeRecord, warn_of, warn_of_memory
from .program import BLOCK
from .rows import Rows
from .sources import lists_paths
from .tasks import TOKEN, Check, Outcome, Settings, WriteTask, process

# A write uses _DEFAULT_TASKS tasks, or fewer if the data is small. It uses more, up to _MAX_TASKS, if each task
# would otherwise exceed _TASK_BYTES or _TASK_ROWS.
_USUAL_TASKS, _MOST_TASKS = 64, 4096
_TASK_BYTES, _TASK_ROWS = 256 << 20, 250_000
_MOST_CHECKS = 128  # maximum number of stored parts to verify after the code or settings change

_WORKERS_DIFFER = "The executor's workers do not all have the same code, settings or transform state"

_Task = TypeVar("_Task", bound=WriteTask)


def write(
    path: str,
    data: object,
    names: Sequence[str] | None,
    rows_per_shard: int,
    workers: int,
    transform: object,
    resume: bool,
    seed: int | None,
    executor: Executor,
    tasks: int | None,
    image_format: ImageFormat,
    job_version: int,
) -> int:
    """Write `data` using the executor's workers, and return the number of rows written.

    `path` must already have been validated by target.check().
    """
    division = None
    if isinstance(data, (str, bytes, os.PathLike, Stream)) or is_plain(data) or lists_paths(data, transform, names):
        division = divide(data, transform, seed, job_version == target.RELEASED_VERSION)
    if isinstance(data, Iterator):
        raise _indivisible(data)
    with closing(
        Rows(
            data if division is None else division,
            names,
            transform,
            0,
            seed,
            True,
            image_format=image_format,
            job_version=job_version,
        )
    ) as rows:
        if rows.is_sequential and division is None:
            raise _indivisible(data)
        if rows.is_table_copy:  # sending the table to workers would take longer than writing it here
            return job.run(path, rows, rows_per_shard, None, resume)
        rows.identify()
    with closing(target.StatusWatcher(path)) as watch:
        earlier = watch.status(probes=True) if resume else target.Status(False, 0, {}, {})
        parts = earlier.parts or _count(rows, division, rows_per_shard, tasks)
        if not earlier.parts or TOKEN in earlier.plan:
            rows.plan[TOKEN] = earlier.plan.get(TOKEN) or f"given (write {uuid.uuid4().hex})"
        settings = Settings(
            path,
            parts,
            rows_per_shard,
            names,
            transform,
            workers,
            seed,
            rows.identity(),
            process(),
            __version__,
            image_format,
            job_version,
        )
        target.begin(path, job.describe(rows, rows_per_shard, parts, resume))
        driver = _Driver(settings, rows, division, TaskRunner(executor), watch)
        try:
            driver.try_out(earlier, data)
        except Exception:
            if not earlier.parts:  # no earlier progress to preserve
                with suppress(OSError, ValueError):
                    target.discard(path)
            raise
        try:
            driver.complete(earlier)
        except TaskLost as lost:
            raise died(lost) from lost.__cause__
    return target.join(path)


def _indivisible(data: object) -> TypeError:
    return TypeError(
        f"Writing with an executor requires random access to the rows, but {type(data).__name__} can only be read "
        "sequentially. Pass files, a list, or a Dataset with __len__ and __getitem__, or omit executor."
    )


def _count(rows: Rows, division: Division | None, rows_per_shard: int, tasks: int | None) -> int:
    """Return how many tasks to split the write into. `tasks` is the number requested, if any.

    The result does not depend on the executor's worker count, which may change.
    """
    if division is not None:
        return min(len(division), tasks or min(_MOST_TASKS, max(_USUAL_TASKS, division.size // _TASK_BYTES)))
    if not rows.length:
        raise ValueError("Cannot write an empty dataset.")
    most = -(-rows.length // BLOCK) if rows.is_batched else rows.length
    if tasks is not None:
        return min(most, tasks)
    return min(
        most, -(-rows.length // (rows_per_shard or BLOCK)), _MOST_TASKS, max(_USUAL_TASKS, rows.length // _TASK_ROWS)
    )


class _Driver:
    """Coordinates a distributed write: submits its tasks, reports progress and verifies the results."""

    def __init__(
        self, settings: Settings, rows: Rows, division: Division | None, runner: TaskRunner, watch: target.StatusWatcher
    ) -> None:
        self._settings, self._rows, self._division, self._runner, self._watch = settings, rows, division, runner, watch
        self._spans = [] if division is None else division.spans(settings.parts)
        self._length = rows.length if division is None else division.length
        self._checked: dict[int, object] = {}  # probe record of each changed part that has been verified
        self._checkers: set[str] = set()  # code hashes of the workers that verified parts
        self._memory = rows.memory  # accumulates the tasks' statefulness findings
        self._next_look = 0.0  # earliest time at which to poll the job status again

    def try_out(self, earlier: target.Status, data: object) -> None:
        """Check, without writing, that the workers can run the job and reproduce any rows already stored."""
        stored = {number: part for number, part in earlier.progress.items() if part.probe}
        changed = self._changed(stored)
        try:
            if changed:
                self._check_changed(changed)
            elif stored:
                self._check(dict([min(stored.items())]))
            else:
                list(self._runner.outcomes([self._task(Check, 0)], lambda: None))
        except TaskLost as lost:
            raise unsendable(lost, data) from lost.__cause__

    def complete(self, earlier: target.Status) -> None:
        """Write the unfinished parts, and then verify that all parts are consistent with each other."""
        if earlier.finished:
            return
        done = {number for number, part in earlier.progress.items() if part.done}
        tasks = (self._task(WriteTask, number) for number in range(self._settings.parts) if number not in done)
        total = Outcome()
        with closing(job.ProgressLine(self._length, sum(part.used for part in earlier.progress.values()))) as progress:
            with closing(self._runner.outcomes(tasks, lambda: self._show(progress))) as outcomes:
                for outcome in outcomes:
                    self._count_skipped(total, outcome)
                    self._memory.finding = max(self._memory.finding, outcome.finding)
                    if outcome.finding.is_certain:
                        warn_of_memory(self._memory)
        if not self._memory.finding.is_certain:
            warn_of_memory(self._memory)
        parts = self._watch.status(probes=True).progress
        self._check_changed(self._changed(parts))  # an earlier driver's tasks may have written parts
        self._compare_workers(parts)
        if self._division is None:
            return
        self._division.check_unchanged()
        used = sum(part.used for part in parts.values())
        if self._length is not None and used != self._length:
            raise ValueError(
                f"The Dataset has {self._length} rows, but the executor's workers read {used} rows from its files. "
                "With skip_bad, workers can skip different rows if column types differ between files. To prevent "
                "this, create an index with `shardfeed index --skip-bad` and the Dataset's reading options, and pass "
                "that index to write()."
            )

    def _compare_workers(self, parts: dict[int, target.PartStatus]) -> None:
        """Recompute a sample of the written rows if the workers ran different code or settings.

        A mismatch raises ValueError. A match still causes a warning, because the executor may have run the check
        on the worker that wrote the rows. Parts that _verify_changed_parts has verified are attributed to the
        worker that verified them rather than the one that wrote them.
        """
        workers = {
            number: ProbeRecord(part.probe).workers
            for number, part in parts.items()
            if self._checked.get(number) != part.probe
        }
        numbers = sorted(number for number in workers if workers[number])
        one_of_each = {worker: number for number in numbers for worker in workers[number]}
        if not numbers or len(self._checkers.union(one_of_each)) < 2:
            return
        some = {*one_of_each.values(), *(numbers[k] for k in spread(len(numbers), _MOST_CHECKS // 2))}
        checks = self._checks(sorted(some), parts)
        for check in checks:
            check.is_comparison = True
        try:
            outcomes = list(self._runner.outcomes(checks, lambda: None))
        except ValueError as error:
            raise ValueError(
                f"{_WORKERS_DIFFER}. Restart the workers with identical modules and files. {error}"
            ) from error
        verdict = (
            "A sample of the rows was compared and matched"
            if any(outcome.checker for outcome in outcomes)
            else "The rows from different workers could not be compared"
        )
        warn(
            f"{_WORKERS_DIFFER}, so the output may be inconsistent. {verdict}. To be sure of consistent output, "
            f"delete {self._settings.path} and write it again with identical workers."
        )

    def _checks(self, numbers: list[int], parts: dict[int, target.PartStatus]) -> list[Check]:
        checks = [self._task(Check, number) for number in numbers]
        for check in checks:
            check.stored = parts[check.number]
        return checks

    def _task(self, kind: type[_Task], number: int) -> _Task:
        """Create a task of type `task_class` for part `number`, with the rows or files assigned to that part."""
        settings = self._settings
        if self._division is None:
            span = job._span(number, settings.parts, self._rows, settings.rows_per_shard)
            return kind(
                settings, number, self._rows.excerpt(span), span, f"task {number} (starting at row {span.start})"
            )
        span = self._spans[number]
        name = f"task {number} (rows counted from the start of {self._division.name(span.start)})"
        return kind(settings, number, self._division.share(span), range(NO_END), name)

    def _changed(self, parts: dict[int, target.PartStatus]) -> dict[int, target.PartStatus]:
        """Return the parts that were written with different code, settings or files and aren't verified yet."""
        changed = {number: part for number, part in parts.items() if ProbeRecord(part.probe).changes(self._rows)}
        return {number: part for number, part in changed.items() if self._checked.get(number) != part.probe}

    def _check(self, parts: dict[int, target.PartStatus]) -> None:
        """Verify already written parts by having workers recompute a sample of their rows.

        Raise ValueError on a mismatch, and warn if the result is inconclusive.
        """
        numbers = sorted(parts)
        checks = self._checks([numbers[k] for k in spread(len(numbers), _MOST_CHECKS)], parts)
        doubts: set[str] = set()
        for outcome in self._runner.outcomes(checks, lambda: None):
            doubts |= outcome.doubts
            self._checkers.add(outcome.checker)
            self._memory.finding = max(self._memory.finding, outcome.finding)
        if len(checks) < len(parts):
            doubts = doubts.union(*(ProbeRecord(part.probe).changes(self._rows) for part in parts.values()))
        if doubts:
            warn_of(doubts, f"the rows in {self._settings.path}", self._memory)

    def _check_changed(self, changed: dict[int, target.PartStatus]) -> None:
        """Verify the parts returned by _find_changed_parts, and mark them so that they aren't verified again."""
        self._check(changed)
        self._checked.update({number: part.probe for number, part in changed.items()})

    def _count_skipped(self, total: Outcome, outcome: Outcome) -> None:
        """Add a task's skipped-row counts to `total`. Raise OSError if a count exceeds the skip_bad limit."""
        total.undecodable += outcome.undecodable
        total.failed += outcome.failed
        limits = 0 if self._division is None else self._division.may_skip, self._rows.skip_bad
        for count, limit in zip((total.undecodable, total.failed), limits):
            if count > limit:
                raise OSError(
                    f"The number of unreadable rows exceeds skip_bad={limit}. See the warnings for the affected rows."
                )

    def _show(self, progress: job.ProgressLine) -> None:
        """Poll the job's status and refresh the progress display, if an update is due."""
        began = time.monotonic()
        if began < self._next_look or not progress.is_due(began):
            return
        parts = self._watch.status().progress.values()
        # Listing an object store can be slow, so spend at most a tenth of the time on it.
        self._next_look = began + max(1, 10 * (time.monotonic() - began))
        used = sum(part.used for part in parts)
        prefix = f"{sum(part.done for part in parts)} / {self._settings.parts} tasks, "
        if target.is_url(self._settings.path):  # the count only advances when a whole shard is uploaded
            prefix += "uploaded "
        progress.show(used, max(0, used - sum(part.rows for part in parts)), prefix)
