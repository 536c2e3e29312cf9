"""Find out whether a transform draws random numbers. Seeding each row takes longer than a fast tokenizer."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from .._states import get_states
from .reach import names_in
from .seeds import seed_uses

_FIRST_ROWS = 16  # that are seeded in any case
# Code with these names may depend on a generator without changing it.
_READERS = frozenset({"getstate", "get_state", "get_rng_state", "fork_rng", "initial_seed"})


class Draws:
    """Watches the calls of one function for use of the global generators, or of sample_seed."""

    def __init__(self, function: Any) -> None:
        self.seen = not _READERS.isdisjoint(names_in([function]))
        self._watched = 0

    def are_ruled_out(self) -> bool:
        """Report whether the function has had its chance to draw, and hasn't."""
        return not self.seen and self._watched >= _FIRST_ROWS

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Set seen if the code in this context draws."""
        before = None if self.seen else (get_states(), seed_uses())
        try:
            yield
        finally:
            self._watched += 1
            self.seen = self.seen or before != (get_states(), seed_uses())
