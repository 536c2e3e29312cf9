"""Run the tasks for one copy of an IterableDataset, in a worker or in the main process.

A ReadTask asks for the next batch, which a Cursor reads. A BeginTask starts an iteration, either at the first row or at
a saved position, to which a Resumer moves the cursor by reading batches again (a "replay").

Each Result has a Mark, which is the position that the main process saves. It contains a Bookmark, an earlier point from
which reading can restart. Batches are not seeded, since the rows may depend on the random number generators (RNGs).

The Result of a BeginTask has no batch. Its `batch` field carries the ResumeProblem instead, or None if there was none.
"""

from collections import deque
from contextlib import nullcontext
from time import perf_counter

from ..._data.holdout import Holdout
from ..._deferred import Recorder
from ..._imaging import NativeRunner
from ..._random.seeds import borrowing_generators
from ..._random.states import States, get_states, keeping_cuda_states, set_states
from ..._random.threads import owns_generators
from ..._workers.inspection.generators import GeneratorWatch
from ..._workers.outputs.errors import Failure
from ..._workers.read_ahead.scheduler import Scheduler
from ..._workers.tasks.context import WorkerContext
from ..reading.reader_spec import ReaderSpec, Result
from ..state.record import Bookmark, Mark
from .iterable_cursor import Cursor
from .iterable_resume import Resumer
from .iterable_tasks import BeginTask, ReadTask, ResumeProblem


