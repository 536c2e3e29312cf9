"""Detect whether a Stream's transform uses the global random number generators or shardfeed.sample_seed.

Seeding a row takes longer than running a fast tokenizer on it, so seeding is skipped for transforms that don't need it.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from ..._base.hints import Transform
from ..._random.seeds import seed_uses
from ..._random.states import get_states
from ..._workers.inspection.reach import reachable_names

_FIRST_ROWS = 16  # this many rows are always seeded, to find out whether the transform uses random numbers
# Code that uses these names may read a generator's state without changing it. observe() would miss that, so such code
# is always seeded.
_STATE_ACCESSORS = frozenset({"getstate", "get_state", "get_rng_state", "fork_rng", "initial_seed"})


class RandomUseDetector:
    """Detects whether a transform uses random numbers. Once it does, needs_seeds stays true."""

    def __init__(self, function: Transform) -> None:
        names_in_code = reachable_names([function])
        self.needs_seeds = not _STATE_ACCESSORS.isdisjoint(names_in_code)
        self._observed_calls = 0  # the uses of observe(), which wraps each of the first rows separately

    def can_skip_seeding(self) -> bool:
        """Report whether the transform has processed its first rows without using random numbers."""
        return not self.needs_seeds and self._observed_calls >= _FIRST_ROWS

    @contextmanager
    def observe(self) -> Iterator[None]:
        """Return a context manager that sets needs_seeds if its body uses a global RNG or calls sample_seed()."""
        # Once needs_seeds is set, skip the comparison. seed_uses() counts the calls to sample_seed.
        before = None if self.needs_seeds else (get_states(), seed_uses())
        try:
            yield
        finally:
            self._observed_calls += 1
            self.needs_seeds = self.needs_seeds or before != (get_states(), seed_uses())
