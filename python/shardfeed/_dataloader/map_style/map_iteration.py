"""The main process's side of one iteration over a map-style Dataset.

MapIteration draws (takes) batches of indices from the sampler, and turns each into a task for a worker. It tracks its
progress in a Record, which is what state_dict saves: record.drawn counts the batches taken from the sampler, and
record.given (short for record.progress.given) those delivered to the training loop. map_resume.py resumes from such a
record by "replaying" the iteration: it draws the saved run's batches from the sampler again, without delivering them
twice.

Each task has a key, "ROOT EPOCH REPEAT SHARD BATCH", from which the batch's random seed is derived. ROOT is the run's
seed, REPEAT counts the immediately preceding iterations with the same EPOCH, SHARD identifies this rank's data, and
BATCH is the batch's number in the epoch. batch_seeds.py has the exact definitions.
"""

import itertools
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import replace
from time import perf_counter

from torch.utils.data import DataLoader, Sampler, Subset

from ..._base.hints import Index
from ..._workers.outputs.copying import copy_row
from ..fetchers.fetching import Fetcher
from ..reading.reader_spec import Result
from ..seeding.batch_seeds import BatchTask, batch_key, with_corrected_keys
from ..seeding.first_batch import MAX_BATCHES
from ..seeding.loader_setup import LoaderSetup
from ..seeding.run_seeds import count_repeat
from ..state import sampler_states
from ..state.fingerprint import dataset_length, extend_checksum, fingerprint, full_fingerprint
from ..state.record import Progress, Record
from ..state.sampler_stack import SamplerStack, Snapshot, TorchLoader
from ..state.seed_history import SeedKey
from ..tracking.position import Position
from ..tracking.rewind_log import max_rewind
from ..tracking.torch_iterator import TorchIterator, indices_of
from .compact_orders import LARGE, compact_orders

END = object()  # returned in place of indices when the sampler is exhausted
_AFTER_THE_END = (
    "The sampler's iterator yielded more batches after it raised StopIteration. As in PyTorch, they are added to "
    "this epoch, so rows may be repeated. If this is not intended, restart the iterator in __iter__ instead of "
    "__next__."
)
# The attributes of PyTorch's samplers whose length is the number of rows.
_ROW_ATTRIBUTES = "dataset", "data_source", "indices", "weights"


