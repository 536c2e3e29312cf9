"""Send rows to the Go program that writes shards."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from contextlib import suppress
from typing import Any

from .. import _command

BLOCK = 64  # rows that are converted together
NO_ROWS = "the data has no rows: there is nothing to write"


def check_path(path: str) -> None:
    """Raise ValueError if the path is a URL. The Go program decides that."""
    if ":" not in path:
        return
    answer = subprocess.run([_command.path(), "write", "--check", "--", path], capture_output=True, errors="replace", check=False)
    if answer.returncode != 0:
        raise ValueError(answer.stderr.partition("\n")[0].removeprefix("shardfeed: "))


class _Program:
    """The Go program that writes the shards. cmd/shardfeed/write.go describes its input.

    If its input ends early, it removes what it has written, unless it runs a job.
    """

    def __init__(self, path: str | os.PathLike[str], rows_per_shard: int) -> None:
        self.process = subprocess.Popen(
            [_command.path(), "write", os.path.abspath(path), f"--rows={rows_per_shard}"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,  # Ctrl-C interrupts Python alone
        )
        assert self.process.stdin and self.process.stdout and self.process.stderr
        self.input, self.answers, self.errors = self.process.stdin, self.process.stdout, self.process.stderr
        if sys.platform == "linux":
            import fcntl

            with suppress(OSError):  # with room for several blocks, the processes take turns less often
                fcntl.fcntl(self.input, 1031, 1 << 20)  # F_SETPIPE_SZ, which Python 3.9 doesn't name

    def line(self, value: dict[str, Any]) -> None:
        self.input.write(json.dumps(value).encode() + b"\n")

    def ask(self, value: dict[str, Any]) -> Any:
        self.line(value)
        self.input.flush()
        answer = self.answers.readline()
        if not answer:
            raise BrokenPipeError  # the program says why
        return json.loads(answer)

    def end(self) -> None:
        self.line({"rows": 0})
        self.input.flush()

    def __enter__(self) -> _Program:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            self.input.close()
        except BrokenPipeError:
            pass  # the program says why
        try:
            message = self.errors.read().decode(errors="replace").strip()
        except KeyboardInterrupt:  # the program may have all its input, and would finish the folder
            self.process.terminate()
            self.errors.read()
            self.process.wait()
            raise
        finally:
            self.errors.close()
            self.answers.close()
        if self.process.wait() != 0 and (kind is None or issubclass(kind, BrokenPipeError)):
            if self.process.returncode == 2 and message.startswith("shardfeed: "):  # it refuses the data
                raise ValueError(message.splitlines()[0].removeprefix("shardfeed: ")) from None
            raise OSError(message or f"the program that writes the shards ended with status {self.process.returncode}") from None
