"""Keep a resumed run from shuffling as in its first epochs again."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import torch

from .._random.states import States, checksums, get_states, set_states, set_torch_state
from .._random.threads import owns_generators, settable_torch_generator
from .record import Record

_ORIGINS = 4  # to keep for each generator, since a program may look at a few batches before it loads a state


class Shuffling:
    """Chooses the generators that samplers and the base seed draw from.

    shuffle=True draws from a global generator, which is the program's to restore. If a resumed program only calls
    torch.manual_seed(0) again, its next epochs would get the shuffles of epochs 0, 1 and so on. So a state has the origins of
    the global generators: checksums from before the run's first iterations. A generator that is at an origin again hasn't been
    restored. The samplers then draw from a copy of the saved generator, and the program's own stays as it is.

    Generators are named by the fields of States: "random", "numpy" and "torch".
    """

    def __init__(self) -> None:
        self.origins: dict[str, list[int]] | None = None  # by generator
        self._copies: States | None = None  # of the saved generators, once a state is loaded
        self._other_seed: int | None = None  # torch's seed in this process, if the saved run had another

    def load(self, saved: Record, world_size: int) -> None:
        """Take the generators of a state. It may be another rank's: ranks that agreed on their shuffles still do."""
        assert saved.now is not None and saved.now.states.torch is not None
        self.origins = saved.origins
        self._copies = saved.now.states
        generator = torch.Generator()
        set_torch_state(generator, saved.now.states.torch)
        is_other = (
            generator.initial_seed() != torch.initial_seed() and world_size == 1
        )  # of several ranks, each may have its own
        self._other_seed = torch.initial_seed() if is_other else None

    def begin(self) -> list[str]:
        """Note a new iteration, and return the unrestored generators."""
        now = checksums(get_states())
        if self.origins is None:
            self.origins = {name: [checksum] for name, checksum in now.items()}
        elif (
            self._copies is None
        ):  # a generator that returns to an origin is seeded alike for each iteration, so drop its origins
            self.origins = {
                name: [*earlier, now[name]][:_ORIGINS]
                for name, earlier in self.origins.items()
                if now[name] not in earlier
            }
        return self.unrestored_generators()

    def unrestored_generators(self) -> list[str]:
        """Name the global generators that the program hasn't restored with the loaded state: they are as in a new process."""
        if self._copies is None or self.origins is None:
            return []
        now, saved = checksums(get_states()), checksums(self._copies)
        names = [name for name, origins in self.origins.items() if now[name] in origins and now[name] != saved[name]]
        return [*names, "torch"] if torch.initial_seed() == self._other_seed else names

    @contextmanager
    def drawing(self, names: list[str]) -> Iterator[None]:
        """Within this context, draws from the named generators come from their saved copies."""
        if not owns_generators():
            names = [name for name in names if name == "torch"]
        if not names or self._copies is None:
            yield
            return
        with settable_torch_generator():
            of_loop = get_states()
            set_states(_with(of_loop, names, self._copies))
            try:
                yield
            finally:
                drawn = get_states()
                self._copies = _with(self._copies, names, drawn)
                set_states(_with(drawn, names, of_loop))


def _with(states: States, names: list[str], others: States) -> States:
    """Return states, with the named ones taken from others."""
    return states._replace(**{name: getattr(others, name) for name in names})
