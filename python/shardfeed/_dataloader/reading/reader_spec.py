"""Set up a DataLoader's readers, in worker processes or in the main process.

A reader (MapReader or IterableReader) is the object that calls the user's Dataset and collate_fn. It receives tasks,
usually requests for one batch, and returns a Result for each. A ReaderSpec has the settings for creating a reader.
"""

import random
import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple, Protocol

import numpy
import torch
from torch.utils.data import IterDataPipe, MapDataPipe, dataloader, default_collate, graph_settings
from torch.utils.data._utils import collate, worker

from ..._base.hints import Collated, Collator, UserDataset, WorkerInit
from ..._base.indices import indices_like
from ..._base.system import raise_oom_score
from ..._data.bad_rows import ALL
from ..._data.blame import is_bad_row
from ..._imaging import NativeRunner, Report, Settings
from ..._workers.inspection.generators import GeneratorWatch
from ..._workers.inspection.init_generators import InitGenerators, Reseeding
from ..._workers.outputs.errors import Failure
from ..._workers.read_ahead.report import ReadAheadReport
from ..._workers.read_ahead.scheduler import Scheduler
from ..._workers.tasks.context import CONTROL_BATCH_BUILT, Status, WorkerContext, prepare_worker
from ..seeding.first_batch import FirstBatch, publish_origins
from ..state.allowed_rows import AllowedRows
from ..state.record import Mark
from .collating import shared_memory_collator
from .tensor_dataset import is_tensor_dataset

ReaderTask = Any  # a BatchTask for a map-style Dataset, and a BeginTask or ReadTask for an IterableDataset


class Result(NamedTuple):
    """The outcome of a task: a batch or an error, with statistics."""

    batch: Collated = None
    failure: Failure | None = None  # the error, if the task failed
    seconds: float = 0  # the time spent on the task
    unseeded: str = ""  # names a random number generator that the user's code used and we do not seed
    mark: Mark | None = None  # the position of an IterableDataset; if mark.ended is set, there is no batch
    native: Report | None = None  # statistics of the fast paths
    first: FirstBatch | None = None  # describes an iteration's first random batch, to detect repeated augmentation
    read_ahead: ReadAheadReport | None = None
    used_new_seeds: bool = False  # whether the batch used a generator from worker_init_fn that we reseeded
    skipped: dict[int | str, Failure] | None = None  # the rows that skip_bad has replaced


class Recovery(NamedTuple):
    """How a loader's readers and workers deal with failures. recovery.py derives this from the loader's arguments."""

    restart_workers: bool = False
    suggests_restarts: bool = False  # whether restart_workers is off, although the loader could use it
    skip_bad: int = 0
    allowed_rows: AllowedRows = AllowedRows()  # the rows that may replace a bad row


class Reader(Protocol):
    """Runs tasks in a worker or in the main process."""

    runner: NativeRunner  # runs image transforms in Go
    read_ahead: Scheduler  # calls the Dataset's @read_ahead methods in threads

    def __call__(self, task: ReaderTask) -> Result:
        """Run `task` and return its result."""

    def watch_for_rng_use(self) -> None:
        """Start checking whether loading a batch uses random numbers, so that the loader can correct its seeds."""


