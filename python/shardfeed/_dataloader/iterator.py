"""The iterator of a DataLoader. It begins a pass with PyTorch's calls and draws, or where a loaded state says."""

from __future__ import annotations

import warnings
import weakref
from collections.abc import Iterator as AnyIterator
from time import perf_counter
from typing import Any

import torch
from torch.utils.data import IterableDataset
from torch.utils.data.dataloader import _BaseDataLoaderIter

from .._workers import generators
from . import refusals
from .chain import Chain
from .fetching import InLoop, InWorkers, Pass
from .indexed import IndexedPass
from .iterable import IterablePass, with_own_state
from .position import Position, rank_and_world_size
from .record import Mark, Record
from .samples import SampleReader
from .streams import Begin, StreamReader
from .work import Work


class Iterator(_BaseDataLoaderIter):
    """Gives the batches of one pass, or with persistent workers of each."""

    _pass: Pass
    _fetcher: InLoop | InWorkers
    _given_at: float | None  # when the loop got its last batch of this pass

    def __init__(self, loader: Any, position: Position) -> None:
        if loader.num_workers == 0 and loader.timeout != 0:
            raise AssertionError("a DataLoader without workers requires timeout == 0")
        if loader.num_workers > 0 and loader.prefetch_factor <= 0:
            raise AssertionError("prefetch_factor must be greater than 0 for a DataLoader with workers")
        self._loader = weakref.ref(loader)  # with persistent workers, the loader holds its iterator
        self._position = position
        self._has_workers = False  # that the next pass can use
        self._begin(loader, passes=0)

    def _reset(self, loader: Any, first_iter: bool = False) -> None:
        """Begin the next pass of persistent workers."""
        self._begin(loader, self._pass.record.passes + 1)

    def __next__(self) -> Any:
        length = self._IterableDataset_len_called
        if torch._C._autograd._profiler_enabled() or (length is not None and self._num_yielded >= length):
            return super().__next__()  # which records and warns, and takes longer than a small batch
        batch = self._next_data()
        self._num_yielded += 1
        return batch

    def _next_data(self) -> Any:
        asked, position = perf_counter(), self._position
        if self._given_at is None:
            self._before_first_batch()
        else:
            position.times.work += asked - self._given_at
        record = self._pass.record
        before = record.progress
        try:
            result = self._fetcher.next()
            if result is None:
                position.count(record, record.progress, at_end=True)
                if not self._persistent_workers:
                    self._shutdown_workers()
                raise StopIteration
            position.count(record, before)
            position.times.batches += 1
            position.times.user += result.seconds
            if result.unseeded and not position.has_warned:
                position.has_warned = True
                warnings.warn(generators.WARNING % result.unseeded, stacklevel=3)
            return self._fetcher.batch(result)
        finally:
            self._given_at = perf_counter()
            position.times.wait += self._given_at - asked

    @property
    def _workers(self) -> list[Any]:
        """The processes, under the name that subclasses of DataLoader use."""
        return getattr(self._fetcher, "processes", [])

    def _shutdown_workers(self) -> None:
        self._has_workers = False
        self._fetcher.close()

    def _before_first_batch(self) -> None:
        """Use up the loaded state. An iterator that is only made leaves it, and one that was made earlier takes it now."""
        position, loader = self._position, self._loader()
        if position.loaded is not self._loaded and position.loaded is not None and loader is not None and position.iterator() is self:
            self._begin(loader, 0)
        if position.loaded is self._loaded:
            position.loaded = None

    def _begin(self, loader: Any, passes: int) -> None:
        began, position, chain = perf_counter(), self._position, Chain.of(loader)
        saved = self._loaded = position.loaded
        position.leave(chain)
        if saved is None:
            self._begin_epoch(loader, chain, passes, None)
        else:
            self._begin_at(loader, chain, saved)
        position.iterator = weakref.ref(self)
        position.times.wait += perf_counter() - began

    def _begin_epoch(self, loader: Any, chain: Chain, passes: int, saved: Record | None) -> None:
        """Begin a whole pass. PyTorch calls iter(sampler), draws the base seed, and with workers calls iter(sampler) again."""
        position, last = self._position, self._position.current
        from_copy = position.shuffling.begin()
        with position.shuffling.drawing(from_copy):
            start = chain.snapshot()
            if passes == 0:
                super().__init__(loader)
            shared_seed = self._shared_seed
            if loader.num_workers:
                start = chain.snapshot()
                super()._reset(loader)
        if passes == 0:
            self._shared_seed = shared_seed  # new workers get the first
        record = self._record(loader, chain, passes, start)
        is_new = self._start_fetcher(loader, record)
        if not record.iterable:
            indices = _lazily(chain.outer) if chain.outer is not self._index_sampler else self._sampler_iter
            self._run(IndexedPass(loader, chain, position, record, indices, from_copy))
            return
        this = IterablePass(loader, chain, record)
        last = saved or last
        previous: tuple[Mark | None, ...] = ()
        if last is not None and last.iterable and last.workers == record.workers and (passes or not record.workers):
            record.previous = with_own_state(last.progress.marks)  # the same copies of the Dataset go on
            if saved is not None:
                previous = tuple(mark if mark and mark.ended else own for mark, own in zip(saved.progress.marks, record.previous))
        if saved is not None and saved.rank != record.rank:
            previous = record.previous = ()
        if not (is_new and record.workers) or previous:
            self._call_each(this, this.beginnings(previous), raises=bool(previous) or not record.workers)
        self._run(this)

    def _begin_at(self, loader: Any, chain: Chain, saved: Record) -> None:
        """Go on with a saved pass, or begin the next if nothing is left of it. The loop's generators stay as they are."""
        assert saved.now is not None
        refusals.check_kind(saved, isinstance(loader.dataset, IterableDataset))
        if self._has_workers:  # they have another base seed
            self._shutdown_workers()
        set_by_program = chain.snapshot()
        try:
            super().__init__(loader)
        finally:
            chain.restore(set_by_program)
        self._base_seed, self._shared_seed = saved.base_seed, saved.shared_seed
        skips_all = chain.skip >= max(1, saved.given)  # the program expects the empty rest of that epoch
        if skips_all or not saved.ended:
            resume = self._resume_iterable if saved.iterable else self._resume_indexed
            try:
                if resume(loader, chain, saved, skips_all):
                    return
            except BaseException:
                chain.restore(set_by_program)
                raise
            # The replay has run the sampler to its end. What the program has set since it loaded the state comes after that.
            if set_by_program.epoch != saved.now.epoch:
                chain.set_epoch(set_by_program.epoch)
            if set_by_program.own != saved.now.own:
                chain.set_own_states(set_by_program.own)
        persists = saved.persistent and loader.persistent_workers
        self._begin_epoch(loader, chain, saved.passes + 1 if persists else 0, saved)

    def _resume_indexed(self, loader: Any, chain: Chain, saved: Record, may_be_empty: bool) -> bool:
        assert saved.now is not None
        position, before = self._position, chain.snapshot()
        has_generators = position.has_generators_of(saved, chain)
        record = self._record(loader, chain, saved.passes, saved.start)
        this = IndexedPass(loader, chain, position, record, iter(()), position.shuffling.is_behind())
        drew = this.replay(saved, same_rank=saved.rank == record.rank)
        chain.set_own_states(saved.now.own if has_generators else before.own)
        problem = refusals.of_indexed(saved, record, drew and not has_generators)
        if not may_be_empty and (saved.over if problem else not this.has_more()):
            return False
        if refusals.has_moved_on(saved, before.epoch):
            return False
        if problem:
            raise ValueError(problem)
        self._start_fetcher(loader, record)
        self._run(this)
        return True

    def _resume_iterable(self, loader: Any, chain: Chain, saved: Record, may_be_empty: bool) -> bool:
        if refusals.has_moved_on(saved, chain.epoch()):
            return False
        chain.set_epoch(saved.epoch)
        record = self._record(loader, chain, saved.passes, saved.start)
        refusals.check_iterable(saved, record, loader.dataset)
        this = IterablePass(loader, chain, record)
        self._start_fetcher(loader, record)
        if saved.rank == record.rank:
            record.previous = saved.previous
            self._call_each(this, this.resumptions(saved), raises=True)
            if problem := refusals.of_marks(saved, record):
                self._shutdown_workers()
                raise ValueError(problem)
            self._run(this)
            return True
        # The marks are another rank's, so only the number of batches applies.
        self._call_each(this, this.beginnings(), raises=True)
        self._run(this)
        while record.given < saved.given and self._fetcher.next() is not None:
            pass
        return True

    def _record(self, loader: Any, chain: Chain, passes: int, start: Any) -> Record:
        rank, world_size = rank_and_world_size()
        return Record(
            iterable=isinstance(loader.dataset, IterableDataset),
            rank=rank,
            world_size=world_size,
            workers=loader.num_workers,
            persistent=bool(loader.persistent_workers),
            seeds=self._position.seeds(chain),
            base_seed=int(self._base_seed),
            shared_seed=self._shared_seed,
            passes=passes,
            start=start,
        )

    def _start_fetcher(self, loader: Any, record: Record) -> bool:
        """Start workers, or a reader in this process. Report False if the workers of the last pass go on."""
        if self._has_workers and isinstance(self._fetcher, InWorkers) and self._fetcher.close.alive:
            return False
        work = Work(
            reader=StreamReader if record.iterable else SampleReader,
            dataset=loader.dataset,
            collate_fn=loader.collate_fn,
            batched=loader._auto_collation,
            drop_last=loader.drop_last,
            init=loader.worker_init_fn,
            base_seed=record.base_seed,
            shared_seed=record.shared_seed,
            rank=record.rank,
            world_size=record.world_size,
            watches=not record.iterable and self._position.times.batches == 0,
        )
        self._fetcher = InWorkers(loader, work, self._pin_memory) if record.workers else InLoop(work, self._pin_memory)
        self._has_workers = record.workers > 0
        return True

    def _call_each(self, this: IterablePass, tasks: list[Begin], raises: bool) -> None:
        """Start the copies of an IterableDataset. Without raises, an error comes in place of a copy's first batch."""
        for worker, result in enumerate(self._fetcher.call_each(tasks)):
            if raises and result.failure is not None:
                self._fetcher.batch(result)
            this.note(tasks[worker], worker, result)

    def _run(self, this: Pass) -> None:
        self._pass = this
        self._given_at = None
        self._position.begin(this.record)
        self._fetcher.begin(this)


def _lazily(sampler: Any) -> AnyIterator[Any]:
    """Iterate as Accelerate's SkipBatchSampler does, which calls iter only for the first batch."""
    yield from sampler
