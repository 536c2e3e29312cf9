"""The user's code of a DataLoader, and how a worker is prepared for it."""

from __future__ import annotations

import random
import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple, Protocol

import numpy
import torch
from torch.utils.data import IterDataPipe, MapDataPipe, dataloader, graph_settings
from torch.utils.data._utils import collate, worker

from .._base.hints import Collated, Collator, UserDataset, WorkerInit
from .._batches.memory import is_dense
from .._data.bad_rows import ALL
from .._deferred import is_pending
from .._imaging import NativeRunner, Report, Settings
from .._workers.context import WorkerContext, prepare_worker
from .._workers.errors import Failure
from .._workers.generators import GeneratorWatch
from .._workers.init_generators import InitGenerators, Reseeding
from .._workers.read_ahead.report import ReadAheadReport
from .._workers.read_ahead.scheduler import Scheduler
from .record import Mark
from .seed_warnings import FirstBatch

ReaderTask = Any  # a BatchTask for a map-style Dataset, and a BeginTask or ReadTask for an IterableDataset


class Result(NamedTuple):
    """A reader's answer to a task."""

    batch: Collated = None
    failure: Failure | None = None  # in place of the batch
    seconds: float = 0
    unseeded: str = ""  # GeneratorWatch.unseeded
    mark: Mark | None = None  # of an IterableDataset. If it has ended, there is no batch.
    native: Report | None = None
    first: FirstBatch | None = None  # if the batch is the first of an iteration, and has drawn from our seeds
    read_ahead: ReadAheadReport | None = None
    used_new_seeds: bool = False  # InitGenerators.end_batch


class Reader(Protocol):
    """Does the tasks of a worker, or of the loop."""

    runner: NativeRunner
    read_ahead: Scheduler

    def __call__(self, task: ReaderTask) -> Result:
        """Do a task."""


@dataclass
class ReaderSpec:
    """The user's code and the settings from which each worker makes its reader. It is pickled for workers that aren't forked."""

    reader: Callable[[ReaderSpec, WorkerContext, GeneratorWatch | None], Reader]
    dataset: UserDataset
    collate_fn: Collator
    batched: bool
    drop_last: bool
    init: WorkerInit | None
    base_seed: int
    shared_seed: int | None
    rank: int
    world_size: int
    watches: bool  # whether to look for generators that we don't seed, which takes time
    native: Settings
    sampled: bytes = ALL  # the set of rows that the sampler may yield, if the Dataset replaces bad rows
    torch_seeds: bool = False  # whether to seed only as PyTorch does
    compares: bool = False  # whether to describe the first batch that draws, for seed_warnings
    reseeding: Reseeding = Reseeding()

    def start(self, context: WorkerContext) -> Callable[[ReaderTask], Result]:
        """Prepare a worker as PyTorch does, and return the function that does its tasks."""
        seed = self.base_seed + context.serial
        random.seed(seed)
        _seed_all_devices(seed)
        numpy.random.seed(worker._generate_state(self.base_seed, context.serial))  # type: ignore[no-untyped-call]
        registered = collate.default_collate_fn_map[torch.Tensor]  # the program may have its own
        stack = stacking(context) if registered is collate.collate_tensor_fn else registered
        generators = GeneratorWatch([self.dataset, self.collate_fn], in_loop=False) if self.watches else None
        to_reseed = self.reseeding.generators_of(self.init, [self.dataset, self.collate_fn])
        prepare_worker(
            context,
            seed,
            self.dataset,
            self._initialize,
            generators,
            needs_torch=True,
            stack=stack,
            to_reseed=to_reseed,
        )
        reader = self.reader(self, context, generators)
        return reader if to_reseed is None else partial(_read_with_reseeding, reader, to_reseed)

    def start_in_loop(self) -> Reader:
        """Return a reader for the loop's own process."""
        if isinstance(self.dataset, (IterDataPipe, MapDataPipe)):
            graph_settings.apply_sharding(self.dataset, self.world_size, self.rank)
        return self.reader(
            self,
            WorkerContext.without_pool(),
            GeneratorWatch([self.dataset, self.collate_fn], in_loop=True) if self.watches else None,
        )

    def seed_datapipe(self, seed: int | None) -> None:
        """Give a DataPipe the seed that all ranks share."""
        if seed is not None:
            graph_settings.apply_random_seed(self.dataset, torch.Generator().manual_seed(seed))

    def _initialize(self, number: int) -> None:
        self.seed_datapipe(self.shared_seed)
        if isinstance(self.dataset, (IterDataPipe, MapDataPipe)):
            dataloader._sharding_worker_init_fn(self.init, self.world_size, self.rank, number)
        elif self.init is not None:
            self.init(number)


def _read_with_reseeding(reader: Reader, to_reseed: InitGenerators, task: ReaderTask) -> Result:
    """Do a task of a map-style Dataset."""
    to_reseed.begin_batch(f"{task.key} {task.checksum}")
    result = reader(task)
    return result._replace(used_new_seeds=True) if to_reseed.end_batch() else result


def _seed_all_devices(seed: int) -> None:
    """Call torch.manual_seed. It keeps a traceback for each kind of GPU, and those would take a tenth of a worker's start."""
    settings = vars(sys)
    before = settings.get("tracebacklimit")
    settings["tracebacklimit"] = 0
    try:
        torch.manual_seed(seed)
    finally:
        if before is None:
            del settings["tracebacklimit"]
        else:
            settings["tracebacklimit"] = before


def stacking(context: WorkerContext) -> Callable[..., Collated]:
    """Return default_collate's function for tensors in a worker. It stacks them in shared memory.

    Tensors that aren't dense, or that differ in dtype, go to torch's own function, which converts them or raises its error.
    """

    def stack(values: Any, collate_fn_map: Any = None) -> Any:
        first = values[0]
        if is_pending(first):
            return torch.stack(values).contiguous()
        if isinstance(first, numpy.ndarray) or (
            is_dense(first) and all(getattr(value, "dtype", None) is first.dtype for value in values)
        ):
            return context.stacker.stack(values)
        return collate.collate_tensor_fn(values, collate_fn_map=collate_fn_map)

    return stack
