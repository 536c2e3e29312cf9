"""The functions that Dask runs on its workers. They keep each loader's pickled Dataset and children between tasks.

A killed program cannot clean up, so everything here expires when it is idle. The relay then sends it again if needed.
"""

import functools
import os
import resource
import socket
import threading
import time
import uuid
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

import distributed

from .child import Builder, Child, ChildDied
from .messages import Job
from ..._running.release import RELEASE

IDLE_SECONDS = 60.0
_SWEEP_SECONDS = 1
_RETRIES = 2  # how often a batch is built again after its child has died


@dataclass
class _LoaderState:
    """The pickled Dataset and child processes that a Dask worker caches for one loader."""

    iteration: str = ""  # the Job.iteration whose chunks are all present, or ""
    hashes: list[str] = field(default_factory=list)  # the chunks' hashes, in order
    chunks: dict[str, bytes] = field(default_factory=dict)
    idle: list[Child] = field(default_factory=list)  # the most recently used child is last
    running: int = 0
    used_at: float = 0


_loaders: dict[str, _LoaderState] = {}
_lock = threading.Lock()


def identify() -> tuple[str, str, str]:
    """Return this Dask worker's RELEASE, host name and unique process ID.

    Clients that run other builds of shardfeed call this function first, so its name and result format must not change.
    """
    with _lock:
        return RELEASE, socket.gethostname(), _identity(os.getpid())


@functools.cache
def _identity(pid: int) -> str:
    return uuid.uuid4().hex


def store(job: Job, hashes: list[str], chunks: dict[str, bytes]) -> list[str]:
    """Cache chunks of a job's pickled Dataset on this Dask worker, and return the hashes of the chunks still missing.

    `hashes` lists all of the pickle's chunks in order. `chunks` contains any subset of them, keyed by hash.
    """
    with _lock:
        if not _loaders:
            _allow_more_open_files()
            threading.Thread(target=_cleanup_loop, name="shardfeed sweeper", daemon=True).start()
        for other in _loaders.values():  # earlier iterations and other ranks usually have most of the chunks
            chunks.update(other.chunks)
        missing = sorted(set(hashes) - chunks.keys())
        loader = _loaders.setdefault(job.loader, _LoaderState())
        loader.hashes = hashes
        loader.chunks = {digest: chunks[digest] for digest in hashes if digest in chunks}
        loader.iteration = "" if missing else job.iteration
        loader.used_at = time.monotonic()
    return missing


def _allow_more_open_files() -> None:
    """Raise the soft limit on open files, because each child process needs several file descriptors."""
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    with suppress(OSError, ValueError):  # macOS rejects an unlimited number
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))


def run(job: Job, method: Callable[..., object], task: bytes) -> object:
    """Run `method` on a pickled task in a child process. Return None if the job's Dataset must be uploaded first."""
    with _lock:
        loader = _loaders.get(job.loader)
        if loader is None or loader.iteration != job.iteration:
            return None
        chunks = [loader.chunks[digest] for digest in loader.hashes]
        idle_child = loader.idle.pop() if loader.idle else None
        loader.running += 1
    if idle_child is not None and not idle_child.can_serve(job):
        idle_child.close()
        idle_child = None

    def run_in(child: Child | None) -> object:
        child = child or Child(Builder(), _is_task_wanted)
        try:
            _load(child, job, chunks)
            answer = child.call(method, task)
        except BaseException:
            child.close()
            raise
        with _lock:
            child.used_at = time.monotonic()
            loader.idle.append(child)
        return answer

    try:
        for _ in range(_RETRIES):
            with suppress(ChildDied):
                return run_in(idle_child)
            idle_child = None
        return run_in(None)
    finally:
        with _lock:
            loader.running -= 1
            loader.used_at = time.monotonic()


def _load(child: Child, job: Job, chunks: list[bytes]) -> None:
    if child.job != job:
        for chunk in chunks:
            child.call(Builder.receive, chunk)
        child.call(Builder.load)
        child.job = job


def _is_task_wanted() -> bool:
    """Report whether the current Dask task is still needed. Callers poll this, since Dask cannot interrupt a task."""
    worker = distributed.get_worker()
    task = worker.state.tasks.get(worker.get_current_task())
    return task is not None and task.state != "cancelled"


def _cleanup_loop() -> None:
    """Periodically stop idle child processes and evict unused Datasets from the cache, until the cache is empty."""
    has_loaders = True
    while has_loaders:
        time.sleep(_SWEEP_SECONDS)
        with _lock:
            expired = _remove_unused_since(time.monotonic() - IDLE_SECONDS)
            has_loaders = bool(_loaders)
        for child in expired:
            child.close()


def _remove_unused_since(cutoff: float) -> list[Child]:
    expired = []
    for name, loader in list(_loaders.items()):
        while loader.idle and loader.idle[0].used_at < cutoff:
            expired.append(loader.idle.pop(0))
        if loader.used_at < cutoff and not loader.running:
            del _loaders[name]
    return expired
