"""Distribute a Loader's steps to its workers, and collect the results in order.

A step lists the rows of one batch. Submitting it to the worker Pool returns a ticket, which identifies the result.
"""

from collections import deque
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from itertools import islice
from typing import Any

from .._batches.step import Step
from .._workers.outputs.errors import Failure
from .._workers.pool import Pool


class Dispatcher:
    """Submits batch requests (steps) to a worker pool, keeping as many in flight as the prefetch depth allows.

    With overlap_epochs, the Dispatcher speculatively submits the first steps of the next epoch while the current epoch
    ends. This does not move the Loader's position. The next iteration plans its steps as usual, and reuses a
    speculative result only if its step is identical.
    """

    def __init__(self, pool: Pool, waiting_for: Callable[[], str]) -> None:
        self.pool = pool
        self._waiting_for = waiting_for  # returns the file or server that reading is blocked on, or ""
        self._speculative: deque[tuple[int, Step]] = deque()  # (ticket, step) pairs submitted for the next epoch

    def results(
        self, steps: Iterator[Step], next_epoch_steps: Iterator[Step] | None, lookahead: int
    ) -> Generator[tuple[Step, Any]]:
        """Yield each step with its result, in order. Raise Failure if a step failed.

        next_epoch_steps is None without overlap_epochs.

        lookahead is the number of steps to take from `steps` in advance, or 0 to follow the prefetch depth. A fixed
        number makes a custom sampler run at the same times even if the depth changes. For example, with a lookahead
        of 8 and a depth of 3, three steps are in flight and five wait to be submitted.
        """
        in_flight: dict[int, Step] = {}  # submitted steps, by ticket
        unsubmitted: deque[Step] = deque()  # steps that were read ahead, but not yet submitted

        def fill_prefetch_queue() -> None:
            """Submit batch requests to the worker pool until the prefetch depth is reached."""
            self.pool.resize()  # adjusts the number of workers for num_workers="auto"
            depth = self.pool.pacer.depth()
            steps_wanted = lookahead or depth
            steps_held = len(in_flight) + len(unsubmitted)
            unsubmitted.extend(islice(steps, max(0, steps_wanted - steps_held)))
            while unsubmitted and len(in_flight) < depth:
                step = unsubmitted.popleft()
                in_flight[self._submit(step)] = step
            if len(in_flight) < depth:  # this epoch has no further step to submit now
                self._prefetch_next_epoch(next_epoch_steps, depth - len(in_flight))

        try:
            fill_prefetch_queue()
            while in_flight:
                ticket = next(iter(in_flight))  # the oldest
                result = self._wait_for_result(ticket)
                step = in_flight.pop(ticket)
                fill_prefetch_queue()
                yield step, result
                del result  # lets the batch buffer be reused
        except RuntimeError:  # for example, a worker has died or timed out
            self.pool.abort()
            raise
        finally:
            self.pool.forget(in_flight, cancel=True)
            self.pool.release_buffers()  # tells the workers which batch buffers they can reuse

    def retry(self, step: Step) -> Any:
        """Submit a single batch request to the workers again, and wait for its result."""
        # A separate Dispatcher leaves this one's speculative steps alone.
        dispatcher = Dispatcher(self.pool, self._waiting_for)
        [(_, result)] = dispatcher.results(iter([step]), next_epoch_steps=None, lookahead=0)
        return result

    def cancel_speculative(self, keep_epoch: int | None = None) -> None:
        """Cancel the batches that were prefetched for the next epoch, unless that epoch is keep_epoch."""
        if not self._speculative:
            return
        _, first_step = self._speculative[0]
        if first_step.epoch == keep_epoch:
            return
        self.pool.forget([ticket for ticket, _ in self._speculative], cancel=True)
        self._speculative.clear()

    def _submit(self, step: Step) -> int:
        """Submit a batch request to the pool, unless it was already prefetched, and return the task's ticket (ID)."""
        if self._speculative:
            ticket, speculative_step = self._speculative[0]
            if speculative_step == step:
                self._speculative.popleft()
                return ticket
        self.cancel_speculative()  # any speculative steps were guessed wrong
        return self.pool.submit(step, step.number)  # the number selects the worker, round-robin

    def _prefetch_next_epoch(self, next_epoch_steps: Iterator[Step] | None, max_speculative: int) -> None:
        """Submit the next epoch's first batches to the workers, keeping at most `max_speculative` in flight."""
        # A used batch buffer normally returns to its worker with the next task. At the end of an epoch there may be no
        # next task, so return the buffers now.
        self.pool.release_buffers()
        with suppress(OSError, ValueError):  # the next epoch will raise the error itself
            free_slots = max(0, max_speculative - len(self._speculative))
            for step in islice(next_epoch_steps or (), free_slots):
                ticket = self.pool.submit(step, step.number)
                self._speculative.append((ticket, step))

    def _wait_for_result(self, ticket: int) -> Any:
        """Wait for a task and return its result. Raise RuntimeError on timeout, or Failure if user code raised."""
        pool = self.pool
        if not pool.wait([ticket]):
            if awaited := self._waiting_for():
                raise RuntimeError(
                    f"The Loader timed out after {pool.timeout:g} s while waiting for {awaited}. "
                    "If that is slow rather than stuck, increase the timeout argument."
                )
            raise RuntimeError(f"The Loader timed out after {pool.timeout:g} s. {pool.report_hang(ticket)}")
        result = pool.take(ticket)
        pool.deliver(ticket)  # records the batch's timing, and lets the workers prefetch further
        if isinstance(result, Failure):
            # Raise a copy. Raising result itself would create a reference cycle through its traceback.
            raise Failure(result.error, result.where, result.trace)
        return result
