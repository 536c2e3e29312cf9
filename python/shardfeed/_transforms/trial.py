"""Call the user's code in a process that is thrown away, so that it forgets the calls.

The process is no sandbox: what the code writes to a file that it opens, or to shared memory, stays. But it has none of
this process's connections and output files, and never runs its exit handlers. Like a worker, it ends with its parent.

On Linux it is a fork. A fork has none of the other threads, and a lock that was held when it began stays held. So the code
may wait forever there, and the parent gives up on a fork that is blocked or too slow.

The libraries of macOS aren't safe in a fork, so the portable path starts a new interpreter (spawning.py). If the code
can't get there, there is no process.
"""

from __future__ import annotations

import gc
import glob
import os
import pickle
import signal
import socket
import stat
import struct
import sys
import time
import warnings
import weakref
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from subprocess import Popen
from typing import Any, NoReturn

from .._base.system import is_linux
from .._workers import signals
from .._workers.lifeline import end_with
from . import spawning

_START = 120  # seconds for the imports of a spawned process
_PATIENCE = 20  # seconds for a call
_BLOCKED = 2  # seconds in which no thread of the fork has run
_GRACE = 1  # seconds for an interrupted call to release its locks

Function = Callable[[Any], object]


class TrialProcess:
    """A copy of this process that calls a function. It ends with this object."""

    def __init__(self, function: Function) -> None:
        self._pipe, theirs = map(_connection, socket.socketpair())
        watched, lifeline = Pipe(duplex=False)
        self._is_fork = is_linux()
        spawned = None
        if self._is_fork:
            self._pid = _fork(function, theirs, watched)
        else:
            with suppress(OSError, RuntimeError):
                spawned = spawning.spawn(_serve_spawned, [theirs.fileno(), watched.fileno()], function)
            self._pid = spawned.pid if spawned else None
        theirs.close()
        watched.close()
        self.close = weakref.finalize(self, _end, os.getpid(), self._pid, spawned, self._pipe, lifeline)
        if not self._is_fork and not self._has_started():
            self.close()

    def call(self, argument: object) -> Any:
        """Return the function's result, or None if the process has failed, now or earlier."""
        answer = None
        try:
            with suppress(EOFError, OSError):
                self._pipe.send_bytes(pickle.dumps(argument))
                answer = self._wait()
        finally:
            if answer is None:
                self._interrupt()
                self.close()
        return answer

    def _has_started(self) -> bool:
        """Wait for the empty message that a spawned process sends after its imports."""
        with suppress(EOFError, OSError):
            return self._pipe.poll(_START) and self._pipe.recv_bytes() == b""
        return False

    def _wait(self) -> Any:
        """Return the answer, or None if the process is blocked or too slow."""
        began = last_ran = time.monotonic()
        switches = None
        while not self._pipe.poll(_BLOCKED / 10):
            now, earlier, switches = time.monotonic(), switches, _switches(self._pid) if self._is_fork else None
            if switches is None or switches != earlier:
                last_ran = now
            if now - last_ran > _BLOCKED or now - began > _PATIENCE:
                return None
        return self._pipe.recv()

    def _interrupt(self) -> None:
        """Let a running call unwind. It may hold a lock of multiprocessing, which this process needs next."""
        if self._pid is not None and not self._pipe.closed and not self._pipe.poll():
            with suppress(OSError):
                os.kill(self._pid, signal.SIGINT)
            self._pipe.poll(_GRACE)


def _fork(function: Function, pipe: Connection, lifeline: Connection) -> int | None:
    """Serve in a fork, and return its id, or None if there is none."""
    pid = None
    with warnings.catch_warnings(), suppress(OSError, RuntimeError):
        warnings.simplefilter("ignore")  # of deadlocks, which _wait ends
        pid = os.fork()
    if pid == 0:
        _serve(partial(_leave_parent, function, pipe, lifeline), pipe, lifeline)
    return pid


def _connection(end: socket.socket) -> Connection:
    """Return a connection that doesn't wait forever to send: a fork may be blocked before it reads."""
    end.setblocking(True)
    end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, struct.pack("ll", _PATIENCE, 0))
    return Connection(end.detach())


def _switches(pid: int | None) -> list[bytes] | None:
    """Return how often each thread of a process has fallen asleep, or None if one is awake."""
    switches = []
    for path in glob.glob(f"/proc/{pid}/task/*/status"):
        with suppress(OSError), open(path, "rb") as status:  # the thread may have ended
            text = status.read()
            if b"\nState:\tS" not in text:
                return None
            switches.append(text.partition(b"\nvoluntary_ctxt_switches:")[2])
    return switches


def _end(parent: int, pid: int | None, spawned: Popen[bytes] | None, pipe: Connection, lifeline: Connection) -> None:
    if pid is not None and os.getpid() == parent:
        with suppress(OSError):  # it may have no group yet
            os.killpg(pid, signal.SIGKILL)
        with suppress(OSError):  # the program may reap all its children
            os.kill(pid, signal.SIGKILL)
            if spawned is None:
                os.waitpid(pid, 0)
        if spawned is not None:
            spawned.wait()
    pipe.close()
    lifeline.close()


def _serve(prepare: Callable[[], Function], pipe: Connection, lifeline: Connection) -> NoReturn:
    """Be the process of a TrialProcess. prepare returns its function."""
    try:
        gc.freeze()  # the parent's garbage has finalizers
        end_with(lifeline)
        signals.leave_to_loop()
        signal.signal(signal.SIGINT, signal.default_int_handler)
        os.environ["TOKENIZERS_PARALLELISM"] = "false"  # a fork lacks its threads
        function = prepare()
        while True:
            pipe.send_bytes(pickle.dumps(function(pipe.recv())))
    finally:
        os._exit(0)


def _serve_spawned(pipe_descriptor: int, lifeline_descriptor: int) -> NoReturn:
    pipe = Connection(pipe_descriptor)
    os.set_inheritable(pipe_descriptor, False)  # the parent learns of this process's end when it closes

    def prepare() -> Function:
        function: Function = spawning.receive()
        pipe.send_bytes(b"")
        return function

    _serve(prepare, pipe, Connection(lifeline_descriptor))


def _leave_parent(function: Function, pipe: Connection, lifeline: Connection) -> Function:
    """Prepare a fork, and return its function."""
    _replace_descriptors({pipe.fileno(), lifeline.fileno()})
    return function


def _replace_descriptors(kept: set[int]) -> None:
    """Give the files that are open for reading an offset of their own, and put /dev/null in place of all other descriptors.

    Otherwise the code would move the parent's place in a file, write the parent's buffers a second time, or talk on its connections.
    """
    import fcntl

    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in set(map(int, os.listdir("/proc/self/fd"))) - kept - {null}:
        try:
            mode = os.fstat(descriptor).st_mode
        except OSError:  # this was the directory listing's own descriptor, which is closed now
            continue
        if descriptor <= 2 or fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE == os.O_WRONLY:
            os.dup2(null, descriptor)
        elif stat.S_ISSOCK(mode) or stat.S_ISFIFO(mode):
            os.dup2(null, descriptor)
        elif stat.S_ISREG(mode):
            own = os.open(f"/proc/self/fd/{descriptor}", os.O_RDONLY)
            os.lseek(own, os.lseek(descriptor, 0, os.SEEK_CUR), os.SEEK_SET)
            os.dup2(own, descriptor)
            os.close(own)
    sys.stdin = open(null, closefd=False)  # a notebook's streams are no descriptors
    sys.stdout = sys.stderr = open(null, "w", closefd=False)
