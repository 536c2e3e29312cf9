"""Track the workers of a Dask cluster, and this rank's share of their threads.

Each thread that works for a loader needs a child with a copy of the Dataset. If Dask could run any rank's tasks on any
thread, there would be a copy for each rank and thread. The ranks therefore divide the threads, and name a worker for
each task. That also tells the relay which worker to avoid when a batch is overdue.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from typing import Any

from .link import Link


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

    def __init__(self, client: Any, is_direct: bool, rank: int, world_size: int) -> None:
        self.links: dict[str, Link] = {}
        self._client = client
        self._is_direct = is_direct
        self._rank, self._world_size = rank, world_size
        self._changed = asyncio.Event()

    async def refresh(self) -> list[Link]:
        """Ask the scheduler for its workers, and return the new ones."""
        if self._client.status != "running":
            raise ConnectionError("the connection was closed")
        threads = dict(sorted((await self._client.nthreads()).items()))
        for address in self.links.keys() - threads.keys():
            self.links.pop(address).gone.set_result(None)
        joined = []
        for address, share in zip(threads, shares_of(list(threads.values()), self._rank, self._world_size)):
            if address not in self.links:
                self.links[address] = Link(self._client, address, threads[address], self._is_direct)
                joined.append(self.links[address])
            self.links[address].share = share
        self.notify()
        return joined

    def notify(self) -> None:
        """Wake the callers of free_link, in the order in which they began to wait."""
        self._changed.set()
        self._changed.clear()

    async def free_link(self) -> Link:
        """Wait for a worker that can take a batch."""
        while True:
            candidates = self._responsive(avoid=()) or _preferring_own(self.links.values())
            if free := [link for link in candidates if link.has_capacity()]:
                return min(free, key=_load)
            await self._changed.wait()

    def spare_link(self, avoid: Collection[Link]) -> Link | None:
        """Return a worker for an overdue batch, or None. `avoid` has the workers that are already building it."""
        with_idle_thread = [link for link in self.links.values() if link.running < link.share]
        return min(self._responsive(avoid) or with_idle_thread, key=_load, default=None)

    def _responsive(self, avoid: Collection[Link]) -> list[Link]:
        return _preferring_own([link for link in self.links.values() if link.is_responsive and link not in avoid])


def _preferring_own(links: Collection[Link]) -> list[Link]:
    return [link for link in links if link.share] or list(links)


def _load(link: Link) -> float:
    return link.running / max(1, link.share)
