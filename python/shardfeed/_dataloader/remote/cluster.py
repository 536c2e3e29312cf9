"""Track the workers of a Dask cluster, and this rank's share of their threads.

Each thread that works for a loader needs a child with a copy of the Dataset. If Dask could run any rank's tasks on any
thread, there would be a copy for each rank and thread. The ranks therefore divide the threads, and name a worker for
each task. That also tells the relay which worker to avoid when a batch is overdue.
"""

import asyncio
from collections.abc import Collection
from typing import Any

from .dask_worker import KEY_PREFIX, DaskWorker
from .messages import Health, RelaySettings


def divide_threads(threads: list[int], rank: int, world_size: int) -> list[int]:
    """Divide a cluster's threads among the ranks, and return how many `rank` gets on each Dask worker.

    `threads` lists each worker's thread count. Every rank gets a contiguous range of at least one thread.
    """
    total = sum(threads)
    start = total * rank // world_size
    stop = max(start + 1, total * (rank + 1) // world_size)
    shares, first = [], 0
    for count in threads:
        shares.append(max(0, min(stop, first + count) - max(start, first)))
        first += count
    return shares


class Cluster:
    """Tracks the current workers of a Dask cluster, and selects one for each batch."""

    def __init__(self, client: Any, is_direct: bool, settings: RelaySettings) -> None:
        self.workers: dict[str, DaskWorker] = {}
        self._client = client
        self._is_direct = is_direct
        self._settings = settings
        self._changed = asyncio.Event()

    async def refresh(self) -> list[DaskWorker]:
        """Update the list of workers from the Dask scheduler, and return those that have just joined."""
        if self._client.status != "running":
            raise ConnectionError("the connection was closed")
        threads = dict(sorted((await self._client.nthreads()).items()))
        unpaused = await self._client.scheduler.ncores_running()
        task_keys = await self._client.processing()
        for address in self.workers.keys() - threads.keys():
            self.workers.pop(address).gone.set_result(None)
            del self._settings.health[address]
        joined = []
        for address, share in zip(threads, divide_threads(list(threads.values()), *self._settings.ranks)):
            if address not in self.workers:
                health = self._settings.health.setdefault(address, Health())
                self.workers[address] = DaskWorker(self._client, address, threads[address], self._is_direct, health)
                joined.append(self.workers[address])
            worker, keys = self.workers[address], task_keys.get(address, ())
            worker.share = share
            worker.all_tasks = len(keys)
            foreign_tasks = sum(not str(key).startswith(KEY_PREFIX) for key in keys)
            worker.is_available = address in unpaused and foreign_tasks < worker.threads
        self.notify()
        return joined

    def notify(self) -> None:
        """Wake all coroutines that are blocked in wait_for_worker, in FIFO order."""
        self._changed.set()
        self._changed.clear()

    async def wait_for_worker(self, tried: Collection[DaskWorker]) -> DaskWorker | None:
        """Wait for a free worker that is not in `tried`. Return None if every available worker has been tried."""
        while True:
            untried = [worker for worker in self.workers.values() if worker not in tried]
            if tried and not any(worker.is_available for worker in untried):
                return None
            reliable = [worker for worker in untried if worker.is_available and not worker.health.has_failed]
            candidates = self._usable(avoid=tried) or _prefer_assigned(reliable or untried)
            if free := [worker for worker in candidates if worker.has_capacity()]:
                return min(free, key=self._sort_key)
            await self._changed.wait()

    def pick_backup_worker(self, avoid: Collection[DaskWorker]) -> DaskWorker | None:
        """Choose a worker to retry an overdue batch, preferring those not in `avoid`. Return None if none is usable."""
        idle = [worker for worker in self.workers.values() if worker.running < worker.share]
        return min(self._usable(avoid) or idle, key=self._sort_key, default=None)

    def _usable(self, avoid: Collection[DaskWorker]) -> list[DaskWorker]:
        healthy = [
            worker for worker in self.workers.values() if worker.health.is_responsive and not worker.health.has_failed
        ]
        return _prefer_assigned([worker for worker in healthy if worker.is_available and worker not in avoid])

    def _sort_key(self, worker: DaskWorker) -> tuple[float, bool, float, int]:
        """Return a sort key that puts the least loaded worker first. A per-loader hash breaks any remaining ties."""
        own_load = worker.running / max(1, worker.share)
        lacks_dataset = worker.setup is None
        return (
            own_load,
            lacks_dataset,
            worker.all_tasks / worker.threads,
            hash(self._settings.job.loader + worker.address),
        )


def _prefer_assigned(workers: Collection[DaskWorker]) -> list[DaskWorker]:
    return [worker for worker in workers if worker.share] or list(workers)
