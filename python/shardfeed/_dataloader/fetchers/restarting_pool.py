"""The worker pool for restart_workers. It replaces workers that crash or hang, and sends their tasks again.

A task contains its seeds, so any worker builds the same batch from it. New workers come from the template process
(_workers/processes/template.py), so the training process is never forked in the middle of an epoch.

With skip_bad, the pool also finds the rows that cause such failures, and lists them in the task:

 1. A worker crashes or hangs while it loads a row. The row becomes a "suspect".
 2. The next worker first builds a "control batch" from a distant "control row", and discards it. If that fails as
    well, the control row becomes a suspect too, and the next worker tries another. With frozen storage, they all hang,
    so no row is replaced.
 3. That worker then builds the real batch. If it fails on a suspect, the row becomes "fatal".
 4. The next worker replaces the fatal row without reading it.

A fatal row is forgotten with its task, because a batch must not depend on the history of the run.
"""

import pickle
import signal
from collections import Counter
from typing import Any, cast

from ..._base.indices import row_key
from ..._base.warning import warn
from ..._running.stats import Times
from ..._workers.monitoring.diagnostics import Diagnostics
from ..._workers.pool import Connect, Pool
from ..._workers.processes.worker import Activity, Worker
from ..._workers.tasks.context import CONTROL_BATCH_BUILT, READS_AHEAD, Task, WorkerSpec
from ..reading.bad_rows import NO_ROW_IN_BATCH
from ..reading.reader_spec import Recovery
from ..seeding.batch_seeds import BatchTask
from .control_batch import choose_control_row

_MAX_FAILURES = 3  # the number of workers that may fail on one batch, or consecutively without building any batch
_MAX_SUSPECTS = 8  # a batch in which more rows crash probably has a problem other than its rows


def _exit_codes(*signals: str) -> set[int]:
    return {-getattr(signal, name) for name in signals if hasattr(signal, name)}  # Windows lacks most signals


_CRASHES = _exit_codes("SIGSEGV", "SIGABRT", "SIGFPE", "SIGILL", "SIGTRAP")
_MACHINE_FAILURES = _exit_codes("SIGKILL", "SIGBUS")  # these come from memory or storage, so they blame no row
RESTARTABLE_EXITS = _CRASHES | _MACHINE_FAILURES  # other exits, such as sys.exit or SIGTERM, are deliberate


