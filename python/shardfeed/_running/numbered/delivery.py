"""Pass numbered batches to the training loop, and measure how long it waits for them."""

from __future__ import annotations

from collections.abc import Callable, Generator
from contextlib import closing
from typing import Any

from ..._options.checks import integer
from ..stats import Times


def start_and_count(start: int, stop: int | None) -> tuple[int, int | None]:
    """Validate the arguments of batches(). The count is None without `stop`, and 0 if `start` has passed it."""
    start = integer("start", start, 0)
    return start, None if stop is None else max(0, integer("stop", stop, 0) - start)


def deliver(
    batches: Generator[Any, None, None], times: Times, check_request: Callable[[], None]
) -> Generator[Any, None, None]:
    """Yield the batches. check_request runs before each one is fetched, and raises if it must not be."""
    asked_at = times.begin_iteration()
    is_first = True
    try:
        with closing(batches):
            check_request()
            for batch in batches:
                given_at = times.give(asked_at, is_first)
                is_first = False
                yield batch
                del batch  # lets the batch buffer be reused
                asked_at = times.ask(given_at)
                check_request()
    finally:
        times.give_nothing(is_recent=False)
