"""Write with an executor: divide the data into parts, submit a task for each, and join the results.

The driver is the process that calls write(). An "unverified change" is a possible change in the output that probes
can't rule out, so it only causes a warning. A Finding records whether the transform is stateful, and the findings
of several tasks are combined with max().
"""

import os
import time
import uuid
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from typing import TypeVar

from .._base.warning import warn
from .._data.dataset import is_plain
from .._data.stream import Stream
from .._running.release import BUILD
from . import Executor, job, target
from .division import FilePartitioner, make_partitioner
from .executors import TaskLost, TaskRunner, lost_task_error, dry_run_error
from .fingerprint import spaced_indices
from .images import ImageFormat
from .iterable import NO_END
from .migrate import warn_of_recomputing
from .probes import ProbeRecord, warn_unverified, warn_if_stateful
from .program import BLOCK_ROWS
from .rows import Rows
from .sources import is_path_list
from .tasks import TOKEN_KEY, Check, Outcome, Settings, WriteTask, process_id

# A write uses _DEFAULT_TASKS tasks, or fewer if the data is small. It uses more, up to _MAX_TASKS, if each task
# would otherwise exceed _TASK_BYTES or _TASK_ROWS.
_DEFAULT_TASKS, _MAX_TASKS = 64, 4096
_TASK_BYTES, _TASK_ROWS = 256 << 20, 250_000
_MAX_CHECKS = 64  # number of parts to sample if the workers ran different code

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
    earlier: target.EarlierJob,
) -> int:
    """Write `data` using the executor's workers, and return the number of rows written.

    `path` must already have been validated by target.check().
    """
    partitioner = None
    if isinstance(data, (str, bytes, os.PathLike, Stream)) or is_plain(data) or is_path_list(data, transform, names):
        partitioner = make_partitioner(data, transform, seed)
    if isinstance(data, Iterator):
        raise _sequential_source_error(data)
    with closing(
        Rows(
            data if partitioner is None else partitioner,
            names,
            transform,
            0,
            seed,
            True,
            image_format=image_format,
            earlier=earlier,
        )
    ) as rows:
        if rows.is_sequential and partitioner is None:
            raise _sequential_source_error(data)
        if rows.is_table_copy:  # sending the table to workers would take longer than writing it here
            return job.run(path, rows, rows_per_shard, None, resume)
        rows.compute_identity()
    with closing(target.StatusWatcher(path)) as watcher:
        initial_status = watcher.status(probes=True) if resume else target.Status(False, 0, {}, {})
        parts = initial_status.parts or _choose_task_count(rows, partitioner, rows_per_shard, tasks)
        if not initial_status.parts or TOKEN_KEY in initial_status.plan:
            rows.plan[TOKEN_KEY] = initial_status.plan.get(TOKEN_KEY) or f"given (write {uuid.uuid4().hex})"
        settings = Settings(
            path,
            parts,
            rows_per_shard,
            names,
            transform,
            workers,
            seed,
            rows.identity(),
            process_id(),
            BUILD,
            image_format,
        )
        target.begin(path, job.common_job_fields(rows, rows_per_shard, parts, resume))
        if earlier.must_recompute:
            warn_of_recomputing(path)
        driver = _Driver(settings, rows, partitioner, TaskRunner(executor), watcher)
        try:
            driver.dry_run(initial_status, data)
        except Exception:
            if not initial_status.parts:  # no earlier progress to preserve
                with suppress(OSError, ValueError):
                    target.discard(path)
            raise
        try:
            driver.write_remaining_parts(initial_status)
        except TaskLost as lost:
            raise lost_task_error(lost) from lost.__cause__
    return target.join(path)


def _sequential_source_error(data: object) -> TypeError:
    return TypeError(
        f"Writing with an executor requires random access to the rows, but {type(data).__name__} can only be read "
        "sequentially. Pass files, a list, or a Dataset with __len__ and __getitem__, or omit executor."
    )


