"""Do the trial jobs of Streams in another process, so that finding the columns costs no row.

The feed learns a packed Stream's columns from trial jobs, which transform some rows that come again later. A transform that
remembers rows, such as a filter for duplicates, would then drop them. So a TrialProcess does those jobs, and is thrown away.

Some code fails there, as on a GPU, or can't get there. This process then does the job, which also gives the user the transform's
own error. A Stream that isn't packed has pickled rows, whose columns are always the same, so it needs no call.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NamedTuple

from .._base.hints import Json
from .._base.system import is_linux
from .._data.streamed import StreamTransform
from .._feed import jobs
from .._workers.reach import has_shared_queue
from .pickled import PickledRows
from .trial import TrialProcess

_MOST_EMPTY_JOBS = 8  # about 1,000 rows

Do = Callable[[jobs.Job], tuple[Json, list[jobs.Column]]]  # returns the arguments of jobs.encode


class _Answer(NamedTuple):
    """What the TrialProcess has made of a job."""

    result: bytes
    has_rows: bool
    has_bad_rows: bool
    keys: list[str]  # of the rows


class StreamTrials:
    """Has one TrialProcess do the trial jobs, which come before the others."""

    def __init__(self, transforms: Sequence[StreamTransform]) -> None:
        self._transforms = transforms
        self._unknown = set(range(len(transforms)))  # the transforms that have given no rows in the TrialProcess
        self._empty_jobs = 0  # jobs in a row that have given no rows
        self._trial: TrialProcess | None = None
        self._keys: dict[int, list[str]] = {}  # of each transform's rows in the TrialProcess, until they are compared

    def do(self, job: jobs.Job, do: Do) -> list[Any]:
        """Return the result of a trial job."""
        if not job.packed:
            self._unknown.discard(job.transform)
            return _result_without_call()
        answer: _Answer | None = None
        if not has_shared_queue(
            [self._transforms[job.transform].function]
        ):  # what a TrialProcess puts there would fill it, and never arrive
            self._trial = self._trial or TrialProcess(partial(_in_trial, do))
            answer = self._trial.call(job._replace(payload=bytearray(job.payload)))
        if answer is None or (answer.has_bad_rows and not answer.has_rows):
            return jobs.encode(*do(job))
        if answer.has_rows:
            if not is_linux():  # a fork has all that this process has
                self._keys[job.transform] = answer.keys
            self._empty_jobs = 0
            self._unknown.discard(job.transform)
            if not self._unknown:
                self.end()
            return [answer.result]
        self._empty_jobs += 1
        # The transform may catch the errors that it has only in a TrialProcess, and drop those rows.
        return jobs.encode(*do(job)) if self._empty_jobs > _MOST_EMPTY_JOBS else [answer.result]

    def difference(self, transform: int, keys: list[str]) -> ValueError | None:
        """Return an error if the first real rows of a transform have other keys than in the TrialProcess. Go would leave those out."""
        if not keys or (tried := self._keys.pop(transform, keys)) == keys:
            return None
        return ValueError(
            f"The transform returned rows with keys {keys}, but it returned keys {tried} when it was run in a separate "
            "process to detect its output columns. Make sure that the keys depend only on the transform's arguments "
            "and your own variables, not on library settings or the current process."
        )

    def end(self) -> None:
        """End the TrialProcess, if there is one."""
        if self._trial is not None:
            self._trial.close()
            self._trial = None


def _in_trial(do: Do, job: jobs.Job) -> _Answer:
    """Do a job. Its bad rows and warnings may be the fault of the TrialProcess, so they are left to the real calls."""
    description, columns = do(job)
    result = b"".join(jobs.encode({"Seconds": description["Seconds"], "LeftOut": description["LeftOut"]}, columns))
    return _Answer(result, any(len(column.values) for column in columns), bool(description["Bad"]), description["Keys"])


def _result_without_call() -> list[Any]:
    """Return a result that shows the columns of pickled rows."""
    rows = PickledRows()
    rows.add(None)
    return jobs.encode({}, rows.columns())
