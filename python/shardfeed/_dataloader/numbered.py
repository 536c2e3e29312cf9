"""Implement DataLoader.batches: turn the indices of _running/numbered into tasks for the usual fetchers."""

from collections import deque
from collections.abc import Generator, Iterator
from dataclasses import dataclass
from functools import partial
from itertools import groupby, repeat
from typing import Any

import torch
from torch.utils.data import IterableDataset

from .._base.devices import current_gpu, using_gpu
from .._base.hints import Collated, Index
from .._batches.interruption import retry
from .._frameworks import resumes
from .._random.seeds import torch_seed
from .._random.threads import owns_generators
from .._running import ranks
from .._running.lifetime import ClosableIterator
from .._running.numbered.changes import ChangeCheck
from .._running.numbered.delivery import NumberedBatchIterator, deliver
from .._running.numbered.epochs import EpochSamplers
from .._running.numbered.lengths import LengthCheck
from .._running.numbered.refusals import Refusal, check_dataset
from .._running.numbered.sampler_copies import all_samplers
from .._running.numbered.sharding import ShardingCheck
from .._running.samplers import declared_rank, remaining_items
from .._running.stats import should_print_stats
from .._workers.inspection.init_generators import Reseeding
from . import pacing
from .base_iterator import WithoutSampler
from .fetchers.fetching import Fetcher, new_fetcher
from .iterator import check_bad_rows, check_worker_options, stats_label, record_batch_stats
from .map_style.compact_orders import compact_orders
from .map_style.map_iteration import needs_compact_indices, shard_key
from .map_style.map_reader import MapReader
from .reading import reader_settings
from .reading.reader_spec import ReaderSpec, Result
from .recovery import recovery_settings
from .seeding.batch_seeds import BatchTask, batch_key
from .state.fingerprint import dataset_length, fingerprint
from .state.record import Progress
from .state.sampler_stack import SamplerStack, TorchLoader
from .tracking.position import Position
from .tracking.torch_iterator import TorchIterator, has_threads_as_workers

_Numbered = tuple[int, tuple[int, int, Index]]  # a batch's number, with its epoch, number in that epoch, and indices


def batches(loader: TorchLoader, position: Position, start: int, count: int | None, seed: int) -> ClosableIterator:
    """Implement DataLoader.batches: yield `count` batches (unlimited if None), beginning with batch `start`."""
    _check_loader(loader, position)
    _check_request(loader, position)
    restarts_workers = _restarts_workers(loader, position)
    changes = ChangeCheck(
        lambda: EpochSamplers(loader._index_sampler, loader.dataset, seed),
        prefetches=loader.num_workers > 0,
        code_in_workers=partial(_code_in_workers, loader),
        restarts_workers=restarts_workers,
    )
    rank, world_size = ranks.rank_and_world_size()
    times = position.times
    place = declared_rank(all_samplers(loader._index_sampler), default=rank), world_size
    sharding = ShardingCheck(loader.dataset, dataset_length(loader.dataset), place, times, is_numbered=True)
    shard = shard_key(loader, SamplerStack.of(loader), rank if loader.worker_init_fn else 0)
    lengths = LengthCheck(times, loader.dataset, seed, start)
    gpu = current_gpu()  # another thread may read the batches, and its current GPU would be 0

    def read(start: int, count: int | None) -> Generator[Collated]:
        assert changes.samplers is not None
        sampled = times.time_sampler(changes.samplers.batches(start, count, lengths, len, _index_batches))
        return read_epochs(enumerate(sampled, start))

    def read_epochs(numbered: Iterator[_Numbered]) -> Generator[Collated]:
        position.save_check.note_numbered_batches()
        resumes.note_numbered_batches(times)
        if not restarts_workers:
            yield from fetch(numbered)
            return
        for _, numbered_in_epoch in groupby(numbered, _epoch_of):
            times.note_new_workers()
            yield from fetch(numbered_in_epoch)

    def fetch(numbered: Iterator[_Numbered]) -> Generator[Collated]:
        undelivered: deque[tuple[int, int, Index]] = deque()

        def tasks() -> Iterator[BatchTask]:
            for number, (epoch, number_in_epoch, indices) in numbered:
                undelivered.append((epoch, number_in_epoch, indices))
                # The key is the same as in an ordinary loop that calls set_epoch: see batch_seeds.py.
                key = batch_key(seed, epoch, 0, shard, number_in_epoch)
                yield BatchTask(number, indices, fingerprint(indices), key)

        return _fetch(loader, position, tasks(), seed, gpu, undelivered, changes, sharding)

    fetched = changes.follow(read, start, count)
    delivered = deliver(fetched, times, partial(_check_request, loader, position))
    return NumberedBatchIterator(delivered, position.lifetime, count, lengths)


def _epoch_of(numbered: _Numbered) -> int:
    _, (epoch, _, _) = numbered
    return epoch


def _restarts_workers(loader: TorchLoader, position: Position) -> bool:
    """Report whether each epoch gets new workers. An executor keeps its workers, since they are slow to start."""
    if loader.num_workers == 0 or loader.persistent_workers:
        return False
    return pacing.executor_of(loader, position) is None


def _code_in_workers(loader: TorchLoader) -> dict[str, object]:
    return {"dataset": loader.dataset, "collate_fn": loader.collate_fn} if loader.num_workers else {}


