"""Read forward through one worker's copy of an IterableDataset, leaving bookmarks from which reading can restart.

A Mark is a position: the number of batches read so far, and their checksum. Its Bookmark is an earlier point, with the
states of the random number generators (RNGs) and, if there is one, the Dataset's state_dict. The opening is an
iteration's first bookmark, taken just before iter(dataset). To replay is to restore a mark's bookmark and read forward
to the mark.

A Dataset's state_dict may be incomplete, or loading it may have no effect. The bookmark is therefore kept one batch
behind the mark, so that a replay can verify that batch by its checksum. For example, after three batches, mark.reads is
3 and mark.bookmark.reads is 2. Without a state_dict, the bookmark is still the opening, and a replay reads all three.

A bookmark has these fields for the states of the RNGs and of the Dataset:

    Taken                                  RNGs             Dataset
    before iter(dataset)                   opening
    before the iteration's first batch     first_reading
    before the batch after the bookmark    reading          state
    after the last row                     ending           end_state
"""

from contextlib import suppress
from typing import Any

from torch.utils.data._utils import fetch

from ..._base.hints import Collated
from ..._deferred import Recorder
from ..._random.states import get_states, set_states
from ..._workers.outputs.errors import Failure
from ..._workers.tasks.context import WorkerContext
from ..reading.reader_spec import ReaderSpec
from ..seeding import augmenters
from ..state.dataset_state import DatasetState
from ..state.fingerprint import checksums_match, extend_checksum, fingerprint, full_fingerprint
from ..state.record import Bookmark, Mark
from ..state.sampler_stack import SamplerStack, Snapshot
from .bookmarks import mid_iteration_state
from .iterable_tasks import ReadTask

# Limits the average size of the Dataset state taken per batch. A state twice this size is taken every second batch.
_STATE_BYTES = 1 << 16


