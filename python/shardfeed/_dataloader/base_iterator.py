"""Start or resume a DataLoader's iteration, which is one `for batch in loader`. iterator.py then yields its batches.

Starting an iteration creates these objects:

  - A Record describes the iteration, and is what state_dict saves. record.given counts the batches delivered so far,
    and record.passes counts the earlier iterations of the same persistent workers.
  - An Iteration produces tasks, which are requests for one batch.
  - A Fetcher runs the tasks, with or without workers.

The Position belongs to the loader, and outlives its iterators. position.pending is the state passed to load_state_dict,
until an iteration consumes it.

`saved` is the Record from a checkpoint. `samplers` is the loader's SamplerStack: its nested samplers, with their epoch
and random number generators, of which it can take a Snapshot. To resume is to replay, that is, to run the sampler or
IterableDataset again up to the saved position.

Attributes that this file does not define, such as _base_seed, come from PyTorch's base class.
"""

from collections import abc
from contextlib import suppress
from typing import cast

from torch.utils.data import IterableDataset
from torch.utils.data.dataloader import _BaseDataLoaderIter

from .._base.warning import accepts_wrong_resume
from .._random.states import keeping_cuda_states
from .._running import ranks
from .._running.detection import is_evaluating
from .._workers.inspection.init_generators import Reseeding
from . import pacing
from .fetchers.fetching import Fetcher, new_fetcher
from .fetchers.worker_fetcher import WorkerFetcher
from .iterable.iterable_iteration import IterableIteration, can_restore_workers
from .iterable.iterable_reader import IterableReader
from .map_style.compact_orders import compact_orders
from .map_style.map_iteration import MapIteration
from .map_style.map_reader import MapReader
from .map_style.map_resume import ResumedMapIteration, make_dummy_iter_calls
from .reading import reader_settings
from .reading.reader_spec import ReaderSpec
from .recovery import recovery_settings
from .state.rank_sharding import has_only_known_samplers, share_of
from .state.record import Record, SamplerStates
from .state.sampler_stack import SamplerStack, Snapshot, TorchLoader
from .tracking import resume_checks, resume_warnings
from .tracking.position import Position, load_dataset_state
from .tracking.torch_iterator import indices_of, is_patched
from .tracking.torchdata_states import TorchdataState


