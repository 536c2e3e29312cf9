"""The interfaces between a worker process and the code that it runs, and the preparation that all workers share."""

import gc
import operator
import sys
from collections.abc import Callable
from contextlib import ExitStack, nullcontext
from typing import Any, NamedTuple, Protocol

import numpy

from ..._base.hints import Collated, Index, UserDataset, WorkerInit
from ..._feed.calls import Calls
from ..inspection.generators import GeneratorWatch
from ..inspection.init_generators import InitGenerators
from ..memory.segments import Allocator
from ..memory.shared_memory import LocalAllocator
from ..memory.stack import Stacker

# A Status is an array of 64-bit integers that a worker shares with the training process.
Status = memoryview | list[int]

# The indices into a Status. Outside a Pool, a Status is a plain list.
CURRENT_ROW = 0  # the row that is being loaded, or NO_ROW
MUST_EXIT = 1  # nonzero if the worker must exit
CURRENT_TICKET = 2  # the ticket (sequence number) of the task that is running, or STARTING or IDLE
DUE_TICKET = 3  # training needs the tasks up to this ticket soon, so they run even if prefetch memory is full
MEMORY_LIMIT = 4  # the worker's memory limit in bytes, or 0 for no limit
PAUSED = 5  # nonzero while the worker is paused because it exceeded its memory limit
READS_AHEAD = 6  # nonzero once the worker has started threads for a @read_ahead method
CURRENT_OFFSET = 7  # the current row's offset in its batch, or NO_ROW; it identifies an index that is not an integer
USED_FILE = (
    8  # the number of an inherited file that the worker has read, counted from 1 (monitoring/inherited_files.py)
)
CONTROL_BATCH_BUILT = 9  # nonzero if the worker has built its batch without the suspect rows (restarting_pool.py)
INITIAL_RNG_STATES = slice(10, 13)  # checksums of the global generators after worker_init_fn, or zeros (first_batch.py)

STATUS_BYTES = 13 * 8
NO_ROW = -1
STARTING = -1
IDLE = -2


def encode_row(row: Index) -> int:
    """Encode a row index for the worker's shared status array. Return NO_ROW unless it is a non-negative int64."""
    try:
        number = row if type(row) is int else operator.index(row)
    except TypeError:
        return NO_ROW
    return number if 0 <= number < 2**63 else NO_ROW


def clear_row(status: Status) -> None:
    """Clear the current row in a worker's status array, so that a crash or hang is not attributed to that row."""
    status[CURRENT_ROW] = status[CURRENT_OFFSET] = NO_ROW


class WorkerContext(NamedTuple):
    """The information and resources that a worker provides to the code that runs its tasks."""

    number: int  # the worker's index, from 0
    workers: int  # the size of the pool, or 0 if the code runs in the training process
    stacker: Stacker  # stacks samples in memory that the training process can read
    status: Status
    calls: Calls | None  # the connection to the Go process that reads files, if there is one
    # Returns an allocator for memory that a Go process can fill. A worker's allocator (Outbox) also shares the memory
    # with the training process, but the default one (LocalAllocator) does not.
    memory: Callable[[], Allocator] = LocalAllocator
    generation: int = 0  # how many earlier workers had the same index, and were replaced
    next_tasks: Callable[[], list[Any]] = list  # returns the tasks that follow the current one, within prefetch_factor

    @property
    def unique_id(self) -> int:
        """A unique worker ID for seeding. Unlike the worker index, it changes when autoscaling replaces the worker."""
        return self.number + self.generation * self.workers

    @staticmethod
    def without_pool(calls: Calls | None = None, number: int = 0, workers: int = 0) -> WorkerContext:
        """Create a WorkerContext for running tasks outside a worker pool, for example in the training process."""
        stacker = Stacker(lambda size: numpy.empty(size, "uint8"))  # uses ordinary memory instead of shared memory
        status = [0] * (STATUS_BYTES // 8)
        clear_row(status)
        return WorkerContext(number, workers, stacker, status, calls)


class Task(Protocol):
    """A unit of work that is pickled and sent to a worker. If it reads a sampler's rows, `indices` lists them."""

    def describe(self) -> str:
        """Describe the task for an error message."""


class WorkerSpec(Protocol):
    """The user's code and its settings. It is pickled for workers that aren't forked."""

    def start(self, context: WorkerContext) -> Callable[[Any], object]:
        """Initialize a new worker, and return the function that runs each task. That function may raise Failure."""


def tune_for_small_rows() -> None:
    """Tune malloc and the garbage collector for a worker that holds hundreds of small rows at a time."""
    # Allocate and free 16 MiB. Freeing a large block raises glibc's thresholds, so that from then on it keeps smaller
    # freed blocks for reuse instead of returning them to the system.
    bytes(16 << 20)
    # With Python's default threshold of 700 objects, the rows would trigger useless garbage collections.
    gc.set_threshold(max(10_000, gc.get_threshold()[0]))


def prepare_worker(
    context: WorkerContext,
    seed: int,
    dataset: UserDataset,
    init: WorkerInit | None,
    generators: GeneratorWatch | None,
    needs_torch: bool,
    stack: Callable[..., Collated] | None = None,
    to_reseed: InitGenerators | None = None,
) -> None:
    """Prepare this process for the user's code, and call init, which is the worker_init_fn.

    The caller must seed the global random number generators first, because Loader and DataLoader do that differently.

    Args:
        seed, dataset: The values for torch's get_worker_info().
        generators: The check for unseeded random number generators. It is told to ignore the ones that init seeds.
        needs_torch: Whether to set up torch even if it hasn't been imported yet.
        stack: The function that torch's default_collate should use for tensors. Defaults to the context's stacker.
        to_reseed: Collects the generators that init seeds, to reseed them for each batch or after a resume.
    """
    if needs_torch or sys.modules.get("torch") is not None:
        _emulate_torch_worker(context, seed, dataset, stack or context.stacker.stack)
    if init is None:
        return
    exclude_seeded_rngs = nullcontext() if generators is None else generators.exclude_seeded_rngs()
    record_seeded = nullcontext() if to_reseed is None else to_reseed.record_seeded(seed)
    with exclude_seeded_rngs, record_seeded:
        init(context.number)


def _emulate_torch_worker(
    context: WorkerContext, seed: int, dataset: UserDataset, stack: Callable[..., Collated]
) -> None:
    """Set up this process like a PyTorch DataLoader worker, and make default_collate use `stack` for tensors."""
    import torch
    from torch.utils.data._utils import collate, worker

    torch.set_num_threads(1)
    # A fork inherits the parent's autocast mode. Turn it off permanently, by entering a context that is never exited.
    ExitStack().enter_context(torch.autocast("cpu", enabled=False))
    torch.default_generator.manual_seed(seed)
    worker._worker_info = worker.WorkerInfo(id=context.number, num_workers=context.workers, seed=seed, dataset=dataset)
    collate.default_collate_fn_map[torch.Tensor] = stack  # torch's own function would allocate in /dev/shm
