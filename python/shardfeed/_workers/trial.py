"""Try the user's code in a fork that is thrown away, so that the calls leave no trace.

What the code keeps in memory ends with the fork. The fork also ends, without an answer, as soon as the code tries to
change a file or shared memory, start a process or use a connection. Only files that native code opens aren't covered.

A fork has none of the other threads, and a lock that was held when it began stays held. So the code may wait for ever
in a fork, and the parent ends one that has slept for a second.
"""

from __future__ import annotations

import ctypes
import gc
import mmap
import os
import pickle
import signal
import socket
import stat
import struct
import sys
import warnings
import weakref
from collections.abc import Callable
from contextlib import suppress
from multiprocessing.connection import Connection
from types import FrameType
from typing import Any, Generic, NoReturn, TypeVar

_Answer = TypeVar("_Answer")

_PATIENCE = 10  # seconds for a call
_INTERVAL = 0.05  # seconds between looks at a fork
_MOST_ASLEEP = 20  # looks in a row
_MAP_FIXED = 0x10
# The audit events of Python that reach beyond the process.
_EFFECTS = frozenset({
    "os.chmod", "os.exec", "os.killpg", "os.link", "os.posix_spawn", "os.remove", "os.rename", "os.rmdir", "os.symlink", "os.system",
    "os.truncate", "socket.bind", "socket.connect", "socket.getaddrinfo", "socket.sendto", "sqlite3.connect", "subprocess.Popen",
})

_children: set[int] = set()  # of this process
_to_parent: Connection | None = None  # if this process is a trial


class Trial(Generic[_Answer]):
    """A fork of this process that calls a function. It ends with this object."""

    def __init__(self, function: Callable[[Any], _Answer]) -> None:
        self.has_timed_out = False
        self._pipe, theirs = map(_connection, socket.socketpair())
        pid = None
        with warnings.catch_warnings(), suppress(OSError, RuntimeError):  # without a fork, there is no answer
            warnings.simplefilter("ignore")  # of deadlocks, which _wait ends
            pid = os.fork()
        if pid == 0:
            _serve(function, theirs)
        theirs.close()
        if pid is not None:
            _children.add(pid)
        self._pid = pid
        self.close = weakref.finalize(self, _end, os.getpid(), pid, self._pipe)

    def call(self, argument: object) -> _Answer | None:
        """Return the function's result, or None if the fork has failed, now or earlier."""
        answer: _Answer | None = None
        try:
            with suppress(Exception):  # also if the argument can't be pickled
                self._pipe.send_bytes(pickle.dumps(argument))  # send would move tensors to shared memory
                answer = self._wait()
        finally:
            if answer is None:
                self.close()
        return answer

    def _wait(self) -> _Answer | None:
        """Return the answer, or None if the fork is blocked or too slow."""
        asleep = 0
        for _ in range(round(_PATIENCE / _INTERVAL)):
            if not self._pipe.poll(_INTERVAL):
                asleep = asleep + 1 if _is_asleep(self._pid) else 0
            elif message := self._pipe.recv_bytes():
                answer: _Answer = pickle.loads(message)
                return answer
            else:
                asleep = 0
            if asleep == _MOST_ASLEEP:
                break
            if _to_parent is not None:
                _to_parent.send_bytes(b"")  # this process sleeps too, and isn't blocked
        self.has_timed_out = True
        return None


def try_once(function: Callable[[Any], _Answer], argument: object) -> _Answer | None:
    """Return the result of one call in a new fork, or None."""
    trial = Trial(function)
    try:
        return trial.call(argument)
    finally:
        trial.close()


def end_at_errors() -> None:
    """Within a trial, end it at the errors that a fork causes, as on a GPU, even if the code catches them. This slows the code down."""

    def trace(frame: FrameType, event: str, argument: Any) -> Any:
        frame.f_trace_lines = False
        if event == "exception" and issubclass(argument[0], (RuntimeError, OSError)):
            os._exit(0)
        return trace

    sys.settrace(trace)


def _connection(end: socket.socket) -> Connection:
    """Return a connection that doesn't wait for ever to send: a fork may be blocked before it reads."""
    end.setblocking(True)
    end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, struct.pack("ll", _PATIENCE, 0))
    return Connection(end.detach())


def _is_asleep(pid: int | None) -> bool:
    with open(f"/proc/{pid}/stat", "rb") as status:
        return status.read().rpartition(b")")[2].split()[0] == b"S"


def _end(parent: int, pid: int | None, pipe: Connection) -> None:
    pipe.close()
    if pid is None or os.getpid() != parent:
        return
    with suppress(OSError):  # the program may reap all its children
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)
    _children.discard(pid)


def _serve(function: Callable[[Any], object], pipe: Connection) -> NoReturn:
    global _to_parent
    try:
        _to_parent = pipe
        gc.freeze()  # the parent's garbage has finalizers
        _reset_signals()
        _protect_shared_memory()
        _replace_descriptors(pipe.fileno())
        os.environ["TOKENIZERS_PARALLELISM"] = "false"  # its threads are gone
        sys.dont_write_bytecode = True
        sys.addaudithook(_refuse_effects)
        while True:
            argument = pipe.recv()
            signal.alarm(2 * _PATIENCE)  # the parent may be killed meanwhile
            pipe.send_bytes(pickle.dumps(function(argument)))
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


def _protect_shared_memory() -> None:
    """Make any write to shared memory fatal. The locks of multiprocessing get private copies, since even a progress bar takes one."""
    import _posixshmem  # type: ignore[import-not-found]

    _posixshmem.shm_open = lambda *_, **__: os._exit(0)  # it has no audit event
    libc = ctypes.CDLL(None)
    for number in signal.SIGSEGV, signal.SIGBUS, signal.SIGABRT:
        libc.signal(number, libc._exit)  # without a core dump
    with open("/proc/self/maps", "rb") as maps:
        shared = [line for line in maps if line.split()[1] in (b"rw-s", b"rwxs", b"-w-s")]
    for line in shared:
        start, end = (int(address, 16) for address in line.split()[0].split(b"-"))
        span = ctypes.c_void_p(start), ctypes.c_size_t(end - start)
        if libc.mprotect(*span, mmap.PROT_READ) != 0:
            os._exit(0)
        if b"/shm/sem." in line:
            lock = ctypes.string_at(start, end - start)
            libc.mmap(*span, mmap.PROT_READ | mmap.PROT_WRITE, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | _MAP_FIXED, -1, ctypes.c_long(0))
            ctypes.memmove(start, lock, len(lock))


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
    elif event == "os.fork":
        is_effect = sys._getframe(1).f_globals is not globals()  # a trial may start trials
    elif event == "os.kill":
        is_effect = arguments[0] not in _children
    else:
        is_effect = event in _EFFECTS
    if is_effect:
        os._exit(0)  # the code might catch an exception, and return other rows
