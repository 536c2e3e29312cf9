"""Keep a resumed run from repeating the shuffle orders of its first epochs."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import torch

from .._random.states import States, checksums, get_states, set_states, set_torch_state
from .._random.threads import owns_generators, settable_torch_generator
from .record import Record

# The number of origins kept per generator. A program may start a few iterations before it loads a state.
_MAX_ORIGINS = 4


class Shuffling:
    """Substitutes saved copies for the global random number generators that a resumed program has not restored.

    shuffle=True uses a global generator, which the program is responsible for restoring. If a resumed program only
    calls torch.manual_seed(0) again, it would repeat the shuffles of epochs 0, 1 and so on.

    To detect this, the saved state contains each generator's origins: checksums of its state before each of the run's
    first iterations. A generator that matches an origin after resuming has not been restored. The samplers and the base
    seed then use a copy of the saved generator, and the program's generator is left unchanged.

    Generators are named by the fields of States: "random", "numpy" and "torch".
    """

    def __init__(self) -> None:
        self.origins: dict[str, list[int]] | None = None  # keyed by generator name
        self._copies: States | None = None  # copies of the saved generators, once a state is loaded
        self._other_seed: int | None = None  # torch's seed in this process, if it differs from the saved run's

    def load(self, saved: Record, world_size: int) -> None:
        """Copy the generators from a saved record. If another rank saved it, ranks that shuffled alike still do."""
        assert saved.now is not None and saved.now.states.torch is not None
        self.origins = saved.origins
        self._copies = saved.now.states
        generator = torch.Generator()
        set_torch_state(generator, saved.now.states.torch)
        # With several ranks, a different seed proves nothing, because each rank may have its own.
        seed_changed = generator.initial_seed() != torch.initial_seed() and world_size == 1
        self._other_seed = torch.initial_seed() if seed_changed else None

    def begin(self) -> list[str]:
        """Update the origins at the start of an iteration, and return the names of the unrestored generators."""
        now = checksums(get_states())
        if self.origins is None:
            self.origins = {name: [checksum] for name, checksum in now.items()}
        elif self._copies is None:
            # If a generator is back at an origin, the program reseeds it for each iteration, so stop tracking it.
            self.origins = {
                name: [*earlier, now[name]][:_MAX_ORIGINS]
                for name, earlier in self.origins.items()
                if now[name] not in earlier
            }
        return self.unrestored_generators()

    def unrestored_generators(self) -> list[str]:
        """Return the names of the global generators that the program has not restored from its checkpoint."""
        if self._copies is None or self.origins is None:
            return []
        now, saved = checksums(get_states()), checksums(self._copies)
        names = [name for name, origins in self.origins.items() if now[name] in origins and now[name] != saved[name]]
        return [*names, "torch"] if torch.initial_seed() == self._other_seed else names

    @contextmanager
    def drawing(self, names: list[str]) -> Iterator[None]:
        """Return a context in which the named generators are replaced by their saved copies."""
        if not owns_generators():  # outside the main thread, only torch's generator can be replaced safely
            names = [name for name in names if name == "torch"]
        if not names or self._copies is None:
            yield
            return
        with settable_torch_generator():
            program_states = get_states()
            set_states(_with(program_states, names, self._copies))
            try:
                yield
            finally:
                drawn = get_states()
                self._copies = _with(self._copies, names, drawn)
                set_states(_with(drawn, names, program_states))


def _with(states: States, names: list[str], others: States) -> States:
    """Return states, with the named ones taken from others."""
    return states._replace(**{name: getattr(others, name) for name in names})
