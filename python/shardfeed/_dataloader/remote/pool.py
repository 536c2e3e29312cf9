"""The worker pool of a DataLoader with an executor. Its only process is the relay."""

import math
import mmap
import multiprocessing
import os
import time
import uuid
import weakref
from collections import deque
from collections.abc import Collection
from dataclasses import dataclass, field, replace
from typing import Any

from torch.utils.data import DistributedSampler

from ..._pace.pacer import Pacer, Settings
from ..._pace.usage import Cost
from ..._random import executor_random
from ..._workers.pool import Pool
from ..reading.reader_spec import ReaderSpec, Result
from ..state.identity import ByIdentity
from ..state.sampler_stack import SamplerStack, TorchLoader
from ..tracking.position import Position
from .comparison import environment
from .messages import CheckResult, ExecutorFailure, Health, Job, RelayReply, RelaySettings
from .pickling import load_result
from .relay import PickleDatasetTask, Relay

EMPTY_SECONDS = 20.0  # warn after waiting this long for a cluster without workers
_SILENT_SECONDS = 60.0  # warn after waiting this long for a cluster with workers
_CHECK_SECONDS = 0.1  # how often a wait checks those limits and the loader's timeout


class UnpicklableError(Exception):
    """The user's code cannot be pickled."""


@dataclass
class _History:
    """The cluster state that a loader keeps from one iteration's pool to the next."""

    environment: dict[str, str] = field(default_factory=environment)
    compared: set[str] = field(default_factory=set)  # see RelaySettings
    health: dict[str, Health] = field(default_factory=dict)
    close_by_name: dict[str, weakref.finalize[Any, Any]] = field(default_factory=dict)  # the latest Pool.close

    def assign_loader_id(self, pool: Pool) -> str:
        """Return the ID under which Dask workers cache the Dataset for `pool`, reusing a closed pool's ID if possible.

        Concurrent iterations get different IDs, as do forked ranks.
        """
        name = next((name for name, close in self.close_by_name.items() if not close.alive), uuid.uuid4().hex)
        self.close_by_name[name] = pool.close
        return f"{name}-{os.getpid()}"


_histories: ByIdentity[_History] = ByIdentity()  # by Position


class RelayPool(Pool):
    """A Pool that builds batches on a Dask cluster. take returns user code's results, and wait raises other errors."""

    def __init__(self, loader: TorchLoader, spec: ReaderSpec, position: Position) -> None:
        executor_random.reserve()  # a scheduler in this process may have imported more modules by now
        pacer = position.times.pacer
        # Start the relay as a single worker that sees all tasks in flight, but report to the loader's own pacer.
        relay_pacer = Pacer()
        relay_pacer.begin(Settings(workers=1, factor=pacer.settings.sampler_lookahead()))
        super().__init__(_CHECK_SECONDS, relay_pacer)
        self.pacer = pacer
        self._position = weakref.proxy(position)  # the pool's finalizer must not keep the loader's state alive
        self._loader_timeout = loader.timeout or math.inf
        self._address = pacer.settings.executor.address
        self._check_results: deque[CheckResult] = deque()
        self._threads = memoryview(mmap.mmap(-1, 8)).cast("q")
        self._history = _histories.get(position) or _History()
        _histories.set(position, self._history)
        settings = RelaySettings(
            executor=pacer.settings.executor,
            job=Job(self._history.assign_loader_id(self), uuid.uuid4().hex, has_init_fn=spec.init is not None),
            spec=replace(spec, reseeding=spec.reseeding._replace(for_each_batch=True)),
            num_workers=int(loader.num_workers),
            is_persistent=loader.persistent_workers,
            ranks=_rank_and_world_size(loader, spec),
            environment=self._history.environment,
            compared=self._history.compared,
            health=self._history.health,
            threads=self._threads,
        )
        try:
            self.start(multiprocessing.get_context("fork"), Relay(settings), 1)
            self._wait_until_pickled()
        except BaseException:
            self.abort()
            self.close()
            raise
        self._totals = position.times.executor = position.times.executor or {"threads": 0, "bytes_received": 0}

    def _wait_until_pickled(self) -> None:
        """Wait for the helper process to pickle the Dataset for the cluster. Raise UnpicklableError on failure."""
        ticket = self.submit(PickleDatasetTask(), 0)
        while not super().wait([ticket]):
            pass
        if problem := super().take(ticket):
            raise UnpicklableError(problem)
        self.forget([ticket], cancel=False)

    def wait(self, tickets: Collection[int]) -> bool:
        """Wait for any of the given tasks. Return False on timeout, and raise RuntimeError if the executor fails."""
        began = time.monotonic()
        load_time = self.pacer.latest.load_time
        while not super().wait(tickets):
            self.pacer.latest.load_time = load_time  # Pool.wait added the wait, but the batch reports its own time
            waited = time.monotonic() - began
            threads = self._totals["threads"] = self._threads[0]
            patience = _SILENT_SECONDS if threads else EMPTY_SECONDS
            if waited > patience:
                self._position.warn_once(
                    f"DataLoader has waited {patience:g} seconds for a batch. {self.report_hang(0)}"
                )
            if waited > self._loader_timeout:
                return False
        while self._check_results:
            worker, warning = self._check_results.popleft()
            if warning:
                self._position.warn_once(warning)
            self._history.compared.add(worker)
        first = next((self._results[ticket] for ticket in tickets if ticket in self._results), None)
        if first is None or isinstance(first, Result):
            return True
        raise RuntimeError(first.problem if isinstance(first, ExecutorFailure) else f"The executor failed in {first}")

    def take(self, ticket: int) -> Any:
        """Remove and return a task's result, or return None if it is pending. Executor failures are left for wait()."""
        return super().take(ticket) if isinstance(self._results.get(ticket), Result) else None

    def _check_stalls(self, awaited_ticket: int) -> None:
        """Do nothing, because no local worker loads rows. Instead, wait() warns if the cluster is unresponsive."""

    def report_hang(self, ticket: int) -> str:
        if not self._threads[0]:
            return f"The Dask cluster at {self._address} has no workers, or cannot be reached. Check that it runs."
        return f"Check whether the workers of the Dask cluster at {self._address} are busy, or stuck in the Dataset."

    def _decode_result(self, result: object, cost: Cost) -> tuple[object, Cost]:
        """Unpickle a batch from the cluster, and return it with its remote build time. Pass other results through."""
        if not isinstance(result, RelayReply):
            return result, cost
        self._check_results += result.check_results
        self._history.health = result.health
        self._totals["threads"] = self._threads[0]
        self._totals["bytes_received"] += sum(part.nbytes for part in result.reply.parts)
        try:
            return load_result(result.reply.parts), result.reply.cost
        except Exception as error:
            return ExecutorFailure(
                f"Cannot unpickle a batch from the executor ({type(error).__name__}: {error}). Define the batch's "
                "classes at the top level of a module that both machines have."
            ), cost


def _rank_and_world_size(loader: TorchLoader, spec: ReaderSpec) -> tuple[int, int]:
    """Return the rank and world size. Without a process group, take them from the DistributedSampler, if any."""
    if spec.world_size == 1:
        for sampler in SamplerStack.of(loader).members:
            if isinstance(sampler, DistributedSampler):
                return getattr(sampler, "rank", 0), getattr(sampler, "num_replicas", 1)
    return spec.rank, spec.world_size
