"""Call a Stream's transform on the rows of one job, and collect its output and errors.

A job is a group of rows from the Go reader process, with a seed for each row. Its payload has the encoded rows, and k
is a row's index in the job. A row is "bad" if decoding or transforming it raises an error. With skip_bad, most such
errors only skip the row. Any other error is "fatal", and ends the attempt.

Two objects observe the calls. A RandomUseDetector checks whether the transform uses random numbers, and a
StateDetector checks whether it is stateful.
"""

from collections.abc import Iterator
from typing import NamedTuple

from ..._base.hints import Sample
from ..._data.blame import as_exception, is_bad_row
from ..._data.streamed import StreamTransform
from ..._feed import jobs, rows
from ..._random.seeds import seeder
from ..._workers.outputs.results import (
    add_column_hint,
    batch_to_rows,
    call_with_rows,
    map_to_inputs,
    materialize,
    result_to_rows,
    strip_input_key,
)
from ..._workers.tasks.context import MUST_EXIT, Status
from ..packing.tokens import TokenCollector
from ..state_checks.stateful import StateDetector
from ..values.image_decoder import ImageDecoder
from .draws import RandomUseDetector
from .pickled import PickledRows

ALL_ROWS = -1  # stands for k in an error that no single row has caused
seed_generators = seeder("stream")  # seeds the global random number generators from a row's seed

# Collects a job's output. Both types copy each row's data immediately, because the transform may reuse the row.
Output = TokenCollector | PickledRows


class BadRow(NamedTuple):
    row: int  # the row's index in the job, or ALL_ROWS
    error: Exception
    is_fatal: bool  # true unless skip_bad covers the error