class RestartingPool(Pool):
    """A worker pool that restarts crashed or hung workers. Its timeout applies to each row, not to a whole batch."""

    def __init__(self, timeout: float, times: Times, diagnostics: Diagnostics, recovery: Recovery) -> None:
        super().__init__(timeout=0, pacer=times.pacer, diagnostics=diagnostics)
        self._row_timeout = timeout
        self._times = times
        self._recovery = recovery
        self._batch_failures: Counter[int] = Counter()  # by ticket
        self._other_failures: Counter[int] = Counter()  # by worker number, since that worker's last batch

    def _start_processes(self, context: Any, spec: WorkerSpec, count: int, connect: Connect) -> None:
        self._scaler.start(context, spec, count, connect, needs_template=True)

    def submit(self, task: Task, worker_number: int) -> int:
        # Keep a deep copy, because the sampler may reuse its objects before the task is sent again.
        return super().submit(pickle.loads(pickle.dumps(task, 5)), worker_number)

    def _handle_reply(self, worker: Worker, message: Any) -> None:
        del self._other_failures[worker.number]
        super()._handle_reply(worker, message)

    def _handle_death(self, worker: Worker) -> None:
        problem = worker.report_exit()
        error_message = f"{problem} {self._exit_advice(worker)}"
        exit_code = worker.process.exitcode
        if exit_code not in RESTARTABLE_EXITS:
            raise RuntimeError(error_message)
        self._count_failure(worker, worker.activity(), error_message)
        has_memory_advice = exit_code == -signal.SIGKILL
        self._restart(worker, error_message if has_memory_advice else problem)

    def _check_stalls(self, awaited_ticket: int) -> None:
        super()._check_stalls(awaited_ticket)
        for worker, stall in self._stalls.by_worker.items():
            has_timed_out = 0 < self._row_timeout <= stall.seconds
            if has_timed_out:
                problem = f"DataLoader timed out after {self._row_timeout} seconds. {worker.report_hang()}"
                self._count_failure(worker, stall.activity, problem)
                self._restart(worker, problem)
                return  # the restart took time, so the other workers need a new sample

    def _restart(self, worker: Worker, problem: str) -> None:
        """Replace a failed worker, resubmit its unfinished tasks, and issue a warning that includes `problem`."""
        # A worker may die while it holds the shared queue's lock, or a task that it has not published yet. The queue
        # must then be reset, which requires stopping all workers.
        has_shared_queue = self._group.queue_sender is not None
        lost = [ticket for ticket in self._tasks if has_shared_queue or self._worker_by_ticket[ticket] == worker.number]
        try:
            worker.process.kill()
            self._scaler.replace(list(self.workers) if has_shared_queue else [worker])
            for ticket in lost:
                self._send(ticket, self._tasks[ticket], worker.number)
        except OSError as error:
            raise RuntimeError(
                f"{problem} The worker could not be restarted, because the helper process that starts new workers "
                f"has failed: {error}."
            ) from None
        except BaseException:  # after Ctrl-C, the program must not wait for tasks that no worker has
            self.abort()
            raise
        self._times.restarts += 1
        warn(f"Restarted a DataLoader worker on rank {self._diagnostics.rank}. {problem}")

    def _count_failure(self, worker: Worker, activity: Activity, problem: str) -> None:
        """Record a worker's death or timeout. Raise RuntimeError if there have been too many."""
        ticket = activity.ticket
        if ticket not in self._tasks:  # the worker was starting, idle, or building a batch that is no longer wanted
            self._other_failures[worker.number] += 1
            if self._other_failures[worker.number] >= _MAX_FAILURES:
                raise RuntimeError(f"{problem} This worker has failed {_MAX_FAILURES} times without building a batch.")
            return

        obstacle = _why_not_row_failure(worker, activity)
        if self._recovery.skip_bad and not obstacle:
            self._record_row_failure(worker, activity)
            self._update_control_row(ticket)
        else:
            self._batch_failures[ticket] += 1
        if self._batch_failures[ticket] < _MAX_FAILURES:
            return
        if self._recovery.skip_bad:
            advice = f" skip_bad cannot skip the row, because {obstacle or self._why_no_control_batch(ticket)}."
        else:
            advice = "" if obstacle else " To replace rows that crash or hang workers, set skip_bad."
        batch = self._tasks[ticket].describe()
        raise RuntimeError(f"{problem} At least {_MAX_FAILURES} workers have failed on {batch}.{advice}")

    def _record_row_failure(self, worker: Worker, activity: Activity) -> None:
        """Blame a crash or hang on the row that `worker` was loading, so that skip_bad can skip it if it recurs."""
        assert worker.status is not None
        ticket = activity.ticket
        task = cast(BatchTask, self._tasks[ticket])
        has_control_failed = task.control_row is not None and not worker.status[CONTROL_BATCH_BUILT]
        row = task.control_row if has_control_failed else worker.row_index(activity)
        other_suspects = tuple(each for each in task.suspect_rows if row_key(each) != row_key(row))
        is_new_suspect = len(other_suspects) == len(task.suspect_rows)
        if is_new_suspect:
            self._tasks[ticket] = task._replace(suspect_rows=(*other_suspects, row))
            # Corrupt files often come in groups, so a crash on a further row does not count against the batch. A
            # timeout always counts, so that frozen storage ends the run soon.
            is_further_row = 0 < len(other_suspects) < _MAX_SUSPECTS
            if is_further_row and worker.process.exitcode in _CRASHES:
                return
        elif worker.status[CONTROL_BATCH_BUILT]:
            self._tasks[ticket] = task._replace(suspect_rows=other_suspects, fatal_rows=(*task.fatal_rows, row))
            del self._batch_failures[ticket]
            return
        self._batch_failures[ticket] += 1

    def _update_control_row(self, ticket: int) -> None:
        task = cast(BatchTask, self._tasks[ticket])
        allowed = task.allowed_rows or self._recovery.allowed_rows
        control_row = choose_control_row(task, allowed) if task.suspect_rows else None
        self._tasks[ticket] = task._replace(control_row=control_row)

    def _why_no_control_batch(self, ticket: int) -> str:
        task = cast(BatchTask, self._tasks[ticket])
        blamed = set(map(row_key, task.suspect_rows + task.fatal_rows))
        has_custom_sampler = self._recovery.allowed_rows.bitmap is None
        if has_custom_sampler and blamed.issuperset(map(row_key, task.indices)):
            return NO_ROW_IN_BATCH
        return "workers have also failed on other rows. The storage may be unavailable, or most rows may be bad"


def _why_not_row_failure(worker: Worker, activity: Activity) -> str:
    """Return the reason that a worker's failure cannot be attributed to a single row, or "" if it can."""
    if worker.process.exitcode in _MACHINE_FAILURES:
        return "SIGKILL and SIGBUS indicate a problem with memory or storage"
    if worker.status is not None and worker.status[READS_AHEAD]:
        return "the threads of read_ahead were reading other rows at the same time"
    if worker.row_index(activity) is None:
        return "the worker failed in code that handles the whole batch, such as __getitems__ or collate_fn"
    return ""
