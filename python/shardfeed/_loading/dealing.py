"""Deal the steps of a Loader's iterations to its workers, and collect their results in order."""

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
    """Keeps a Pool at its pacer's depth. After a timeout, cause names the file or server that the feed waits for, or returns "".

    With overlap_epochs, it fills the end of an iteration with the first steps of the next epoch. That is only a guess, which
    moves no position. The next iteration plans its steps as usual, and takes over a result only if it is for an equal step.
    """

    def __init__(self, pool: Pool, cause: Callable[[], str]) -> None:
        self.pool = pool
        self._cause = cause
        self._early: deque[tuple[int, Step]] = deque()  # the tickets and steps of that guess

    def results(
        self, steps: Iterator[Step], following: Iterator[Step] | None, distance: int
    ) -> Generator[tuple[Step, Any], None, None]:
        """Yield the result of each step in order, or raise its Failure. following has the steps of the next epoch.

        steps is read ahead by exactly distance, or if that is 0, as far as the depth needs.
        """
        waiting: dict[int, Step] = {}
        drawn: deque[Step] = deque()

        def fill() -> None:
            self.pool.grow()
            depth = self.pool.pacer.depth()
            drawn.extend(islice(steps, max(0, (distance or depth) - len(waiting) - len(drawn))))
            while drawn and len(waiting) < depth:
                step = drawn.popleft()
                waiting[self._submit(step)] = step
            if len(waiting) < depth:
                self._run_out(following, depth - len(waiting))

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
        """Return the result of one step, in the middle of an iteration."""
        [(_, result)] = Dealer(self.pool, self._cause).results(iter([step]), None, 0)
        return result

    def discard(self, unless: int | None = None) -> None:
        """Drop what was made for the next epoch, unless it has this number."""
        if self._early and self._early[0][1].epoch != unless:
            self.pool.forget([ticket for ticket, _ in self._early], cancel=True)
            self._early.clear()

    def _submit(self, step: Step) -> int:
        if self._early and self._early[0][1] == step:
            return self._early.popleft()[0]
        self.discard()
        return self.pool.submit(step, step.number)

    def _run_out(self, following: Iterator[Step] | None, room: int) -> None:
        """Use the room that the end of an epoch leaves."""
        self.pool.return_loans()  # no task may carry them any more
        with suppress(OSError, ValueError):  # the next epoch raises it, if it comes
            for step in islice(following or (), max(0, room - len(self._early))):
                self._early.append((self.pool.submit(step, step.number), step))

    def _result(self, ticket: int) -> Any:
        pool = self.pool
        if not pool.wait([ticket]):
            if awaited := self._cause():
                raise RuntimeError(
                    f"The Loader timed out after {pool.timeout:g} s while reading files (waiting for {awaited}). "
                    "Increase the timeout argument."
                )
            raise RuntimeError(f"The Loader timed out after {pool.timeout:g} s. {pool.hanging(ticket)}")
        result = pool.take(ticket)
        pool.deliver(ticket)
        if isinstance(result, Failure):
            raise Failure(result.error, result.where, result.trace)  # result would make a cycle with its traceback
        return result
