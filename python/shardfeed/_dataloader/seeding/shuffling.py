"""Keep a resumed run from repeating the shuffle orders of its first epochs.

shuffle=True uses a global random number generator, which the program is responsible for restoring. Suppose that a
program calls torch.manual_seed(0), trains for five epochs, restarts, and only calls torch.manual_seed(0) again. Epoch 5
would then be shuffled like epoch 0.

To detect this, the saved state contains each generator's origins: checksums of its state before each of the run's first
iterations. After resuming, a generator counts as unrestored in two cases:

 1. The program has seeded it as at the start of the run. Its state then matches one of its origins, and differs from
    the saved state. It also counts if only an iter(loader) before load_state_dict has advanced it from there.
 2. The program has left torch's generator with a different seed. For example, the saved seed is 1, but the seed was 2
    at load_state_dict and is still 2. This is checked only in a run with one rank.

The loader then shuffles with a copy of the saved generator, and leaves the program's generator unchanged.

Case 1 no longer applies once any loader has seen the generator in its saved state. The program has then restored it,
and seeds it again on purpose, as an evaluation with fixed noise does.

The global generators are named "random", "numpy" and "torch". States is a named tuple with one field for each.
"""

import weakref
from collections.abc import Iterator
from contextlib import contextmanager

import torch

from ..._random.states import States, checksums, get_states, set_states, set_torch_state
from ..._random.threads import owns_generators, settable_torch_generator
from ..state.record import Record

# The number of origins kept per generator. A program may start a few iterations before it loads a state.
_MAX_ORIGINS = 4

_resumed: weakref.WeakSet[Shuffling] = weakref.WeakSet()  # the instances that have loaded a state


class Shuffling:
    """Substitutes saved copies for the global generators that a resumed program has not restored."""

    def __init__(self) -> None:
        # The origins of each generator, by name. None until the first iteration begins or origins are loaded.
        self.origins: dict[str, list[int]] | None = None
        # The generator states from the checkpoint, which advance as the loader uses them. None until a state is loaded.
        self._loaded_states: States | None = None
        # For case 1: maps a generator's checksum after one of the first calls of iter(loader) to the one before it.
        self._before_iterator: dict[int, int] = {}
        self._at_begin: dict[str, int] = {}  # the checksums that begin() has left for record_rng_advance()
        self._iterators = 0
        self._awaited: dict[str, int] = {}  # the checksums of the saved states that no loader has seen yet
        # For case 2: torch's seed at load_state_dict, or None if that case does not apply.
        self._unrestored_torch_seed: int | None = None

    def load(self, saved: Record, world_size: int) -> None:
        """Load the global RNG states from a checkpoint, with the checksums that they had at the start of the run.

        This is done even if a different rank saved the record. Otherwise, ranks that had the same shuffle order before
        the restart would have different orders after it.
        """
        assert saved.now is not None and saved.now.states.torch is not None
        self.origins = saved.origins
        self._loaded_states = saved.now.states
        self._awaited = checksums(saved.now.states)
        _resumed.add(self)

        # Find the saved seed by loading the saved state into a temporary generator.
        saved_generator = torch.Generator()
        set_torch_state(saved_generator, saved.now.states.torch)
        current_seed = torch.initial_seed()
        # Case 2 requires a single rank, because several ranks may each have their own seed.
        if world_size == 1 and current_seed != saved_generator.initial_seed():
            self._unrestored_torch_seed = current_seed
        else:
            self._unrestored_torch_seed = None

    def begin(self) -> list[str]:
        """Record the global RNG states at the start of an epoch.

        Return the names of the global RNGs that a resumed program has not restored from its checkpoint.
        """
        current = checksums(get_states())
        is_resumed = self._loaded_states is not None
        if self.origins is None:
            self.origins = {name: [checksum] for name, checksum in current.items()}
        elif not is_resumed:  # a resumed run keeps the origins of the original run
            self.origins = _extend_origins(self.origins, current)
        self._iterators += 1
        if not is_resumed and self._iterators <= _MAX_ORIGINS:
            self._at_begin = current
        return self.unrestored_generators()

    def record_rng_advance(self) -> None:
        """Record how iter(loader) changed the global RNGs, so that this isn't mistaken for restoring a checkpoint."""
        at_begin, self._at_begin = self._at_begin, {}
        if at_begin:
            for name, after in checksums(get_states()).items():
                self._before_iterator[after] = self._before_iterator.get(at_begin[name], at_begin[name])

    def unrestored_generators(self) -> list[str]:
        """Return the names of the global generators that the program has not restored from its checkpoint."""
        if self._loaded_states is None or self.origins is None:  # there is nothing to compare with
            return []
        current = checksums(get_states())
        loaded = checksums(self._loaded_states)
        for each in _resumed:
            each._awaited = {name: saved for name, saved in each._awaited.items() if saved != current[name]}
        unrestored = []
        for name, origins in self.origins.items():
            is_at_origin = current[name] in origins or self._before_iterator.get(current[name]) in origins
            if is_at_origin and name in self._awaited and current[name] != loaded[name]:  # case 1
                unrestored.append(name)
        if torch.initial_seed() == self._unrestored_torch_seed:  # case 2
            unrestored.append("torch")
        return unrestored

    @contextmanager
    def use_saved_rngs(self, names: list[str]) -> Iterator[None]:
        """Return a context in which the named global RNGs are swapped for their copies from the checkpoint."""
        if not owns_generators():  # outside the main thread, only torch's generator can be replaced safely
            names = [name for name in names if name == "torch"]
        if not names or self._loaded_states is None:
            yield
            return
        with settable_torch_generator():
            program_states = get_states()
            set_states(_replace_rng_states(program_states, names, source=self._loaded_states))
            try:
                yield
            finally:
                # Keep the advanced copies for next time, and give the program its own states back.
                advanced_states = get_states()
                self._loaded_states = _replace_rng_states(self._loaded_states, names, source=advanced_states)
                set_states(_replace_rng_states(advanced_states, names, source=program_states))


def _extend_origins(origins: dict[str, list[int]], current: dict[str, int]) -> dict[str, list[int]]:
    """Return the origins with each generator's current checksum appended, up to _MAX_ORIGINS.

    A generator that is already at one of its origins is dropped. The program either reseeds it or does not use it, so
    finding it at an origin after resuming would prove nothing.
    """
    extended = {}
    for name, earlier in origins.items():
        if current[name] not in earlier:
            extended[name] = [*earlier, current[name]][:_MAX_ORIGINS]
    return extended


def _replace_rng_states(states: States, names: list[str], source: States) -> States:
    """Return a copy of `states` in which the named generators have their states from `source`."""
    return states._replace(**{name: getattr(source, name) for name in names})