class Attempt:
    """One run of a transform over a chunk of rows.

    Call one of the run_* methods, and then read the results from `output`, `inputs` and `bad`.
    """

    def __init__(
        self,
        transform: StreamTransform,
        job: jobs.Job,
        output: Output,
        status: Status,
        decoder: ImageDecoder,
        watch: StateDetector,
    ) -> None:
        self.output = output
        self.inputs: list[int] = []  # the index of the input row for each output row
        self.bad: list[BadRow] = []  # a fatal error ends the attempt, so it is the last entry
        self._transform = transform
        self._job = job
        self._status = status
        self._decoder = decoder
        self._state_watch = watch

    def fail(self, row: int, error: Exception) -> None:
        """Record a fatal `error`, which stops the run. `row` is the index of the failed row, or ALL_ROWS."""
        self.bad.append(BadRow(row, error, is_fatal=True))

    def has_failed(self) -> bool:
        """Report whether a fatal error has occurred. The reader process enforces the limit on skipped rows."""
        return bool(self.bad) and self.bad[-1].is_fatal

    def run_unseeded(self, detector: RandomUseDetector) -> None:
        """Call the transform on each row, seeding the random number generators once at the start instead of per row.

        This is the fast path for deterministic transforms. `detector` records whether random numbers were used anyway.
        """
        seed_generators(self._job.seeds[0])
        with detector.observe():
            self.run_per_row(detector=None)

    def run_per_row(self, detector: RandomUseDetector | None) -> None:
        """Call the transform on each row, and collect the output rows and errors.

        Unless `detector` is None, seed the random number generators for each call, and detect whether it uses them.
        """
        # Local variables keep attribute lookups out of this hot loop.
        function = self._transform.function
        add = self.output.add
        status = self._status
        seeds = self._job.seeds
        inputs = self.inputs
        after_call = self._state_watch.after_call
        for k, row in enumerate(rows.iter_rows(self._job.payload, self._decoder.make_lazy_image)):
            if status[MUST_EXIT]:
                raise SystemExit
            try:
                if type(row) is not dict:  # rows.iter_rows yields an exception for a row that can't be decoded
                    raise row
                if detector is None:
                    result = function(row)
                    if type(result) is not dict and isinstance(result, Iterator):
                        result = materialize(result)  # converts a generator to a list
                else:
                    seed_generators(seeds[k])
                    with detector.observe():
                        result = materialize(function(row))
            except BaseException as error:
                add_column_hint(error, row)  # adds a hint if the transform expected an image instead of a row
                self._record_error(k, error)
                if self.has_failed():
                    return
                continue
            after_call()
            try:
                if type(result) is dict:
                    add(result)
                    inputs.append(k)
                else:
                    output_rows = result_to_rows(result)
                    for output_row in output_rows:
                        add(output_row)
                    inputs += [k] * len(output_rows)
            except Exception as error:
                self.fail(k, error)
                return

    def run_batched(self) -> None:
        """Call a batched transform on all rows at once. If it raises, retry row by row to find the rows that fail."""
        good = self._read_rows()
        if not good or self.has_failed():
            return
        try:
            result = self._call_batched(good)
        except BaseException as error:
            self._retry_row_by_row(as_exception(error))
        else:
            self._add_batch(ALL_ROWS, list(good), result)

    def _read_rows(self) -> dict[int, Sample]:
        """Decode the input rows, and return them keyed by index. Rows that fail to decode are recorded in self.bad."""
        decoded = rows.try_decode_all(self._job.payload, self._decoder.make_lazy_image)  # None if any row is bad
        if decoded is not None:
            return dict(enumerate(decoded))
        good = {}
        for k, row in enumerate(rows.iter_rows(self._job.payload, self._decoder.make_lazy_image)):
            if type(row) is dict:
                good[k] = row
            else:  # rows.iter_rows has yielded the exception in place of the row
                self._record_error(k, row)
                if self.has_failed():
                    break
        return good

    def _call_batched(self, batch: dict[int, Sample]) -> Sample:
        """Call the batched transform on `batch`, which maps row indices to rows, using the first row's random seed."""
        first_index = next(iter(batch))
        seed_generators(self._job.seeds[first_index])
        result = call_with_rows(self._transform.function, list(batch.values()))
        self._state_watch.after_call(len(batch))
        return result

    def _retry_row_by_row(self, error: Exception) -> None:
        """Call a batched transform on one row at a time, to find the rows that caused error."""
        if not is_bad_row(error):  # skip_bad never covers this kind of error
            self.fail(ALL_ROWS, error)
            return
        self.bad.clear()  # _read_rows records the unreadable rows again
        good = self._read_rows()  # the transform may have changed the rows
        unreadable = len(self.bad)
        for k, row in good.items():
            if self._status[MUST_EXIT]:
                raise SystemExit
            try:
                result = self._call_batched({k: row})
            except BaseException as row_error:
                self._record_error(k, row_error)
            else:
                self._add_batch(k, [k], result)
            if self.has_failed():
                return
        if len(self.bad) == unreadable:  # every row works on its own
            self.fail(ALL_ROWS, error)

    def _add_batch(self, error_index: int, input_indices: list[int], result: Sample) -> None:
        """Append `result`, the batched transform's output for the rows at `input_indices`, to self.output.

        If the result is invalid, record a fatal error for the row at `error_index`.
        """
        try:
            output_rows = batch_to_rows(result)
            # An output row may name its input row under the key __input__, which must not reach the batch.
            if self._job.packed:  # packing ignores scalar values, so the key can stay
                self.output.add_all(output_rows)
            else:
                self.output.add_all(list(map(strip_input_key, output_rows)))
            # An invalid __input__ is an error only if the job tracks where each row came from (origins).
            self.inputs += map_to_inputs(output_rows, input_indices, strict=self._job.origins)
        except Exception as error:
            self.fail(error_index, error)

    def _record_error(self, k: int, raised: BaseException) -> None:
        """Record the exception that the k-th row raised. It is fatal unless the skip_bad option permits skipping it."""
        error = as_exception(raised)
        can_skip = self._transform.skip_bad and is_bad_row(error)
        self.bad.append(BadRow(k, error, is_fatal=not can_skip))