def _check_loader(loader: TorchLoader, position: Position) -> None:
    if position.is_in_framework or position.rebuilt is not None:
        raise Refusal.IN_FRAMEWORK.error()
    if isinstance(loader.dataset, IterableDataset):
        raise Refusal.NO_RANDOM_ACCESS.error(loader.dataset)
    if not getattr(loader, "in_order", True):
        raise Refusal.OUT_OF_ORDER.error()
    if pacing.wants_torch_seeds():
        raise Refusal.TORCH_SEEDS.error()
    if has_threads_as_workers(loader):
        raise Refusal.THREADS_AS_WORKERS.error()
    check_dataset(loader.dataset)
    check_worker_options(loader)


def _check_request(loader: TorchLoader, position: Position) -> None:
    """Raise an error if batches() cannot continue, because a state was loaded or the calling thread is unsafe.

    Either condition can arise between two batches, so this check runs before each one.
    """
    if position.has_loaded_state():
        raise Refusal.PENDING_POSITION.error()
    if loader.num_workers == 0 and not owns_generators():
        raise Refusal.OTHER_THREAD.error()


def _index_batches(sampler: Any, epoch: int) -> Iterator[Index]:
    """Return an iterator over the sampler's index batches, using compact arrays if the dataset is large."""
    with compact_orders():
        indices = remaining_items(iter(sampler))
    if not needs_compact_indices(SamplerStack(sampler)):
        return indices
    return map(_next_compact_batch, repeat(indices))


def _next_compact_batch(indices: Iterator[Index]) -> Index:
    with compact_orders():
        return next(indices)


def _fetch(
    loader: TorchLoader,
    position: Position,
    tasks: Iterator[BatchTask],
    seed: int,
    gpu: int | None,
    undelivered: deque[tuple[int, int, Index]],
    changes: ChangeCheck,
    sharding: ShardingCheck,
) -> Generator[Collated]:
    """Start the loader's workers, if any, and yield one batch per task.

    For each task that was drawn, `undelivered` has the epoch, the batch's number in that epoch, and the indices.
    """
    times = position.times
    times.runs_code = True
    samplers = SamplerStack.of(loader)
    with using_gpu(gpu):
        fetcher = _start_fetcher(loader, position, seed)
    try:
        fetcher.begin(_NumberedIteration(tasks))
        is_first = True
        while (result := fetcher.next()) is not None:
            record_batch_stats(position, result, is_first)
            if times.batches == 0 and should_print_stats():
                stats = partial(times.stats, pacing.advice_setup(loader, times.pacer.settings))
                times.schedule_reports(position, stats_label(loader.dataset), ranks.rank_and_world_size()[0], stats)
            if times.is_advice_due() and not loader.persistent_workers:
                times.advise_persistent_workers()
            is_first = False
            epoch, number_in_epoch, indices = undelivered.popleft()
            position.fixed_draw.enter_epoch(samplers, epoch)
            changes.note_batch(epoch, number_in_epoch)
            if result.skipped:
                result = check_bad_rows(position, result)
            if result.failure is None:
                batch = yield from retry(partial(fetcher.unpack, result))
            else:
                batch = fetcher.unpack(result)  # raises the batch's error, which a retry would only repeat
            if not sharding.is_done:
                sharding.note_batch(epoch, number_in_epoch, indices, batch)
            yield batch
            del result, batch  # lets the batch buffer be reused
    finally:
        fetcher.close()


def _start_fetcher(loader: TorchLoader, position: Position, seed: int) -> Fetcher:
    rank, world_size = ranks.rank_and_world_size()
    position.times.pacer.begin(pacing.pacer_settings(loader, SamplerStack.of(loader), position))
    spec = ReaderSpec(
        reader=MapReader,
        dataset=loader.dataset,
        collate_fn=loader.collate_fn,
        batched=loader._auto_collation,
        drop_last=loader.drop_last,
        reseeding=Reseeding(for_each_batch=True),
        recovery=recovery_settings(loader, position),
        init=loader.worker_init_fn,
        base_seed=torch_seed(b"workers %d" % seed, 2**62 - 1),  # a worker's number is added, and must fit in an int64
        shared_seed=None,
        rank=rank,
        world_size=world_size,
        watches=True,
        native=reader_settings.native_settings(loader, position.times.native, position.times.pacer.settings.auto),
        sampled=reader_settings.sampled_rows_bitmap(loader),
    )
    fetcher = new_fetcher(loader, spec, _can_pin_memory(loader), None, position)
    position.lifetime.register(fetcher, release=lambda each: each.abort(), wake=lambda each: each.wake())
    return fetcher


def _can_pin_memory(loader: TorchLoader) -> bool:
    """Report whether PyTorch would pin this loader's batches. Ask PyTorch, since the rule varies between versions."""
    proxy: Any = WithoutSampler(loader)
    proxy.generator = torch.Generator()  # the iterator draws a seed, which must not come from the program's generator
    with torch.device("cpu"):
        return bool(TorchIterator(proxy)._pin_memory)


@dataclass
class _Counts:
    """The progress counters that a fetcher reads during DataLoader.batches."""

    drawn: int = 0
    iterable: bool = False
    progress: Progress = Progress()


class _NumberedIteration:
    """An Iteration (fetchers/iteration.py) that may span several epochs, and records no position."""

    def __init__(self, tasks: Iterator[BatchTask]) -> None:
        self.record = _Counts()
        self._tasks = tasks

    def accepts_tasks(self, worker: int) -> bool:
        return True

    def next_task(self) -> BatchTask | None:
        task = next(self._tasks, None)
        if task is not None:
            self.record.drawn += 1
        return task

    def record_result(self, task: BatchTask, worker: int, result: Result) -> bool:
        return True
