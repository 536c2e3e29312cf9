"""Get and set the states of the global generators of random and numpy, by copying their raw memory.

Without workers, the states are saved for every batch, and random.getstate and numpy.random.get_state would take as long
as loading a small batch. Both generators are Mersenne Twisters, so we copy their memory instead, after verifying its
layout once. If the layout is unexpected, we use the official functions.

Both libraries generate normally distributed numbers in pairs, and cache the second one for the next call. This "cached
normal" is stored outside the twister's memory. A state is therefore a pair: (raw memory, cached normal or None).
"""

import ctypes
import functools
import random
import struct
import sys
from dataclasses import dataclass
from typing import Any

import numpy.random

# A Mersenne Twister's state is 624 words and an index into them.
# The index comes last in numpy, and first in `random`.
_WORDS = 624
WORDS_AND_INDEX = struct.Struct(f"<{_WORDS + 1}I")
_CACHED_NORMAL = struct.Struct("id")  # whether numpy has cached a normal, and its value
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
    normal_memory = memory_of_numpy_normal()
    if normal_memory is not None:
        return memory.raw, unpack_numpy_normal(normal_memory.raw)
    *_, has_normal, normal = NUMPY.get_state()
    return memory.raw, normal if has_normal else None


def set_numpy(data: bytes, normal: float | None) -> None:
    _check_state(data, index=data[-4:])
    memory, normal_memory = memory_of_numpy(NUMPY._bit_generator), memory_of_numpy_normal()
    if memory is None or normal_memory is None:
        *words, index = WORDS_AND_INDEX.unpack(data)
        NUMPY.set_state(("MT19937", words, index, normal is not None, normal or 0.0))  # type: ignore[arg-type]
        return
    memory.raw = data
    normal_memory.raw = _CACHED_NORMAL.pack(normal is not None, normal or 0.0)


def unpack_numpy_normal(data: bytes) -> float | None:
    """Return the cached normal, if any, from a copy of memory_of_numpy_normal()."""
    has_normal, normal = _CACHED_NORMAL.unpack(data)
    return normal if has_normal else None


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


@functools.cache
def memory_of_numpy_normal() -> ctypes.Array[ctypes.c_char] | None:
    """Return the memory in which numpy's global generator caches a normal, or None if its layout is unexpected."""
    if sys.implementation.name != "cpython":
        return None
    # Find the place in another generator of the same type, by filling its cache and then emptying it.
    probe = type(NUMPY)(0)
    probe.standard_normal()
    when_filled = ctypes.string_at(id(probe), type(probe).__basicsize__)
    cached_normal = probe.standard_normal()
    offset = when_filled.find(_CACHED_NORMAL.pack(True, cached_normal))
    if offset < 0 or _memory_if_equal(_CACHED_NORMAL.pack(False, 0.0), id(probe) + offset) is None:
        return None
    return (ctypes.c_char * _CACHED_NORMAL.size).from_address(id(NUMPY) + offset)


@dataclass
class Memory:
    """Writable views of the raw states of both global generators."""

    random: ctypes.Array[ctypes.c_char]
    numpy: ctypes.Array[ctypes.c_char]
    numpy_normal: ctypes.Array[ctypes.c_char]
    bit_generator: object  # the owner of the memory in `numpy`


@functools.lru_cache(maxsize=1)
def memory_of_both(bit_generator: numpy.random.BitGenerator) -> Memory | None:
    """Return all raw states, given numpy's current bit generator, or None if any of them is not accessible."""
    of_random, of_numpy, of_normal = memory_of_random(), memory_of_numpy(bit_generator), memory_of_numpy_normal()
    if of_random is None or of_numpy is None:
        return None
    return None if of_normal is None else Memory(of_random, of_numpy, of_normal, bit_generator)


def _memory_if_equal(data: bytes, address: int) -> ctypes.Array[ctypes.c_char] | None:
    """Return a writable view of the memory at `address` if its contents equal `data`, and None otherwise."""
    memory = (ctypes.c_char * len(data)).from_address(address)
    return memory if memory.raw == data else None
