"""Start a Loader's worker processes, with a fallback if the multiprocessing start method does not work."""

from __future__ import annotations

import multiprocessing
import pickle
from collections.abc import Callable
from typing import NamedTuple

from .._base.system import is_linux, spawn_by_default
from .._base.warning import warn
from .._workers.pool import Connect, Pool
from .._workers.processes import main_module
from .._workers.tasks.context import WorkerSpec


class Workers(NamedTuple):
    """A Loader's worker options."""

    count: int | None  # type: ignore[assignment]  # num_workers, or None if the user did not pass it
    method: str | None  # the start method of multiprocessing_context, or None if the user did not pass one
    init: Callable[[int], object] | None  # worker_init_fn
    persistent: bool

    def uses_workers(self) -> bool:
        """Report whether user code should run in worker processes rather than in the main process."""
        if self.count is None:
            return not multiprocessing.current_process().daemon  # a daemon process cannot have children
        return self.count > 0

    def start(self, spec: WorkerSpec, count: int, connect: Connect, new_pool: Callable[[], Pool]) -> Pool | None:
        """Start `count` workers in a Pool from new_pool. spec is their code, and connect links each to the Go reader.

        Start methods other than fork fail if the code cannot be pickled, or the main module cannot be imported again.
        That raises TypeError if the user passed num_workers or multiprocessing_context. Otherwise, this method warns
        and returns None, so that the code runs in the main process.
        """
        method = self.method or _default_method()
        has_fallback = not self.count and not self.method
        try:
            if self._should_check_main_module(method, has_fallback):
                if obstacle := main_module.unmet_requirement():
                    raise TypeError(f"Cannot start worker processes. The {method} start method requires {obstacle}.")
            return _start_pool(spec, count, connect, method, new_pool())
        except TypeError as error:
            if not has_fallback:
                raise
            warn(f"The Loader could not start workers, and will run your code in the main process. {error}")
        return None

    def _should_check_main_module(self, method: str, has_fallback: bool) -> bool:
        """Report whether to check in advance that the workers can import the main module."""
        if method == "fork":  # forked workers do not import it
            return False
        if has_fallback:
            return True
        # Without a fallback, a check only gives a clearer error. That matters most where the user has not
        # chosen the method: a program that works with fork on Linux gets spawn on other systems.
        return self.method is None and not is_linux()


def _default_method() -> str:
    """Return the start method to use without multiprocessing_context. On Linux, prefer fork.

    Workers that are not forked silently miss the global variables that the program has set since its import. So Linux
    uses the program's method only if it is spawn in the main process. Forkserver is Python's default, and Python sets
    spawn in a child such as a rank of mp.spawn, so neither shows that the program chose it.
    """
    spawn_by_default()  # outside Linux, makes spawn the default method
    method = multiprocessing.get_start_method(allow_none=True)
    if not is_linux():
        return method or "spawn"
    return "spawn" if method == "spawn" and multiprocessing.parent_process() is None else "fork"


def _start_pool(spec: WorkerSpec, count: int, connect: Connect, method: str, pool: Pool) -> Pool:
    """Start `count` workers in pool with the given start method. Raise TypeError if spec cannot be pickled."""
    try:
        pool.start(multiprocessing.get_context(method), spec, count, connect)
    except BaseException as error:
        pool.close()
        if isinstance(error, (pickle.PicklingError, AttributeError, TypeError)):
            raise TypeError(
                f"The {method} start method requires picklable code, but pickling failed: {error}. Define your "
                "functions and classes at the top level of an importable module, and remove unpicklable attributes. "
                "To run without workers, set num_workers=0."
            ) from error
        raise
    return pool
