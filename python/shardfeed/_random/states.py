"""Save and restore the states of the global random number generators of random, numpy and torch.

Without workers, this happens for every batch, and random.getstate and numpy.random.get_state would take as long as
loading a small batch. So we copy the raw memory of their Mersenne Twisters instead, after verifying its layout once.

random and numpy generate normally distributed numbers in pairs, and cache the second one for the next call. This
"cached normal" is part of the state too, but it is stored outside the memory that we copy.

Only the thread that owns the generators, normally the main thread, may change them. threads.py explains why.
"""

from __future__ import annotations

import ctypes
import functools
import random
import struct
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple
from zlib import crc32

import numpy.random

from .._base.hints import RandomGenerator
from .._base.importing import after_import
from .threads import owns_generators, private_generator

if TYPE_CHECKING:
    import numpy
    import torch

# A Mersenne Twister's state is 624 words and an index into them. numpy stores the index last, and random first.
_WORDS = 624
_WORDS_AND_INDEX = struct.Struct(f"<{_WORDS + 1}I")
_RANDOM = vars(random)["_inst"]
_NUMPY = numpy.random.mtrand._rand
_seed_at_import: int | None = None  # the seed to give torch when it is imported


class States(NamedTuple):
    """The states of the global generators, as values that can be compared and stored."""

    random: tuple[bytes, float | None]  # the raw memory and the cached normal
    numpy: Any  # the same, or a state dict if the bit generator's memory can't be copied
    torch: bytes | None  # None if torch isn't imported


def get_states() -> States:
    """Return the states of the global generators."""
    torch = sys.modules.get("torch")
    return States(
        _get_random(),
        _get_numpy(),
        None if torch is None else torch_state(private_generator() or torch.default_generator),
    )


def set_states(states: States) -> None:
    """Set the states of the global generators. A thread that doesn't own them sets only its private torch generator."""
    global _seed_at_import
    generator = private_generator()
    may_set_torch = generator is not None or owns_generators()
    if states.torch is not None and may_set_torch:
        set_torch_state(generator or sys.modules["torch"].default_generator, states.torch)
    if not owns_generators():
        return
    _seed_at_import = None
    _set_random(*states.random)
    if isinstance(states.numpy, dict):
        _NUMPY.set_state(states.numpy)
    else:
        _set_numpy(*states.numpy)


def keep_states() -> Callable[[], None]:
    """Return a function that restores the global generators to their current states.

    This is equivalent to get_states and set_states, but usually faster, because it skips conversions and validation.
    """
    torch = sys.modules.get("torch")
    random_memory = _memory_of_random()
    bit_generator = _NUMPY._bit_generator
    numpy_memory = _memory_of_numpy(bit_generator)
    uses_global_generators = owns_generators() and private_generator() is None
    if torch is None or not uses_global_generators:
        return functools.partial(set_states, get_states())
    if random_memory is None or numpy_memory is None:  # the raw memory isn't accessible
        return functools.partial(set_states, get_states())

    random_data, random_normal = random_memory.raw, _RANDOM.gauss_next
    numpy_data, numpy_normal = _get_numpy()
    torch_data = torch.default_generator.get_state()

    def restore() -> None:
        torch.default_generator.set_state(torch_data)
        random_memory.raw = random_data
        _RANDOM.gauss_next = random_normal
        if numpy_normal is None and _NUMPY._bit_generator is bit_generator:
            _pop_cached_normal(numpy_memory)
            numpy_memory.raw = numpy_data
        else:
            _set_numpy(numpy_data, numpy_normal)

    return restore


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
    generators: dict[str, Any] = {"random": random.Random(0)}
    index, *words = _WORDS_AND_INDEX.unpack(states.random[0])
    generators["random"].setstate((_RANDOM.VERSION, (*words, index), None))
    if not isinstance(states.numpy, dict):
        *words, index = _WORDS_AND_INDEX.unpack(states.numpy[0])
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
        return without_arrays(generator.bit_generator.state)
    if isinstance(generator, numpy.random.RandomState):
        return without_arrays(generator.get_state(legacy=False))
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