class Cursor:
    """The current position in the Dataset. Call start_at_first_row or replay before reading."""

    def __init__(self, spec: ReaderSpec, context: WorkerContext, recorder: Recorder) -> None:
        self._spec = spec
        self._context = context
        self._recorder = recorder  # moves image operations in the user's code to Go
        self.samplers = SamplerStack(spec.dataset)  # saves and restores the RNGs and the Dataset's epoch
        self.state = DatasetState(spec.dataset)  # saves and restores the Dataset's state_dict
        self._fetcher: Any = None  # PyTorch's fetcher, which owns the Dataset's iterator
        self.reads = 0  # the number of batches read in this iteration
        self.checksum = 0  # the running checksum of those batches
        self.last_batch_checksum = 0
        self.used_rng = False  # whether iter(dataset) or the first batch used an RNG
        self.ended = False  # whether reading has gone past the last batch
        self.bookmark: Bookmark | None = None
        self._next_bookmark: Bookmark | None = None  # taken after the last batch; replaces `bookmark` at the next read

    def start_at_first_row(self) -> None:
        """Call iter(dataset), first saving the state that is needed to restart the epoch from this point."""
        self.reads = self.checksum = 0
        # Without workers, this is the program's own Dataset, which a later resume may have to rewind to this state.
        state = None if self._context.workers else self.state.save_for_rewind()
        self.bookmark = Bookmark(0, 0, self.samplers.snapshot(), state=state)
        self._create_iterator()
        self.used_rng = self.samplers.snapshot().rng_changed_since(self.bookmark.opening)

    def read(self, task: ReadTask) -> tuple[Collated, Failure | None]:
        """Return (batch, None) for the next batch, or (None, failure) on error. Raise StopIteration at the end."""
        assert self.bookmark is not None
        rngs_before_first_batch = None
        if self.reads == 0:  # the training loop may have used the RNGs since iter(dataset)
            rngs_before_first_batch = self.samplers.snapshot()
            self.bookmark = self.bookmark._replace(
                reading=rngs_before_first_batch, first_reading=rngs_before_first_batch
            )
        if self._next_bookmark is not None:  # move the bookmark to just before this batch
            self.bookmark = self._next_bookmark._replace(reading=_global_rngs())
            self._next_bookmark = None
        # Seed albumentations' own RNGs for this batch, unless the user has asked for exactly PyTorch's seeding.
        if augmenters.is_albumentations_imported() and not self._spec.torch_seeds:
            augmenters.seed(fingerprint(f"{task.key} {self._context.number} {self.reads}"))
        batch = failure = None
        try:
            with self._recorder.batch(1 if task.rows is None else len(task.rows)):
                batch = self._fetcher.fetch(task.rows)
        except StopIteration:  # the end of the data is not a failure
            raise
        except Exception as error:
            failure = Failure(error, task.describe())
        finally:
            augmenters.restore_own_rngs()
            self.state.huggingface.reset_started()  # or Hugging Face would reuse a loaded state in later iterations
        if rngs_before_first_batch is not None and not self.used_rng:
            self.used_rng = self.samplers.snapshot().rng_changed_since(rngs_before_first_batch)
        self.reads += 1
        self.last_batch_checksum = full_fingerprint(batch)
        self.checksum = extend_checksum(self.checksum, self.last_batch_checksum)
        return batch, failure

    def prepare_next_bookmark(self, has_failed: bool) -> None:
        """Save the Dataset's state_dict after a batch, so that a later checkpoint can resume from it.

        `has_failed` is True if reading the batch raised an exception.
        """
        assert self.bookmark is not None
        if not self.state.is_usable:
            return
        iterator_stopped_in_this_batch = self._fetcher.ended  # as in a short last batch
        if iterator_stopped_in_this_batch:  # the Dataset may already have reset its state for the next iteration
            return
        state_size = len(mid_iteration_state(self.bookmark) or "")
        batches_since_bookmark = self.reads - self.bookmark.reads
        if state_size > _STATE_BYTES * batches_since_bookmark:  # a large state is taken less often
            return

        state = self.state.save()
        if state is None:
            return
        after_batch = self.bookmark._replace(reads=self.reads, checksum=self.checksum, state=state, end_state=None)
        if has_failed and not self.used_rng:
            # An error may not recur in a replay, so move the bookmark past the failed batch at once. That leaves no
            # batch to verify, so it is done only for a Dataset that uses no RNG.
            self.bookmark = after_batch._replace(reading=_global_rngs())
            return
        # Normally the bookmark stays behind the mark, and moves here only when read() begins the next batch.
        self._next_bookmark = after_batch
        is_still_at_opening = mid_iteration_state(self.bookmark) is None
        if is_still_at_opening:
            # The program may stop after this first batch, and its next iteration would then start from `state`.
            # So that a resume can restore it, store it in the opening as if the iteration had ended here.
            self.bookmark = self.bookmark._replace(end_state=state)

    def mark_exhausted(self) -> None:
        """Mark the Dataset as exhausted, and save the state that it carries into the next epoch."""
        assert self.bookmark is not None
        self.ended = True
        if self.state.is_usable:
            self.bookmark = self.bookmark._replace(end_state=self.state.save(), ending=get_states())
        else:
            self.bookmark = Bookmark(self.reads, self.checksum, self.samplers.snapshot(), at_end=True)

    def is_at(self, mark: Mark) -> bool:
        """Report whether the count and checksum of the batches read so far match the saved position `mark`."""
        return self.reads == mark.reads and checksums_match(mark.checksum, self.checksum)

    def replay(self, mark: Mark, task: ReadTask) -> None:
        """Seek to the saved position `mark` by restoring an earlier state and re-reading the batches in between."""
        assert mark.bookmark is not None
        self._replay_once(mark, task, reloads_dataset=False)
        if self.is_at(mark):
            return
        if mid_iteration_state(mark.bookmark) is None:  # no state was loaded, so there is nothing else to try
            return
        is_own_iterator = self._fetcher.dataset_iter is self._spec.dataset
        if not is_own_iterator:
            return
        # A Dataset that is its own iterator may reset itself in __iter__, so try loading the state again after that
        # call. If this does not help, return to the result of the first attempt.
        self._replay_once(mark, task, reloads_dataset=True)
        if not self.is_at(mark):
            self._replay_once(mark, task, reloads_dataset=False)

    def _replay_once(self, mark: Mark, task: ReadTask, reloads_dataset: bool) -> None:
        """Restore the state saved in `mark`, and re-read batches until the Dataset reaches the saved position.

        If `reloads_dataset` is True, the Dataset's state is loaded again after iter(dataset).
        """
        bookmark = self.bookmark = mark.bookmark
        assert bookmark is not None
        self.reads = bookmark.reads
        self.checksum = bookmark.checksum
        self.used_rng = mark.drew  # a Mark stores this flag as "drew", as in "drew random numbers"
        state = mid_iteration_state(bookmark)
        if state is None:
            self._restore_rngs(bookmark.opening)
        else:
            self.state.load(state)  # includes the Dataset's own RNGs
            set_states(bookmark.opening.states)  # the global RNGs
        if bookmark.at_end:  # mark_exhausted made this bookmark, so there is nothing to read
            self.ended = True
            return
        self._create_iterator(state, reloads_dataset)
        if bookmark.reading is not None:
            self._restore_rngs(bookmark.reading)
        with suppress(StopIteration):  # if the data ends early, the main process detects the mismatch
            while self.reads < mark.reads:
                self.read(task)
        if mark.ended:
            self._read_past_end(task)

    def _read_past_end(self, task: ReadTask) -> None:
        """Call next() once more after the last batch, so that the Dataset runs any end-of-epoch code."""
        assert self.bookmark is not None
        bookmark = self.bookmark
        reached = self.reads, self.checksum  # the extra read must not count as a batch
        with suppress(StopIteration):
            self.read(task)
            if bookmark.end_state is not None:  # the Dataset didn't stop, so load the state saved at its end
                self.state.load(bookmark.end_state)
        if bookmark.ending is not None:
            set_states(bookmark.ending)
        self.reads, self.checksum = reached
        self.ended = True

    def _create_iterator(self, state: str | None = None, reloads_dataset: bool = False) -> None:
        """Call iter(dataset), and restore the new iterator from `state`, if any.

        If `reloads_dataset` is True, the Dataset's state is loaded again too, because __iter__ may have changed it.
        """
        spec = self._spec
        self.ended = False
        self._next_bookmark = None
        self._fetcher = fetch._IterableDatasetFetcher(
            spec.dataset, spec.batched, self._recorder.collator(spec.collate_fn), spec.drop_last
        )
        self.state.begin(self._fetcher.dataset_iter, state, reloads_dataset)

    def _restore_rngs(self, snapshot: Snapshot) -> None:
        self.samplers.restore(snapshot._replace(epoch=None))  # only the program sets the epoch


def _global_rngs() -> Snapshot:
    """Return a snapshot of only the global RNGs. The Dataset's state_dict is expected to cover its own RNGs."""
    return Snapshot(get_states(), own=[], epoch=None)
