"""Have the Go program check the folder or URL of a write, and begin, watch, join or discard the job there."""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import ExitStack
from typing import Any, NamedTuple

from .._data.stream import Stream
from .program import Program

# The versions of a job, as in Go. An unfinished job is resumed with the version that began it, since a resume compares
# the hashes of encoded blocks.
RELEASED_VERSION = 1  # begun by v0.2.0 or v0.3.0; the subpackage released encodes its rows
UNTYPED_STREAMS_VERSION = 2  # ignores the features of a datasets.IterableDataset
UNTYPED_VIEWS_VERSION = 3  # ignores the types behind a Subset, or behind the format of a stream
VERSION = 4


class PartStatus(NamedTuple):
    """The progress of a part. In an object store, it advances only when a whole shard is uploaded."""

    rows: int
    used: int  # how many source rows gave the stored rows
    done: bool
    probe: dict[str, Any] | None = None  # for probes.ProbeRecord


class Status(NamedTuple):
    """The status of the job in a folder or at a URL."""

    finished: bool
    parts: int  # 0 if there is no job
    plan: dict[str, str]
    progress: dict[int, PartStatus]  # by part number, for the parts that have begun


def is_url(path: str) -> bool:
    """Report whether a path that check has returned is in an object store."""
    return "://" in path


class Target(NamedTuple):
    """Where a write goes."""

    path: str  # a URL or an absolute folder
    job_version: int


def check(path: str, again: bool, sources: list[str]) -> Target:
    """Check that a path can be written, has no other data, and isn't inside one of the sources.

    With again, the path may have an earlier job, finished or not. The result then has that job's version.
    """
    with Program(path, action="check-again" if again else "check") as program:
        program.line(sources)
        version = program.expect()["version"] if again else VERSION
    return Target(path if is_url(path) else os.path.abspath(path), version)


def check_source(data: object) -> None:
    """Raise an error if the source has no files. This is called after the output has turned out to exist.

    Together, those suggest that the user has swapped the two arguments. The error is still a FileExistsError, since
    programs catch that to skip a finished write, whose source they may have deleted.
    """
    if not isinstance(data, (str, bytes, os.PathLike)):
        return
    try:
        Stream(data)  # a Stream only lists the files, while a Dataset might read them all
    except FileNotFoundError as error:
        raise FileExistsError(
            f"{str(error).rstrip('.')}. The source was not found but the output path already exists, so the arguments "
            "may be swapped. The correct order is write(output, source)."
        ) from None
    except (OSError, ValueError):
        pass  # the source exists, so the error about the output comes first


def begin(path: str, job: Mapping[str, object]) -> None:
    """Store a job, as job.describe returns it, before an executor's tasks start.

    If its field Resume is set, an earlier job at the path must match it. Otherwise an earlier job is discarded.
    """
    with Program(path, action="begin", was_reached=True) as program:
        program.line(job)
        program.answer()


def discard(path: str) -> None:
    """Remove an unfinished job. In a folder, that waits for the parts that still run."""
    with Program(path, action="discard") as program:
        program.answer()


def join(path: str) -> int:
    """Join the parts written by an executor's tasks, and return the number of rows.

    The caller must have checked the probes.
    """
    with Program(path, action="join", was_reached=True) as program:
        return sum(part.rows for part in _status(program.expect()).progress.values())


class StatusWatcher:
    """A Go process that reports the status of a job. It stays running, so that each request reads only the changes."""

    def __init__(self, path: str, was_reached: bool = True) -> None:
        self._stack = ExitStack()
        self._program = self._stack.enter_context(Program(path, action="watch", was_reached=was_reached))

    def status(self, probes: bool = False) -> Status:
        """Return the status. After an exception the StatusWatcher is closed."""
        # An exception leaves the Program's context, which raises Go's error. After a success, pop_all keeps it open.
        with self._stack as running:
            self._program.line({"probes": probes})
            answer = self._program.expect()
            self._stack = running.pop_all()
        return _status(answer)

    def close(self) -> None:
        self._stack.close()


def _status(answer: dict[str, Any]) -> Status:
    progress = {int(number): PartStatus(**part) for number, part in (answer["progress"] or {}).items()}
    return Status(answer["finished"], answer["parts"], answer["plan"] or {}, progress)
