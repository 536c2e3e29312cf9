"""Detect a Stream transform's output columns in a separate process, so that the detection has no side effects.

To learn the columns for sequence packing, the Go reader process sends "trial jobs", which transform some rows that
will be transformed again later. A stateful transform, such as a deduplication filter, would drop those rows the second
time. So trial jobs run in a TrialProcess, which is then discarded.

Some code can't be sent to that process, or fails there, for example because it uses a GPU. The job then runs in this
process, which also shows the user any real error in the transform.

Without packing, rows are pickled into a fixed set of columns, so a trial job doesn't call the transform at all.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NamedTuple

from ..._base.hints import Json
from ..._base.system import is_linux
from ..._data.streamed import StreamTransform
from ..._feed import jobs
from ..._workers.inspection.reach import has_shared_queue
from .pickled import PickledRows
from .trial import TrialProcess

_MAX_EMPTY_JOBS = 8  # about 1,000 rows

RunJob = Callable[[jobs.Job], tuple[Json, list[jobs.Column]]]  # runs a job, and returns its description and columns


class _TrialResult(NamedTuple):
    """The result of running a transform on sample rows in a throwaway process."""

    result: bytes  # the encoded reply for Go
    has_rows: bool
    has_bad_rows: bool
    keys: list[str]  # the keys of the output rows


class ColumnDetector:
    """Detects the output columns of Stream transforms by running them on sample rows in one throwaway process.

    All such trial runs happen before the first regular job.
    """

    def __init__(self, transforms: Sequence[StreamTransform]) -> None:
        self._transforms = transforms
        self._undetected = set(range(len(transforms)))  # the transforms whose columns are still unknown
        self._empty_jobs = 0  # the number of consecutive jobs without output rows
        self._trial: TrialProcess | None = None
        self._unverified_keys: dict[int, list[str]] = {}  # each transform's output keys in the trial

    def run_trial(self, job: jobs.Job, run_job: RunJob) -> list[Any]:
        """Run `job`, a trial run that detects a transform's output columns, and return the encoded reply.

        `run_job` does the work. It is called in a throwaway process if possible, and otherwise in this process.
        """
        if not job.packed:
            self._undetected.discard(job.transform)
            return _placeholder_result()
        answer = self._run_in_subprocess(job, run_job)
        # If the job failed there, or produced only errors, the TrialProcess itself may be the cause.
        if answer is None or (answer.has_bad_rows and not answer.has_rows):
            return jobs.encode(*run_job(job))
        if answer.has_rows:  # the usual case
            self._record_detected_columns(job.transform, answer.keys)
            return [answer.result]
        # The transform dropped every row. Accept a few such results, since it may just be a filter.
        self._empty_jobs += 1
        if self._empty_jobs <= _MAX_EMPTY_JOBS:
            return [answer.result]
        # After that many, suspect that it drops the rows because of errors that occur only in the TrialProcess.
        return jobs.encode(*run_job(job))

    def _run_in_subprocess(self, job: jobs.Job, run_job: RunJob) -> _TrialResult | None:
        """Call run_job(job) in the throwaway process, which is started on demand. Return None if that fails."""
        if has_shared_queue([self._transforms[job.transform].function]):
            # Items that a TrialProcess puts into a multiprocessing queue would take up space there, but never arrive.
            return None
        self._trial = self._trial or TrialProcess(partial(_run_trial_job, run_job))
        picklable_job = job._replace(payload=bytearray(job.payload))
        answer: _TrialResult | None = self._trial.call(picklable_job)
        return answer

    def _record_detected_columns(self, transform_index: int, keys: list[str]) -> None:
        """Record that a transform outputs the columns `keys`. Stop the subprocess after the last transform."""
        # On Linux, the TrialProcess is a fork. Elsewhere it is spawned and may behave differently, so verify its keys.
        if not is_linux():
            self._unverified_keys[transform_index] = keys
        self._empty_jobs = 0
        self._undetected.discard(transform_index)
        if not self._undetected:
            self.close()

    def verify_keys(self, transform_index: int, keys: list[str]) -> ValueError | None:
        """Return an error if a transform's actual output `keys` differ from those detected in its trial run, or None.

        Without this check, any columns that were missing from the trial run would be silently dropped.
        """
        if not keys:  # there are no real rows to compare yet
            return None
        if transform_index not in self._unverified_keys:  # the keys have been verified already, or need no verification
            return None
        trial_keys = self._unverified_keys.pop(transform_index)
        if trial_keys == keys:
            return None
        return ValueError(
            f"The transform returned rows with keys {keys}, but it returned keys {trial_keys} during a trial run in "
            "another process. Make the transform return the same keys in every process."
        )

    def close(self) -> None:
        """Stop the throwaway process, if it is running."""
        if self._trial is not None:
            self._trial.close()
            self._trial = None


def _run_trial_job(run_job: RunJob, job: jobs.Job) -> _TrialResult:
    """Call run_job(job) and summarize the result for the parent. This runs inside the throwaway process.

    Error details and warnings are omitted, because the rows are transformed again later, which reports any real ones.
    """
    description, columns = run_job(job)
    # Of the description, keep only the time spent and "LeftOut", which names the array columns that packing omits.
    result = b"".join(jobs.encode({"Seconds": description["Seconds"], "LeftOut": description["LeftOut"]}, columns))
    has_rows = any(len(column.values) for column in columns)
    return _TrialResult(result, has_rows, has_bad_rows=bool(description["Bad"]), keys=description["Keys"])


def _placeholder_result() -> list[Any]:
    """Return the reply to a column detection request for a Stream that doesn't use sequence packing.

    Such a Stream pickles its rows into a fixed set of columns, so there is no need to call the transform.
    """
    rows = PickledRows()
    rows.add(None)  # any row will do
    return jobs.encode({}, rows.columns())