class MapIteration:
    """Creates a task for each batch that the sampler yields.

    `unrestored_generators` names the global random number generators that the program did not restore from its
    checkpoint. The sampler uses saved copies of them instead (shuffling.py).
    """

    def __init__(
        self,
        loader: TorchLoader,
        samplers: SamplerStack,
        position: Position,
        record: Record,
        unrestored_generators: list[str],
    ) -> None:
        self.record = record
        self._samplers = samplers
        self._position = position
        self._unrestored_generators = unrestored_generators
        runs_worker_init = loader.num_workers and loader.worker_init_fn
        self.shard = shard_key(loader, samplers, record.rank if runs_worker_init else 0)
        self.setup = LoaderSetup(loader.dataset, loader.worker_init_fn)
        self.first_number = 0  # the number of the first batch to deliver; set by begin()
        self._has_corrected_seeds = False
        record.seed_history = position.seed_corrector.initial_history(record)
        self._indices: Iterator[Index] = iter(())  # yields batches of indices; set by a replay, and by begin()
        self._pending: deque[BatchTask] = deque()  # tasks drawn while resuming, which are submitted first
        self._is_large = needs_compact_indices(samplers)
        self._is_running = False  # False until begin(), and so while a saved iteration is being replayed
        # For stateful samplers, record.recent keeps the indices of recent batches, so that state_dict can save them.
        self._delivered: deque[int] = deque()  # the numbers of the delivered batches that are still in record.recent
        self._last_epoch: int | None = None  # the sampler's epoch when the last batch was drawn
        record.progress = Progress(given=samplers.skip)  # batches that Accelerate skips count as delivered
        # A DataLoader subclass that overrides __len__ may split one infinite sampler into epochs of that length.
        overrides_len = type(loader).__len__ is not DataLoader.__len__
        self._batches_per_epoch = samplers.length(record.start, loader) if overrides_len else None

    def begin(self, fetcher: Fetcher, owner: TorchIterator, is_resumed: bool) -> None:
        """Send the first tasks to the fetcher, which runs them.

        owner is the iterator that iter(loader) returned. From now on, indices come from its _next_index, as in PyTorch.
        """
        if is_resumed:  # self._indices is the sampler's iterator, which the replay has advanced; give it to the owner
            owner._sampler_iter = iter(()) if self.record.exhausted else self._indices
        elif self._samplers.skip:  # Accelerate's skip_first_batches is in use
            owner._sampler_iter = _lazy_iter(self._samplers.outer)
        self._indices = indices_of(owner)  # calls owner._next_index, which reads from owner._sampler_iter
        self._is_running = True
        self.first_number = self.record.given
        fetcher.begin(self)

    def accepts_tasks(self, worker: int) -> bool:
        """Return True, because a worker can always load more batches from a map-style Dataset."""
        return True

    def next_task(self) -> BatchTask | None:
        """Return the task for the next batch, or None at the end of the epoch."""
        if self._pending:
            return self.reseed(self._pending.popleft())
        if not self._unrestored_generators:
            return self._sample_task()
        with self._position.shuffling.use_saved_rngs(self._unrestored_generators):
            return self._sample_task()

    def correct_seeds(self, task: BatchTask, result: Result) -> bool:
        """Correct the seeds, given the first batch that used random numbers. Report whether they have changed.

        If so, the caller must pass all undelivered tasks to reseed, including `task`, and run them again.
        """
        # Each worker reports its own first such batch. Choose the same one for any number of workers and any timing.
        is_early = task.number < self.first_number + (MAX_BATCHES if self.record.in_order else 1)
        if result.first is None or self._has_corrected_seeds or not is_early:
            return False
        self._has_corrected_seeds = True
        self.record.seed_history = self._position.seed_corrector.correct(self, self._samplers, task, result.first)
        reseeded = self.reseed(task)
        has_changed = (reseeded.key, reseeded.other_keys) != (task.key, task.other_keys)
        if has_changed and result.native is not None:  # a reader reports its self-checks and their warnings only once
            self._position.times.native.add(replace(result.native, samples=0, python_samples=0))
        return has_changed

    def reseed(self, task: BatchTask) -> BatchTask:
        """Return `task` with the keys that result from the current corrections to the seeds."""
        key, history = self.record.key, self.record.seed_history
        if key is None or history is None:
            return task
        extra_epochs, number_in_epoch = self._split_into_epochs(task.number)
        return with_corrected_keys(task, history, SeedKey(*key), extra_epochs, self.shard, number_in_epoch)

    def record_result(self, task: BatchTask, worker: int, result: Result) -> bool:
        """Record that a batch is being delivered to the training loop. Return True, which means "deliver it".

        `given` counts the batches that were delivered without a gap, and `early` has the numbers of the other ones.
        With in_order=False, batches may arrive out of order. After batches 0, 1 and 3, `given` is 2 and `early` is {3}.
        When batch 2 arrives, `given` becomes 4 and `early` becomes empty.
        """
        progress = self.record.progress
        given, early = progress.given, progress.early
        if task.number == given and not early:  # the usual case: the batches arrive in order
            given += 1
        else:
            early |= {task.number}
            while given in early:
                early -= {given}
                given += 1
        self.record.progress = Progress(given, early, worker + 1)  # it is now the next worker's turn
        if self.record.recent:  # drop the indices of batches that state_dict can no longer rewind to
            self._delivered.append(task.number)
            if len(self._delivered) > max_rewind(self.record):
                self.record.recent.pop(self._delivered.popleft(), None)
        return True

    def _sample_task(self) -> BatchTask | None:
        """Return a task for the sampler's next batch, skipping batches already consumed. Return None at the end."""
        record = self.record
        is_first_draw = record.first is None  # record.first is the snapshot that is taken here
        if is_first_draw:
            self._snapshot_before_first_batch()
            self._last_epoch = record.epoch
        # A replay stops once the sampler is exhausted. A running iteration still calls next(), as PyTorch does.
        while self._is_running or not record.exhausted:
            indices = self._next_indices()  # updates record.exhausted
            if indices is END:
                break
            task = self._create_task(indices)
            if task.number == 0:  # the first batch also serves to detect epochs that repeat the same order
                self._position.history.note_first_batch()
                self._position.repeated_epochs.add(record, task.checksum, self._samplers)
            if task.number >= record.progress.given:  # earlier batches count as delivered, so they are skipped
                return task
        return None

    def _snapshot_before_first_batch(self) -> Snapshot:
        """Record the generator and sampler states before the first batch. They may have changed since iter(sampler)."""
        record = self.record
        record.first = self._samplers.snapshot()
        if record.sampler_states is not None:  # a sampler is stateful (has a state_dict)
            states = sampler_states.serialize(self._samplers)
            if states != record.sampler_states.start:  # to save space, store them only if they have changed
                record.sampler_states = record.sampler_states._replace(first=states)
        return record.first

    def _next_indices(self) -> Index:
        """Return the sampler's next batch of indices, or END if the sampler is exhausted.

        If the sampler's epoch has changed since the last batch, record the change so that a resume can repeat it.
        """
        epoch = self._samplers.epoch()
        is_new_epoch = epoch != self._last_epoch and not self.record.exhausted
        if epoch is not None and is_new_epoch:
            # A replay must set this epoch before the same batch.
            self.record.epochs[self.record.drawn] = epoch
            self._last_epoch = epoch

        began = perf_counter()
        if self._is_large:  # for small datasets, the memory saved is not worth the context's overhead
            with compact_orders():
                indices = next(self._indices, END)
        else:
            indices = next(self._indices, END)
        self._position.times.pacer.latest.sampling += perf_counter() - began

        is_after_the_end = self.record.exhausted and self._is_running
        # Warn only if there are workers, because prefetching for them calls next() after the end on its own.
        if is_after_the_end and indices is not END and self.record.workers:
            self._position.warn_once(_AFTER_THE_END)
        self.record.exhausted = indices is END
        before_first_batch = self.record.first
        if self.record.drawn == 0 and before_first_batch is not None:  # this was the first batch
            used_random_numbers = self._samplers.snapshot().rng_changed_since(before_first_batch)
            self.record.drew = used_random_numbers
        return indices

    def _create_task(self, indices: Index) -> BatchTask:
        """Return the task that loads `indices`, and update the epoch's batch count and checksum."""
        record = self.record
        if record.key is None:
            record.key = self._seed_components(indices)
        root, epoch, repeat = record.key
        extra_epochs, number_in_epoch = self._split_into_epochs(record.drawn)
        key = batch_key(root, epoch + extra_epochs, repeat, self.shard, number_in_epoch)
        task = BatchTask(record.drawn, indices, full_fingerprint(indices), key)
        if record.seed_history is not None and record.seed_history.has_corrections:
            task = self.reseed(task)
        if task.number == 0:
            record.first_checksum = task.checksum
        has_stateful_sampler = record.sampler_states is not None
        if has_stateful_sampler and task.number >= record.given:
            # Keep the indices of an undelivered batch for state_dict. Copy them, since the sampler may reuse its list.
            record.recent[task.number] = list(indices) if type(indices) is list else copy_row(indices)
        record.drawn += 1
        record.checksum = extend_checksum(record.checksum, task.checksum)
        return task

    def _split_into_epochs(self, number: int) -> tuple[int, int]:
        """Return how a batch is seeded: with 100 batches per epoch, batch 250 is 2 epochs later, and is batch 50."""
        return divmod(number, self._batches_per_epoch) if self._batches_per_epoch else (0, number)

    def _seed_components(self, first_indices: Index) -> tuple[int, int, int]:
        """Return the (run seed, epoch, repeat count) from which this iteration's batch seeds are derived.

        If the sampler has set_epoch, these values do not depend on earlier epochs.
        """
        if self._samplers.epoch_sampler is None:
            # No sampler has set_epoch. PyTorch draws a new base seed for each iteration, unless it reuses persistent
            # workers. `passes` counts those reuses, so the key changes either way.
            return self.record.base_seed, self.record.passes, 0
        epoch = self._epoch_for_seeds(first_indices)
        return self._position.seeds.run_seed(self._samplers), epoch, count_repeat(self._samplers, epoch)

    def _epoch_for_seeds(self, first_indices: Index) -> int:
        """Return the epoch number for seeding, or a checksum of `first_indices` if the sampler does not expose it."""
        return fingerprint(first_indices) if self.record.epoch is None else self.record.epoch


def needs_compact_indices(samplers: SamplerStack) -> bool:
    """Report whether a sampler has so many rows that its indices should be stored in an array instead of a list."""
    return any(
        dataset_length(vars(member).get(name)) >= LARGE
        for member in samplers.members
        if isinstance(member, Sampler)
        for name in _ROW_ATTRIBUTES
    )


def _lazy_iter(sampler: Iterable[Index]) -> Iterator[Index]:
    """Delay iter(sampler) until the first batch is requested, as Accelerate's SkipBatchSampler does."""
    yield from sampler


def shard_key(loader: TorchLoader, samplers: SamplerStack, default_rank: int) -> str:
    """Return a string that identifies this rank's data, for use in batch seeds.

    Ranks with the same data get the same seeds, as tensor parallelism requires. default_rank applies if no sampler
    has a rank. Pass the global rank if there is a worker_init_fn, which commonly seeds each rank differently.
    Otherwise pass 0, so that all ranks get the same seeds.
    """
    rank = samplers.rank()
    if rank is None:
        rank = default_rank
    if isinstance(loader.dataset, Subset):  # each rank may have a different Subset; 4 indices identify it
        return f"{rank}/{fingerprint(list(itertools.islice(loader.dataset.indices, 4)))}"
    return str(rank)
