"""Read batches from one worker's copy of an IterableDataset, and restore that copy to a saved position.

Terms:

  - A mark is a position: the number of batches read so far, and their checksum.
  - A bookmark is an earlier point from which reading can restart. It contains the states of the random number
    generators (RNGs) and, if there is one, the Dataset's state_dict.
  - The opening is an iteration's first bookmark, taken just before iter(dataset).
  - To replay is to restore a mark's bookmark and read forward to the mark.

For example, after three batches, mark.reads is 3. If the Dataset has a state_dict, mark.bookmark.reads is 2, and a
replay reads one batch. Otherwise, the bookmark is still the opening, and a replay reads all three.

A Dataset's state_dict may be incomplete, or loading it may have no effect. That is why the bookmark is kept one batch
behind the mark: the replay verifies that batch by its checksum. A mismatch has two possible results:

  - Normally, the reader reports WRONG. The main process then sends a BeginTask with from_start, and the reader reads
    from the first row to the mark.
  - If a second replay yields yet another batch but the same Dataset state, the batch cannot be verified. The reader
    continues, and reports UNCHECKED. This is not tried if the Dataset uses random numbers (mark.drew).

A bookmark has these fields for the states of the RNGs and of the Dataset:

    Taken                                  RNGs             Dataset
    before iter(dataset)                   opening
    before the iteration's first batch     first_reading
    before the batch after the bookmark    reading          state
    after the last row                     ending           end_state

end_state has a second use. While the bookmark is still the opening and rows remain, it has the Dataset's state after
the first batch.

Without workers, a program may load an earlier checkpoint after it has advanced the Dataset, so the opening also
contains the Dataset's state. That state may be stale, because many Datasets reset theirs only in __iter__. It is
therefore loaded only into a Dataset that has already been read, and the result is verified.
"""

from __future__ import annotations

from collections import deque
from contextlib import nullcontext, suppress
from enum import Enum, auto
from time import perf_counter
from typing import Any, NamedTuple

from torch.utils.data._utils import fetch

from .._base.hints import Collated
from .._base.warning import warn
from .._data.holdout import Holdout
from .._deferred import Recorder
from .._imaging import NativeRunner
from .._random.seeds import borrowing_generators, keeping_seeds
from .._random.states import States, get_states, set_states
from .._random.threads import owns_generators
from .._workers.context import WorkerContext
from .._workers.errors import Failure
from .._workers.generators import GeneratorWatch
from .._workers.read_ahead.scheduler import Scheduler
from . import augmenters
from .dataset_state import DatasetState
from .fingerprint import extend, fingerprint
from .reader_spec import ReaderSpec, Result
from .record import Bookmark, Mark
from .sampler_stack import SamplerStack, Snapshot

# Limits the average size of the Dataset state taken per batch. A state twice this size is taken every second batch.
_STATE_BYTES = 1 << 16

UNCHECKED = (
    "The IterableDataset was restored from its state_dict, but rows may be repeated or skipped: shardfeed read a "
    "batch to check the position, and that batch does not match the saved run. Check for changed data, unsaved random "
    "number generators, and nondeterministic values such as timestamps."
)


class ResumeProblem(Enum):
    """A problem with the Dataset's state, found while resuming. A BeginTask returns it in Result.batch."""

    WRONG = auto()  # the state led to a different batch; the reader waits for a BeginTask with from_start
    UNCHECKED = auto()  # the reader continues from the state, but could not verify a batch
    UNKNOWN_START = auto()  # the mark is before the first batch, and the state does not reliably rewind the Dataset


class ReadTask(NamedTuple):
    """The task of reading the next batch."""

    rows: list[None] | None  # a list as long as the batch, or None for one sample
    key: str  # the text from which seeds for albumentations are derived

    def describe(self) -> str:
        """Name the task, for an error."""
        return "a batch of the IterableDataset"


class BeginTask(NamedTuple):
    """The task of starting or resuming an iteration. It is optional for a new worker that starts at the first row."""

    read: ReadTask
    shared_seed: int | None
    previous: Mark | None = None  # the last mark of the previous iteration, which is restored first
    mark: Mark | None = None  # the position to resume from
    now: States | None = None  # without workers, the global RNG states when the state was saved
    ahead: int = 0  # without workers, the number of batches that had been read beyond the mark
    from_start: bool = False  # after ResumeProblem.WRONG: read all batches up to the mark

    def describe(self) -> str:
        """Name the task, for an error."""
        return "the start of the IterableDataset"


