"""Submit each batch to a Dask worker, and resubmit it if it is lost or overdue. This runs in the relay's event loop."""

import asyncio
import statistics
import time
from collections import deque
from typing import Any, NamedTuple

import dask
import distributed

from .cluster import Cluster
from .dask_worker import DaskWorker, TaskLost, new_key
from .messages import CheckResult, ExecutorFailure, RelaySettings, Reply
from .worker_setup import WorkerSetup

_CONNECT_SECONDS = 15
_POLL_SECONDS = 0.5  # how often to look for changed workers and for overdue batches
_MAX_FAILURES = 5  # keeps a batch that kills its Dask worker from killing the whole cluster
# A batch is overdue after a multiple of the median time of recent batches, but not before a minimum.
_OVERDUE_FACTOR = 4
_MIN_OVERDUE_SECONDS = 5
_FIRST_OVERDUE_SECONDS = 30  # applies until a batch has arrived


class _Attempt(NamedTuple):
    worker: DaskWorker
    began: float


class _Client(distributed.Client):
    """A Dask client that sends no span metadata, because the scheduler would keep an entry for each task forever."""

    def _graph_to_futures(self, *arguments: Any, **options: Any) -> Any:
        if "span_metadata" in options:  # the method is private, so its arguments may change
            options["span_metadata"] = None
        return super()._graph_to_futures(*arguments, **options)  # type: ignore[no-untyped-call]


class Dispatcher:
    """Runs tasks on the cluster through the relay's Dask client."""

    _cluster: Cluster  # set once the client has connected

    def __init__(self, settings: RelaySettings, setup: WorkerSetup) -> None:
        self.failure: ExecutorFailure | None = None  # set if the scheduler is unreachable; build may then never return
        self._settings = settings
        self._setup = setup
        self._connecting: asyncio.Task[None] | None = None
        self._recent_seconds: deque[float] = deque(maxlen=64)
        self._running: set[asyncio.Task[Reply]] = set()  # asyncio keeps only weak references to tasks

    async def build(self, task: bytes) -> Reply | ExecutorFailure:
        """Run a pickled task on the cluster, retrying failed or slow attempts. Return the reply, or the failure."""
        if self._connecting is None:
            self._connecting = asyncio.create_task(self._connect())
        await self._connecting
        if self.failure is not None:
            return self.failure
        attempts: dict[asyncio.Task[Reply], _Attempt] = {}
        losses = 0
        errors: dict[DaskWorker, str] = {}
        while attempts or losses + len(errors) < _MAX_FAILURES:
            if attempts:
                worker = self._pick_backup_if_overdue(list(attempts.values()), failed=list(errors))
            elif (worker := await self._cluster.wait_for_worker(tried=errors)) is None:
                break
            if worker is not None:
                attempts[self._start(worker, task)] = _Attempt(worker, time.monotonic())
            finished, _ = await asyncio.wait(attempts, timeout=_POLL_SECONDS, return_when=asyncio.FIRST_COMPLETED)
            for each in finished:
                worker, began = attempts.pop(each)
                error = each.exception()
                if error is None:  # other attempts continue, because finishing marks their workers as responsive
                    self._recent_seconds.append(time.monotonic() - began)
                    self._mark_workers_faulty({other: text for other, text in errors.items() if other is not worker})
                    worker.health.has_failed = False
                    return each.result()
                if isinstance(error, TaskLost):
                    losses += 1
                else:
                    errors[worker] = _format_error(error)
        if errors:
            worker, text = errors.popitem()
            return ExecutorFailure(f"It failed on the Dask worker {worker.name}. {text}")
        return ExecutorFailure(
            f"The batch was lost with its Dask worker {losses} times. Check the workers' logs and memory."
        )

    def _mark_workers_faulty(self, errors: dict[DaskWorker, str]) -> None:
        """Mark the workers in `errors` as faulty, because they failed on a batch that another worker then built."""
        for worker, text in errors.items():
            if not worker.health.has_failed:
                worker.health.has_failed = True
                warning = f"DataLoader will avoid the Dask worker {worker.name}, which failed to build a batch. {text}"
                self._setup.check_results.append(CheckResult("", warning))

    def _start(self, worker: DaskWorker, task: bytes) -> asyncio.Task[Reply]:
        def finish(attempt: asyncio.Task[Reply]) -> None:
            self._running.remove(attempt)
            worker.running -= 1
            worker.health.is_responsive = True
            self._cluster.notify()

        worker.running += 1
        attempt = asyncio.create_task(self._setup.build(worker, task))
        attempt.add_done_callback(finish)
        self._running.add(attempt)
        return attempt

    def _pick_backup_if_overdue(self, attempts: list[_Attempt], failed: list[DaskWorker]) -> DaskWorker | None:
        """If a batch is taking too long, return a Dask worker to retry it on. Otherwise, return None.

        The time limit doubles with each attempt. A worker in `failed` is never returned.
        """
        allowed: float = _FIRST_OVERDUE_SECONDS
        if self._recent_seconds:
            allowed = max(_MIN_OVERDUE_SECONDS, _OVERDUE_FACTOR * statistics.median(self._recent_seconds))
        latest = attempts[-1]
        if time.monotonic() - latest.began < allowed * 2 ** (len(attempts) - 1):
            return None
        latest.worker.health.is_responsive = False
        spare = self._cluster.pick_backup_worker(avoid=[attempt.worker for attempt in attempts] + failed)
        return None if spare in failed else spare

    async def _connect(self) -> None:
        address, security, is_direct = self._settings.executor
        is_direct = is_direct and dask.config.get("distributed.client.direct-to-workers", None) is not False
        try:
            client: Any = await _Client(  # type: ignore[no-untyped-call]
                address, security=security, timeout=_CONNECT_SECONDS, asynchronous=True, set_as_default=False
            )
            # Keep one task alive. Otherwise the scheduler adds a task group after each idle moment, and never frees it.
            self._anchor = client.submit(int, key=new_key())
        except Exception as error:
            self._fail(error)
            return
        self._cluster = Cluster(client, is_direct, self._settings)
        self._watching = asyncio.create_task(self._watch())

    async def _watch(self) -> None:
        """Poll the Dask scheduler for workers that join or leave, until the connection fails."""
        cluster = self._cluster
        try:
            while True:
                had_workers = bool(cluster.workers)
                for worker in await cluster.refresh():
                    if had_workers and worker.share:  # training need not wait while the new worker starts
                        worker.health.is_responsive = False
                    if not worker.health.is_responsive:  # it becomes responsive when this completes
                        self._setup.begin(worker)
                self._settings.threads[0] = sum(worker.threads for worker in cluster.workers.values())
                await asyncio.sleep(_POLL_SECONDS)
        except Exception as error:
            self._fail(error)

    def _fail(self, error: Exception) -> None:
        self.failure = ExecutorFailure(
            f"Cannot reach the Dask scheduler at {self._settings.executor.address} ({type(error).__name__}: {error}). "
            "Check that the scheduler is running, and that its address and TLS settings are correct."
        )


def _format_error(error: BaseException) -> str:
    """Format an error as "Type: message". Omit the type for RuntimeError, which this package's own errors use."""
    return str(error) if isinstance(error, RuntimeError) else f"{type(error).__name__}: {error}"
