"""Bring one worker's copy of an IterableDataset back to a saved position.

A Mark is a position: the number of batches read (`reads`), and their checksum. mark.drew means that the Dataset uses
random numbers. The mark's Bookmark is an earlier point from which reading can restart, and the opening is the bookmark
from before iter(dataset). To replay is to restore the bookmark and read forward to the mark (iterable_cursor.py).

A replay that loads the Dataset's state_dict may miss the mark. The Resumer then reports one of these problems:

  - WRONG, if the state seems to lead to a different position. The main process then sends a task with from_start,
    to read from the first row to the mark.
  - UNCHECKED, if the position appears to be right, but the batches differ each time and so cannot be verified.
  - UNKNOWN_START, if the mark is before the first batch, and the Dataset cannot be reliably rewound to it.

Otherwise the result is None, either because the mark was reached, or because there is nothing left to try.
"""

from typing import Final, NamedTuple

from ..._base.warning import ResumeWarning, warn
from ..._random.seeds import keeping_seeds
from ..._workers.tasks.context import WorkerContext
from ..reading.reader_spec import ReaderSpec
from ..state.record import Mark
from .bookmarks import bookmark_first_batch, has_state_after_first_batch, mid_iteration_state
from .iterable_cursor import Cursor
from .iterable_tasks import UNCHECKED as UNCHECKED_WARNING
from .iterable_tasks import BeginTask, ReadTask, ResumeProblem

# Neither of these results is a ResumeProblem. The main process checks the position itself, and raises an error if the
# mark was missed.
_REACHED: Final = None
_GAVE_UP: Final = None


class _Outcome(NamedTuple):
    """Where a replay has ended, for comparison with another replay."""

    reads: int
    last_batch_checksum: int
    dataset_state: str | None


