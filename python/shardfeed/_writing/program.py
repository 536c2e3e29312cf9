"""Send rows to the Go program that writes shards."""

from __future__ import annotations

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
from .._workers.results import CALL_ROWS

BLOCK = CALL_ROWS  # rows that are converted together

_running: weakref.WeakSet[Program] = weakref.WeakSet()


class Overtaken(OSError):
    """Another attempt at the same part has stored its rows first."""


EXCEPTIONS: dict[str, type[Exception]] = {
    kind.__name__: kind for kind in (Overtaken, FileExistsError, PermissionError, ValueError)
}


class Conversation(ABC):
    """The exchange with Go's writing.Write: Python sends lines of JSON and blocks, and Go answers with lines of JSON.

    Use it in a with block. Leaving the block ends the exchange, and raises Go's error if there is one.
    """

    input: IO[bytes]
    answers: IO[bytes]

    def __init__(self) -> None:
        self._told = False  # whether the message that Go is waiting was printed

    def line(self, value: object) -> None:
        """Send a line of JSON."""
        self.input.write(json.dumps(value).encode() + b"\n")
        self.input.flush()

    def send_held(self, number: int) -> None:
        """Send the number of a block that the Go process has already."""
        raise NotImplementedError

    def answer(self) -> Any:
        """Wait for the next line of JSON. Return None if Go ends instead."""
        while True:
            answer = self._next_answer()
            if answer is None or "waiting" not in answer:
                return answer
            if not self._told:
                self._told = True
                print(
                    f"shardfeed.write: waiting because {answer['waiting'].partition('; wait ')[0]}",
                    file=sys.stderr,
                    flush=True,
                )
            self.line({})

    def _next_answer(self) -> Any:
        return json.loads(self.answers.readline() or "null")

    def expect(self) -> Any:
        """Return the next answer.

        If Go has exited, raise BrokenPipeError, which the with block replaces with Go's own error.
        """
        answer = self.answer()
        if answer is None:
            raise BrokenPipeError
        return answer

    def __enter__(self) -> Conversation:
        return self

    @abstractmethod
    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None: ...


class Program(Conversation):
    """A Go process that writes the shards. The comment of Go's writing.Write describes its input.

    If the input ends early, the process removes its files, unless the write keeps its progress.

    was_reached says that this machine has reached the object store before. Even the first request then waits for an
    outage to end. Otherwise it fails soon, since the address may be wrong.
    """

    def __init__(self, path: str, rows_per_shard: int = 0, action: str = "write", was_reached: bool = False) -> None:
        super().__init__()
        warnings = _copy_of_stderr() if "://" in path else ()  # Go warns of the store's outages there
        flags = [
            f"--action={action}",
            f"--rows={rows_per_shard}",
            f"--reached={was_reached}",
            *(f"--warnings={copy}" for copy in warnings),
        ]
        try:
            with starting_child:
                self.process = subprocess.Popen(
                    [_command.path(), "write", *flags, "--", path],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=subprocess.PIPE,
                    pass_fds=warnings,
                    start_new_session=True,  # Ctrl-C interrupts Python alone
                )
        finally:
            for copy in warnings:
                os.close(copy)
        assert self.process.stdin and self.process.stdout and self.process.stderr
        self.input, self.answers, self.errors = self.process.stdin, self.process.stdout, self.process.stderr
        _running.add(self)
        if is_linux():
            import fcntl

            with suppress(OSError):  # with room for several blocks, the processes take turns less often
                fcntl.fcntl(self.input, 1031, 1 << 20)  # F_SETPIPE_SZ, which Python 3.9 doesn't name

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            self.input.close()
        except BrokenPipeError:
            pass  # the process has ended, and its error is read below
        try:
            message = self.errors.read().decode(errors="replace").strip()
        except KeyboardInterrupt:  # the program may have all its input, and would finish the folder
            self.process.kill()
            self.errors.read()
            self.process.wait()
            raise
        finally:
            self.errors.close()
            self.answers.close()
        if self.process.wait() != 0 and (kind is None or issubclass(kind, BrokenPipeError)):
            if self.process.returncode == 2 and message.startswith("shardfeed: "):  # it refuses the data
                raise ValueError(message.splitlines()[0].removeprefix("shardfeed: ")) from None
            name, _newline, rest = message.partition("\n")
            if name in EXCEPTIONS:
                raise EXCEPTIONS[name](rest.removeprefix("shardfeed: ")) from None
            raise OSError(
                message or f"The subprocess that writes the shards exited with status {self.process.returncode}."
            ) from None


def _copy_of_stderr() -> tuple[int, ...]:
    """Return a tuple with a duplicate of the stderr descriptor for a child process, or () if that is impossible."""
    if is_unix() and sys.__stderr__ is not None:
        import fcntl

        with suppress(OSError):
            return (fcntl.fcntl(2, fcntl.F_DUPFD_CLOEXEC, 3),)  # the child has pipes at 0 to 2
    return ()


@after_fork
def _after_fork() -> None:
    """Drop the forked child's copy of each program's input pipe, which would keep the program from seeing EOF."""
    for program in _running:
        if not program.input.closed:
            with open(os.devnull, "wb") as null:
                os.dup2(null.fileno(), program.input.fileno(), inheritable=False)
