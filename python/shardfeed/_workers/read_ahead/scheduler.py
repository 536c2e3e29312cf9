"""Predict the calls of methods marked with @read_ahead, run them in threads, and hand their results to __getitem__.

A worker receives tasks, each of which requests one batch. The object that builds those batches is called the reader.

For each task that has arrived, the Scheduler makes a Plan of the calls that it expects (plan.py). Each expected call is
a Read, which consists of a Dataset, a decorated method (described by a Mark) and an index.

A method's first call runs in the reader's own thread. If it succeeds without using random numbers, the method is
"approved": its other Reads are started in background threads, and so are all that are planned later.
If it turns out not to be thread-safe, it is "disabled", and runs directly from then on.
"""

import math
import operator
import time
from collections.abc import Callable, Iterable, Iterator, Sized
from contextlib import contextmanager
from functools import partial
from typing import Any

from ..._base.hints import Index, UserDataset
from ..._data.blame import is_bad_row, is_wrong_thread
from ..._data.holdout import Holdout
from ..._random.seeds import seed_uses
from ..._random.states import States, get_states
from ..._random.threads import owns_generators
from ..tasks.context import CURRENT_ROW, MUST_EXIT, NO_ROW, READS_AHEAD, WorkerContext, encode_row
from .check import RepeatCheck
from .datasets import MarkedDatasets
from .decorator import CallHandler, Mark, this_thread
from .plan import Method, Plan, Read, index_key, is_integer
from .report import FAILS_IN_THREADS, HIDDEN, RESULTS_DIFFER, RULE, USES_RANDOM, ReadAheadReport
from .threads import Call, Gate, ThreadPool

_POLL_SECONDS = 0.05  # how often a waiting worker looks for new tasks, and for a request to exit
_PAUSE_SECONDS = 10  # how long a pause waits for the running calls, since one that no batch needs may hang forever
_FAILURE_WINDOW = 64  # a method is disabled if it fails in the threads twice within this many calls


