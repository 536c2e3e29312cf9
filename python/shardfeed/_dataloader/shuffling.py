"""Keep a resumed run from shuffling as in its first epochs again."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import torch

from .._states import States, checksums, get_states, set_states, set_torch_state
from .._threads import owns_generators, settable_torch_generator
from .record import Record

_ORIGINS = 4  # a program may look at a few batches before it loads a state


class Shuffling:
    """Chooses the generators that samplers and the base seed draw from.

    shuffle=True draws from a global generator, which belongs to the loop. If the program doesn't restore that
    with its checkpoint, it is behind, and passes draw from a copy of the saved one. Names are fields of States.
    """

    def __init__(self) -> None:
        self.origins: dict[str, list[int]] | None = None  # checksums of each generator before the run's first passes
        self._copies: States | None = None
        self._other_seed: int | None = None  # with which this process has started torch's, if the run had another

    def load(self, saved: Record, world_size: int) -> None:
        """Take the generators of a state. It may be another rank's: ranks that agreed on their shuffles still do."""
        assert saved.now is not None and saved.now.states.torch is not None
        self.origins = saved.origins
        self._copies = saved.now.states
        generator = torch.Generator()
        set_torch_state(generator, saved.now.states.torch)
        is_other = generator.initial_seed() != torch.initial_seed() and world_size == 1  # of several ranks, each may have its own
        self._other_seed = torch.initial_seed() if is_other else None

    def begin(self) -> list[str]:
        """Note a new pass, and return the generators that are behind."""
        now = checksums(get_states())
        if self.origins is None:
            self.origins = {name: [checksum] for name, checksum in now.items()}
        elif self._copies is None:  # a generator that is at an origin again is seeded alike for each pass
            self.origins = {name: [*earlier, now[name]][:_ORIGINS] for name, earlier in self.origins.items() if now[name] not in earlier}
        return self.unrestored_generators()

    def unrestored_generators(self) -> list[str]:
        """Return the generators that are as a new process has them, and not as they were saved."""
        if self._copies is None or self.origins is None:
            return []
        now, saved = checksums(get_states()), checksums(self._copies)
        names = [name for name, origins in self.origins.items() if now[name] in origins and now[name] != saved[name]]
        return [*names, "torch"] if torch.initial_seed() == self._other_seed else names

    @contextmanager
    def drawing(self, unrestored_generators: list[str]) -> Iterator[None]:
        """Put the copies in the place of these generators."""
        if not owns_generators():
            unrestored_generators = [name for name in unrestored_generators if name == "torch"]
        if not unrestored_generators or self._copies is None:
            yield
            return
        with settable_torch_generator():
            loops = get_states()
            set_states(_with(loops, unrestored_generators, self._copies))
            try:
                yield
            finally:
                drawn = get_states()
                self._copies = _with(self._copies, unrestored_generators, drawn)
                set_states(_with(drawn, unrestored_generators, loops))


def _with(states: States, names: list[str], others: States) -> States:
    return states._replace(**{name: getattr(others, name) for name in names})