class IterableReader:
    """Loads batches from one copy of an IterableDataset, returning one Result for each task."""

    def __init__(self, spec: ReaderSpec, context: WorkerContext, generators: GeneratorWatch | None) -> None:
        self._context = context
        self.runner = NativeRunner(spec.native, context.memory, context.workers)  # owns the Go process for images
        self._recorder = Recorder(self.runner)  # moves image operations in the user's code to Go
        # Rows cannot be read ahead, because the Dataset chooses them. The Scheduler only issues warnings here.
        self.read_ahead = Scheduler(None, context, lambda task: (), Holdout(None))
        self._cursor = Cursor(spec, context, self._recorder)
        self._resumer = Resumer(spec, context, self._cursor)
        self._failure: Failure | None = None  # the error raised while starting the iteration, as by iter(dataset)
        self._has_noted_read = False  # whether the Dataset has been marked as read by the training loop
        self._sent_bookmark: Bookmark | None = None  # the last bookmark sent; an unchanged one is not sent again
        self._pending: deque[Result] = deque()  # batches that a replay has read beyond the mark

    def __call__(self, task: BeginTask | ReadTask) -> Result:
        if isinstance(task, BeginTask):
            return self._begin_from_any_thread(task)
        has_begun = self._cursor.bookmark is not None or self._failure is not None
        if not has_begun:  # a new worker that starts at the first row may get no BeginTask
            self._begin(BeginTask(task, shared_seed=None))
            self._sent_bookmark = None  # that result was discarded, so the bookmark must still be sent
        if self._failure is not None:
            return Result(failure=self._failure)
        # Without workers, reading advances the program's own Dataset. A later resume must know that, to rewind it.
        if not self._context.workers and not self._has_noted_read:
            self._has_noted_read = True
            self._cursor.state.mark_read()
        return self._pending.popleft() if self._pending else self._run_task(task)

    def watch_for_rng_use(self) -> None:
        """Do nothing. RNG use is tracked only to correct the seeds of a map-style Dataset."""

    def _run_task(self, task: ReadTask) -> Result:
        """Return the next batch and the Dataset's new position, or only the position if the data has run out."""
        if self._cursor.ended:
            # Ignore prefetch tasks after the end. A Dataset that has rewound itself would repeat its rows.
            return Result(mark=self._mark_to_send())
        began = perf_counter()
        try:
            self.read_ahead.begin_batch(task)
            batch, failure = self._cursor.read(task)
        except StopIteration:
            self._cursor.mark_exhausted()
            return Result(mark=self._mark_to_send())
        finally:
            read_ahead_report = self.read_ahead.end_batch()
        self._cursor.prepare_next_bookmark(has_failed=failure is not None)
        seconds = perf_counter() - began
        mark = self._mark_to_send()
        return Result(batch, failure, seconds, mark=mark, native=self._recorder.report(), read_ahead=read_ahead_report)

    def _begin_from_any_thread(self, task: BeginTask) -> Result:
        """Start or resume an iteration, temporarily taking over the global RNGs from the main thread if needed."""
        # task.mark is where to resume, and task.previous is where the previous iteration ended.
        dataset_uses_rng = any(mark is not None and mark.drew for mark in (task.previous, task.mark))
        must_borrow = dataset_uses_rng and not owns_generators()
        with borrowing_generators("IterableDataset") if must_borrow else nullcontext():
            return self._begin(task)

    def _begin(self, task: BeginTask) -> Result:
        """Start or resume an iteration. If that fails, all later batch requests return the same error."""
        self._failure = self._sent_bookmark = None
        self.runner.begin_iteration()
        initial_state = self._known_initial_state(task)
        main_rng_states = task.now  # from the checkpoint; given only for a resume without workers
        try:
            if task.mark is None:  # start at the first row
                with keeping_cuda_states():
                    self._resumer.prepare_dataset(task)
                self._cursor.start_at_first_row()
            elif main_rng_states is None:  # resume in a worker
                problem = self._resumer.resume(task, initial_state)
                return Result(batch=problem, mark=self._mark_to_send())
            else:  # resume in the main process
                return self._resume_without_workers(task, initial_state)
        except Exception as error:
            self._failure = Failure(error, task.describe())
            return Result(failure=self._failure)
        return Result(mark=self._mark_to_send())

    def _known_initial_state(self, task: BeginTask) -> str | None:
        """Return the state_dict that the Dataset had at its first use, if the task's iteration started from it.

        That is assumed for a first iteration without workers, unless set_epoch may have changed the Dataset since.
        """
        if self._context.workers:
            return None
        initial_state = self._cursor.state.initial_state()  # the first call stores the state, so always make it
        has_set_epoch = self._cursor.samplers.epoch_sampler is not None
        follows_other_iteration = task.previous is not None
        return None if follows_other_iteration or has_set_epoch else initial_state

    def _resume_without_workers(self, task: BeginTask, initial_state: str | None) -> Result:
        """Resume without workers, where the Dataset and the training loop share the global RNGs.

        The saved run had read task.ahead batches beyond the mark. These are read again too, so that the RNGs can be
        compared with their saved states, which are in task.now.
        """
        assert task.mark is not None and task.mark.bookmark is not None and task.now is not None
        before_replay = get_states()
        before_iter = task.mark.bookmark.opening.states  # from the saved run, just before iter(dataset)
        final_states = before_replay  # if the replay fails, undo its effect on all RNGs
        try:
            problem = self._resumer.resume(task, initial_state)
            result = Result(batch=problem, mark=self._mark_to_send())
            if problem is ResumeProblem.WRONG:  # the replay missed the mark, so another BeginTask will retry it
                return result
            self._pending.extend(self._run_task(task.read) for _ in range(task.ahead))
            # If it succeeds, keep its effect on the RNGs that only the Dataset uses.
            final_states = _choose_states(before_replay, get_states(), at_save=task.now, before_iter=before_iter)
        finally:
            set_states(final_states)
        return result

    def _mark_to_send(self) -> Mark:
        """Return the Dataset's position to send to the main process. Its state_dict is omitted if already sent."""
        cursor = self._cursor
        new_bookmark = None if cursor.bookmark is self._sent_bookmark else cursor.bookmark
        self._sent_bookmark = cursor.bookmark
        return Mark(cursor.reads, cursor.checksum, new_bookmark, cursor.ended, cursor.used_rng, cursor.state.problem)


def _choose_states(before_replay: States, after_replay: States, at_save: States, before_iter: States) -> States:
    """Return, for each global RNG, its state after the replay if only the Dataset uses it, or else its state before.

    In the saved run, the RNGs went from before_iter to at_save. A replay runs the Dataset without the training loop, so
    if it reproduces that change, the training loop did not use the RNG.
    """
    states = []
    for rng_before_replay, rng_after_replay, rng_at_save, rng_before_iter in zip(
        before_replay, after_replay, at_save, before_iter
    ):
        is_used_only_by_dataset = rng_after_replay == rng_at_save and rng_at_save != rng_before_iter
        states.append(rng_after_replay if is_used_only_by_dataset else rng_before_replay)
    return States._make(states)
