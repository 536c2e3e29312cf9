"""Try the user's code in a fork that is thrown away, so that the calls leave no trace.

What the code keeps in memory ends with the fork. The fork also ends, without an answer, as soon as the code tries to
change a file, start a program or use a connection. Only shared memory, and files that native code opens, aren't covered.
"""

from __future__ import annotations

import gc
import os
import signal
import socket
import stat
import sys
import warnings
import weakref
from collections.abc import Callable
from contextlib import suppress
from multiprocessing import Pipe
from typing import Any, Generic, NoReturn, TypeVar

_Answer = TypeVar("_Answer")

_PATIENCE = 10  # seconds for a call. The code may wait for a thread, which a fork lacks.
# The audit events of Python that reach beyond the process.
_EFFECTS = frozenset({
    "os.chmod", "os.exec", "os.killpg", "os.link", "os.posix_spawn", "os.remove", "os.rename", "os.rmdir", "os.symlink", "os.system",
    "os.truncate", "socket.bind", "socket.connect", "socket.getaddrinfo", "socket.sendto", "sqlite3.connect", "subprocess.Popen",
})

_children: set[int] = set()  # of this process


class Trial(Generic[_Answer]):
    """A fork of this process that calls a function. It ends with this object."""

    def __init__(self, function: Callable[[Any], _Answer]) -> None:
        self._pipe, theirs = Pipe()
        pid = None
        with warnings.catch_warnings(), suppress(OSError, RuntimeError):  # without a fork, there is no answer
            warnings.simplefilter("ignore")  # of deadlocks, which _PATIENCE ends
            pid = os.fork()
        if pid == 0:
            _serve(function, theirs)
        theirs.close()
        if pid is not None:
            _children.add(pid)
        self.close = weakref.finalize(self, _end, os.getpid(), pid, self._pipe)

    def call(self, argument: Any) -> _Answer | None:
        """Return the function's result, or None if the fork has failed, now or earlier."""
        answer: _Answer | None = None
        try:
            with suppress(OSError, EOFError):
                self._pipe.send(argument)
                if self._pipe.poll(_PATIENCE):
                    answer = self._pipe.recv()
        finally:
            if answer is None:
                self.close()
        return answer


def try_once(function: Callable[[Any], _Answer], argument: Any) -> _Answer | None:
    """Return the result of one call in a new fork, or None."""
    trial = Trial(function)
    try:
        return trial.call(argument)
    finally:
        trial.close()


def end_at_errors() -> None:
    """Within a trial, end it at the errors that a fork causes, as on a GPU, even if the code catches them. This slows the code down."""

    def trace(frame: Any, event: str, argument: Any) -> Any:
        frame.f_trace_lines = False
        if event == "exception" and issubclass(argument[0], (RuntimeError, OSError)):
            os._exit(0)
        return trace

    sys.settrace(trace)


def _end(parent: int, pid: int | None, pipe: Any) -> None:
    pipe.close()
    if pid is None or os.getpid() != parent:
        return
    with suppress(OSError):  # the program may reap all its children
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)
    _children.discard(pid)


def _serve(function: Callable[[Any], Any], pipe: Any) -> NoReturn:
    try:
        gc.freeze()  # the parent's garbage has finalizers
        _reset_signals()
        _replace_descriptors(pipe.fileno())
        os.environ["TOKENIZERS_PARALLELISM"] = "false"  # its threads are gone
        sys.dont_write_bytecode = True
        sys.addaudithook(_refuse_effects)
        while True:
            argument = pipe.recv()
            signal.alarm(_PATIENCE)  # the parent may be killed meanwhile
            pipe.send(function(argument))
            signal.alarm(0)
    finally:
        os._exit(0)


def _reset_signals() -> None:
    """Leave the program's handlers to the program: one may save a checkpoint."""
    signal.set_wakeup_fd(-1)
    needed = signal.SIGALRM, signal.SIGIO
    for number in signal.valid_signals():
        if number in needed or callable(signal.getsignal(number)):
            signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, needed)


def _replace_descriptors(kept: int) -> None:
    """Discard output, give files an offset of their own, and make any use of a socket fatal."""
    import fcntl

    descriptors = [int(name) for name in os.listdir("/proc/self/fd")]
    null = os.open(os.devnull, os.O_RDWR)
    trap, alarm = (end.detach() for end in socket.socketpair())
    fcntl.fcntl(alarm, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(alarm, fcntl.F_SETFL, os.O_ASYNC)  # data from the other end raises SIGIO
    for descriptor in set(descriptors) - {kept, null, trap, alarm}:
        mode = os.fstat(descriptor).st_mode
        if descriptor <= 2 or fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE == os.O_WRONLY:
            os.dup2(null, descriptor)
        elif stat.S_ISSOCK(mode) or stat.S_ISFIFO(mode):
            os.dup2(trap, descriptor)
        elif stat.S_ISREG(mode):
            _reopen(descriptor, trap)
    sys.stdin = open(null, closefd=False)  # a notebook's streams are no descriptors
    sys.stdout = sys.stderr = open(null, "w", closefd=False)


def _reopen(descriptor: int, trap: int) -> None:
    """Open a file again, only for reading."""
    try:
        own = os.open(f"/proc/self/fd/{descriptor}", os.O_RDONLY)
        os.lseek(own, os.lseek(descriptor, 0, os.SEEK_CUR), os.SEEK_SET)
    except OSError:
        os.dup2(trap, descriptor)
    else:
        os.dup2(own, descriptor)
        os.close(own)


def _refuse_effects(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "open":
        path, _, flags = arguments
        is_effect = bool(flags & (os.O_ACCMODE | os.O_CREAT)) and path != os.devnull and not isinstance(path, int)
    elif event == "os.mkdir":
        is_effect = not os.path.isdir(arguments[0])
    elif event == "os.kill":
        is_effect = arguments[0] not in _children
    else:
        is_effect = event in _EFFECTS
    if is_effect:
        os._exit(0)  # the code might catch an exception, and return other rows
