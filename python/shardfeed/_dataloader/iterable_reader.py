"""Read the batches of one copy of an IterableDataset, and bring it back to a saved Mark.

A Dataset's own state may be incomplete, or be ignored when it is loaded. So a bookmark has the state from one batch before
the mark. A resume loads that, reads the batch again, and compares the checksum. If that differs, the reader tries once more:

  - If the batch differs each time while the state agrees, it can't be checked. The reader goes on, and reports UNCHECKED.
  - Otherwise it reports WRONG. The loop then sends a BeginTask with from_start, and the reader reads up to the mark without
    the state. If the Dataset draws random numbers, the reader reports WRONG without a second try.

The first bookmark of an iteration is its opening: the point before iter(dataset). Without workers, a loop may roll back to
there with a Dataset that has moved on, so the opening has the Dataset's state too. That state may be stale, since many
Datasets reset theirs only in __iter__. A resume therefore loads it only into a Dataset that a loop has read, and checks the result.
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

_STATE_BYTES = (
    1 << 16
)  # of a Dataset's state, for each batch. A state that is twice as large is taken every second batch.

UNCHECKED = (
    "The IterableDataset was restored from its state_dict, but the batch that was read to verify its position does "
    "not match the saved run, so rows may be repeated or skipped. Keep the data unchanged, seed all random number "
    "generators and save them in state_dict, and remove nondeterministic values, such as timestamps, from the "
    "samples."
)


class ResumeProblem(Enum):
    """What a resume has found wrong with the Dataset's own state. The Result of a BeginTask has it in place of a batch."""

    WRONG = auto()  # it leads to another batch, and the reader waits for a BeginTask with from_start
    UNCHECKED = auto()  # the reader goes on from it, but couldn't compare a batch
    UNKNOWN_START = auto()  # the mark is before the first batch, and the state doesn't reliably lead there


class ReadTask(NamedTuple):
    """The task of reading the next batch."""

    rows: list[None] | None  # a list as long as the batch, or None for one sample
    key: str  # of the seeds for albumentations

    def describe(self) -> str:
        """Name the task, for an error."""
        return "a batch of the IterableDataset"


class BeginTask(NamedTuple):
    """The task of starting an iteration. A new worker needs none to start at the beginning."""

    read: ReadTask
    shared_seed: int | None
    previous: Mark | None = None  # the last mark of the previous iteration, which is restored first
    mark: Mark | None = None  # the position to resume from
    now: States | None = None  # without workers: the loop's generators when the state was saved
    ahead: int = 0  # batches that the loop had read after the mark by then
    from_start: bool = False  # after ResumeProblem.WRONG: read all batches up to the mark

    def describe(self) -> str:
        """Name the task, for an error."""
        return "the start of the IterableDataset"


