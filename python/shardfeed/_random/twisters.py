"""Get and set the states of the global generators of random and numpy, by copying their raw memory.

Without workers, the states are saved for every batch, and random.getstate and numpy.random.get_state would take as long
as loading a small batch. Both generators are Mersenne Twisters, so we copy their memory instead, after verifying its
layout once. If the layout is unexpected, we use the official functions.

Both libraries generate normally distributed numbers in pairs, and cache the second one for the next call. This "cached
normal" is stored outside the memory that we copy. A state is therefore a pair: (raw memory, cached normal or None).
"""

from __future__ import annotations

import ctypes
import functools
import random
import struct
import sys
from typing import Any

import numpy.random

from .threads import owns_generators

# A Mersenne Twister's state is 624 words and an index into them.
# The index comes last in numpy, and first in `random`.
_WORDS = 624
WORDS_AND_INDEX = struct.Struct(f"<{_WORDS + 1}I")
RANDOM = vars(random)["_inst"]  # the instance behind the functions of the random module
NUMPY = numpy.random.mtrand._rand  # the instance behind the functions of numpy.random


def get_random() -> tuple[bytes, float | None]:
    memory = memory_of_random()
    data = _random_as_bytes() if memory is None else memory.raw
    return data, RANDOM.gauss_next


def set_random(data: bytes, normal: float | None) -> None:
    _check_state(data, index=data[:4])
    memory = memory_of_random()
    if memory is None:
        index, *words = WORDS_AND_INDEX.unpack(data)
        RANDOM.setstate((RANDOM.VERSION, (*words, index), normal))
        return
    memory.raw = data
    RANDOM.gauss_next = normal


def _random_as_bytes() -> bytes:
    *words, index = RANDOM.getstate()[1]
    return WORDS_AND_INDEX.pack(index, *words)


def get_numpy() -> Any:
    """Return numpy's state as (raw memory, cached normal), or as a dict if its memory can't be copied."""
    memory = memory_of_numpy(NUMPY._bit_generator)
    if memory is None:
        return arrays_to_lists(NUMPY.get_state(legacy=False))
    data = memory.raw
    # The fast path below temporarily changes the generator. A thread that doesn't own it must use get_state instead.
    if not owns_generators():
        *_, has_normal, cached = NUMPY.get_state()
        return data, cached if has_normal else None
    # The fast way to read the cached normal is to draw a number. Then undo that draw.
    normal = pop_cached_normal(memory)
    if normal is None:
        memory.raw = data
    else:
        set_numpy(data, normal)
    return data, normal


def set_numpy(data: bytes, normal: float | None) -> None:
    _check_state(data, index=data[-4:])
    memory = memory_of_numpy(NUMPY._bit_generator)
    if memory is None or normal is not None:  # only set_state can store a cached normal
        *words, index = WORDS_AND_INDEX.unpack(data)
        NUMPY.set_state(("MT19937", words, index, normal is not None, normal or 0.0))  # type: ignore[arg-type]
        return
    pop_cached_normal(memory)  # empties the cache, since the new state has no cached normal
    memory.raw = data


def pop_cached_normal(memory: ctypes.Array[ctypes.c_char]) -> float | None:
    """Remove and return numpy's cached normal. If there is none, return None, and leave the generator advanced."""
    before = memory.raw
    normal: float = NUMPY.standard_normal()
    if memory.raw == before:  # the generator didn't advance, so the number came from the cache
        return normal
    NUMPY.standard_normal()  # discards the number that the call above has just cached
    return None


def arrays_to_lists(state: Any) -> Any:
    """Replace the arrays in a numpy generator's state with lists, so that states can be compared with ==."""
    if isinstance(state, dict):
        return {name: arrays_to_lists(value) for name, value in state.items()}
    return state.tolist() if isinstance(state, numpy.ndarray) else state


def _check_state(data: bytes, index: bytes) -> None:
    if len(data) != WORDS_AND_INDEX.size or int.from_bytes(index, "little") > _WORDS:
        raise ValueError("The saved state of a random number generator is corrupt.")


@functools.cache
def memory_of_random() -> ctypes.Array[ctypes.c_char] | None:
    """Return the raw state of the random module's generator, or None if its memory layout is unexpected."""
    if sys.implementation.name != "cpython":
        return None
    if type(RANDOM).__basicsize__ < object.__basicsize__ + WORDS_AND_INDEX.size:
        return None
    address = id(RANDOM) + object.__basicsize__  # the state directly follows the object's header
    return _memory_if_equal(_random_as_bytes(), address)


@functools.lru_cache(maxsize=1)
def memory_of_numpy(generator: numpy.random.BitGenerator) -> ctypes.Array[ctypes.c_char] | None:
    """Return the raw state of a bit generator, or None if its type or memory layout is unexpected."""
    if type(generator) is not numpy.random.MT19937:
        return None
    state = generator.state["state"]
    return _memory_if_equal(WORDS_AND_INDEX.pack(*state["key"], state["pos"]), generator.ctypes.state_address)


def _memory_if_equal(data: bytes, address: int) -> ctypes.Array[ctypes.c_char] | None:
    """Return a writable view of the memory at `address` if its contents equal `data`, and None otherwise."""
    memory = (ctypes.c_char * len(data)).from_address(address)
    return memory if memory.raw == data else None
