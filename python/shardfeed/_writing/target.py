"""Validate a write's destination, and start, monitor, join or discard its job, using a Go subprocess."""

import os
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from typing import Any, NamedTuple

from .._data.stream import Stream
from .program import SubprocessSession


class PartStatus(NamedTuple):
    """The progress of one part of a write. In object storage, it advances one uploaded shard at a time."""

    rows: int
    used: int  # number of source rows consumed so far
    done: bool
    probe: dict[str, Any] | None = None  # block checksums, as a serialized probes.ProbeRecord


class EarlierJob(NamedTuple):
    """What remains of a job that was started with an earlier format version. It mirrors Go's writing.EarlierJob."""

    version: int = 0  # 0 if no stored settings have an earlier version
    must_recompute: bool = False  # whether stored rows are still to be replaced
    orphans: Sequence[int] = ()  # the parts to replace whose own calls have already succeeded


NO_EARLIER_JOB = EarlierJob()


class Status(NamedTuple):
    """The status of the write job in an output directory or object store prefix."""

    finished: bool
    parts: int  # total number of parts, or 0 if no job exists
    plan: dict[str, str]
    progress: dict[int, PartStatus]  # status of each started part, keyed by part index
    earlier: EarlierJob = NO_EARLIER_JOB


def is_url(path: str) -> bool:
    """Return whether `path` is an object store URL rather than a local path."""
    return "://" in path


class Target(NamedTuple):
    """The validated destination of a write."""

    path: str  # a URL or an absolute directory path
    earlier: EarlierJob


def check(path: str, allow_existing_job: bool, sources: list[str]) -> Target:
    """Check that `path` is writable, contains no other data, and is not inside one of `sources`.

    If `allow_existing_job` is set, the path may contain an earlier job, finished or not.
    """
    with SubprocessSession(path, action="check-again" if allow_existing_job else "check") as session:
        session.send_json(sources)
        earlier = _parse_earlier_job(session.expect_reply()) if allow_existing_job else NO_EARLIER_JOB
    return Target(path if is_url(path) else os.path.abspath(path), earlier)


def check_swapped_arguments(data: object) -> None:
    """Raise an error about swapped arguments if `data` is a path that matches no files.

    Call this when the output path already exists. The error is still a FileExistsError, because programs catch
    that to skip a finished write whose source they may have deleted.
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
    except OSError, ValueError:
        pass  # the source exists, so let the caller report the original error


def begin(path: str, job: Mapping[str, object]) -> None:
    """Save the job settings at the destination, before any executor tasks start.

    If job["Resume"] is set, any existing job at `path` must have the same settings. Otherwise it is discarded.
    """
    with SubprocessSession(path, action="begin", has_connected=True) as session:
        session.send_json(job)
        session.reply()


def discard(path: str) -> None:
    """Delete the unfinished job at `path`. For a directory, first wait for any parts still being written."""
    with SubprocessSession(path, action="discard") as session:
        session.reply()


def join(path: str) -> int:
    """Join the parts written by executor tasks into the final dataset, and return its row count.

    The caller must already have verified that the parts are consistent.
    """
    with SubprocessSession(path, action="join", has_connected=True) as session:
        return sum(part.rows for part in _parse_status(session.expect_reply()).progress.values())


class StatusWatcher:
    """Polls a write job's status through a long-lived Go process, so that each poll only reads the changes."""

    def __init__(self, path: str, has_connected: bool = True) -> None:
        self._stack = ExitStack()
        self._session = self._stack.enter_context(SubprocessSession(path, action="watch", has_connected=has_connected))

    def status(self, probes: bool = False) -> Status:
        """Return the job's current status, including block checksums if `probes` is set.

        If this raises, the StatusWatcher is closed.
        """
        # On an exception, exiting the session raises the Go process's error. On success, pop_all keeps the session
        # open.
        with self._stack as running:
            self._session.send_json({"probes": probes})
            reply = self._session.expect_reply()
            self._stack = running.pop_all()
        return _parse_status(reply)

    def close(self) -> None:
        self._stack.close()


def _parse_status(reply: dict[str, Any]) -> Status:
    progress = {int(number): PartStatus(**part) for number, part in (reply["progress"] or {}).items()}
    return Status(
        reply["finished"], reply["parts"], reply["plan"] or {}, progress, _parse_earlier_job(reply["earlier"])
    )


def _parse_earlier_job(reply: dict[str, Any]) -> EarlierJob:
    return EarlierJob(reply["version"], reply["must_recompute"], reply["orphans"] or ())