def without_arrays(state: Any) -> Any:
    """Replace the arrays in a numpy generator's state with lists, so that states can be compared with ==."""
    if isinstance(state, dict):
        return {name: without_arrays(value) for name, value in state.items()}
    return state.tolist() if isinstance(state, numpy.ndarray) else state


def _get_random() -> tuple[bytes, float | None]:
    memory = _memory_of_random()
    data = _random_as_bytes() if memory is None else memory.raw
    return data, _RANDOM.gauss_next


def _set_random(data: bytes, normal: float | None) -> None:
    _check(data, data[:4])
    memory = _memory_of_random()
    if memory is None:
        index, *words = _WORDS_AND_INDEX.unpack(data)
        _RANDOM.setstate((_RANDOM.VERSION, (*words, index), normal))
        return
    memory.raw = data
    _RANDOM.gauss_next = normal


def _get_numpy() -> Any:
    memory = _memory_of_numpy(_NUMPY._bit_generator)
    if memory is None:
        return without_arrays(_NUMPY.get_state(legacy=False))
    data = memory.raw
    if not owns_generators():  # the fast path below temporarily changes the generator, which this thread must not do
        *_, has_normal, cached = _NUMPY.get_state()
        return data, cached if has_normal else None
    # Reading the cached normal changes the state, so restore the state afterwards.
    normal = _pop_cached_normal(memory)
    if normal is None:
        memory.raw = data
    else:
        _set_numpy(data, normal)
    return data, normal


def _set_numpy(data: bytes, normal: float | None) -> None:
    _check(data, data[-4:])
    memory = _memory_of_numpy(_NUMPY._bit_generator)
    if memory is None or normal is not None:
        *words, index = _WORDS_AND_INDEX.unpack(data)
        _NUMPY.set_state(("MT19937", words, index, normal is not None, normal or 0.0))  # type: ignore[arg-type]
        return
    _pop_cached_normal(memory)
    memory.raw = data


def _pop_cached_normal(memory: ctypes.Array[ctypes.c_char]) -> float | None:
    """Remove and return numpy's cached normal. If there is none, return None, and leave the generator advanced."""
    before = memory.raw
    normal: float = _NUMPY.standard_normal()
    if memory.raw == before:  # the generator didn't advance, so the number came from the cache
        return normal
    _NUMPY.standard_normal()  # discards the number that the call above has just cached
    return None


def _check(data: bytes, index: bytes) -> None:
    if len(data) != _WORDS_AND_INDEX.size or int.from_bytes(index, "little") > _WORDS:
        raise ValueError("The saved state of a random number generator is corrupt.")


def _random_as_bytes() -> bytes:
    *words, index = _RANDOM.getstate()[1]
    return _WORDS_AND_INDEX.pack(index, *words)


@functools.cache
def _memory_of_random() -> ctypes.Array[ctypes.c_char] | None:
    """Return the raw state of the random module's generator, or None if its memory layout is unexpected."""
    if sys.implementation.name != "cpython":
        return None
    if type(_RANDOM).__basicsize__ < object.__basicsize__ + _WORDS_AND_INDEX.size:
        return None
    return _memory_with(_random_as_bytes(), id(_RANDOM) + object.__basicsize__)


@functools.lru_cache(maxsize=1)
def _memory_of_numpy(generator: numpy.random.BitGenerator) -> ctypes.Array[ctypes.c_char] | None:
    if type(generator) is not numpy.random.MT19937:
        return None
    state = generator.state["state"]
    return _memory_with(_WORDS_AND_INDEX.pack(*state["key"], state["pos"]), generator.ctypes.state_address)


def _memory_with(data: bytes, address: int) -> ctypes.Array[ctypes.c_char] | None:
    """Return the memory at an address if it holds the data, or else None."""
    memory = (ctypes.c_char * len(data)).from_address(address)
    return memory if memory.raw == data else None
