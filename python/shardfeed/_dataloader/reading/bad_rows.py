"""Replace the bad rows of a DataLoader's batch, for skip_bad.

A replacement and its seed depend only on the batch and on the sampler's rows, never on the bad rows of earlier batches.
A resumed run therefore makes the same replacements without any saved state.

A row is an index from the sampler, and its offset is its place in the batch.
"""

import random
from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain, islice

from ..._base.hints import Index, Sample
from ..._base.indices import row_key
from ..._data.bad_rows import bitmap_contains, replacement_candidates
from ..._data.blame import is_bad_row
from ..._workers.read_ahead.scheduler import Scheduler
from ..._workers.tasks.context import CURRENT_OFFSET, CURRENT_ROW, Status, encode_row
from ..._workers.tasks.skipping import Skipper
from ..seeding.batch_seeds import BatchTask, Seeder, sample_seed_input
from .reader_spec import ReaderSpec

_NEIGHBORS = 2  # the number of following rows to try before drawing a replacement

NO_ROW_IN_BATCH = (
    "a custom sampler's row is only replaced by another row of the same batch, and this batch has no readable one"
)


class BadRows(Skipper):
    """Reads the rows of one task, and replaces those that fail."""

    def __init__(
        self, spec: ReaderSpec, task: BatchTask, status: Status, seeder: Seeder, read_ahead: Scheduler
    ) -> None:
        super().__init__(spec.recovery.skip_bad, spec.dataset)
        self._allowed = task.allowed_rows or spec.recovery.allowed_rows
        self._task = task
        self._fatal_keys = set(map(row_key, task.fatal_rows))
        self._status = status
        self._seeder = seeder
        self._read_ahead = read_ahead

    def read(self, offset: int, row: Index, call_dataset: Callable[[Index], Sample]) -> tuple[Index, Sample]:
        """Return (row, sample), substituting another row if `row` is unreadable. Raise Failure if that fails."""
        try:
            return row, self._read_with_retry(offset, row, call_dataset)
        except BaseException as error:
            failure = self._wrap_row_error(row, error)
        load = partial(self._reseed_and_read, offset, call_dataset)
        return self._load_replacement(row, failure, self._replacement_rows(offset, row), load)

    def _read_with_retry(self, offset: int, row: Index, call_dataset: Callable[[Index], Sample]) -> Sample:
        """Read `row`. If it was prefetched in a background thread and failed, retry once in this thread."""
        self._raise_if_fatal(row)
        try:
            return call_dataset(row)
        except Exception as error:
            if not self._read_ahead.was_prefetched(row) or not is_bad_row(error):
                raise
            with self._read_ahead.retry_without_threads(error):
                _, sample = self._reseed_and_read(offset, call_dataset, row)
            return sample

    def _reseed_and_read(
        self, offset: int, call_dataset: Callable[[Index], Sample], row: Index
    ) -> tuple[Index, Sample]:
        """Reseed the RNGs and read `row`, so that random numbers used by a failed read do not affect the batch."""
        self._raise_if_fatal(row)
        self._status[CURRENT_ROW] = encode_row(row)
        self._seeder.seed(sample_seed_input(self._task, offset, row_key(row)))
        return row, call_dataset(row)

    def _raise_if_fatal(self, row: Index) -> None:
        if self._fatal_keys and row_key(row) in self._fatal_keys:
            raise RuntimeError("Two workers have crashed or hung while loading this row.")

    def _replacement_rows(self, offset: int, row: Index) -> Iterator[Index]:
        """Yield possible replacements for the unreadable `row`, in order of preference."""
        length, bitmap = self._allowed
        if bitmap is not None and isinstance(row_key(row), int):
            zero = row * 0  # keeps the index's type, since a Dataset may expect a NumPy integer or a tensor
            yield from (zero + other for other in _nearby_then_random_rows(int(row), length, bitmap))
            return
        # A custom sampler may hold out rows or group them by shape, so stay within its batch.
        rows = list(self._task.indices)
        for other in [*range(offset + 1, len(rows)), *range(offset)]:
            if row_key(rows[other]) != row_key(row):
                self._status[CURRENT_OFFSET] = other  # identifies an index that is not an integer, after a crash
                yield rows[other]

    def _why_no_replacement(self) -> str:
        return NO_ROW_IN_BATCH if self._allowed.bitmap is None else super()._why_no_replacement()


def _nearby_then_random_rows(row: int, length: int, bitmap: bytes) -> Iterator[int]:
    """Yield each allowed row except `row` once: first those just after it, then the rest in random order.

    Bad rows are often adjacent, as in a corrupt folder. Taking the next good row would give them all one replacement.
    Resumed runs depend on this order, so it must not change.
    """
    following = replacement_candidates(row, length, bitmap)
    # A batch's seed would vary with the world size. Python keeps the results of random() stable, unlike randrange().
    generator = random.Random(row % length)
    drawn = (int(generator.random() * length) for _ in range(length))
    tried = {row % length}
    for other in chain(islice(following, _NEIGHBORS), drawn, following):  # the draws may miss the only good row
        if other not in tried and bitmap_contains(bitmap, other):
            tried.add(other)
            yield other
