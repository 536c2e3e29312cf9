"""Communicate with the Go process that writes the shards."""

import json
import os
import subprocess
import sys
import weakref
from abc import ABC, abstractmethod
from contextlib import suppress
from typing import IO, Any

from .. import _command
from .._base.forks import after_fork, starting_child
from .._base.system import is_linux, is_unix
from .._workers.outputs.results import CALL_ROWS

BLOCK_ROWS = CALL_ROWS  # default number of rows encoded together

_running: weakref.WeakSet[SubprocessSession] = weakref.WeakSet()


class Overtaken(OSError):
    """Raised when a concurrent attempt to write the same part has stored its rows first."""


class FilesKept(OSError):
    """Raised when the written files cannot be moved into place, and are left for the user to copy."""


EXCEPTIONS: dict[str, type[Exception]] = {
    kind.__name__: kind for kind in (Overtaken, FilesKept, FileExistsError, PermissionError, ValueError)
}


class WriterSession(ABC):
    """A session with the Go shard writer: Python sends JSON lines and data blocks, and Go replies in JSON.

    Use it as a context manager. On exit, the session ends, and any error from the Go process is raised.
    """

    input: IO[bytes]
    replies: IO[bytes]

    def __init__(self) -> None:
        self._has_reported_wait = False  # whether the "waiting because ..." message was printed

    def send_json(self, value: object) -> None:
        """Send a line of JSON."""
        self.send_line(json.dumps(value))

    def send_line(self, text: str) -> None:
        """Send a line of JSON that is already encoded."""
        self.input.write(text.encode() + b"\n")
        self.input.flush()

    def send_block_id(self, block_id: int) -> None:
        """Tell the Go process to write a block that it has already received, identified by `block_id`."""
        raise NotImplementedError

    def reply(self) -> Any:
        """Wait for the next JSON reply from the Go process. Return None if the session ends first."""
        while True:
            reply = self._next_reply()
            if reply is None or "waiting" not in reply:
                return reply
            if not self._has_reported_wait:
                self._has_reported_wait = True
                print(
                    f"shardfeed.write: waiting because {reply['waiting'].partition('; wait ')[0]}",
                    file=sys.stderr,
                    flush=True,
                )
            self.send_json({})

    def _next_reply(self) -> Any:
        return json.loads(self.replies.readline() or "null")

    def expect_reply(self) -> Any:
        """Wait for the next JSON reply from the Go process, and raise BrokenPipeError if there is none.

        __exit__ replaces that exception with the error that the Go process reported.
        """
        reply = self.reply()
        if reply is None:
            raise BrokenPipeError
        return reply

    def __enter__(self) -> WriterSession:
        return self

    @abstractmethod
    def __exit__(self, exc_type: type[BaseException] | None, *_: object) -> None: ...


class SubprocessSession(WriterSession):
    """A WriterSession that starts a new Go process. The Go function writing.Write documents the protocol.

    If its input ends early, the process deletes its output, unless the write saves progress for resuming.

    Set `has_connected` if this machine has already connected to the object store. Even the first request then
    waits out an outage. Otherwise it fails quickly, because the address may be wrong.
    """

    def __init__(self, path: str, rows_per_shard: int = 0, action: str = "write", has_connected: bool = False) -> None:
        super().__init__()
        warning_fds = _dup_stderr() if "://" in path else ()  # for warnings about object store outages
        flags = [
            f"--action={action}",
            f"--rows={rows_per_shard}",
            f"--reached={has_connected}",
            *(f"--warnings={fd}" for fd in warning_fds),
        ]
        try:
            with starting_child:
                self.process = subprocess.Popen(
                    [_command.path(), "write", *flags, "--", path],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=subprocess.PIPE,
                    pass_fds=warning_fds,
                    start_new_session=True,  # so that Ctrl-C only interrupts Python
                )
        finally:
            for fd in warning_fds:
                os.close(fd)
        assert self.process.stdin and self.process.stdout and self.process.stderr
        self.input, self.replies, self.errors = self.process.stdin, self.process.stdout, self.process.stderr
        _running.add(self)
        if is_linux():
            import fcntl

            with suppress(OSError):  # a pipe that buffers several blocks reduces context switches
                fcntl.fcntl(self.input, fcntl.F_SETPIPE_SZ, 1 << 20)

    def __exit__(self, exc_type: type[BaseException] | None, *_: object) -> None:
        with suppress(BrokenPipeError):  # the process has exited; its error is read below
            self.input.close()
        try:
            message = self.errors.read().decode(errors="replace").strip()
        except KeyboardInterrupt:  # if the process already has all its input, it would complete the write
            self.process.kill()
            self.errors.read()
            self.process.wait()
            raise
        finally:
            self.errors.close()
            self.replies.close()
        if self.process.wait() != 0 and (exc_type is None or issubclass(exc_type, BrokenPipeError)):
            if self.process.returncode == 2 and message.startswith("shardfeed: "):  # the data is invalid
                raise ValueError(message.splitlines()[0].removeprefix("shardfeed: ")) from None
            name, _newline, rest = message.partition("\n")
            if name in EXCEPTIONS:
                raise EXCEPTIONS[name](rest.removeprefix("shardfeed: ")) from None
            raise OSError(
                message or f"The subprocess that writes the shards exited with status {self.process.returncode}."
            ) from None


def _dup_stderr() -> tuple[int, ...]:
    """Duplicate the stderr file descriptor for a child process. Return (fd,), or () if that fails."""
    if is_unix() and sys.__stderr__ is not None:
        import fcntl

        with suppress(OSError):
            return (fcntl.fcntl(2, fcntl.F_DUPFD_CLOEXEC, 3),)  # descriptors 0 to 2 are pipes in the child
    return ()


@after_fork
def _after_fork() -> None:
    """Close a forked child's copies of the Go writers' stdin pipes, so that the writers still see EOF."""
    for session in _running:
        if not session.input.closed:
            with open(os.devnull, "wb") as null:
                os.dup2(null.fileno(), session.input.fileno(), inheritable=False)
