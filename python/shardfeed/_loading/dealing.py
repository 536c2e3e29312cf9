"""Distribute a Loader's steps to its workers, and collect the results in order.

A step lists the rows of one batch. Submitting it to the worker Pool returns a ticket, which identifies the result.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from itertools import islice
from typing import Any

from .._batches.step import Step
from .._workers.errors import Failure
from .._workers.pool import Pool


class Dealer:
    """Keeps as many steps in flight in a Pool as the current prefetch depth allows.

    With overlap_epochs, the Dealer speculatively submits the first steps of the next epoch while the current epoch
    ends. This does not move the Loader's position. The next iteration plans its steps as usual, and reuses a
    speculative result only if its step is identical.
    """

    def __init__(self, pool: Pool, waiting_for: Callable[[], str]) -> None:
        self.pool = pool
        self._waiting_for = waiting_for  # returns the file or server that the reader process is waiting for, or ""
        self._speculative: deque[tuple[int, Step]] = deque()  # (ticket, step) pairs submitted for the next epoch

    def results(
        self, steps: Iterator[Step], next_epoch_steps: Iterator[Step] | None, lookahead: int
    ) -> Generator[tuple[Step, Any], None, None]:
        """Yield each step with its result, in order. Raise Failure if a step failed.

        next_epoch_steps is used for overlap_epochs. lookahead is the exact number of steps to read
        ahead from steps. If it is 0, the prefetch depth is used.
        """
        waiting: dict[int, Step] = {}  # submitted steps, by ticket
        drawn: deque[Step] = deque()  # steps that were read ahead, but not yet submitted

        def fill() -> None:
            self.pool.grow()
            depth = self.pool.pacer.depth()
            missing = (lookahead or depth) - len(waiting) - len(drawn)
            drawn.extend(islice(steps, max(0, missing)))
            while drawn and len(waiting) < depth:
                step = drawn.popleft()
                waiting[self._submit(step)] = step
            if len(waiting) < depth:
                self._prefetch_next_epoch(next_epoch_steps, depth - len(waiting))

        try:
            fill()
            while waiting:
                ticket = next(iter(waiting))
                result = self._result(ticket)
                step = waiting.pop(ticket)
                fill()
                yield step, result
                del result
        except RuntimeError:
            self.pool.abort()
            raise
        finally:
            self.pool.forget(waiting, cancel=True)
            self.pool.return_loans()

    def again(self, step: Step) -> Any:
        """Run one step again in the middle of an iteration, and return its result."""
        [(_, result)] = Dealer(self.pool, self._waiting_for).results(iter([step]), None, 0)
        return result

    def discard(self, unless: int | None = None) -> None:
        """Cancel the speculative steps, except if they belong to the epoch `unless`."""
        if self._speculative and self._speculative[0][1].epoch != unless:
            self.pool.forget([ticket for ticket, _ in self._speculative], cancel=True)
            self._speculative.clear()

    def _submit(self, step: Step) -> int:
        """Submit a step and return its ticket. Reuse the next speculative step if it is the same."""
        if self._speculative and self._speculative[0][1] == step:
            return self._speculative.popleft()[0]
        self.discard()
        return self.pool.submit(step, step.number)

    def _prefetch_next_epoch(self, next_epoch_steps: Iterator[Step] | None, free_slots: int) -> None:
        """Fill the free slots of the queue with steps of the next epoch, once the current epoch has no more."""
        self.pool.return_loans()  # used batch buffers normally return to a worker with its next task, but none may come
        with suppress(OSError, ValueError):  # the next epoch will raise the error itself
            for step in islice(next_epoch_steps or (), max(0, free_slots - len(self._speculative))):
                self._speculative.append((self.pool.submit(step, step.number), step))

    def _result(self, ticket: int) -> Any:
        pool = self.pool
        if not pool.wait([ticket]):
            if awaited := self._waiting_for():
                raise RuntimeError(
                    f"The Loader timed out after {pool.timeout:g} s while reading files (waiting for {awaited}). "
                    "Increase the timeout argument."
                )
            raise RuntimeError(f"The Loader timed out after {pool.timeout:g} s: {pool.hanging(ticket)}")
        result = pool.take(ticket)
        pool.deliver(ticket)
        if isinstance(result, Failure):
            # Raise a copy. Raising result itself would create a reference cycle through its traceback.
            raise Failure(result.error, result.where, result.trace)
        return result