class _Outcome(NamedTuple):
    """Where a replay has ended, for comparison with another replay."""

    reads: int
    last_batch_checksum: int
    dataset_state: str | None


class IterableReader:
    """Runs BeginTasks and ReadTasks. It does not seed each batch, since the Dataset's rows may depend on the RNGs."""

    def __init__(self, spec: ReaderSpec, context: WorkerContext, generators: GeneratorWatch | None) -> None:
        self._spec = spec
        self._context = context
        self.runner = NativeRunner(spec.native, context.memory, context.workers)
        self._recorder = Recorder(self.runner)
        # Rows cannot be read ahead, because the Dataset chooses them. The Scheduler only issues warnings here.
        self.read_ahead = Scheduler(None, context, lambda task: (), Holdout(None))
        self._samplers = SamplerStack(spec.dataset)
        self._state = DatasetState(spec.dataset)
        self._fetcher: Any = None  # PyTorch's fetcher, which owns the Dataset's iterator
        self._failure: Failure | None = None  # the error raised by iter(dataset)
        self._reads = 0  # the number of batches read in this iteration
        self._checksum = 0  # the running checksum of those batches
        self._last_batch_checksum = 0
        self._used_rng = False  # whether iter(dataset) or the first batch used an RNG
        self._ended = False
        self._has_delivered = False
        self._bookmark: Bookmark | None = None
        self._next_bookmark: Bookmark | None = None  # taken after the last batch; replaces _bookmark at the next read
        self._sent_bookmark: Bookmark | None = None  # the last bookmark sent to the main process
        self._pending: deque[Result] = deque()  # batches that a replay has read beyond the mark
        self._state_before_load: str | None = None  # the Dataset's state before the saved one was loaded
        self._failed_outcome: _Outcome | None = None  # the outcome of a replay that missed its mark

    def __call__(self, task: BeginTask | ReadTask) -> Result:
        if isinstance(task, BeginTask):
            drew = any(mark is not None and mark.drew for mark in (task.previous, task.mark))
            # Outside the main thread, a replay must borrow the global RNGs before it can set them.
            must_borrow = drew and not owns_generators()
            with borrowing_generators("IterableDataset") if must_borrow else nullcontext():
                return self._begin(task)
        if self._bookmark is None and self._failure is None:  # a new worker that was sent no BeginTask
            self._begin(BeginTask(task, shared_seed=None))  # sets _bookmark, and on an error, _failure
            self._sent_bookmark = None  # that result was discarded, so the bookmark must still be sent
        if self._failure is not None:
            return Result(failure=self._failure)
        if not self._context.workers and not self._has_delivered:
            self._has_delivered = True
            self._state.note_read()
        return self._pending.popleft() if self._pending else self._run_task(task)

    def _run_task(self, task: ReadTask) -> Result:
        """Read the next batch, and return it with the new mark. At the end of the data, return only the mark."""
        if self._ended:
            # Ignore prefetch tasks after the end. A Dataset that has rewound itself would repeat its rows.
            return Result(mark=self._mark())
        began = perf_counter()
        try:
            self.read_ahead.begin_batch(task)
            batch, failure = self._read(task)
        except StopIteration:
            self._note_exhausted()
            return Result(mark=self._mark())
        finally:
            read_ahead = self.read_ahead.end_batch()
        self._prepare_next_bookmark(has_failed=failure is not None)
        return Result(
            batch, failure, perf_counter() - began, "", self._mark(), self._recorder.report(), read_ahead=read_ahead
        )

    def _begin(self, task: BeginTask) -> Result:
        """Start or resume an iteration. If that fails, keep the error, and return it for every later ReadTask too."""
        self._failure = self._sent_bookmark = None
        self.runner.begin_iteration()
        initial_state = None if self._context.workers else self._state.first()
        if task.previous is not None or self._samplers.epoch_sampler is not None:
            initial_state = None  # this iteration may not have started from the Dataset's initial state
        try:
            if task.mark is None:  # start at the first row
                self._prepare_dataset(task)
                self._start_at_first_row()
            elif task.now is None:  # resume in a worker
                problem = self._resume(task, initial_state)
                return Result(problem, mark=self._mark())
            else:  # resume in the main process
                return self._resume_in_loop(task, initial_state)
        except Exception as error:
            self._failure = Failure(error, task.describe())
            return Result(failure=self._failure)
        return Result(mark=self._mark())

    def _prepare_dataset(self, task: BeginTask) -> None:
        """Do what precedes iter(dataset): restore what the previous iteration left behind, and seed a DataPipe."""
        if task.previous is not None:
            self._restore_previous(task.previous, task.read)
        self._spec.seed_datapipe(task.shared_seed)

    def _start_at_first_row(self) -> None:
        """Start at the first row, and make the opening bookmark."""
        self._reads = self._checksum = 0
        state = None if self._context.workers else self._state.take_opening()
        self._bookmark = Bookmark(0, 0, self._samplers.snapshot(), state=state)
        self._create_iterator()
        self._used_rng = self._samplers.snapshot().has_drawn_since(self._bookmark.opening)

    def _create_iterator(self, state: str | None = None, again: bool = False) -> None:
        """Call iter(dataset), and load the iterator's part of `state`. With `again`, reload the Dataset's part too."""
        spec = self._spec
        self._ended = False
        self._next_bookmark = None
        self._fetcher = fetch._IterableDatasetFetcher(
            spec.dataset, spec.batched, self._recorder.collator(spec.collate_fn), spec.drop_last
        )
        self._state.begin(self._fetcher.dataset_iter, state, again)

    def _read(self, task: ReadTask) -> tuple[Collated, Failure | None]:
        """Return the next batch, or the error in its place. Raise StopIteration at the end."""
        assert self._bookmark is not None
        rngs_before_first_batch = None
        if self._reads == 0:  # the training loop may have used the RNGs since iter(dataset)
            rngs_before_first_batch = self._samplers.snapshot()
            self._bookmark = self._bookmark._replace(
                reading=rngs_before_first_batch, first_reading=rngs_before_first_batch
            )
        if self._next_bookmark is not None:  # move the bookmark to just before this batch
            self._bookmark = self._next_bookmark._replace(reading=Snapshot(get_states(), [], None))
            self._next_bookmark = None
        if augmenters.is_imported() and not self._spec.torch_seeds:
            augmenters.seed(fingerprint(f"{task.key} {self._context.number} {self._reads}"))
        batch = failure = None
        try:
            with self._recorder.batch(1 if task.rows is None else len(task.rows)):
                batch = self._fetcher.fetch(task.rows)
        except StopIteration:
            raise
        except Exception as error:
            failure = Failure(error, task.describe())
        finally:
            augmenters.release()
            self._state.forget_used()  # keeps Hugging Face datasets from reusing a loaded state in later iterations
        if rngs_before_first_batch is not None and not self._used_rng:
            self._used_rng = self._samplers.snapshot().has_drawn_since(rngs_before_first_batch)
        self._reads += 1
        self._last_batch_checksum = fingerprint(batch)
        self._checksum = extend(self._checksum, self._last_batch_checksum)
        return batch, failure

    def _note_exhausted(self) -> None:
        """Note that the Dataset is exhausted, and bookmark the state that it carries into its next iteration."""
        assert self._bookmark is not None
        self._ended = True
        if self._state.is_usable:
            self._bookmark = self._bookmark._replace(end_state=self._state.take(), ending=get_states())
        else:
            self._bookmark = Bookmark(self._reads, self._checksum, self._samplers.snapshot(), at_end=True)

    def _mark(self) -> Mark:
        """Return the current position. The bookmark is omitted if the main process already has it."""
        new = None if self._bookmark is self._sent_bookmark else self._bookmark
        self._sent_bookmark = self._bookmark
        return Mark(self._reads, self._checksum, new, self._ended, self._used_rng, self._state.problem)

    def _prepare_next_bookmark(self, has_failed: bool) -> None:
        """Save the Dataset's state after a batch, for use as the next bookmark."""
        last = self._bookmark
        assert last is not None
        if not self._state.is_usable:
            return
        if self._fetcher.ended:  # the Dataset may already have reset its state for the next iteration
            return
        state_size = len(_mid_iteration_state(last) or "")
        batches_since_bookmark = self._reads - last.reads
        if state_size > _STATE_BYTES * batches_since_bookmark:  # a large state is taken less often
            return
        state = self._state.take()
        if state is None:
            return
        new = last._replace(reads=self._reads, checksum=self._checksum, state=state, end_state=None)
        if has_failed and not self._used_rng:  # the error may not recur in a replay, so bookmark the point after it
            self._bookmark = new._replace(reading=Snapshot(get_states(), [], None))
            return
        self._next_bookmark = new
        if _mid_iteration_state(last) is None:
            # Restoring the next iteration may require a state, even if this iteration stops after one batch.
            self._bookmark = last._replace(end_state=state)

    def _resume(self, task: BeginTask, initial_state: str | None) -> ResumeProblem | None:
        """Move to the task's mark, either by loading the Dataset's state or by reading from the start.

        `initial_state` is the Dataset's state when a loader first used it. It is the fallback if the opening has no
        state.

        Here and in the methods below, None means that there is nothing to retry or warn about. It does not mean that
        the mark was reached: the main process checks that, and raises an error on a mismatch.
        """
        mark = task.mark
        assert mark is not None and mark.bookmark is not None
        if task.from_start:
            return self._read_from_start(mark, task)
        if _mid_iteration_state(mark.bookmark) is None:
            self._prepare_dataset(task)
            return self._resume_from_opening(mark, task.read, mark.bookmark.state or initial_state)
        # The usual case for a Dataset with a state_dict: load the bookmark's state, and verify the batches after it.
        self._state_before_load = initial_state or self._state.take_unread()
        self._replay(mark, task.read)
        if self._is_at(mark):
            return None
        if self._state_before_load is None:  # the load cannot be undone, so a retry is impossible
            return None
        self._failed_outcome = self._outcome()
        # The replay missed the mark. Unless random numbers may be the cause, check whether the batches always vary.
        return ResumeProblem.WRONG if mark.drew else self._try_again(mark, task.read)

    def _resume_from_opening(self, mark: Mark, task: ReadTask, opening_state: str | None) -> ResumeProblem | None:
        """Move to a mark whose bookmark is the opening. `opening_state` is the Dataset's state at that point.

        Usually the Dataset is new, and one replay reaches the mark.
        """
        if opening_state is not None and self._state.was_read() and opening_state != self._state.take_opening():
            # This process has already advanced the Dataset, so it may have to be rewound.
            if mark.reads == 0:
                problem = self._rewind(mark, task, opening_state)
                self._replay(mark, task)
                return problem
            # Try without rewinding first. A Dataset that restarts by itself might keep a loaded state for too long.
            self._replay(mark, task)
            if self._is_at(mark):
                return None
            self._state.rewind(opening_state)
            self._replay(mark, task)
            if self._is_at(mark):
                return None
        # The usual case, and also the last attempt if rewinding did not help.
        self._replay(mark, task)
        if self._is_at(mark):
            return None
        if mark.drew or not _has_state_after_first_batch(mark):
            return None  # nothing is left to try, so the main process reports the mismatch
        # The saved iteration did not start from a new Dataset's state, so trust the state from after its first batch.
        self._replay(_bookmarked_after_first_batch(mark), task)
        return ResumeProblem.UNCHECKED

    def _rewind(self, mark: Mark, task: ReadTask, opening_state: str) -> ResumeProblem | None:
        """Bring the Dataset to a mark before the first batch.

        Such a mark has no checksum to verify. Instead, read the first batch several times, with and without loading the
        opening state, and check that the result is reproducible.
        """

        def first_batch() -> _Outcome | None:
            """Start the iteration again, and return the outcome of its first batch, or None if it is empty."""
            self._replay(mark._replace(reads=1, ended=False), task)
            return self._outcome() if self._reads else None

        without_rewind = first_batch()
        restarts_by_itself = without_rewind is not None and first_batch() == without_rewind
        self._state.rewind(opening_state)
        after_rewind = first_batch()
        if restarts_by_itself:
            return None if after_rewind == without_rewind else ResumeProblem.UNKNOWN_START
        # The Dataset depends on the rewind. Check that a second one has the same effect, and then leave it rewound.
        self._state.rewind(opening_state)
        is_repeated = after_rewind is not None and first_batch() == after_rewind
        self._state.rewind(opening_state)
        return None if is_repeated else ResumeProblem.UNKNOWN_START

    def _try_again(self, mark: Mark, task: ReadTask) -> ResumeProblem | None:
        """Replay again, to distinguish a wrong state from nondeterministic batches, such as ones with timestamps."""
        checksum = self._checksum
        state = self._state.take()
        self._replay(mark, task)
        if self._is_at(mark):
            return None
        is_deterministic = self._checksum == checksum
        if is_deterministic or self._reads != mark.reads or self._state.take() != state:
            return ResumeProblem.WRONG
        # Only the batch's values vary. Adopt the saved checksum, so that the main process accepts the position.
        self._checksum = mark.checksum
        return ResumeProblem.UNCHECKED

    def _read_from_start(self, mark: Mark, task: BeginTask) -> ResumeProblem | None:
        """Undo a failed replay, and read from the first row to the mark without loading the saved state.

        If this ends with the same batch and state as the failed replay, the saved state was correct after all. Only the
        values in the batches differ from the saved run, so the result is UNCHECKED.
        """
        assert mark.bookmark is not None
        if self._is_at(mark) or self._state_before_load is None:
            return None
        self._state.load(self._state_before_load)
        self._state.forget_loaded()
        self._prepare_dataset(task)
        start = mark.bookmark._replace(reads=0, checksum=0, state=None, reading=mark.bookmark.first_reading)
        self._replay(mark._replace(bookmark=start), task.read)
        if self._is_at(mark):
            return None
        ends_like_failed_replay = self._reads == mark.reads and self._outcome() == self._failed_outcome
        if not ends_like_failed_replay:
            return None  # the main process reports the mismatch
        # Adopt the saved position, so that the main process accepts it.
        self._bookmark, self._checksum = mark.bookmark, mark.checksum
        return ResumeProblem.UNCHECKED

    def _outcome(self) -> _Outcome:
        return _Outcome(self._reads, self._last_batch_checksum, self._state.take())

    def _is_at(self, mark: Mark) -> bool:
        return (self._reads, self._checksum) == (mark.reads, mark.checksum)

    def _replay(self, mark: Mark, task: ReadTask) -> None:
        """Restore a mark's bookmark, and read forward to the mark."""
        assert mark.bookmark is not None
        self._replay_once(mark, task, again=False)
        if self._is_at(mark) or _mid_iteration_state(mark.bookmark) is None:
            return
        if self._fetcher.dataset_iter is not self._spec.dataset:
            return
        # A Dataset that is its own iterator may reset itself in __iter__, so try loading the state again after that
        # call. If this does not help, return to the result of the first attempt.
        self._replay_once(mark, task, again=True)
        if not self._is_at(mark):
            self._replay_once(mark, task, again=False)

    def _replay_once(self, mark: Mark, task: ReadTask, again: bool) -> None:
        """Make one attempt at a replay. With `again`, the Dataset's state is also loaded after iter(dataset)."""
        bookmark = self._bookmark = mark.bookmark
        assert bookmark is not None
        self._reads = bookmark.reads
        self._checksum = bookmark.checksum
        self._used_rng = mark.drew
        state = _mid_iteration_state(bookmark)
        if state is None:
            self._restore_rngs(bookmark.opening)
        else:  # the Dataset's generators are part of its state
            self._state.load(state)
            set_states(bookmark.opening.states)
        if bookmark.at_end:
            self._ended = True
            return
        self._create_iterator(state, again)
        if bookmark.reading is not None:
            self._restore_rngs(bookmark.reading)
        with suppress(StopIteration):  # if the data ends early, the main process detects the mismatch
            while self._reads < mark.reads:
                self._read(task)
        if mark.ended:
            self._read_past_end(task)

    def _read_past_end(self, task: ReadTask) -> None:
        """Read past the last batch, since the Dataset may prepare its next iteration there."""
        assert self._bookmark is not None
        bookmark = self._bookmark
        reached = self._reads, self._checksum
        with suppress(StopIteration):
            self._read(task)
            if bookmark.end_state is not None:  # the Dataset didn't stop, so load the state saved at its end
                self._state.load(bookmark.end_state)
        if bookmark.ending is not None:
            set_states(bookmark.ending)
        self._reads, self._checksum = reached
        self._ended = True

    def _resume_in_loop(self, task: BeginTask, initial_state: str | None) -> Result:
        """Resume without workers, where the Dataset and the training loop share the global RNGs.

        Batches that had been read beyond the mark are read again too, so that the RNGs can be compared with their saved
        states.
        """
        assert task.mark is not None and task.mark.bookmark is not None and task.now is not None
        program_states = get_states()
        opening_states = task.mark.bookmark.opening.states
        try:
            problem = self._resume(task, initial_state)
            result = Result(problem, mark=self._mark())
            if problem is ResumeProblem.WRONG:
                return result
            self._pending.extend(self._run_task(task.read) for _ in range(task.ahead))
            program_states = _states_after_replay(program_states, get_states(), task.now, opening_states)
        finally:
            set_states(program_states)
        return result

    def _restore_previous(self, mark: Mark, task: ReadTask) -> None:
        """Bring the Dataset, and a worker's generators, to where an earlier iteration left them."""
        assert mark.bookmark is not None
        samplers = self._samplers
        epoch = samplers.epoch()
        # Loading a state may undo the program's set_epoch. We can repeat that call only if the epoch is readable.
        can_keep_epoch = samplers.epoch_sampler is None or epoch is not None
        if self._context.workers:  # the program's set_epoch calls and RNGs are in a different process
            self._repeat_end(mark, task)
        elif can_keep_epoch:
            # In the main process, replay with the earlier epoch, and then restore the program's RNGs and epoch.
            with keeping_seeds():
                samplers.set_epoch(mark.bookmark.opening.epoch)
                self._repeat_end(mark, task)
            if epoch != mark.bookmark.opening.epoch:
                samplers.epoch_sampler.set_epoch(epoch)
        self._state.forget_loaded()

    def _repeat_end(self, mark: Mark, task: ReadTask) -> None:
        """Read the last batch of an earlier iteration again. Warn if it differs and that iteration stopped early."""
        self._replay(_bookmarked_after_first_batch(mark) if _has_state_after_first_batch(mark) else mark, task)
        if not (self._is_at(mark) or mark.ended or mark.drew):
            warn(UNCHECKED)

    def _restore_rngs(self, snapshot: Snapshot) -> None:
        self._samplers.restore(snapshot._replace(epoch=None))  # only the program sets the epoch


