"""Call the user's code in a throwaway process, so that the calls don't change its state in this process.

The process is not a sandbox: writes to shared memory, or to files that the code opens, persist. However, it has none of
this process's connections and output files, and never runs exit handlers. Like a worker, it is killed when its parent
exits, by means of a pipe called the lifeline.

On Linux, the process is forked. A fork inherits locks but not the threads that hold them, so the code may deadlock.
The parent therefore gives up on a fork that is blocked or too slow.

macOS's libraries aren't fork-safe, so other systems start a new interpreter instead (spawning.py). If the code can't be
sent there, no process is started, and every call reports a failure.
"""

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
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from subprocess import Popen
from typing import Any, NoReturn

from ..._base.system import is_linux
from ..._workers.processes import signals
from ..._workers.processes.lifeline import die_with_parent
from . import spawning

_START_SECONDS = 120  # the time limit for a spawned process's imports
_CALL_SECONDS = 20  # the time limit for one call
_BLOCKED_SECONDS = 2  # a fork counts as deadlocked if none of its threads runs for this long
_GRACE_SECONDS = 1  # how long an interrupted call gets to release its locks

Function = Callable[[Any], object]


class TrialProcess:
    """A copy of this process that calls a function on request. It is killed on close() or garbage collection."""

    def __init__(self, function: Function) -> None:
        self._pipe, child_pipe = map(_make_connection, socket.socketpair())
        child_lifeline, lifeline = Pipe(duplex=False)
        self._is_fork = is_linux()
        spawned = None  # the Popen object, if the process is spawned rather than forked
        if self._is_fork:
            self._pid = _fork(function, child_pipe, child_lifeline)
        else:
            with suppress(OSError, RuntimeError):
                spawned = spawning.spawn(_serve_spawned, [child_pipe.fileno(), child_lifeline.fileno()], function)
            self._pid = spawned.pid if spawned else None
        child_pipe.close()
        child_lifeline.close()
        self.close = weakref.finalize(self, _kill_and_close, os.getpid(), self._pid, spawned, self._pipe, lifeline)
        if not self._is_fork and not self._wait_for_start():
            self.close()

    def call(self, argument: object) -> Any:
        """Call the function on `argument` in the child process. Return its result, or None if the child has failed."""
        answer = None
        try:
            with suppress(EOFError, OSError):
                self._pipe.send_bytes(pickle.dumps(argument))
                answer = self._wait_for_result()
        finally:
            if answer is None:
                self._interrupt()
                self.close()
        return answer

    def _wait_for_start(self) -> bool:
        """Wait for the spawned child to finish its imports. Return False if it exits or times out."""
        with suppress(EOFError, OSError):
            return self._pipe.poll(_START_SECONDS) and self._pipe.recv_bytes() == b""
        return False

    def _wait_for_result(self) -> Any:
        """Wait for the child process to send its result. Return None if the child deadlocks or times out.

        Only a forked child can deadlock on an inherited lock. It is considered deadlocked if all its threads are
        asleep, and their context switch counts have stopped changing.
        """
        began = last_ran = time.monotonic()
        previous_counts = None
        while not self._pipe.poll(_BLOCKED_SECONDS / 10):
            now = time.monotonic()
            if self._is_fork:
                counts = _switch_counts_if_asleep(self._pid)
                is_awake = counts is None
                if is_awake or counts != previous_counts:  # the counts change whenever a thread wakes and sleeps again
                    last_ran = now
                previous_counts = counts
            is_blocked = self._is_fork and now - last_ran > _BLOCKED_SECONDS
            if is_blocked or now - began > _CALL_SECONDS:
                return None
        return self._pipe.recv()

    def _interrupt(self) -> None:
        """Send SIGINT to the child if it is still busy, so that it releases any locks shared with this process."""
        if self._pid is None or self._pipe.closed:  # the process never started, or close() has ended it
            return
        if not self._pipe.poll():  # the process has neither answered nor exited
            with suppress(OSError):
                os.kill(self._pid, signal.SIGINT)
            self._pipe.poll(_GRACE_SECONDS)


def _fork(function: Function, pipe: Connection, lifeline: Connection) -> int | None:
    """Fork a child that calls `function` for each request on `pipe`. Return its pid, or None if the fork fails.

    The child exits when the parent's end of the `lifeline` pipe closes.
    """
    pid = None
    with warnings.catch_warnings(), suppress(OSError, RuntimeError):
        warnings.simplefilter("ignore")  # Python warns that a fork may deadlock, but TrialProcess detects that
        pid = os.fork()
    is_child = pid == 0
    if not is_child:
        return pid

    def prepare() -> Function:
        _isolate_descriptors(keep={pipe.fileno(), lifeline.fileno()})
        return function

    _serve(prepare, pipe, lifeline)  # runs in the child, and never returns