class Scheduler:
    """Reads ahead for one reader. Only the reader's thread uses it.

    Args:
        dataset: The loader's Dataset. If it is None, the Scheduler only warns when a marked method is called.
        context: Provides the worker's upcoming tasks, and the status array that it shares with the training process.
        rows_of: Returns the sampler's indices in a task.
        holdout: Restricts which rows a shardfeed.Dataset with skip_bad may substitute for a bad row, for example to
            exclude validation rows. The Scheduler applies it in the background threads too.
    """

    def __init__(
        self, dataset: UserDataset, context: WorkerContext, rows_of: Callable[[Any], Iterable[Index]], holdout: Holdout
    ) -> None:
        self._datasets = MarkedDatasets(dataset)
        self._context = context
        self._rows_of = rows_of
        self._holdout = holdout
        self._plans: dict[int, Plan] = {}  # by the id of a task, oldest first
        self._task: object = None  # the current batch's task
        self._report: ReadAheadReport | None = None  # the current batch's report, created on first use
        self._outer_scheduler: CallHandler | None = None  # restored after the batch, in case loaders are nested
        self._pools: dict[Mark, ThreadPool] = {}
        self._gate = Gate()  # shared by the pools, because two methods may use the same handle
        self._checks: dict[Mark, RepeatCheck] = {}
        self._disabled: set[Mark] = set()  # the methods that are not thread-safe
        self._warnings: dict[Mark, str] = {}  # the latest warning about each method's thread safety
        self._calls = 0  # the number of calls that threads have served
        self._last_failure: dict[Mark, int] = {}  # the value of _calls when a method last failed only in the threads
        self._last_served: Read | None = None  # the latest Read of this batch whose result came from a thread
        self._approved: set[Method] = set()  # the methods that may run in background threads
        self._called_with_int: set[Method] = set()  # the methods that __getitem__ calls with int(index)

    def begin_batch(self, task: object) -> None:
        """Start intercepting this thread's calls to @read_ahead methods, until end_batch is called."""
        self._outer_scheduler = this_thread.scheduler
        this_thread.scheduler = self  # the decorator now forwards calls to self.call
        self._task = task
        if self._datasets:  # true if any Dataset has a marked method
            for mark, check in self._checks.items():
                check.start(self._pools[mark])
            self._update_plans()

    def end_batch(self) -> ReadAheadReport | None:
        """Discard the batch's unused prefetched results, and return its statistics, or None if there are none."""
        this_thread.scheduler = self._outer_scheduler
        plan = self._plans.pop(id(self._task), None)
        if plan is not None:
            report = self._current_report()
            report.rows = plan.rows
            report.warnings.update(self._warnings.values())  # in every batch, because a failed batch has no report
            unused_reads = plan.cancel_unused()
            report.unused.update(read.mark.name for read in unused_reads)
        finished_report = self._report
        self._report = None
        self._task = None
        self._last_served = None
        return finished_report

    def close(self) -> None:
        """Tell the background threads to exit, without waiting for them."""
        for check in self._checks.values():
            check.cancel()
        for pool in self._pools.values():
            pool.close()

    def call(self, mark: Mark, dataset: UserDataset, index: Index) -> object:
        """Return the result of the @read_ahead method described by `mark`, using a prefetched result if possible."""
        report = self._current_report()
        if not self._datasets.has_method(dataset, mark):
            # The method's calls cannot be predicted, for example because a custom class wraps its Dataset.
            report.warnings.add(HIDDEN.format(name=mark.name))
            return self._call_directly(mark, dataset, index)

        self._update_plans()
        current_plan = self._plans[id(self._task)]
        method = id(dataset), mark
        read = current_plan.take(method, index)
        if read is None:  # the call was not predicted
            self.count_unpredicted(mark)
            return self._call_directly(mark, dataset, index)

        report.used[mark.name] += 1
        report.threads = max(report.threads, mark.threads)
        check = self._checks.get(mark)
        if check is not None and check.found_mismatch():
            with self._pause_threads(read.row):
                self._warnings[mark] = RESULTS_DIFFER.format(name=mark.name)
                self._disable_method(read)
        if mark in self._disabled:
            return self._call_directly(mark, dataset, index)
        if read.call is None:  # the Read has not started, normally because the method is not approved yet
            return self._run_first_call(read, index)

        report.in_threads += 1
        self._calls += 1
        self._last_served = None
        has_finished = read.call.wait(0)
        if has_finished:
            report.ready += 1
        else:
            self._wait_for_calls(read.call, read.row)
        try:
            value = read.call.take_result()
        except BaseException as error:
            if not is_bad_row(error) and not is_wrong_thread(error):  # such as an outage
                raise
            error_name = type(error).__name__
        else:
            if check is not None:
                check.add(self._bind_call(read), value)
            self._last_served = read
            return value
        return self._retry_directly(read, error_name)

    def count_unpredicted(self, mark: Mark) -> None:
        """Record a call to a @read_ahead method that was not prefetched because its arguments were unexpected."""
        plan = self._plans.get(id(self._task))
        if plan is not None and plan.rows:  # without planned rows, no call was predicted
            report = self._current_report()
            report.unpredicted[mark.name] += 1
            report.threads = max(report.threads, mark.threads)

    def _retry_directly(self, read: Read, error_name: str) -> object:
        """Retry a failed background read in this thread, with background reads paused. Raise if it fails again."""
        with self._pause_threads(read.row):
            value = self._call_directly(read.mark, read.dataset, read.index)
            self._record_thread_failure(read, error_name)
        return value

    def _record_thread_failure(self, read: Read, error_name: str) -> None:
        """Record a warning that `read` failed in a background thread, but succeeded when retried in this thread.

        If that happens twice within _FAILURE_WINDOW calls, disable read-ahead for the method.
        """
        mark = read.mark
        self._warnings[mark] = FAILS_IN_THREADS.format(name=mark.name, error=error_name)
        # A single failure may be a transient storage error.
        if self._calls - self._last_failure.get(mark, -math.inf) <= _FAILURE_WINDOW:
            self._disable_method(read)
        self._last_failure[mark] = self._calls

    def was_prefetched(self, row: Index) -> bool:
        """Report whether the most recently consumed prefetched result belongs to the sampler index `row`."""
        return self._last_served is not None and self._last_served.row is row

    @contextmanager
    def retry_without_threads(self, error: BaseException) -> Iterator[None]:
        """Return a context for retrying a failed row with read-ahead paused, in case its prefetched data was corrupt.

        If the retry succeeds, `error` is counted as a sign that the @read_ahead method is not thread-safe.
        """
        read = self._last_served
        assert read is not None
        with self.without_threads(read.row):
            yield
            self._record_thread_failure(read, type(error).__name__)

    @contextmanager
    def without_threads(self, row: Index) -> Iterator[None]:
        """Return a context in which background reads are paused and @read_ahead methods run in the calling thread.

        `row` is the row to name in the error if the loader times out while running reads are finishing.
        """
        with self._pause_threads(row):
            this_thread.scheduler = None
            try:
                yield
            finally:
                this_thread.scheduler = self

    @contextmanager
    def _pause_threads(self, row: Index) -> Iterator[None]:
        """Pause background reads within this context, after waiting up to _PAUSE_SECONDS for those in progress.

        `row` is the row to name in the error if the loader times out during that wait.
        """
        with self._gate.closed():
            self._wait_for_calls(self._gate, row, _PAUSE_SECONDS)
            yield

    def _disable_method(self, current: Read) -> None:
        """Turn off read-ahead for the Dataset method behind the `current` read, and discard its prefetched results."""
        mark = current.mark
        self._disabled.add(mark)
        if mark in self._checks:
            self._checks.pop(mark).cancel()
        self._approved = {(dataset_id, other) for dataset_id, other in self._approved if other != mark}
        planned = (read for plan in self._plans.values() for reads in plan.reads.values() for read in reads)
        for read in (current, *planned):
            if read.mark == mark and read.call is not None:
                read.call.cancel()
                read.call = None

    def _current_report(self) -> ReadAheadReport:
        if self._report is None:
            self._report = ReadAheadReport()
        return self._report

    def _update_plans(self) -> None:
        """Plan the reads for newly received tasks, and discard the plans of cancelled tasks."""
        tasks = {id(task): task for task in (self._task, *self._context.next_tasks())}
        cancelled_ids = self._plans.keys() - tasks.keys()
        for task_id in cancelled_ids:
            self._plans.pop(task_id).cancel_unused()
        for task_id, task in tasks.items():
            if task_id not in self._plans:
                self._plans[task_id] = self._plan_reads(task)

    def _plan_reads(self, task: object) -> Plan:
        """Predict the @read_ahead calls that `task` will make, and start prefetching them.

        A method is prefetched only after its first call has succeeded without using random numbers.
        """
        plan = Plan(task)
        rows = self._rows_of(task)
        if not _is_collection(rows):  # a batch sampler may yield anything, even an iterator, so predict nothing
            return plan
        for row in rows:
            plan.rows += 1
            for dataset, mark, index in self._datasets.predict_calls(row):
                read = Read(dataset, mark, index, row)
                plan.reads[read.method, index_key(index)].append(read)
                if read.method in self._approved:
                    self._start_read(read)
        return plan

    def _start_read(self, read: Read) -> None:
        """Submit `read` to its method's thread pool, creating the pool on first use."""
        mark = read.mark
        if read.method in self._called_with_int and is_integer(read.index):
            read.index = operator.index(read.index)
        if mark not in self._pools:
            self._pools[mark] = ThreadPool(mark.threads, self._gate)
            self._context.status[READS_AHEAD] = 1
            if mark.threads > 1:
                self._checks[mark] = RepeatCheck()
        read.call = self._pools[mark].submit(self._bind_call(read))

    def _bind_call(self, read: Read) -> Callable[[], object]:
        return partial(self._holdout.call_in_thread, read.mark.method, read.dataset, read.index)

    def _run_first_call(self, read: Read, index: Index) -> object:
        """Run a @read_ahead method's first call in this thread, and then start prefetching its other calls.

        If the call raises an exception or uses random numbers, the next call counts as the first.
        """
        generator_states = get_states()
        sample_seed_calls = seed_uses()
        value = self._call_directly(read.mark, read.dataset, index)
        source = _random_source_used_since(generator_states, sample_seed_calls)
        if source:
            self._current_report().warnings.add(USES_RANDOM.format(name=read.mark.name, source=source))
            return value
        self._approved.add(read.method)
        # The types can differ in only one way: __getitem__ has converted the index, say a numpy.int64, to int.
        # Plan.take rejects any other difference. _start_read must then convert the later indices too.
        if type(index) is not type(read.index):
            self._called_with_int.add(read.method)
        for plan in self._plans.values():
            for other in plan.pending_reads(read.method):
                if other.call is None:
                    self._start_read(other)
        return value

    def _call_directly(self, mark: Mark, dataset: UserDataset, index: Index) -> object:
        """Call a @read_ahead method in this thread. Nested calls bypass read-ahead too, as in a background thread."""
        this_thread.scheduler = None
        try:
            return mark.method(dataset, index)
        except Exception as error:
            if self._pools and is_wrong_thread(error):
                raise RuntimeError(
                    f"{mark.name} used a SQLite connection that another thread had opened. {RULE} Open one connection "
                    "per thread, for example with threading.local()."
                ) from error
            raise
        finally:
            this_thread.scheduler = self

    def _wait_for_calls(self, waitable: Call | Gate, row: Index, timeout: float = math.inf) -> None:
        """Wait up to `timeout` seconds for one background call (a Call), or for all running calls (the Gate).

        Meanwhile, `row` is published as the worker's current row, unless one is already set, so that a timeout error
        can say which row is stuck.
        """
        status = self._context.status
        previous_row = status[CURRENT_ROW]
        if previous_row == NO_ROW:  # otherwise the reader has already published the row that it is loading
            status[CURRENT_ROW] = encode_row(row)
        deadline = time.monotonic() + timeout
        while not waitable.wait(_POLL_SECONDS) and time.monotonic() < deadline:
            if status[MUST_EXIT]:
                raise SystemExit
            self._update_plans()
        status[CURRENT_ROW] = previous_row


def _random_source_used_since(generator_states: States, sample_seed_calls: int) -> str:
    """Name a source of random numbers that has been used since an earlier moment, or return "" if there is none.

    The arguments are the states of the global generators and the count of sample_seed() calls at that moment.
    """
    if not owns_generators():  # the training loop runs in another thread, and may have used the generators itself
        return ""
    for library, before, after in zip(States._fields, generator_states, get_states()):
        if before is not None and before != after:  # torch's state is None until it is imported
            return "Python's random module" if library == "random" else f"{library}'s global random number generator"
    return "shardfeed.sample_seed()" if seed_uses() != sample_seed_calls else ""


def _is_collection(rows: object) -> bool:
    """Report whether `rows` is a sized collection, which can be iterated without being consumed."""
    return isinstance(rows, Sized) and isinstance(rows, Iterable) and getattr(rows, "ndim", 1) > 0
