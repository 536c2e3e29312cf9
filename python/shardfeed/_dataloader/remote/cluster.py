"""Track the workers of a Dask cluster, and this rank's share of their threads.

Each thread that works for a loader needs a child with a copy of the Dataset. If Dask could run any rank's tasks on any
thread, there would be a copy for each rank and thread. The ranks therefore divide the threads, and name a worker for
each task. That also tells the relay which worker to avoid when a batch is overdue.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from typing import Any

from .link import KEY_PREFIX, Link
from .messages import Health, RelaySettings


def shares_of(threads: list[int], rank: int, world_size: int) -> list[int]:
    """Return how many of each worker's threads a rank uses. It gets a contiguous range of at least one thread."""
    total = sum(threads)
    start = total * rank // world_size
    stop = max(start + 1, total * (rank + 1) // world_size)
    shares, first = [], 0
    for count in threads:
        shares.append(max(0, min(stop, first + count) - max(start, first)))
        first += count
    return shares


class Cluster:
    """The Links to a cluster's current workers."""

    def __init__(self, client: Any, is_direct: bool, settings: RelaySettings) -> None:
        self.links: dict[str, Link] = {}
        self._client = client
        self._is_direct = is_direct
        self._settings = settings
        self._changed = asyncio.Event()

    async def refresh(self) -> list[Link]:
        """Ask the scheduler for its workers, and return the new ones."""
        if self._client.status != "running":
            raise ConnectionError("the connection was closed")
        threads = dict(sorted((await self._client.nthreads()).items()))
        unpaused = await self._client.scheduler.ncores_running()
        task_keys = await self._client.processing()
        for address in self.links.keys() - threads.keys():
            self.links.pop(address).gone.set_result(None)
            del self._settings.health[address]
        joined = []
        for address, share in zip(threads, shares_of(list(threads.values()), *self._settings.ranks)):
            if address not in self.links:
                health = self._settings.health.setdefault(address, Health())
                self.links[address] = Link(self._client, address, threads[address], self._is_direct, health)
                joined.append(self.links[address])
            link, keys = self.links[address], task_keys.get(address, ())
            link.share = share
            link.all_tasks = len(keys)
            foreign_tasks = sum(not str(key).startswith(KEY_PREFIX) for key in keys)
            link.is_available = address in unpaused and foreign_tasks < link.threads
        self.notify()
        return joined

    def notify(self) -> None:
        """Wake the callers of free_link, in the order in which they began to wait."""
        self._changed.set()
        self._changed.clear()

    async def free_link(self, tried: Collection[Link]) -> Link | None:
        """Wait for a worker that can take a batch. Return None if it has failed on all available ones."""
        while True:
            untried = [link for link in self.links.values() if link not in tried]
            if tried and not any(link.is_available for link in untried):
                return None
            reliable = [link for link in untried if link.is_available and not link.health.has_failed]
            candidates = self._usable(avoid=tried) or _preferring_own(reliable or untried)
            if free := [link for link in candidates if link.has_capacity()]:
                return min(free, key=self._preference)
            await self._changed.wait()

    def spare_link(self, avoid: Collection[Link]) -> Link | None:
        """Return a worker for an overdue batch, or None. `avoid` has the workers that have already got it."""
        idle = [link for link in self.links.values() if link.running < link.share]
        return min(self._usable(avoid) or idle, key=self._preference, default=None)

    def _usable(self, avoid: Collection[Link]) -> list[Link]:
        healthy = [link for link in self.links.values() if link.health.is_responsive and not link.health.has_failed]
        return _preferring_own([link for link in healthy if link.is_available and link not in avoid])

    def _preference(self, link: Link) -> tuple[float, bool, float, int]:
        """Return a key by which the best worker sorts first. Each loader breaks the last tie in its own way."""
        own_load = link.running / max(1, link.share)
        lacks_dataset = link.onboarding is None
        return own_load, lacks_dataset, link.all_tasks / link.threads, hash(self._settings.job.loader + link.address)


def _preferring_own(links: Collection[Link]) -> list[Link]:
    return [link for link in links if link.share] or list(links)
