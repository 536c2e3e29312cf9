"""Leave the signals of a terminal or a scheduler to the loop, which may need more batches before it saves.

Slurm and systemd signal each process of a job. Workers survive that. If the loop's process ends, its lifeline kills them.
"""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext

_OF_SCHEDULERS = [
    getattr(signal, name) for name in ("SIGTERM", "SIGHUP", "SIGUSR1", "SIGUSR2") if hasattr(signal, name)
]


@contextmanager
def held_back(method: str) -> Iterator[None]:
    """Block the signals in this thread while it starts a worker by a method. The worker inherits that, until it calls leave_to_loop."""
    if method == "forkserver":  # the server would pass the mask on to the program's other processes
        yield
        return
    if method == "spawn":
        from multiprocessing import resource_tracker

        resource_tracker.ensure_running()  # its start unblocks SIGTERM
    before = signal.pthread_sigmask(signal.SIG_BLOCK, _OF_SCHEDULERS)
    try:
        with _deferring_interrupt() if method == "fork" else nullcontext():  # a spawn may block
            yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


@contextmanager
def _deferring_interrupt() -> Iterator[None]:
    """Handle Ctrl-C after this context. Python ignores a KeyboardInterrupt that is raised in a hook of fork."""
    handler = signal.getsignal(signal.SIGINT)
    if not callable(handler) or threading.current_thread() is not threading.main_thread():
        yield
        return
    frames = []
    signal.signal(signal.SIGINT, lambda _, frame: frames.append(frame))
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, handler)
        if frames:
            handler(signal.SIGINT, frames.pop())


def leave_to_loop() -> None:
    """Make the signals do nothing in this worker. A fork has inherited the loop's handlers."""
    signal.set_wakeup_fd(-1)  # or the loop's asyncio would get the signal again
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    for number in _OF_SCHEDULERS:
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, _do_nothing)  # the programs that the user's code starts would inherit SIG_IGN
            signal.siginterrupt(number, False)
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=_restore)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _OF_SCHEDULERS)


def _do_nothing(*_: object) -> None:
    pass


def _restore() -> None:
    """Let the user's code terminate its own forks."""
    for number in _OF_SCHEDULERS:
        if signal.getsignal(number) is _do_nothing:
            signal.signal(number, signal.SIG_DFL)