def _choose_task_count(rows: Rows, partitioner: FilePartitioner | None, rows_per_shard: int, tasks: int | None) -> int:
    """Return how many tasks to split the write into. `tasks` is the number requested, if any.

    The result does not depend on the executor's worker count, which may change.
    """
    if partitioner is not None:
        return min(len(partitioner), tasks or min(_MAX_TASKS, max(_DEFAULT_TASKS, partitioner.size // _TASK_BYTES)))
    if not rows.length:
        raise ValueError("Cannot write an empty dataset.")
    max_tasks = -(-rows.length // BLOCK_ROWS) if rows.is_batched else rows.length
    if tasks is not None:
        return min(max_tasks, tasks)
    return min(
        max_tasks,
        -(-rows.length // (rows_per_shard or BLOCK_ROWS)),
        _MAX_TASKS,
        max(_DEFAULT_TASKS, rows.length // _TASK_ROWS),
    )


class _Driver:
    """Coordinates a distributed write: submits its tasks, reports progress and verifies the results."""

    def __init__(
        self,
        settings: Settings,
        rows: Rows,
        partitioner: FilePartitioner | None,
        runner: TaskRunner,
        watcher: target.StatusWatcher,
    ) -> None:
        self._settings, self._rows, self._partitioner, self._runner, self._watcher = (
            settings,
            rows,
            partitioner,
            runner,
            watcher,
        )
        self._spans = [] if partitioner is None else partitioner.split(settings.parts)
        self._length = rows.length if partitioner is None else partitioner.length
        self._verified: dict[int, object] = {}  # probe record of each changed part that has been verified
        self._verifier_hashes: set[str] = set()  # code hashes of the workers that verified parts
        self._diagnostics = rows.diagnostics  # accumulates the tasks' statefulness findings
        self._next_poll_time = 0.0  # earliest time at which to poll the job status again

    def dry_run(self, initial_status: target.Status, data: object) -> None:
        """Check, without writing, that the workers can run the job and reproduce any rows already stored."""
        stored = {number: part for number, part in initial_status.progress.items() if part.probe}
        changed = self._find_changed_parts(stored)
        try:
            if changed:
                self._verify_changed_parts(changed)
            elif stored:
                self._verify_parts(dict([min(stored.items())]))
            else:
                list(self._runner.outcomes([self._make_task(Check, 0)], lambda: None))
        except TaskLost as lost:
            raise dry_run_error(lost, data) from lost.__cause__

    def write_remaining_parts(self, initial_status: target.Status) -> None:
        """Write the unfinished parts, and then verify that all parts are consistent with each other."""
        if initial_status.finished:
            return
        done = {number for number, part in initial_status.progress.items() if part.done}
        tasks = (self._make_task(WriteTask, number) for number in range(self._settings.parts) if number not in done)
        total = Outcome()
        with closing(
            job.ProgressLine(self._length, sum(part.used for part in initial_status.progress.values()))
        ) as progress:
            with closing(self._runner.outcomes(tasks, lambda: self._update_progress(progress))) as outcomes:
                for outcome in outcomes:
                    self._count_skipped(total, outcome)
                    self._diagnostics.finding = max(self._diagnostics.finding, outcome.finding)
                    if outcome.finding.is_certain:
                        warn_if_stateful(self._diagnostics)
        if not self._diagnostics.finding.is_certain:
            warn_if_stateful(self._diagnostics)
        parts = self._watcher.status(probes=True).progress
        self._verify_changed_parts(self._find_changed_parts(parts))  # an earlier driver's tasks may have written parts
        self._check_worker_consistency(parts)
        if self._partitioner is None:
            return
        self._partitioner.check_unchanged()
        used = sum(part.used for part in parts.values())
        if self._length is not None and used != self._length:
            raise ValueError(
                f"The Dataset has {self._length} rows, but the executor's workers read {used} rows from its files. "
                "With skip_bad, workers can skip different rows if column types differ between files. To prevent "
                "this, create an index with `shardfeed index --skip-bad` and the Dataset's reading options, and pass "
                "that index to write()."
            )

    def _check_worker_consistency(self, parts: dict[int, target.PartStatus]) -> None:
        """Recompute a sample of the written rows if the workers ran different code or settings.

        A mismatch raises ValueError. A match still causes a warning, because the executor may have run the check
        on the worker that wrote the rows. Parts that _verify_changed_parts has verified are attributed to the
        worker that verified them rather than the one that wrote them.
        """
        workers = {
            number: ProbeRecord(part.probe).workers
            for number, part in parts.items()
            if self._verified.get(number) != part.probe
        }
        numbers = sorted(number for number in workers if workers[number])
        part_by_worker = {worker: number for number in numbers for worker in workers[number]}
        if not numbers or len(self._verifier_hashes.union(part_by_worker)) < 2:
            return
        sampled_parts = {
            *part_by_worker.values(),
            *(numbers[k] for k in spaced_indices(len(numbers), _MAX_CHECKS)),
        }
        checks = self._make_check_tasks(sorted(sampled_parts), parts)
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
            if any(outcome.verifier_hash for outcome in outcomes)
            else "The rows from different workers could not be compared"
        )
        warn(
            f"{_WORKERS_DIFFER}, so the output may be inconsistent. {verdict}. To be sure of consistent output, "
            f"delete {self._settings.path} and write it again with identical workers."
        )

    def _make_check_tasks(self, numbers: list[int], parts: dict[int, target.PartStatus]) -> list[Check]:
        checks = [self._make_task(Check, number) for number in numbers]
        for check in checks:
            check.stored = parts[check.number]
        return checks

    def _make_task(self, task_class: type[_Task], number: int) -> _Task:
        """Create a task of type `task_class` for part `number`, with the rows or files assigned to that part."""
        settings = self._settings
        if self._partitioner is None:
            span = job._part_row_range(number, settings.parts, self._rows, settings.rows_per_shard)
            return task_class(
                settings, number, self._rows.slice_for_task(span), span, f"task {number} (starting at row {span.start})"
            )
        span = self._spans[number]
        name = f"task {number} (rows counted from the start of {self._partitioner.name(span.start)})"
        return task_class(settings, number, self._partitioner.make_share(span), range(NO_END), name)

    def _find_changed_parts(self, parts: dict[int, target.PartStatus]) -> dict[int, target.PartStatus]:
        """Return the parts that were written with different code, settings or files and aren't verified yet."""
        changed = {number: part for number, part in parts.items() if ProbeRecord(part.probe).changes(self._rows)}
        return {number: part for number, part in changed.items() if self._verified.get(number) != part.probe}

    def _verify_parts(self, parts: dict[int, target.PartStatus]) -> None:
        """Verify already written parts by having workers recompute their rows, or a sample if nothing has changed.

        Raise ValueError on a mismatch, and warn if the result is inconclusive.
        """
        checks = self._make_check_tasks(sorted(parts), parts)
        unverified: set[str] = set()
        for outcome in self._runner.outcomes(checks, lambda: None):
            unverified |= outcome.unverified
            self._verifier_hashes.add(outcome.verifier_hash)
            self._diagnostics.finding = max(self._diagnostics.finding, outcome.finding)
        if unverified:
            warn_unverified(unverified, f"the rows in {self._settings.path}", self._diagnostics)

    def _verify_changed_parts(self, changed: dict[int, target.PartStatus]) -> None:
        """Verify the parts returned by _find_changed_parts, and mark them so that they aren't verified again."""
        self._verify_parts(changed)
        self._verified.update({number: part.probe for number, part in changed.items()})

    def _count_skipped(self, total: Outcome, outcome: Outcome) -> None:
        """Add a task's skipped-row counts to `total`. Raise OSError if a count exceeds the skip_bad limit."""
        total.undecodable += outcome.undecodable
        total.failed += outcome.failed
        limits = 0 if self._partitioner is None else self._partitioner.max_skipped_rows, self._rows.skip_bad
        for count, limit in zip((total.undecodable, total.failed), limits):
            if count > limit:
                raise OSError(
                    f"The number of unreadable rows exceeds skip_bad={limit}. See the warnings for the affected rows."
                )

    def _update_progress(self, progress: job.ProgressLine) -> None:
        """Poll the job's status and refresh the progress display, if an update is due."""
        start_time = time.monotonic()
        if start_time < self._next_poll_time or not progress.is_due(start_time):
            return
        parts = self._watcher.status().progress.values()
        # Listing an object store can be slow, so spend at most a tenth of the time on it.
        self._next_poll_time = start_time + max(1, 10 * (time.monotonic() - start_time))
        used = sum(part.used for part in parts)
        prefix = f"{sum(part.done for part in parts)} / {self._settings.parts} tasks, "
        if target.is_url(self._settings.path):  # the count only advances when a whole shard is uploaded
            prefix += "uploaded "
        progress.show(used, max(0, used - sum(part.rows for part in parts)), prefix)
