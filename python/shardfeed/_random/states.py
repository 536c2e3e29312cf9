"""Save and restore the states of the global random number generators of random, numpy and torch.

Only the thread that owns the generators, normally the main thread, may change them. Another thread may have a
"private" torch generator that stands in for the global one. threads.py explains both.

random and numpy use Mersenne Twisters, whose state is a pair: the raw memory, and a normally distributed number that
the library may have cached for its next call. twisters.py reads and writes these pairs.
"""

import ctypes
import functools
import random
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, NamedTuple
from zlib import crc32

import numpy.random

from .._base.devices import global_cuda_generators
from .._base.hints import RandomGenerator
from .._base.importing import after_import
from . import twisters
from .threads import owns_generators, private_generator, this_thread
from .twisters import NUMPY, RANDOM, WORDS_AND_INDEX, arrays_to_lists

if TYPE_CHECKING:
    import numpy
    import torch

_seed_at_import: int | None = None  # the seed to give torch when it is imported


class States(NamedTuple):
    """The states of the global generators, as values that can be compared and stored."""

    random: tuple[bytes, float | None]  # the raw memory and the cached normal
    numpy: Any  # the same form, or a state dict if the bit generator's memory can't be copied
    torch: bytes | None  # None if torch isn't imported


def get_states() -> States:
    """Return the states of the global generators."""
    torch = sys.modules.get("torch")
    return States(
        twisters.get_random(),
        twisters.get_numpy(),
        None if torch is None else torch_state(private_generator() or torch.default_generator),
    )


def set_states(states: States) -> None:
    """Set the states of the global generators. A thread that doesn't own them sets only its private torch generator."""
    global _seed_at_import
    private = private_generator()
    if states.torch is not None:
        if private is not None:
            set_torch_state(private, states.torch)
        elif owns_generators():
            set_torch_state(sys.modules["torch"].default_generator, states.torch)
    if not owns_generators():
        return
    _seed_at_import = None  # cancels a seed_torch call that is waiting for the import of torch
    twisters.set_random(*states.random)
    if isinstance(states.numpy, dict):
        NUMPY.set_state(states.numpy)
    else:
        twisters.set_numpy(*states.numpy)


def save_states() -> tuple[Any, ...]:
    """Return the states of the global generators, in a form that only restore_states understands.

    The pair is equivalent to get_states and set_states, but usually faster, because it skips conversions and checks.
    """
    torch = sys.modules.get("torch")
    if not this_thread.owns or this_thread.generator is not None:
        return get_states()
    memory = twisters.memory_of_both(NUMPY._bit_generator)
    if torch is None or memory is None:
        return get_states()
    generator = torch.default_generator
    return (
        memory,
        memory.random.raw,
        RANDOM.gauss_next,
        memory.numpy.raw,
        memory.numpy_normal.raw,
        generator,
        generator.get_state(),
    )


def restore_states(saved: tuple[Any, ...]) -> None:
    """Restore the global generators to a result of save_states."""
    if type(saved) is States:
        set_states(saved)
        return
    memory, random_data, random_normal, numpy_data, numpy_normal, torch_generator, torch_data = saved
    torch_generator.set_state(torch_data)
    memory.random.raw = random_data
    RANDOM.gauss_next = random_normal
    if NUMPY._bit_generator is memory.bit_generator:
        memory.numpy.raw = numpy_data
        memory.numpy_normal.raw = numpy_normal
    else:  # the program has replaced numpy's bit generator
        twisters.set_numpy(numpy_data, twisters.unpack_numpy_normal(numpy_normal))


@contextmanager
def keeping_cuda_states() -> Iterator[None]:
    """Restore the global CUDA generators after a sampler is replayed.

    Otherwise, a sampler that calls torch.manual_seed would also reset the random numbers used for dropout.

    There is one exception. If the replay draws from a generator that the program has evidently not restored, the
    following rows depend on that generator's state after the replay, so it is left as it is.
    """
    generators = global_cuda_generators() if owns_generators() else []
    saved = [(each, each.get_state(), each.initial_seed(), each.get_offset()) for each in generators]
    try:
        yield
    finally:
        for generator, state, seed, offset in saved:
            program_offset = offset if generator.initial_seed() == seed else 0
            has_drawn_past_program = generator.get_offset() > program_offset
            if not has_drawn_past_program:
                generator.set_state(state)


def seed_torch(seed: int) -> None:
    """Seed torch's global generator. If torch isn't imported yet, seed it on import, unless set_states runs first."""
    global _seed_at_import
    torch = sys.modules.get("torch")
    if torch is not None:
        torch.default_generator.manual_seed(seed)  # torch.manual_seed also seeds all GPUs, which is slow
    else:
        _seed_at_import = seed
        _watch_import_of_torch()


@functools.cache
def _watch_import_of_torch() -> None:
    after_import("torch", lambda _: None if _seed_at_import is None else seed_torch(_seed_at_import))


def checksums(states: States) -> dict[str, int]:
    """Return a checksum of each state, keyed by library name. These are stored in a DataLoader's saved state."""
    return {name: crc32(repr(state).encode()) for name, state in states._asdict().items()}


def copies(states: States) -> dict[str, Any]:
    """Return new generators with the given states, keyed by library name. Omit numpy if its state is a dict."""
    # The raw memory has 624 words and an index. random stores the index first, and numpy stores it last.
    generators: dict[str, Any] = {"random": random.Random(0)}
    index, *words = WORDS_AND_INDEX.unpack(states.random[0])
    generators["random"].setstate((RANDOM.VERSION, (*words, index), None))
    if not isinstance(states.numpy, dict):
        *words, index = WORDS_AND_INDEX.unpack(states.numpy[0])
        generators["numpy"] = numpy.random.RandomState(0)
        generators["numpy"].set_state(("MT19937", words, index))
    if states.torch is not None:
        generators["torch"] = sys.modules["torch"].Generator()
        set_torch_state(generators["torch"], states.torch)
    return generators


def torch_state(generator: torch.Generator) -> bytes:
    """Return the state of a torch.Generator."""
    state = generator.get_state()
    return ctypes.string_at(state.data_ptr(), state.numel())


def set_torch_state(generator: torch.Generator, state: bytes) -> None:
    """Restore a torch.Generator to a state that torch_state returned."""
    torch = sys.modules["torch"]
    generator.set_state(torch.frombuffer(bytearray(state), dtype=torch.uint8))


def generator_state(generator: RandomGenerator) -> Any:
    """Return the state of a random, numpy or torch generator, in a form that can be compared and stored."""
    if isinstance(generator, random.Random):
        return generator.getstate()
    if isinstance(generator, numpy.random.Generator):
        return arrays_to_lists(generator.bit_generator.state)
    if isinstance(generator, numpy.random.RandomState):
        return arrays_to_lists(generator.get_state(legacy=False))
    return torch_state(generator)


def set_generator_state(generator: RandomGenerator, state: Any) -> None:
    """Restore a generator to a state that generator_state returned."""
    if isinstance(generator, random.Random):
        generator.setstate(state)
    elif isinstance(generator, numpy.random.Generator):
        generator.bit_generator.state = state
    elif isinstance(generator, numpy.random.RandomState):
        generator.set_state(state)
    else:
        set_torch_state(generator, state)
