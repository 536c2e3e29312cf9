"""Call functions on one Dask worker, from the relay's event loop."""

import asyncio
import pickle
import time
import uuid
from collections.abc import Callable
from typing import Any

from distributed import KilledWorker
from distributed.worker import get_data_from_worker

from .messages import Health

KEY_PREFIX = "shardfeed-"
_VIA_SCHEDULER_SECONDS = 600  # how long results pass through the scheduler after a direct connection has failed
_BUSY_SECONDS = 0.05  # the pause before asking again if a worker has too many transfers


class TaskLost(Exception):
    """Raised when a Dask worker dies or leaves during a call, or the call's result is no longer available."""


class _Call:
    """Calls a function when it is unpickled. The scheduler sees only bytes, so it needs neither shardfeed nor torch."""

    def __init__(self, function: Callable[..., object], arguments: tuple[object, ...]) -> None:
        self._call = function, arguments

    def __reduce__(self) -> tuple[Any, ...]:
        return self._call


def new_key() -> str:
    """Return a unique key for a Dask task."""
    return KEY_PREFIX + uuid.uuid4().hex


class DaskWorker:
    """The relay's handle to one Dask worker."""

    def __init__(self, client: Any, address: str, threads: int, is_direct: bool, health: Health) -> None:
        self.address = address
        self.threads = threads
        self.name = address  # for messages; the host name is added once it is known
        self.identity = ""  # identifies the worker's process, once it is known
        self.share = 0  # how many of the threads belong to this rank
        self.running = 0  # this loader's unfinished batches
        self.health = health
        self.all_tasks = 0  # the unfinished tasks of all clients, according to the scheduler
        self.is_available = True  # False if Dask has paused the worker, or other kinds of task occupy all its threads
        self.setup: asyncio.Task[None] | None = None
        self.gone: asyncio.Future[None] = asyncio.Future()  # completes when the worker has left the cluster
        self._client = client
        self._is_direct = is_direct

    def has_capacity(self) -> bool:
        """Report whether this Dask worker can accept another batch."""
        if self.share == self.threads:
            return self.running < 2 * self.threads  # a queued task keeps each thread busy during transfers
        return self.running < max(1, self.share)  # a further task would take another rank's thread, and a new child

    async def call(self, function: Callable[..., object], *arguments: object) -> Any:
        """Run `function` on this Dask worker and return its result. Raise TaskLost if the worker or result is lost."""
        call = pickle.dumps(_Call(function, arguments), 5)
        future = self._client.submit(pickle.loads, call, key=new_key(), workers=[self.address])
        result = asyncio.ensure_future(self._await_result(future))
        try:
            await asyncio.wait([result, self.gone], return_when=asyncio.FIRST_COMPLETED)
            if not result.done():
                raise TaskLost
            return result.result()
        finally:
            result.cancel()
            future.release()

    async def _await_result(self, future: Any) -> Any:
        error = await future.exception()
        if isinstance(error, KilledWorker):
            raise TaskLost
        if error is not None:
            raise error
        response = await self._fetch(future.key)
        while response["status"] == "busy":
            await asyncio.sleep(_BUSY_SECONDS)
            response = await self._fetch(future.key)
        if future.key not in response.get("data", ()):
            raise TaskLost
        return response["data"][future.key]

    async def _fetch(self, key: str) -> Any:
        """Fetch one task's result. This avoids Client.gather, where one hung worker blocks all concurrent fetches."""
        if self._is_direct and time.monotonic() > self.health.via_scheduler_until:
            try:
                return await get_data_from_worker(self._client.rpc, [key], self.address)
            except OSError:  # a firewall may allow only the scheduler to reach the worker
                self.health.via_scheduler_until = time.monotonic() + _VIA_SCHEDULER_SECONDS
        return await self._client.scheduler.gather(keys=[key])
