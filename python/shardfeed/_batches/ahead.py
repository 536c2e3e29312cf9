"""Process the next batch on a background thread while the training loop uses the current one.

Only the processing, such as a copy to the GPU, runs in the background. Batches are always fetched on the training
loop's thread, for two reasons. Fetching may run the user's sampler and Dataset, which share random number generators
with the training loop. Also, a background thread that is blocked in a fetch could not be stopped after a break.

Each batch is paired with its Step, which lists the batch's rows and its position in the epoch.
"""

import itertools
from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any

from .interruption import Interruption, retry
from .step import Step

if TYPE_CHECKING:
    from concurrent.futures import Executor


def ahead[Batch, Result](
    function: Callable[[Batch], Result],
    batches: Iterator[tuple[Step, Batch]],
    thread: Executor,
    next_is_ready: Callable[[], bool],
) -> Iterator[tuple[Step, Result]]:
    """Yield (step, function(batch)) for each batch, running the function on a background thread.

    The next batch is submitted early only if next_is_ready reports that fetching it will not block. After Ctrl-C,
    an Interruption is yielded in place of the result.
    """
    # Each next(submitted) fetches one batch, submits it, and returns its step and its future.
    submitted = map(lambda item: (item[0], thread.submit(function, item[1])), batches)
    with thread:
        pending = next(submitted, None)
        while pending is not None:
            step, future = pending
            try:
                yield from retry(future.exception, partial(_with_step, step))  # waits for the function
                result = future.result()
            finally:
                # A failed future would form a reference cycle with its traceback, which would keep the workers alive.
                pending = None
                del future
            try:
                if not step.last and next_is_ready():
                    pending = next(submitted, None)
            except Exception:
                yield step, result  # The error belongs to the next batch, so deliver this one first.
                raise
            yield step, result
            del step, result  # Release the memory so that the next batch can reuse it.
            if pending is None:  # The next batch was not submitted early.
                pending = next(submitted, None)


def each(
    function: Callable[[Any], Any], batches: Iterator[tuple[Step, Any]], next_is_ready: object = None
) -> Iterator[tuple[Step, Any]]:
    """Like ahead, but run the function on the training loop's thread, when the loop asks for the batch."""
    try:
        for step, batch in batches:
            if type(batch) is not Interruption:
                batch = yield from retry(partial(function, batch), partial(_with_step, step))
            yield step, batch
            del batch  # Release the memory so that the next batch can reuse it.
    finally:
        del batches  # The traceback of an error would otherwise keep the background thread of ahead alive.


def _with_step(step: Step, interruption: Interruption) -> tuple[Step, Interruption]:
    return step, interruption


class Lookahead:
    """An iterator over the steps of a custom sampler that keeps prefetching deterministic.

    Whether ahead() fetches a batch early depends on timing. The sampler may share random number generators with the
    training loop, so it must run at the same points either way. next_is_ready therefore takes the next step from the
    sampler whether or not the batch is ready, and buffers that step for __next__.

    Without a custom sampler, steps is None, and next_is_ready just returns has_batch().
    """

    def __init__(self, steps: Iterator[Step] | None, has_batch: Callable[[], bool]) -> None:
        self._steps = steps or iter(())
        self._has_batch = has_batch
        self._buffered: list[Step] = []  # At most one step.
        self._error: Exception | None = None  # An error from the sampler, which __next__ raises in place of a step.

    def __iter__(self) -> Lookahead:
        return self

    def __next__(self) -> Step:
        if self._buffered:
            return self._buffered.pop()
        if self._error is not None:
            raise self._error
        return next(self._steps)

    def next_is_ready(self) -> bool:
        """Buffer the sampler's next step, and report whether the next batch can be fetched without blocking."""
        if not self._buffered:
            try:
                self._buffered.extend(itertools.islice(self._steps, 1))
            except Exception as error:
                self._error = error
        return self._has_batch()