@dataclass
class ReaderSpec:
    """The user's code and the settings for creating a reader. It is pickled for workers that are not forked."""

    reader: Callable[[ReaderSpec, WorkerContext, GeneratorWatch | None], Reader]  # MapReader or IterableReader
    dataset: UserDataset
    collate_fn: Collator
    batched: bool  # False if the loader yields single samples
    drop_last: bool
    init: WorkerInit | None  # the user's worker_init_fn
    base_seed: int  # the seed from which the workers' seeds are derived
    shared_seed: int | None  # PyTorch's seed for DataPipes, shared by all ranks
    rank: int
    world_size: int
    watches: bool  # whether to look for generators that we don't seed, which takes time
    native: Settings  # the settings for image transforms in Go
    sampled: bytes = ALL  # the set of rows that the sampler may yield, if the Dataset replaces bad rows
    torch_seeds: bool = False  # whether to seed only as PyTorch does
    compares: bool = False  # whether to fill in Result.first, which corrections.py compares between iterations
    reseeding: Reseeding = Reseeding()  # when to reseed the generators that worker_init_fn has seeded
    recovery: Recovery = Recovery()

    def start(self, context: WorkerContext) -> Callable[[ReaderTask], Result]:
        """Initialize a worker process as PyTorch does, and return the function that runs its tasks."""
        if self.recovery.restart_workers:
            # Linux kills the process with the largest resident size, which copying inherited pages doesn't increase.
            raise_oom_score()

        # Seed the global generators. context.unique_id is a number that is different for each worker process.
        seed = self.base_seed + context.unique_id
        random.seed(seed)
        _seed_all_devices(seed)
        numpy.random.seed(worker._generate_state(self.base_seed, context.unique_id))  # type: ignore[no-untyped-call]

        # Stack tensors in shared memory, unless the program has registered its own collate function for them.
        registered = collate.default_collate_fn_map[torch.Tensor]
        stack = shared_memory_collator(context) if registered is collate.collate_tensor_fn else registered

        # The user's code may have its own generators. Watch for those that we don't seed, in order to warn about them.
        generator_watch = (
            GeneratorWatch([self.dataset, self.collate_fn], in_main_process=False) if self.watches else None
        )
        # to_reseed tracks the generators that worker_init_fn seeds. It is None if this run does not reseed them.
        to_reseed = self.reseeding.make_reseeder(self.init, [self.dataset, self.collate_fn])
        # Finish setting up the process, which includes calling _initialize.
        prepare_worker(
            context,
            seed,
            self.dataset,
            self._initialize,
            generator_watch,
            needs_torch=True,
            stack=stack,
            to_reseed=to_reseed,
        )
        reader = self.reader(self, context, generator_watch)
        if self.init is not None:
            publish_origins(context.status)
        read = reader if to_reseed is None else partial(_read_with_reseeding, reader, to_reseed)
        return partial(_read_after_control_batch, read, context.status) if self.recovery.restart_workers else read

    def start_in_main_process(self) -> Reader:
        """Return a reader that loads batches in the main process, for num_workers=0."""
        if isinstance(self.dataset, (IterDataPipe, MapDataPipe)):
            graph_settings.apply_sharding(self.dataset, self.world_size, self.rank)
        context = WorkerContext.without_pool()
        generator_watch = (
            GeneratorWatch([self.dataset, self.collate_fn], in_main_process=True) if self.watches else None
        )
        return self.reader(self, context, generator_watch)

    def may_use_random_numbers(self) -> bool:
        """Report whether reading a batch may use random numbers, which is the case if it runs any user code."""
        runs_only_torch_code = self.collate_fn is default_collate and is_tensor_dataset(self.dataset)
        return not runs_only_torch_code

    def seed_datapipe(self, seed: int | None) -> None:
        """Seed the DataPipe with the seed that all ranks share. Do nothing if `seed` is None."""
        if seed is not None:
            graph_settings.apply_random_seed(self.dataset, torch.Generator().manual_seed(seed))

    def _initialize(self, worker_id: int) -> None:
        """Call the user's worker_init_fn. If the Dataset is a DataPipe, seed and shard it first."""
        self.seed_datapipe(self.shared_seed)
        if isinstance(self.dataset, (IterDataPipe, MapDataPipe)):
            dataloader._sharding_worker_init_fn(self.init, self.world_size, self.rank, worker_id)
        elif self.init is not None:
            self.init(worker_id)


def _read_with_reseeding(reader: Reader, to_reseed: InitGenerators, task: ReaderTask) -> Result:
    """Load one batch, after reseeding the RNGs that worker_init_fn originally seeded."""
    to_reseed.begin_batch(f"{task.key} {task.checksum}")  # identifies the batch, whichever worker reads it
    result = reader(task)
    used_new_seeds = to_reseed.end_batch()
    return result._replace(used_new_seeds=True) if used_new_seeds else result


def _read_after_control_batch(read: Callable[[ReaderTask], Result], status: Status, task: ReaderTask) -> Result:
    """Run `task`, first reading its control row if it has one.

    A control row is a probably readable row, added to a task that crashed or hung a worker. Reading it shows whether
    storage still works, and the outcome is recorded in `status`.
    """
    status[CONTROL_BATCH_BUILT] = False
    if task.control_row is not None:
        # Repeat the row, because collate_fn may require the usual batch size.
        rows = indices_like(task.indices, [task.control_row for _ in task.indices])
        failure = read(task._replace(indices=rows, fatal_rows=task.fatal_rows + task.suspect_rows)).failure
        # An error about the row's contents also shows that the storage responds.
        status[CONTROL_BATCH_BUILT] = failure is None or is_bad_row(failure.error)
    return read(task)


def _seed_all_devices(seed: int) -> None:
    """Call torch.manual_seed with tracebacks disabled.

    torch.manual_seed records a traceback for each type of GPU, which would take a tenth of a worker's startup time.
    """
    sys_attributes = vars(sys)
    old_limit = sys_attributes.get("tracebacklimit")
    sys_attributes["tracebacklimit"] = 0
    try:
        torch.manual_seed(seed)
    finally:
        if old_limit is None:
            del sys_attributes["tracebacklimit"]
        else:
            sys_attributes["tracebacklimit"] = old_limit
