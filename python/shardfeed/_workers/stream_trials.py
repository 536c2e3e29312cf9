"""Run the trial jobs of a Stream in a fork, and warn if its transform remembers rows.

The feed learns a Stream's columns from trial jobs, which transform some rows that come again later. A transform that
remembers rows, such as a filter for duplicates, would then drop them. So a fork does those jobs, and is thrown away.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from .._data.streamed import StreamTransform
from .._feed.jobs import Job
from .._hints import Sample, Transform
from .reach import is_concurrent
from .results import drained
from .stateful import StateWatch, may_remember
from .trial import Trial

_MOST_EMPTY_JOBS = 8  # about 1,000 rows
_WARNING = (
    "the transform %s remembers earlier rows: it gives other results if it gets the same rows again. Each worker has its own memory, "
    "and a resume loses it, so the rows can't be repeated, and a filter for duplicates lets some through, or drops all of the second pass: "
    "let the result depend only on the row, or run the transform once with shardfeed.write(..., num_workers=0), and stream its output"
)

Do = Callable[[Job, "StateWatch | None"], "tuple[list[Any], bool]"]  # returns the result of a job, and whether it has had bad rows


class StreamTrials:
    """Has one fork do all trial jobs. They come before the others."""

    def __init__(self, transforms: Sequence[StreamTransform]) -> None:
        self.remembering: set[int] = set()  # the numbers of the transforms that remember rows
        self._transforms = transforms
        self._judged: set[int] = set()  # the ids of functions, since the sources of a mixture often share one
        self._empty_jobs = 0  # jobs in a row that have given no rows
        self._has_timed_out = False
        self._fork: Trial[tuple[bytes, set[int]] | None] | None = None

    def do(self, job: Job, do: Do) -> list[Any]:
        """Return the result of any job. If the fork fails, this process does the trial, and so has the transform's own error."""
        if not job.is_trial:
            self._fork = None  # which ends it
            return do(job, None)[0]
        function = self._transforms[job.transform].function
        if self._has_timed_out or not may_remember(function) or is_concurrent([function]):
            return do(job, None)[0]
        self._fork = self._fork or Trial(partial(self._in_fork, do))
        answer = self._fork.call(job._replace(payload=bytearray(job.payload)))  # type: ignore[arg-type]
        if answer is None:
            self._has_timed_out = self._fork.has_timed_out
            return do(job, None if self._has_timed_out else self._watch(job))[0]
        result, self.remembering = answer
        return [result]

    def warning(self, job: Job, watch: StateWatch) -> str:
        """Return the warning for a transform that remembers rows, or ""."""
        transform = self._transforms[job.transform]
        remembers = watch.remembers()
        if remembers is not None:
            self._judged.add(id(transform.function))
        if not remembers:
            return ""
        self.remembering.update(k for k, other in enumerate(self._transforms) if other.function is transform.function)
        return _WARNING % transform.name

    def _in_fork(self, do: Do, job: Job) -> tuple[bytes, set[int]] | None:
        """Do a trial job. Errors, and a long time without rows, may be the fault of the fork, which can't use a GPU."""
        result, has_bad_rows = do(job._replace(payload=memoryview(job.payload)), self._watch(job))
        is_judged = id(self._transforms[job.transform].function) in self._judged
        self._empty_jobs = 0 if is_judged else self._empty_jobs + 1
        if (has_bad_rows and job.transform not in self.remembering) or self._empty_jobs > _MOST_EMPTY_JOBS:
            return None
        return b"".join(result), self.remembering

    def _watch(self, job: Job) -> StateWatch | None:
        function, batched = self._transforms[job.transform][:2]
        return None if id(function) in self._judged else StateWatch(partial(_drained, function), function, batched)


def _drained(function: Transform, argument: Sample) -> Sample:
    return drained(function(argument))
