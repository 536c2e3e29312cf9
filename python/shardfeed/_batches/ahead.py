"""Work on the next batch on another thread, while the loop uses one.

Only the loop's thread takes batches from their source. The user's sampler and code may run then, and they use
the loop's random generators. And a thread that waits for a batch couldn't be stopped after a break.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, TypeVar

from .step import Step

if TYPE_CHECKING:
    from concurrent.futures import Executor

_Batch = TypeVar("_Batch")
_Result = TypeVar("_Result")


def ahead(
    function: Callable[[_Batch], _Result],
    batches: Iterator[tuple[Step, _Batch]],
    thread: Executor,
    next_is_ready: Callable[[], bool],
) -> Iterator[tuple[Step, _Result]]:
    """Apply a function to each batch on a thread. The next batch starts early only if it needn't be waited for."""
    started = map(lambda item: (item[0], thread.submit(function, item[1])), batches)
    with thread:
        following = next(started, None)
        while following is not None:
            try:
                current = following[0], following[1].result()
            finally:
                following = None  # an error would else make a cycle with its traceback, and keep the workers
            try:
                if not current[0].last and next_is_ready():
                    following = next(started, None)
            except Exception:
                yield current  # the loop gets all batches before an error
                raise
            yield current
            del current  # so that its memory is used again
            following = following or next(started, None)


class Lookahead:
    """Wraps the steps of the user's sampler, so that the sampler runs at the same moments whether or not a batch is taken early.

    Whether ahead takes a batch early depends on timing, and the sampler may draw from the loop's random generators. So
    each call of next_is_ready draws a step, even if the answer is no, and keeps it until it is asked for.
    """

    def __init__(self, steps: Iterator[Step] | None, has_batch: Callable[[], bool]) -> None:
        self._steps = steps or iter(())
        self._has_batch = has_batch
        self._drawn: list[Step] = []
        self._error: Exception | None = None

    def __iter__(self) -> Lookahead:
        return self

    def __next__(self) -> Step:
        if self._drawn:
            return self._drawn.pop()
        if self._error is not None:
            raise self._error
        return next(self._steps)

    def next_is_ready(self) -> bool:
        """Report whether the source can give its next batch without waiting."""
        if not self._drawn:
            try:
                self._drawn.extend(itertools.islice(self._steps, 1))
            except Exception as error:
                self._error = error
        return self._has_batch()
