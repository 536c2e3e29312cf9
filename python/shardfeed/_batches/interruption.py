"""Let an iterator continue after Ctrl-C has interrupted the copy of a batch.

A generator ends for good once an exception leaves it. So the generator that copies yields an Interruption instead of
raising. Each generator above it passes that on without counting a batch, and ClosableIterator raises the error. The
following next() repeats the copy.
"""

from collections.abc import Callable, Generator, Iterator
from typing import Any


class Interruption:
    """Takes the place of a batch whose copy was interrupted."""

    def __init__(self, error: KeyboardInterrupt) -> None:
        self._errors = [error]

    def take_error(self) -> KeyboardInterrupt:
        """Return the error and forget it, since its traceback would form a reference cycle with the iterator."""
        return self._errors.pop()


def retry[Result](
    function: Callable[[], Result], wrap: Callable[[Interruption], Any] = lambda interruption: interruption
) -> Generator[Any, None, Result]:
    """Return a function's result to `yield from`. After each Ctrl-C, yield wrap(interruption) and call it again."""
    while True:
        try:
            return function()
        except KeyboardInterrupt as error:
            interruption = Interruption(error)
        yield wrap(interruption)


def first_batches(batches: Iterator[Any], count: int | None) -> Iterator[Any]:
    """Yield `count` batches, or all if it is None, like itertools.islice. An Interruption does not count."""
    if count == 0:
        return
    for batch in batches:
        if count is not None and type(batch) is not Interruption:
            count -= 1
        yield batch
        del batch  # lets the batch buffer be reused
        if count == 0:
            return
