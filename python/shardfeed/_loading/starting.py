"""Start the workers of a Loader, by the start method that works."""

from __future__ import annotations

import multiprocessing
import pickle
from collections.abc import Callable
from typing import NamedTuple

from .._base.system import default_start_method, is_linux, spawn_by_default
from .._base.warning import warn
from .._workers import main_module
from .._workers.context import WorkerSpec
from .._workers.pool import Connect, Pool


class Workers(NamedTuple):
    """The options of a Loader for its workers."""

    count: int | None  # type: ignore[assignment]  # num_workers
    method: str | None  # the start method
    init: Callable[[int], object] | None  # worker_init_fn
    persistent: bool

    def are_wanted(self) -> bool:
        """Report whether to start workers. A daemon can't have children."""
        return bool(self.count) or (self.count is None and not multiprocessing.current_process().daemon)

    def start(self, spec: WorkerSpec, count: int, connect: Connect, new_pool: Callable[[], Pool]) -> Pool | None:
        """Start count workers. If the program hasn't asked for any, and they can't start, warn and return None."""
        spawn_by_default()
        default = default_start_method()
        method = self.method or multiprocessing.get_start_method(allow_none=True) or default
        asked = bool(self.count or self.method)
        may_fork = self.method is None and method == default == "forkserver"  # as before Python 3.14
        is_unexpected = self.method is None and not is_linux()  # the program may have been written for forks
        try:
            if method != "fork" and (may_fork or is_unexpected or not asked) and (obstacle := main_module.obstacle()):
                raise TypeError(f"Workers that use the {method} start method require {obstacle}")
            return _start(spec, count, connect, method, new_pool())
        except TypeError as error:
            if may_fork:
                return _start(spec, count, connect, "fork", new_pool())
            if asked:
                raise
            warn(f"The Loader could not start workers, and will run your code in the main process. {error}")
        return None


def _start(spec: WorkerSpec, count: int, connect: Connect, method: str, pool: Pool) -> Pool:
    try:
        pool.start(multiprocessing.get_context(method), spec, count, connect)
    except BaseException as error:
        pool.close()
        if isinstance(error, (pickle.PicklingError, AttributeError, TypeError)):
            raise TypeError(
                f"The {method} start method requires picklable code, but pickling failed: {error}. Define your "
                "functions and classes at the top level of a module, or use the fork start method or num_workers=0."
            ) from error
        raise
    return pool