def _make_connection(sock: socket.socket) -> Connection:
    """Wrap `sock` in a Connection with a send timeout, because a forked child may deadlock before it reads anything."""
    sock.setblocking(True)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, struct.pack("ll", _CALL_SECONDS, 0))
    return Connection(sock.detach())


def _switch_counts_if_asleep(pid: int | None) -> list[bytes] | None:
    """Return the context switch counts of a process's threads, or None if any thread isn't sleeping."""
    switches = []
    for path in glob.glob(f"/proc/{pid}/task/*/status"):
        with suppress(OSError), open(path, "rb") as status:  # the thread may have ended
            text = status.read()
            if b"\nState:\tS" not in text:
                return None
            switches.append(text.partition(b"\nvoluntary_ctxt_switches:")[2])
    return switches


def _kill_and_close(
    parent_pid: int, pid: int | None, spawned: Popen[bytes] | None, pipe: Connection, lifeline: Connection
) -> None:
    """Kill child process `pid` and its process group, and close both pipes to it.

    If this finalizer runs in a fork of `parent_pid`, which doesn't own the child, it only closes the pipes.
    """
    if pid is not None and os.getpid() == parent_pid:
        with suppress(OSError):  # the trial process may not have created its process group yet
            os.killpg(pid, signal.SIGKILL)
        with suppress(OSError):  # the user's program may have reaped the process already
            os.kill(pid, signal.SIGKILL)
            if spawned is None:  # the process is a fork
                os.waitpid(pid, 0)
        if spawned is not None:
            spawned.wait()
    pipe.close()
    lifeline.close()


def _serve(prepare: Callable[[], Function], pipe: Connection, lifeline: Connection) -> NoReturn:
    """Run the child process's main loop, which answers each request on `pipe` with the function from prepare().

    The process exits on any error, or when the parent's end of the `lifeline` pipe closes.
    """
    try:
        gc.freeze()  # keeps the finalizers of the parent's garbage from running here
        die_with_parent(lifeline)  # also makes this process the leader of a new process group
        # Ignore signals as a worker does, except for the SIGINT that TrialProcess._interrupt sends.
        signals.ignore_job_signals()
        signal.signal(signal.SIGINT, signal.default_int_handler)
        os.environ["TOKENIZERS_PARALLELISM"] = "false"  # a fork doesn't have the tokenizer's thread pool
        function = prepare()
        while True:
            pipe.send_bytes(pickle.dumps(function(pipe.recv())))
    finally:
        os._exit(0)


def _serve_spawned(pipe_descriptor: int, lifeline_descriptor: int) -> NoReturn:
    """Run a spawned child process: unpickle the user's function, signal readiness, and then serve requests."""
    pipe = Connection(pipe_descriptor)
    os.set_inheritable(pipe_descriptor, False)  # the parent detects this process's exit by the pipe closing

    def prepare() -> Function:
        function: Function = spawning.receive()
        pipe.send_bytes(b"")
        return function

    _serve(prepare, pipe, Connection(lifeline_descriptor))


def _isolate_descriptors(keep: set[int]) -> None:
    """Detach a forked child from its parent's open files, except for the file descriptors in `keep`.

    Readable files are reopened with independent offsets. Outputs, pipes and sockets are redirected to /dev/null.
    Otherwise user code could move the parent's file offsets, flush its buffers twice, or use its connections.
    """
    import fcntl

    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in set(map(int, os.listdir("/proc/self/fd"))) - keep - {null}:
        try:
            mode = os.fstat(descriptor).st_mode
        except OSError:  # this was the directory listing's own descriptor, which is closed now
            continue
        is_standard_stream = descriptor <= 2
        if is_standard_stream or fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE == os.O_WRONLY:
            os.dup2(null, descriptor)
        elif stat.S_ISSOCK(mode) or stat.S_ISFIFO(mode):
            os.dup2(null, descriptor)
        elif stat.S_ISREG(mode):
            reopened = os.open(f"/proc/self/fd/{descriptor}", os.O_RDONLY)
            offset = os.lseek(descriptor, 0, os.SEEK_CUR)
            os.lseek(reopened, offset, os.SEEK_SET)
            os.dup2(reopened, descriptor)
            os.close(reopened)
    # Replace Python's streams too, because in a notebook they don't use descriptors 0 to 2.
    sys.stdin = open(null, closefd=False)
    sys.stdout = sys.stderr = open(null, "w", closefd=False)