class IterableReader:
    """Does BeginTasks and ReadTasks. It doesn't seed each batch, since the Dataset's rows may depend on the generators."""

    def __init__(self, spec: ReaderSpec, context: WorkerContext, generators: GeneratorWatch | None) -> None:
        self._spec, self._context = spec, context
        self.runner = NativeRunner(spec.native, context.memory, context.workers)
        self._recorder = Recorder(self.runner)
        # The Dataset chooses its own rows, so the Scheduler only warns.
        self.read_ahead = Scheduler(None, context, lambda task: (), Holdout(None))
        self._samplers = SamplerStack(spec.dataset)
        self._state = DatasetState(spec.dataset)
        self._fetcher: Any = None
        self._failure: Failure | None = None  # of iter(dataset)
        self._reads = self._checksum = 0
        self._last_batch = 0  # its fingerprint
        self._drew = self._ended = self._has_given = False
        self._bookmark: Bookmark | None = None
        self._newest: Bookmark | None = None  # from after the last batch. It becomes the bookmark at the next read.
        self._sent: Bookmark | None = None  # the last one that the loop has got
        self._pending: deque[Result] = deque()  # batches that a replay has read beyond the mark
        self._unread: str | None = None  # the Dataset's state before a resume loaded another
        self._missed: tuple[int, int, str | None] | None = (
            None  # the _outcome of loading that other state, if it missed the mark
        )

    def __call__(self, task: BeginTask | ReadTask) -> Result:
        if isinstance(task, BeginTask):
            drew = any(mark is not None and mark.drew for mark in (task.previous, task.mark))
            with borrowing_generators("IterableDataset") if drew and not owns_generators() else nullcontext():
                return self._begin(task)
        if self._bookmark is None and self._failure is None:
            self._begin(BeginTask(task, None))
            self._sent = None
        if self._failure is not None:
            return Result(failure=self._failure)
        if not self._context.workers and not self._has_given:
            self._has_given = True
            self._state.note_read()
        return self._pending.popleft() if self._pending else self._answer(task)

    def _answer(self, task: ReadTask) -> Result:
        if (
            self._ended
        ):  # don't read for tasks that were sent ahead: a Dataset that has rewound itself would give its rows again
            return Result(mark=self._mark())
        began = perf_counter()
        try:
            self.read_ahead.begin_batch(task)
            batch, failure = self._read(task)
        except StopIteration:
            self._end()
            return Result(mark=self._mark())
        finally:
            read_ahead = self.read_ahead.end_batch()
        self._take_own_state(failure is not None)
        return Result(
            batch, failure, perf_counter() - began, "", self._mark(), self._recorder.report(), read_ahead=read_ahead
        )

    def _begin(self, task: BeginTask) -> Result:
        self._failure = self._sent = None
        self.runner.begin_iteration()
        first = None if self._context.workers else self._state.first()
        if (
            task.previous is not None or self._samplers.epoch_sampler is not None
        ):  # the iteration may have begun in another state
            first = None
        try:
            if task.mark is None:
                self._start(task)
                self._open()
            elif task.now is None:
                return Result(self._resume(task, first), mark=self._mark())
            else:
                return self._resume_in_loop(task, first)
        except Exception as error:
            self._failure = Failure(error, task.describe())
            return Result(failure=self._failure)
        return Result(mark=self._mark())

    def _start(self, task: BeginTask) -> None:
        if task.previous is not None:
            self._restore_previous(task.previous, task.read)
        self._spec.seed_datapipe(task.shared_seed)

    def _open(self) -> None:
        """Start at the first row, and make the opening bookmark."""
        self._reads = self._checksum = 0
        state = None if self._context.workers else self._state.take_opening()
        self._bookmark = Bookmark(0, 0, self._samplers.snapshot(), state=state)
        self._iterate()
        self._drew = self._samplers.snapshot().has_drawn_since(self._bookmark.opening)

    def _iterate(self, state: str | None = None, again: bool = False) -> None:
        spec = self._spec
        self._ended = False
        self._newest = None
        self._fetcher = fetch._IterableDatasetFetcher(
            spec.dataset, spec.batched, self._recorder.collator(spec.collate_fn), spec.drop_last
        )
        self._state.begin(self._fetcher.dataset_iter, state, again)

    def _read(self, task: ReadTask) -> tuple[Collated, Failure | None]:
        """Return the next batch, or the error in its place. Raise StopIteration at the end."""
        assert self._bookmark is not None
        first = None
        if self._reads == 0:  # the loop may have drawn since iter
            first = self._samplers.snapshot()
            self._bookmark = self._bookmark._replace(reading=first, first_reading=first)
        if self._newest is not None:
            self._bookmark = self._newest._replace(reading=Snapshot(get_states(), [], None))
            self._newest = None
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
            self._state.forget_used()
        self._drew = self._drew or (first is not None and self._samplers.snapshot().has_drawn_since(first))
        self._reads += 1
        self._last_batch = fingerprint(batch)
        self._checksum = extend(self._checksum, self._last_batch)
        return batch, failure

    def _end(self) -> None:
        assert self._bookmark is not None
        self._ended = True
        if self._state.is_usable:
            self._bookmark = self._bookmark._replace(end_state=self._state.take(), ending=get_states())
        else:
            self._bookmark = Bookmark(self._reads, self._checksum, self._samplers.snapshot(), at_end=True)

    def _mark(self) -> Mark:
        new = None if self._bookmark is self._sent else self._bookmark
        self._sent = self._bookmark
        return Mark(self._reads, self._checksum, new, self._ended, self._drew, self._state.problem)

    def _take_own_state(self, has_failed: bool) -> None:
        """Take the Dataset's state after a batch, for the next bookmark, unless the state is large and the last one is recent."""
        last = self._bookmark
        assert last is not None
        # After its last row, a Dataset may have set its state back for the next iteration.
        if (
            not self._state.is_usable
            or self._fetcher.ended
            or len(_state_after_opening(last) or "") > _STATE_BYTES * (self._reads - last.reads)
        ):
            return
        state = self._state.take()
        if state is None:
            return
        new = last._replace(reads=self._reads, checksum=self._checksum, state=state, end_state=None)
        if has_failed and not self._drew:  # the error may not come again
            self._bookmark = new._replace(reading=Snapshot(get_states(), [], None))
            return
        self._newest = new
        if (
            _state_after_opening(last) is None
        ):  # the next iteration may need a state, even if this one has only one batch
            self._bookmark = last._replace(end_state=state)

    def _resume(self, task: BeginTask, first: str | None) -> ResumeProblem | None:
        """Go to the task's mark, by the Dataset's own state or from the start.

        first is the Dataset's state when a loader first used it. It is used if the mark has no state from its opening.
        """
        mark = task.mark
        assert mark is not None and mark.bookmark is not None
        if task.from_start:
            return self._read_from_start(mark, task)
        if _state_after_opening(mark.bookmark) is None:
            self._start(task)
            return self._resume_from_opening(mark, task.read, mark.bookmark.state or first)
        self._unread = first or self._state.take_unread()
        self._replay(mark, task.read)
        if self._is_at(mark) or self._unread is None:
            return None
        self._missed = self._outcome()
        return ResumeProblem.WRONG if mark.drew else self._try_again(mark, task.read)

    def _resume_from_opening(self, mark: Mark, task: ReadTask, opening: str | None) -> ResumeProblem | None:
        """Go to a mark whose bookmark is the start of the iteration. opening is the Dataset's state there."""
        if opening is not None and self._state.was_read() and opening != self._state.take_opening():
            if mark.reads == 0:
                problem = self._rewind(mark, task, opening)
                self._replay(mark, task)
                return problem
            self._replay(mark, task)  # first without the state, which a Dataset that starts anew by itself might keep
            if self._is_at(mark):
                return None
            self._state.rewind(opening)
            self._replay(mark, task)
            if self._is_at(mark):
                return None
        self._replay(mark, task)
        if self._is_at(mark) or mark.drew or not _has_first_state(mark):
            return None
        self._replay(_at_first_state(mark), task)  # the iteration didn't begin at a new Dataset's initial state
        return ResumeProblem.UNCHECKED

    def _rewind(self, mark: Mark, task: ReadTask, opening: str) -> ResumeProblem | None:
        """Bring the Dataset to a mark before the first batch.

        Such a mark has no checksum to compare. So read the first batch with and without the state, to see if the result repeats.
        """

        def first_batch() -> tuple[int, int, str | None] | None:
            self._replay(mark._replace(reads=1, ended=False), task)
            return self._outcome() if self._reads else None

        unloaded = first_batch()
        starts_anew = unloaded is not None and first_batch() == unloaded
        self._state.rewind(opening)
        loaded = first_batch()
        if starts_anew:
            return None if loaded == unloaded else ResumeProblem.UNKNOWN_START
        self._state.rewind(opening)
        is_repeated = loaded is not None and first_batch() == loaded
        self._state.rewind(opening)
        return None if is_repeated else ResumeProblem.UNKNOWN_START

    def _try_again(self, mark: Mark, task: ReadTask) -> ResumeProblem | None:
        """Tell a wrong state from batches that differ each time, as they do with a timestamp or an unseeded generator."""
        checksum, state = self._checksum, self._state.take()
        self._replay(mark, task)
        if self._is_at(mark):
            return None
        if self._checksum == checksum or self._reads != mark.reads or self._state.take() != state:
            return ResumeProblem.WRONG
        self._checksum = mark.checksum
        return ResumeProblem.UNCHECKED

    def _read_from_start(self, mark: Mark, task: BeginTask) -> ResumeProblem | None:
        """Undo a resume that has missed the mark, and go there without the Dataset's own state.

        If this misses the mark in the same way, the state was right, and the values differ from those of the process that saved it.
        """
        assert mark.bookmark is not None
        if self._is_at(mark) or self._unread is None:
            return None
        self._state.load(self._unread)
        self._state.forget_loaded()
        self._start(task)
        start = mark.bookmark._replace(reads=0, checksum=0, state=None, reading=mark.bookmark.first_reading)
        self._replay(mark._replace(bookmark=start), task.read)
        if self._is_at(mark) or self._reads != mark.reads or self._outcome() != self._missed:
            return None
        self._bookmark, self._checksum = mark.bookmark, mark.checksum
        return ResumeProblem.UNCHECKED

    def _outcome(self) -> tuple[int, int, str | None]:
        """Return the number of batches, the fingerprint of the last one, and the Dataset's state."""
        return self._reads, self._last_batch, self._state.take()

    def _is_at(self, mark: Mark) -> bool:
        return (self._reads, self._checksum) == (mark.reads, mark.checksum)

    def _replay(self, mark: Mark, task: ReadTask) -> None:
        """Go to a mark's bookmark, and read on to the mark. A Dataset that is its own iterator may want its state after iter."""
        assert mark.bookmark is not None
        self._replay_once(mark, task, again=False)
        if (
            self._is_at(mark)
            or _state_after_opening(mark.bookmark) is None
            or self._fetcher.dataset_iter is not self._spec.dataset
        ):
            return
        self._replay_once(mark, task, again=True)
        if not self._is_at(mark):
            self._replay_once(mark, task, again=False)

    def _replay_once(self, mark: Mark, task: ReadTask, again: bool) -> None:
        bookmark = self._bookmark = mark.bookmark
        assert bookmark is not None
        self._reads, self._checksum, self._drew = bookmark.reads, bookmark.checksum, mark.drew
        state = _state_after_opening(bookmark)
        if state is None:
            self._restore(bookmark.opening)
        else:  # the Dataset's generators are part of its state
            self._state.load(state)
            set_states(bookmark.opening.states)
        if bookmark.at_end:
            self._ended = True
            return
        self._iterate(state, again)
        if bookmark.reading is not None:
            self._restore(bookmark.reading)
        with suppress(StopIteration):  # the loop sees that the mark differs
            while self._reads < mark.reads:
                self._read(task)
        if mark.ended:
            self._finish(task)

    def _finish(self, task: ReadTask) -> None:
        """Read past the last batch, since the Dataset may prepare its next iteration there."""
        assert self._bookmark is not None
        bookmark, reached = self._bookmark, (self._reads, self._checksum)
        with suppress(StopIteration):
            self._read(task)
            if bookmark.end_state is not None:  # the Dataset didn't stop, so load the state saved at its end
                self._state.load(bookmark.end_state)
        if bookmark.ending is not None:
            set_states(bookmark.ending)
        self._reads, self._checksum = reached
        self._ended = True

    def _resume_in_loop(self, task: BeginTask, first: str | None) -> Result:
        """Resume without workers, where the Dataset and the loop share the global generators.

        It also reads the batches that the loop had read ahead, so that the generators can be compared with the saved ones.
        """
        assert task.mark is not None and task.mark.bookmark is not None and task.now is not None
        of_loop, began = get_states(), task.mark.bookmark.opening.states
        try:
            result = Result(self._resume(task, first), mark=self._mark())
            if result.batch is ResumeProblem.WRONG:
                return result
            self._pending.extend(self._answer(task.read) for _ in range(task.ahead))
            of_loop = _states_after_replay(of_loop, get_states(), task.now, began)
        finally:
            set_states(of_loop)
        return result

    def _restore_previous(self, mark: Mark, task: ReadTask) -> None:
        """Bring the Dataset, and a worker's generators, to where an earlier iteration left them."""
        assert mark.bookmark is not None
        samplers, epoch = self._samplers, self._samplers.epoch()
        if self._context.workers:
            self._repeat_end(mark, task)
        elif (
            samplers.epoch_sampler is None or epoch is not None
        ):  # else we couldn't repeat the program's set_epoch, which the state may undo
            with keeping_seeds():
                samplers.set_epoch(mark.bookmark.opening.epoch)
                self._repeat_end(mark, task)
            if epoch != mark.bookmark.opening.epoch:
                samplers.epoch_sampler.set_epoch(epoch)
        self._state.forget_loaded()

    def _repeat_end(self, mark: Mark, task: ReadTask) -> None:
        """Read the last batch of an earlier iteration again. If the loop had left that iteration, warn if the batch differs."""
        self._replay(_at_first_state(mark) if _has_first_state(mark) else mark, task)
        if not (self._is_at(mark) or mark.ended or mark.drew):
            warn(UNCHECKED)

    def _restore(self, snapshot: Snapshot) -> None:
        self._samplers.restore(snapshot._replace(epoch=None))  # only the program sets the epoch


