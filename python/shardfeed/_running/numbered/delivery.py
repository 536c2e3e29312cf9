"""Pass numbered batches to the training loop, and measure how long it waits for them."""

import math
from collections.abc import Callable, Generator
from contextlib import closing
from typing import Any

from ..._base.warning import warn
from ..._batches.interruption import Interruption
from ..._options.checks import integer
from ..lifetime import Lifetime, ClosableIterator
from ..stats import Times
from .lengths import LengthCheck

_CLOSED_EARLY = (
    "This iterator of batches() yields nothing more, because its close() method was called before its end. A wrapper "
    "that uses `yield from`, such as tqdm(batches, disable=True), does that when you leave its loop. Wrap "
    "itertools.islice(batches, count) instead, or call batches() again."
)


class NumberedBatchIterator(ClosableIterator):
    """The iterator that batches() returns. count is the number of its batches, or None if they are endless."""

    def __init__(self, batches: Generator[Any], lifetime: Lifetime, count: int | None, lengths: LengthCheck) -> None:
        self._lengths = lengths
        self._batches_left = math.inf if count is None else count
        self._was_closed_early = False
        super().__init__(batches, lifetime)

    def __next__(self) -> Any:
        if self._was_closed_early and not self._lifetime.closed:
            warn(_CLOSED_EARLY)
        batch = super().__next__()
        self._batches_left -= 1
        self._lengths.note_batch()
        return batch

    def close(self) -> None:
        self._was_closed_early = self._batches_left > 0
        super().close()


def parse_batch_range(start: int, stop: int | None) -> tuple[int, int | None]:
    """Validate the arguments of batches(), and return start and the number of batches (None if stop is None)."""
    start = integer("start", start, 0)
    return start, None if stop is None else max(0, integer("stop", stop, 0) - start)


def deliver(batches: Generator[Any], times: Times, before_fetch: Callable[[], None]) -> Generator[Any]:
    """Yield `batches`, recording the wait for each in `times`. Call `before_fetch` before fetching each batch."""
    asked_at = times.begin_iteration()
    is_first = True
    try:
        with closing(batches):
            before_fetch()
            for batch in batches:
                if type(batch) is Interruption:
                    times.end_wait()
                    yield batch
                    asked_at = times.record_request(None)
                    continue
                delivered_at = times.record_delivery(asked_at, is_first)
                is_first = False
                yield batch
                del batch  # lets the batch buffer be reused
                asked_at = times.record_request(delivered_at)
                before_fetch()
    finally:
        times.end_wait(is_recent=False)
