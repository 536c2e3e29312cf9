"""Validate and store a DataLoader's `executor` argument. Pickles name these classes, so do not move or rename them."""

import sys
from importlib.util import find_spec
from typing import Any, NamedTuple

from ..._random import executor_random


class Executor(NamedTuple):
    """The settings with which the relay connects to a Dask cluster."""

    address: str
    security: Any = None  # a distributed.Security, or None to use Dask's configuration
    is_direct: bool = True  # whether batches bypass the scheduler


class RemoteWorkers(int):
    """The value of loader.num_workers with an executor.

    Frameworks copy num_workers when they rebuild a loader, so the rebuilt loader has the executor too.
    """

    executor: Executor


def remote_workers(num_workers: Any, executor: object) -> RemoteWorkers:
    """Validate DataLoader's num_workers and executor arguments, and combine them into a RemoteWorkers value."""
    if isinstance(num_workers, str) or not num_workers:
        raise ValueError(
            f"Cannot use an executor with num_workers={num_workers!r}. Set num_workers to the number of batches that "
            "the cluster should build at the same time."
        )
    workers = RemoteWorkers(num_workers)
    workers.executor = _parse_executor(executor)
    executor_random.reserve()  # the scheduler may run in this process
    return workers


def why_unusable(executor: Executor) -> str:
    """Return the reason why `executor` cannot be used, such as Dask not being installed, or "" if it is usable."""
    if find_spec("distributed") is None:
        return "Dask is not installed (pip install 'shardfeed[dask]')"
    if not executor.address:
        return "the scheduler's address is empty"
    if executor.address.startswith("inproc:"):
        return "other processes cannot connect to a Dask cluster that was created with processes=False"
    return ""


def executor_ignored_warning(reason: str) -> str:
    """Return a warning saying that the SHARDFEED_EXECUTOR environment variable is ignored for the given reason."""
    return f"SHARDFEED_EXECUTOR is ignored for this DataLoader because {reason}. Using local workers."


def _parse_executor(value: Any) -> Executor:
    if isinstance(value, str):
        return Executor(value)
    distributed = sys.modules.get("distributed")
    if distributed is None or not isinstance(value, distributed.Client):
        raise TypeError(
            f"executor must be a Dask Client or the address of a Dask scheduler, but got {type(value).__name__}."
        )
    if value.scheduler is None:
        raise ValueError("The Dask Client that was passed as executor is not connected. Pass an open Client.")
    return Executor(value.scheduler.address, value.security, value.direct_to_workers is not False)