class BaseIterator(_BaseDataLoaderIter):
    """Starts or resumes each iteration over a DataLoader, and owns the fetcher that loads the batches."""

    # _begin_iteration sets these attributes.
    _iteration: MapIteration | IterableIteration
    _samplers: SamplerStack
    _began_from: Record | None  # the loaded state from which this iteration began, if any
    _is_unseeded = False  # whether the Dataset uses the program's generators as they are
    _tracks_epoch_in_state: bool  # whether only the state_dict of an IterableDataset tracks the epoch

    def __init__(self, position: Position) -> None:
        # PyTorch's __init__ consumes random numbers, so it is called later, when an iteration begins.
        self._position = position
        self._fetcher: Fetcher | None = None  # None after close
        self._torch_seeds = pacing.wants_torch_seeds()

    def _begin_iteration(self, loader: TorchLoader) -> None:
        """Resume from the loaded state if there is one, and otherwise start a new epoch."""
        position = self._position
        position.restore_after_peek(loader)
        samplers = SamplerStack.of(loader)
        if position.at_load is not None:
            position.at_load.begin_iteration(samplers)
            follows_epoch = position.current is not None and position.current.ended and not is_evaluating()
            if follows_epoch and position.loops.has_saved and position.at_load.is_count_behind(samplers):
                resume_warnings.refuse_count_behind(samplers.epoch())
        torchdata_state = position.pending if isinstance(position.pending, TorchdataState) else None
        if torchdata_state is not None:
            position.pending = self._convert_torchdata_state(torchdata_state, loader, samplers)
        self._began_from = position.loaded  # a property that returns position.pending, now a Record or None
        position.fixed_draw.begin_iteration(samplers, position.current, self._began_from)
        self._samplers = samplers
        is_iterable = isinstance(loader.dataset, IterableDataset)
        self._tracks_epoch_in_state = is_iterable and resume_checks.tracks_epoch_in_state(loader.dataset)
        # An evaluation may rely on the program's own seeding, which is only visible to the Dataset without workers.
        self._is_unseeded = not loader.num_workers and is_evaluating() and not position.keeps_seeding
        position.keeps_seeding = False
        position.finalize_record(samplers)  # completes the previous iteration's record
        if self._began_from is not None:
            was_in_torchdata_loop = torchdata_state is not None and not torchdata_state.left
            self._begin_from_checkpoint(loader, samplers, self._began_from, was_in_torchdata_loop)
        elif self._has_running_workers():  # persistent workers are still running from the previous iteration
            self._begin_epoch(loader, samplers, passes=self._iteration.record.passes + 1)
        else:
            self._begin_epoch(loader, samplers, passes=0)

    def _convert_torchdata_state(self, state: TorchdataState, loader: TorchLoader, samplers: SamplerStack) -> Record:
        """Convert a checkpoint from torchdata's StatefulDataLoader to a Record, shardfeed's own format."""
        self._base_seed = 0  # a placeholder until fill_record() sets record.base_seed
        self._shared_seed = None
        record = self._new_record(loader, samplers, passes=0, start=samplers.snapshot())
        record.sampler_states = self._position.history.states(samplers)
        with compact_orders():
            state.fill_record(record, samplers)
        return record

    def _begin_epoch(self, loader: TorchLoader, samplers: SamplerStack, passes: int) -> None:
        """Start a new epoch. `passes` is the number of epochs that the persistent workers have already run."""
        position = self._position
        samplers.tracks_cuda = True  # even if the previous epoch was resumed without the CUDA generators
        # If a resumed program has not restored the global generators, shuffle with saved copies of them.
        unrestored_generators = position.shuffling.begin()
        with position.shuffling.use_saved_rngs(unrestored_generators), compact_orders():
            start, states = self._init_like_torch(loader, samplers, passes)
        record = self._new_record(loader, samplers, passes, start)
        record.sampler_states = states
        fetcher = self._start_fetcher(loader, record)
        if record.iterable:
            iterable_iteration = IterableIteration(loader, samplers, record, self._patched_indices())
            self._iteration = iterable_iteration
            iterable_iteration.begin(fetcher, position.current, self._began_from)
        else:
            map_iteration = MapIteration(loader, samplers, position, record, unrestored_generators)
            self._iteration = map_iteration
            map_iteration.begin(fetcher, self, is_resumed=False)

    def _patched_indices(self) -> abc.Iterator[object] | None:
        """Return the indices from PyTorch's _next_index if another library has patched that method, or else None.

        For an IterableDataset, the indices are only placeholders.
        """
        return indices_of(self) if is_patched(_BaseDataLoaderIter._next_index) else None

    def _init_like_torch(
        self, loader: TorchLoader, samplers: SamplerStack, passes: int
    ) -> tuple[Snapshot, SamplerStates | None]:
        """Initialize PyTorch's base class, consuming random numbers in the same three steps as PyTorch.

         1. Call iter(sampler).
         2. Draw the base seed, from which the workers' seeds are derived.
         3. Call iter(sampler) again.

        A loader without workers omits step 3, and one that reuses persistent workers omits steps 1 and 2. Return the
        snapshot and the samplers' state_dicts from before the last iter(sampler).
        """
        history = self._position.history
        snapshot, states = samplers.snapshot(), history.states(samplers)
        if loader.num_workers == 0:
            super().__init__(loader)  # steps 1 and 2
            return snapshot, states
        has_new_workers = passes == 0
        if has_new_workers:
            super().__init__(loader)  # steps 1 and 2
            snapshot, states = samplers.snapshot(), history.states(samplers)
        # For a DataPipe, __init__ and _reset both draw a shared seed. New workers get the one from __init__.
        seed_before_reset = self._shared_seed
        super()._reset(loader, has_new_workers)  # step 3; the flag is first_iter, passed by position as PyTorch does
        if has_new_workers:
            self._shared_seed = seed_before_reset
        return snapshot, states

    def _begin_from_checkpoint(
        self, loader: TorchLoader, samplers: SamplerStack, saved: Record, was_in_torchdata_loop: bool
    ) -> None:
        """Resume a saved iteration, or start the next epoch if it has no batches left.

        `was_in_torchdata_loop` means that torchdata saved the state before the training loop had left the iteration.
        """
        resume_checks.check_dataset_style(saved, isinstance(loader.dataset, IterableDataset))
        resume_checks.check_complete(saved, samplers)
        self._shutdown_workers()  # running workers were not started with the saved base seed
        starts_next_epoch = saved.over or resume_checks.is_later_epoch(saved, samplers.epoch())
        if not starts_next_epoch:  # the program may have reset the Dataset for the epoch, as with set_epoch
            load_dataset_state(samplers, saved.dataset_state)
        at_load = self._position.at_load
        has_unrestored_rngs = at_load is not None and at_load.has_unrestored_rngs(samplers)
        samplers.track_generators_of(saved.start)
        self._initialize_with_saved_seeds(loader, samplers, saved)
        record = self._new_record(loader, samplers, saved.passes, saved.start)
        if at_load is not None:  # otherwise the state is from torchdata
            resume_checks.check_data(saved, record, samplers, at_load, starts_next_epoch)
        # Two libraries expect the rest of the saved epoch even if it is empty: torchdata, and Accelerate with its
        # skip_first_batches, which sets samplers.skip.
        is_skipping = samplers.skip > 0
        skips_delivered_batches = is_skipping and samplers.skip >= saved.given
        # So does a program that sets the finished epoch again.
        was_epoch_set = at_load is not None and at_load.was_epoch_set
        is_set_again = resume_warnings.is_finished_epoch_set_again(saved, samplers, was_epoch_set)
        expects_rest = is_set_again and not self._position.is_in_framework
        may_be_empty = was_in_torchdata_loop or skips_delivered_batches or expects_rest
        with keeping_cuda_states():
            if may_be_empty or self._position.history.needs_replay(saved, record, samplers):
                has_resumed = self._resume(loader, samplers, saved, record, may_be_empty)
            else:
                # This rank needs no replay, but others may. Call iter(sampler) as often as they do, to stay in step.
                make_dummy_iter_calls(samplers, self._position, saved, record)
                has_resumed = False
        if not has_resumed:
            resume_warnings.check_next_epoch(saved, samplers, was_epoch_set, self._position.is_in_framework)
            if not self._position.seeds.can_use_saved_rngs(saved, samplers):
                resume_warnings.check_other_seed(saved, record, samplers, has_unrestored_rngs)
            resume_warnings.check_other_ranks_dataset(saved, record, samplers)
            self._begin_next_epoch(loader, samplers, saved, record)

    def _begin_next_epoch(self, loader: TorchLoader, samplers: SamplerStack, saved: Record, record: Record) -> None:
        """Start the epoch after the checkpointed one.

        `saved` is the checkpoint, and `record` contains the current run's settings.
        """
        # Persistent workers keep their base seed between epochs. To reproduce that, treat the new workers as the saved
        # ones, by continuing their count of passes.
        continues_workers = saved.persistent and record.persistent
        if continues_workers and saved.iterable:
            continues_workers = can_restore_workers(saved, record)
        self._begin_epoch(loader, samplers, passes=saved.passes + 1 if continues_workers else 0)

    def _initialize_with_saved_seeds(self, loader: TorchLoader, samplers: SamplerStack, saved: Record) -> None:
        """Initialize PyTorch's base iterator with the checkpoint's seeds, without consuming random numbers."""
        # Hide a stateful sampler from the base class, whose call to iter(sampler) might count as an epoch.
        with samplers.preserve_state(), compact_orders():
            super().__init__(loader if saved.sampler_states is None else cast(TorchLoader, WithoutSampler(loader)))
        self._index_sampler = loader._index_sampler
        self._sampler_iter = iter(())  # free the unused iterator, which may contain a whole epoch's indices
        self._base_seed = saved.base_seed
        self._shared_seed = saved.shared_seed

    def _resume(
        self, loader: TorchLoader, samplers: SamplerStack, saved: Record, record: Record, may_be_empty: bool
    ) -> bool:
        """Resume the checkpointed epoch. Return False if the caller must start a new epoch instead."""
        if saved.iterable:
            return self._resume_iterable(loader, samplers, saved, record)
        # For a map-style Dataset, replay the sampler first, and start workers only if the iteration continues.
        iteration = ResumedMapIteration(
            loader, samplers, self._position, record, self._position.shuffling.unrestored_generators()
        )
        if not iteration.resume(saved, may_be_empty):
            return False
        fetcher = self._start_fetcher(loader, record)
        self._iteration = iteration
        iteration.begin(fetcher, self, is_resumed=True)
        return True

    def _resume_iterable(self, loader: TorchLoader, samplers: SamplerStack, saved: Record, record: Record) -> bool:
        epoch = samplers.epoch()
        resume_checks.check_epoch_is_not_earlier(saved, epoch)
        if not resume_checks.is_later_epoch(saved, epoch):
            self._continue_iterable(loader, samplers, saved, record)
            return True
        # set_epoch has moved past the saved epoch. That is right if the state was saved at the epoch's last batch,
        # which only reading the Dataset can show.
        has_batches_left = None
        if saved.was_open and not saved.over and not accepts_wrong_resume():
            try:
                with suppress(ValueError):  # the saved position cannot be reached
                    has_batches_left = self._continue_iterable(loader, samplers, saved, record).next() is not None
            finally:
                self._shutdown_workers()
                samplers.set_epoch(epoch)
        if has_batches_left is not False:
            resume_checks.check_skipped_rest(saved, epoch, is_known=bool(has_batches_left))
        return False

    def _continue_iterable(self, loader: TorchLoader, samplers: SamplerStack, saved: Record, record: Record) -> Fetcher:
        """Bring an IterableDataset to its saved position, and return the fetcher of the remaining batches."""
        resume_checks.check_iterable(saved, record, loader.dataset)
        samplers.set_epoch(saved.epoch)
        fetcher = self._start_fetcher(loader, record)
        self._sampler_iter = iter(self._index_sampler)
        self._iteration = iteration = IterableIteration(loader, samplers, record, self._patched_indices())
        iteration.resume(fetcher, saved)
        return fetcher

    def _new_record(self, loader: TorchLoader, samplers: SamplerStack, passes: int, start: Snapshot) -> Record:
        """Create the Record that tracks a new iteration's progress for state_dict."""
        rank, world_size = ranks.rank_and_world_size()
        return Record(
            iterable=isinstance(loader.dataset, IterableDataset),
            rank=rank,
            world_size=world_size,
            workers=int(loader.num_workers),
            persistent=bool(loader.persistent_workers),
            seeds=self._position.seeds.rng_seeds(samplers),
            base_seed=int(self._base_seed),
            shared_seed=self._shared_seed,
            passes=passes,
            is_unseeded=self._is_unseeded,
            start=start,
            share=share_of(samplers, world_size),
            in_order=bool(getattr(loader, "in_order", True)) or loader.num_workers < 2,
        )

    def _has_running_workers(self) -> bool:
        """Report whether this iterator has worker processes that have not been shut down."""
        return isinstance(self._fetcher, WorkerFetcher) and self._fetcher.close.alive

    def _start_fetcher(self, loader: TorchLoader, record: Record) -> Fetcher:
        """Return the fetcher that loads this iteration's batches, reusing persistent workers if any are running."""
        if isinstance(self._fetcher, WorkerFetcher) and self._has_running_workers():
            self._fetcher.update_allowed_rows(loader)
            return self._fetcher
        position = self._position
        seeds_each_batch = not (record.iterable or self._torch_seeds or record.is_unseeded)
        samplers = SamplerStack.of(loader)
        pacer = position.times.pacer  # decides the number of workers
        pacer.begin(pacing.pacer_settings(loader, samplers, position))
        if pacer.settings.auto:
            pacer.cap_initial_workers(self._known_epoch_length(record))
        spec = self._reader_spec(loader, samplers, record, seeds_each_batch)
        thread_warning = position.thread_warning if seeds_each_batch else None
        fetcher = new_fetcher(loader, spec, self._pin_memory, thread_warning, position)
        self._fetcher = fetcher
        position.lifetime.register(self, BaseIterator._release, BaseIterator._wake)  # called when the loader is closed
        return fetcher

    def _reader_spec(
        self, loader: TorchLoader, samplers: SamplerStack, record: Record, seeds_each_batch: bool
    ) -> ReaderSpec:
        """Collect the settings that a worker, or the main process, needs to read the Dataset."""
        position = self._position
        pacer = position.times.pacer
        base_seed = reader_settings.worker_base_seed(record, self._torch_seeds, position.seeds, samplers)
        resumed_at = reader_settings.resumed_at(record, samplers, skipped_by_patch=self._num_yielded)
        recovery = recovery_settings(loader, position)
        return ReaderSpec(
            reader=IterableReader if record.iterable else MapReader,
            dataset=self._dataset,
            collate_fn=self._collate_fn,
            batched=self._auto_collation,
            drop_last=self._drop_last,
            reseeding=Reseeding(for_each_batch=pacer.settings.auto or recovery.restart_workers, resumed_at=resumed_at),
            recovery=recovery,
            init=loader.worker_init_fn,
            base_seed=base_seed,
            shared_seed=record.shared_seed,
            rank=record.rank,
            world_size=record.world_size,
            # Looking for generators that we don't seed takes time, so only the loader's first readers do it.
            watches=seeds_each_batch and position.times.batches == 0,
            native=reader_settings.native_settings(loader, position.times.native, pacer.settings.auto),
            sampled=reader_settings.sampled_rows_bitmap(loader),
            torch_seeds=self._torch_seeds or record.is_unseeded,
            # Whether the reader reports its first batch that used random numbers, to compare between iterations.
            compares=seeds_each_batch,
        )

    def _known_epoch_length(self, record: Record) -> int | None:
        """Return the number of batches per epoch, or None if it is unknown.

        A custom sampler is not asked, because its __len__ may be slow or make a collective call.
        """
        if has_only_known_samplers(self._samplers, record.world_size):
            with suppress(OverflowError):  # the length of an endless RandomSampler
                return len(self._samplers.outer)
        return None

    def _shutdown_workers(self) -> None:
        if self._fetcher is not None:
            self._fetcher.close()

    def _wake(self) -> None:
        """Interrupt a thread that is waiting for a batch. This is called when the loader is closed."""
        if (fetcher := self._fetcher) is not None:
            fetcher.wake()

    def _release(self) -> None:
        """Stop loading batches and shut down any workers. This is called once the closed loader is no longer in use."""
        fetcher, self._fetcher = self._fetcher, None
        if fetcher is not None:
            fetcher.abort()


class WithoutSampler:
    """A proxy for a loader that hides its sampler from PyTorch's iterator constructor."""

    _index_sampler = ()

    def __init__(self, loader: TorchLoader) -> None:
        self._loader = loader

    def __getattr__(self, name: str) -> object:
        return getattr(self._loader, name)
