"""Make workers ignore the signals from a terminal or job scheduler, so that the training process can handle them.

Slurm and systemd signal every process of a job, but the training loop may need more batches before it saves a
checkpoint. Workers are still killed when the training process exits (lifeline.py).
"""

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext

from ..._base.forks import after_fork

_SCHEDULER_SIGNALS = [
    getattr(signal, name) for name in ("SIGTERM", "SIGHUP", "SIGUSR1", "SIGUSR2") if hasattr(signal, name)
]


@contextmanager
def block_job_signals(method: str) -> Iterator[None]:
    """Block scheduler signals in this thread while it starts a worker with the given start method.

    The worker inherits the signal mask, which protects it until it calls ignore_job_signals. With forkserver,
    nothing is blocked, because the fork server would inherit the mask and pass it on to the program's other processes.
    """
    if method == "forkserver":
        yield
        return
    if method == "spawn":
        from multiprocessing import resource_tracker

        resource_tracker.ensure_running()  # start it now, because starting it unblocks SIGTERM
    before = signal.pthread_sigmask(signal.SIG_BLOCK, _SCHEDULER_SIGNALS)
    try:
        # Delay Ctrl-C only during a fork. Spawning a process can hang, so it must stay interruptible.
        with _defer_interrupt() if method == "fork" else nullcontext():
            yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


@contextmanager
def _defer_interrupt() -> Iterator[None]:
    """Delay Ctrl-C until this context exits, because Python ignores a KeyboardInterrupt raised in a fork hook."""
    handler = signal.getsignal(signal.SIGINT)
    # There is nothing to delay without a Python handler, or outside the main thread, where handlers never run.
    if not callable(handler) or threading.current_thread() is not threading.main_thread():
        yield
        return
    frames = []  # the interrupted stack frame of each Ctrl-C
    signal.signal(signal.SIGINT, lambda _, frame: frames.append(frame))
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, handler)
        if frames:
            handler(signal.SIGINT, frames.pop())


def ignore_job_signals() -> None:
    """Ignore Ctrl-C and job scheduler signals, such as SIGTERM, in this worker, replacing any inherited handlers."""
    signal.set_wakeup_fd(-1)  # otherwise the parent's asyncio event loop would receive this worker's signals
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    for number in _SCHEDULER_SIGNALS:
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, _do_nothing)  # unlike SIG_IGN, a handler isn't inherited by subprocesses
            signal.siginterrupt(number, False)  # restart any system call that the signal interrupts
    after_fork(_restore_default_handlers)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _SCHEDULER_SIGNALS)


def _do_nothing(*_: object) -> None:
    pass


def _restore_default_handlers() -> None:
    """Restore the default signal handlers in a process forked by user code, so that it can be terminated."""
    for number in _SCHEDULER_SIGNALS:
        if signal.getsignal(number) is _do_nothing:
            signal.signal(number, signal.SIG_DFL)