def _states_after_replay(of_loop: States, after_replay: States, at_save: States, at_opening: States) -> States:
    """Return the states in which a replay without workers leaves the global generators.

    If the replay alone has brought a generator to its saved state, only the Dataset draws from it, and it keeps that state.
    Each other generator goes back to the state that the loop had.
    """
    states = []
    for own, replayed, saved, initial in zip(of_loop, after_replay, at_save, at_opening):
        only_dataset_drew = replayed == saved and saved != initial
        states.append(replayed if only_dataset_drew else own)
    return States._make(states)


def _state_after_opening(bookmark: Bookmark) -> str | None:
    """Return the Dataset's state at a bookmark, unless that is the opening."""
    return bookmark.state if bookmark.reads else None


def _has_first_state(mark: Mark) -> bool:
    """Report whether a mark is after the first batch of an iteration, and has the Dataset's state from there."""
    bookmark = mark.bookmark
    return (
        bookmark is not None
        and _state_after_opening(bookmark) is None
        and bookmark.end_state is not None
        and mark.reads == 1
        and not mark.ended
    )


def _at_first_state(mark: Mark) -> Mark:
    """Return a mark for which _has_first_state holds, with its bookmark moved to that state."""
    assert mark.bookmark is not None
    return mark._replace(
        bookmark=mark.bookmark._replace(reads=mark.reads, checksum=mark.checksum, state=mark.bookmark.end_state)
    )


def holds_state(mark: Mark | None) -> bool:
    """Report whether a mark has a state of the Dataset's own."""
    return (
        mark is not None
        and mark.bookmark is not None
        and (_state_after_opening(mark.bookmark) is not None or _has_first_state(mark))
    )
