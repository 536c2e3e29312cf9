"""Handle the bad rows of one batch. A row is "bad" if reading or transforming it raises an error.

Without skip_bad, that error is raised as a Failure, which adds the row's number. With skip_bad, the row is either
replaced by a different row or, with drop_bad, omitted from the batch. The value of skip_bad limits the number of bad
rows. The training process checks that limit for all workers together, using BadRows.skipped.

`row` is a row's number in the dataset, and k is its index in the batch.
"""

import numbers
from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING

from ..._base.hints import Index, Sample
from ..._batches.step import Step
from ..._data.blame import as_exception, message_of
from ..._workers.outputs.errors import Failure
from ..._workers.tasks.context import CURRENT_ROW, Status
from ..._workers.tasks.skipping import Skipper
from .calling import transform_row
from .row_reader import AllowedRowsMissing, RowReader

if TYPE_CHECKING:
    from .batch_spec import BatchSpec

_LONG_RUN = 10  # the number of consecutive bad rows that causes a warning, as in Go's package pipeline


class BadRows(Skipper):
    """Skips, drops or replaces the rows of a batch that fail to load.

    If the skip_bad option doesn't permit skipping an error, the methods raise it, wrapped in a Failure.
    """

    def __init__(self, spec: BatchSpec, reader: RowReader, status: Status) -> None:
        super().__init__(spec.source.skip_bad, spec.source.data)
        self._source = spec.source
        self._for_write = spec.for_write
        self._reader = reader
        self._status = status  # tells the training process which row is being loaded
        self.begin_batch()

    def begin_batch(self) -> None:
        """Forget the bad rows of the previous batch."""
        self.skipped = {}
        self.long_run_warning = ""  # set if one row replaces many consecutive bad rows
        self.dropped: dict[int, str] = {}  # the error messages of the rows that drop_bad omits, by k

    def skip(self, row: Index, error: BaseException) -> None:
        """Record that `row` was skipped because of `error`. The training process enforces the limit on skipped rows."""
        failure = self._wrap_row_error(row, error)
        self.skipped[int(row)] = failure

    def drop(self, k: int, row: Index, error: BaseException) -> None:
        """Record that `row`, at index `k` in the batch, failed with `error` and must be omitted from the batch."""
        self.skip(row, error)
        error = as_exception(error)
        self.dropped[k] = f"{type(error).__name__}: {message_of(error)}"

    def exclude_dropped(self, rows: list[Index]) -> list[Index]:
        """Return the row indices in `rows`, except for the rows that failed to load and were dropped."""
        return [row for k, row in enumerate(rows) if k not in self.dropped]

    def replace(self, step: Step, row: Index, error: BaseException, reseed: Callable[[], None]) -> tuple[int, Sample]:
        """Load a substitute for `row`, which failed with `error`, and return the substitute's index and sample.

        `reseed` is called before each attempt. For write(), which must not duplicate rows, return (row, None) instead.
        """
        if self._for_write:  # a replacement would be written twice, so the row becomes None
            self.skip(row, error)
            return int(row), None
        failure = self._wrap_row_error(row, error)
        candidates = self._replacement_candidates(step, int(row))
        return self._load_replacement(row, failure, candidates, partial(self._load_candidate, step, reseed))

    def _replacement_candidates(self, step: Step, row: int) -> Iterator[int]:
        """Yield the indices of rows to try in place of the failed `row`. Record a warning if many of them fail too."""
        for bad_so_far, candidate in enumerate(self._reader.replacements(step, row), 1):
            if bad_so_far == _LONG_RUN and not self.long_run_warning:
                _, name = self._key_and_name(row)
                how = "in the Stream's transform" if self._reader.has_streams else "with Dataset.select() or a Subset"
                self.long_run_warning = (
                    f"One row replaces {_LONG_RUN} or more consecutive bad rows, including {name}, so training sees "
                    f"that replacement many times. Repair the bad rows, or exclude them {how}."
                )
            yield candidate

    def _load_candidate(self, step: Step, reseed: Callable[[], None], candidate: int) -> tuple[int, Sample]:
        """Read and transform row `candidate` in place of a failed row, and return (row index, sample).

        The index differs from `candidate` if that row's shard is unreadable.
        """
        self._status[CURRENT_ROW] = candidate
        reseed()
        rows_read = [candidate]  # if its shard is unreadable, read() substitutes another row and updates this list
        samples = self._reader.read(step, rows_read)
        if self._source.transform is not None:
            return rows_read[0], transform_row(self._source.transform, samples[0])
        if self._reader.uses_getitems:  # only the number is needed, because the caller reads the whole batch again
            return rows_read[0], None
        return rows_read[0], samples[0]

    def _wrap_row_error(self, row: Index, raised: BaseException) -> Failure:
        if isinstance(raised, AllowedRowsMissing):  # this asks for a retry of the batch, and is not a real error
            raise raised
        failure = super()._wrap_row_error(row, raised)
        if not isinstance(row, numbers.Integral):
            raise failure
        return failure

    def _key_and_name(self, row: Index) -> tuple[int | str, str]:
        origin = self._reader.stream_origin(row)  # the file and row, or "" unless the data is a Stream
        return (origin, origin) if origin else super()._key_and_name(row)