class Resumer:
    """Restores an IterableDataset to a saved position, and verifies the result."""

    def __init__(self, spec: ReaderSpec, context: WorkerContext, cursor: Cursor) -> None:
        self._spec = spec
        self._context = context
        self._cursor = cursor
        self._state = cursor.state  # saves and loads the Dataset's state_dict
        # These two are kept from a failed attempt for the task with from_start that follows it.
        self._state_before_load: str | None = None  # the Dataset's state before the saved one was loaded
        self._failed_outcome: _Outcome | None = None  # the outcome of a replay that missed its mark

    def resume(self, task: BeginTask, initial_state: str | None) -> ResumeProblem | None:
        """Seek to the task's saved position, either by loading the Dataset's state or by reading from the start.

        `initial_state` is the Dataset's state when a loader first used it, if that is known.
        """
        mark = task.mark
        assert mark is not None and mark.bookmark is not None
        if task.from_start:
            return self._read_from_start(mark, task)
        if mid_iteration_state(mark.bookmark) is None:  # there is no later state to load, so start from the opening
            self.prepare_dataset(task)
            return self._resume_from_epoch_start(mark, task.read, start_state=mark.bookmark.state or initial_state)
        return self._resume_from_state(mark, task.read, initial_state)

    def _resume_from_state(self, mark: Mark, read_task: ReadTask, initial_state: str | None) -> ResumeProblem | None:
        """Load the Dataset's saved state_dict, and re-read up to the position `mark` to verify that it was restored."""
        self._state_before_load = initial_state or self._state.save_before_iter()
        if self._try_replay(mark, read_task):
            return _REACHED
        if self._state_before_load is None:  # the load cannot be undone, so a retry is impossible
            return _GAVE_UP
        self._failed_outcome = self._outcome()
        if mark.drew:  # random numbers may explain any difference, so a second replay would prove nothing
            return ResumeProblem.WRONG
        return self._diagnose_mismatch(mark, read_task)

    def _diagnose_mismatch(self, mark: Mark, read_task: ReadTask) -> ResumeProblem | None:
        """Retry a failed resume, to tell an incorrect state_dict from nondeterministic data such as timestamps."""
        first_checksum = self._cursor.checksum
        first_state = self._state.save()
        if self._try_replay(mark, read_task):
            return _REACHED
        is_deterministic = self._cursor.checksum == first_checksum
        if is_deterministic:
            return ResumeProblem.WRONG
        has_same_position = self._cursor.reads == mark.reads and self._state.save() == first_state
        if not has_same_position:
            return ResumeProblem.WRONG
        # Only the batch's values vary. Adopt the saved checksum, so that the main process accepts the position.
        self._cursor.checksum = mark.checksum
        return ResumeProblem.UNCHECKED

    def _resume_from_epoch_start(
        self, mark: Mark, read_task: ReadTask, start_state: str | None
    ) -> ResumeProblem | None:
        """Re-read from the start of the epoch up to `mark`. `start_state` is the Dataset's state at that start.

        Usually the Dataset is new, and one replay reaches the mark. We then avoid loading `start_state`, which may be
        stale, since many Datasets reset their state only in __iter__. But without workers, a program may load an
        earlier checkpoint after it has advanced the Dataset. That Dataset may need a rewind to `start_state`.
        """
        if start_state is not None and self._has_advanced_from(start_state):
            if mark.reads == 0:
                problem = self._rewind_and_verify(mark, read_task, start_state)
                self._cursor.replay(mark, read_task)
                return problem
            if self._try_replay_or_rewind(mark, read_task, start_state):
                return _REACHED
        # The usual case, and also the last attempt if rewinding did not help.
        if self._try_replay(mark, read_task):
            return _REACHED
        if not mark.drew and has_state_after_first_batch(mark):
            # Random numbers don't explain the mismatch, so the saved iteration must have started from another state.
            # The mark is just after the first batch and has the Dataset's state from there, so load that unverified.
            self._cursor.replay(bookmark_first_batch(mark), read_task)
            return ResumeProblem.UNCHECKED
        return _GAVE_UP

    def _has_advanced_from(self, start_state: str) -> bool:
        """Report whether this process has read from the Dataset, and its state now differs from `start_state`."""
        return self._state.was_read() and start_state != self._state.save_for_rewind()

    def _try_replay_or_rewind(self, mark: Mark, read_task: ReadTask, start_state: str) -> bool:
        """Try to reach the saved position `mark`, retrying once after rewinding the Dataset. Report success.

        Rewinding comes second, because a Dataset that restarts by itself might keep a loaded state for too long.
        """
        if self._try_replay(mark, read_task):
            return True
        self._state.rewind(start_state)
        return self._try_replay(mark, read_task)

    def _rewind_and_verify(self, mark: Mark, read_task: ReadTask, start_state: str) -> ResumeProblem | None:
        """Rewind the Dataset to the start of the saved epoch. Return UNKNOWN_START if that is unreliable.

        Such a mark has no checksum to verify. Instead, read the first batch several times, with and without loading the
        start state, and check that the result is reproducible.
        """

        def read_first_batch() -> _Outcome | None:
            """Restart the epoch and read one batch. Return its checksum and the Dataset's state, or None if empty."""
            self._cursor.replay(mark._replace(reads=1, ended=False), read_task)
            return self._outcome() if self._cursor.reads else None

        without_rewind = read_first_batch()
        restarts_by_itself = without_rewind is not None and read_first_batch() == without_rewind
        self._state.rewind(start_state)
        after_rewind = read_first_batch()
        if restarts_by_itself:
            return _REACHED if after_rewind == without_rewind else ResumeProblem.UNKNOWN_START
        # The Dataset depends on the rewind. Check that a second one has the same effect, and then leave it rewound.
        self._state.rewind(start_state)
        is_repeated = after_rewind is not None and read_first_batch() == after_rewind
        self._state.rewind(start_state)
        return _REACHED if is_repeated else ResumeProblem.UNKNOWN_START

    def _read_from_start(self, mark: Mark, task: BeginTask) -> ResumeProblem | None:
        """Undo a failed resume, and read from the first row to the position `mark` without loading the saved state.

        If this ends with the same batch and state as the failed replay, the saved state was correct after all. Only the
        values in the batches differ from the saved run, so the result is UNCHECKED.
        """
        assert mark.bookmark is not None
        if self._cursor.is_at(mark):  # every worker gets this task, even if only another one missed its mark
            return _REACHED
        if self._state_before_load is None:  # there is no state to go back to
            return _GAVE_UP
        self._state.load(self._state_before_load)
        self._state.huggingface.reset_all()  # a Hugging Face dataset would keep starting from a loaded state
        self.prepare_dataset(task)
        # Rebuild the opening: no batches read, no state to load, and the RNGs as they were before the first batch.
        opening = mark.bookmark._replace(reads=0, checksum=0, state=None, reading=mark.bookmark.first_reading)
        if self._try_replay(mark._replace(bookmark=opening), task.read):
            return _REACHED
        ends_like_failed_replay = self._cursor.reads == mark.reads and self._outcome() == self._failed_outcome
        if not ends_like_failed_replay:
            return _GAVE_UP
        # Adopt the saved position, so that the main process accepts it.
        self._cursor.bookmark, self._cursor.checksum = mark.bookmark, mark.checksum
        return ResumeProblem.UNCHECKED

    def _try_replay(self, mark: Mark, read_task: ReadTask) -> bool:
        """Re-read the Dataset up to the saved position `mark`, and report whether the batches match the saved run."""
        self._cursor.replay(mark, read_task)
        return self._cursor.is_at(mark)

    def _outcome(self) -> _Outcome:
        return _Outcome(self._cursor.reads, self._cursor.last_batch_checksum, self._state.save())

    def prepare_dataset(self, task: BeginTask) -> None:
        """Prepare for iter(dataset): restore any state from the previous epoch, and seed a DataPipe."""
        if task.previous is not None:
            self._restore_previous_iteration(task.previous, task.read)
        self._spec.seed_datapipe(task.shared_seed)

    def _restore_previous_iteration(self, mark: Mark, read_task: ReadTask) -> None:
        """Restore the Dataset (and, in a worker, the RNGs) to `mark`, the position where the previous epoch ended."""
        assert mark.bookmark is not None
        samplers = self._cursor.samplers  # gives access to the Dataset's epoch
        program_epoch = samplers.epoch()  # None if the Dataset has no `epoch` attribute
        earlier_epoch = mark.bookmark.opening.epoch
        has_set_epoch = samplers.epoch_sampler is not None
        is_epoch_unreadable = has_set_epoch and program_epoch is None
        if self._context.workers:  # the program's set_epoch calls and RNGs are in a different process
            self._reread_last_batch(mark, read_task)
        elif is_epoch_unreadable:
            pass  # loading a state may undo the program's set_epoch call, which we could not repeat
        else:
            # Replay with the earlier epoch, and then give the program its RNGs and its epoch back.
            with keeping_seeds():
                samplers.set_epoch(earlier_epoch)
                self._reread_last_batch(mark, read_task)
            if program_epoch != earlier_epoch:
                # Call the method directly: samplers.set_epoch would skip it if the `epoch` attribute already matches.
                samplers.epoch_sampler.set_epoch(program_epoch)
        self._state.huggingface.reset_all()

    def _reread_last_batch(self, mark: Mark, read_task: ReadTask) -> None:
        """Re-read the previous epoch's last batch, to leave the Dataset as that epoch did.

        Warn if the batch differs from the saved run's, unless the Dataset was exhausted or uses random numbers.
        """
        self._cursor.replay(bookmark_first_batch(mark) if has_state_after_first_batch(mark) else mark, read_task)
        should_match = not mark.ended and not mark.drew
        if should_match and not self._cursor.is_at(mark):
            warn(UNCHECKED_WARNING, ResumeWarning)
