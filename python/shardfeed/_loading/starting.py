"""Decide whether a Loader has worker processes, and start them."""

import multiprocessing
import pickle
from collections.abc import Callable
from typing import NamedTuple

from .._base.system import is_linux, spawn_by_default
from .._workers.pool import Connect, Pool
from .._workers.processes import main_module
from .._workers.tasks.context import WorkerSpec


class Workers(NamedTuple):
    """A Loader's worker options."""

    count: int | None  # type: ignore[assignment]  # the number of workers, or None for one on each of the rank's cores
    method: str | None  # the start method of multiprocessing_context, or None if the user did not pass one
    init: Callable[[int], object] | None  # worker_init_fn
    persistent: bool

    @staticmethod
    def from_options(
        count: int | None, method: str | None, init: Callable[[int], object] | None, persistent: bool | None
    ) -> Workers:
        """Return the options with their defaults. There are no workers unless one of the arguments asks for them."""
        configures_workers = method is not None or init is not None
        if count is None and not (configures_workers or persistent):
            count = 0
        return Workers(count, method, init, bool(persistent))

    def uses_workers(self) -> bool:
        """Report whether user code should run in worker processes rather than in the main process."""
        return self.count != 0

    def start(self, spec: WorkerSpec, count: int, connect: Connect, new_pool: Callable[[], Pool]) -> Pool:
        """Start `count` workers in a Pool from new_pool. spec is their code, and connect links each to the Go reader.

        Start methods other than fork raise TypeError if the code cannot be pickled, or the program has no script file.
        """
        method = self.method or _default_method()
        if method != "fork" and main_module.is_from_stdin():  # forked workers do not import the main module
            raise TypeError(
                f"Cannot start worker processes. The {method} start method requires a script file, but this program "
                "was read from standard input."
            )
        return _start_pool(spec, count, connect, method, new_pool())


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
