"""The functions that Dask runs on its workers. They keep each loader's pickled Dataset and children between tasks.

A killed program cannot clean up, so everything here expires when it is idle. The relay then sends it again if needed.
"""

from __future__ import annotations

import functools
import os
import socket
import threading
import time
import uuid
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

import distributed

from .child import Builder, Child, ChildDied
from .comparison import RELEASE
from .messages import Job

IDLE_SECONDS = 60.0
_SWEEP_SECONDS = 1
_RETRIES = 2  # how often a batch is built again after its child has died


@dataclass
class _Guest:
    """What a Dask worker keeps for one loader."""

    iteration: str = ""  # the Job.iteration whose pieces are all present, or ""
    names: list[str] = field(default_factory=list)  # the order of the pieces
    pieces: dict[str, bytes] = field(default_factory=dict)
    idle: list[Child] = field(default_factory=list)  # the most recently used child is last
    running: int = 0
    used_at: float = 0


_guests: dict[str, _Guest] = {}
_lock = threading.Lock()


def identify() -> tuple[str, str, str]:
    """Return this process's release, host name and identity. Other releases call this, so it must not change."""
    with _lock:
        return RELEASE, socket.gethostname(), _identity(os.getpid())


@functools.cache
def _identity(pid: int) -> str:
    return uuid.uuid4().hex


def store(job: Job, names: list[str], pieces: dict[str, bytes]) -> list[str]:
    """Keep some pieces of the Code that consists of `names`, and return the names of those that are still missing."""
    with _lock:
        if not _guests:
            threading.Thread(target=_sweep, name="shardfeed sweeper", daemon=True).start()
        for other in _guests.values():  # earlier iterations and other ranks usually have most of the pieces
            pieces.update(other.pieces)
        missing = sorted(set(names) - pieces.keys())
        guest = _guests.setdefault(job.loader, _Guest())
        guest.names = names
        guest.pieces = {name: pieces[name] for name in names if name in pieces}
        guest.iteration = "" if missing else job.iteration
        guest.used_at = time.monotonic()
    return missing


def run(job: Job, method: Callable[..., object], task: bytes) -> object:
    """Call a method of Builder in a child that has the job's Dataset. Return None if that has to be stored first."""
    with _lock:
        guest = _guests.get(job.loader)
        if guest is None or guest.iteration != job.iteration:
            return None
        pieces = [guest.pieces[name] for name in guest.names]
        idle_child = guest.idle.pop() if guest.idle else None
        guest.running += 1

    def run_in(child: Child | None) -> object:
        child = child or Child(Builder(), _is_task_wanted)
        try:
            _load(child, job, pieces)
            answer = child.call(method, task)
        except BaseException:
            child.close()
            raise
        with _lock:
            child.used_at = time.monotonic()
            guest.idle.append(child)
        return answer

    try:
        for _ in range(_RETRIES):
            with suppress(ChildDied):
                return run_in(idle_child)
            idle_child = None
        return run_in(None)
    finally:
        with _lock:
            guest.running -= 1
            guest.used_at = time.monotonic()


def _load(child: Child, job: Job, pieces: list[bytes]) -> None:
    if child.iteration != job.iteration:
        for piece in pieces:
            child.call(Builder.receive, piece)
        child.call(Builder.load)
        child.iteration = job.iteration


def _is_task_wanted() -> bool:
    """Report whether a client still waits for this thread's task. Dask itself cannot interrupt a task that hangs."""
    worker = distributed.get_worker()
    task = worker.state.tasks.get(worker.get_current_task())
    return task is not None and task.state != "cancelled"


def _sweep() -> None:
    """Drop idle children and guests, until no guest is left."""
    has_guests = True
    while has_guests:
        time.sleep(_SWEEP_SECONDS)
        with _lock:
            expired = _remove_unused_since(time.monotonic() - IDLE_SECONDS)
            has_guests = bool(_guests)
        for child in expired:
            child.close()


def _remove_unused_since(moment: float) -> list[Child]:
    expired = []
    for name, guest in list(_guests.items()):
        while guest.idle and guest.idle[0].used_at < moment:
            expired.append(guest.idle.pop(0))
        if guest.used_at < moment and not guest.running:
            del _guests[name]
    return expired