def _states_after_replay(program_states: States, after_replay: States, at_save: States, at_opening: States) -> States:
    """Return the states in which a replay without workers leaves the global generators.

    If the replay alone has brought a generator to its saved state, only the Dataset draws from it, and it keeps that
    state. Each other generator goes back to the state that the training loop had.
    """
    states = []
    for own, replayed, saved, initial in zip(program_states, after_replay, at_save, at_opening):
        only_dataset_drew = replayed == saved and saved != initial
        states.append(replayed if only_dataset_drew else own)
    return States._make(states)


def _mid_iteration_state(bookmark: Bookmark) -> str | None:
    """Return the Dataset's state at a bookmark that follows at least one batch. For the opening, return None."""
    return bookmark.state if bookmark.reads else None


def _has_state_after_first_batch(mark: Mark) -> bool:
    """Report whether a mark is after the first batch of an iteration, and has the Dataset's state from there."""
    bookmark = mark.bookmark
    if bookmark is None or mark.reads != 1 or mark.ended:
        return False
    return _mid_iteration_state(bookmark) is None and bookmark.end_state is not None


def _bookmarked_after_first_batch(mark: Mark) -> Mark:
    """Return the mark with its bookmark moved to just after the first batch, whose state it must have."""
    assert mark.bookmark is not None
    return mark._replace(
        bookmark=mark.bookmark._replace(reads=mark.reads, checksum=mark.checksum, state=mark.bookmark.end_state)
    )


def holds_state(mark: Mark | None) -> bool:
    """Report whether a mark contains the Dataset's state_dict from after at least one batch."""
    if mark is None or mark.bookmark is None:
        return False
    return _mid_iteration_state(mark.bookmark) is not None or _has_state_after_first_batch(mark)
