"""Save and restore the states of the global generators of random, numpy and torch.

Without workers this happens for each batch. random.getstate and numpy.random.get_state would take as long as
a small batch, so we copy the memory of their Mersenne Twisters, once we have seen that it holds what they return.

A thread that doesn't own the generators only reads them. _threads explains why.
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

_WORDS = 624
_WORDS_AND_INDEX = struct.Struct(f"<{_WORDS + 1}I")  # numpy has the index last, and random first
_RANDOM = vars(random)["_inst"]
_NUMPY = numpy.random.mtrand._rand
_seed_at_import: int | None = None  # for torch, while it isn't imported


class States(NamedTuple):
    """The states, as values that can be compared and stored."""

    random: tuple[bytes, float | None]  # the memory, and a normal number that is left of a pair
    numpy: Any  # the same, or a dict for another bit generator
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
    """Set the states of the global generators, as far as this thread may."""
    global _seed_at_import
    generator = private_generator()
    if states.torch is not None and (generator is not None or owns_generators()):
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
    """Return a function that sets the global generators back to their present states.

    It does what get_states and set_states do. In the usual case it takes less time, since it converts and checks nothing.
    """
    torch = sys.modules.get("torch")
    of_random = _memory_of_random()
    bit_generator = _NUMPY._bit_generator
    of_numpy = _memory_of_numpy(bit_generator)
    if (
        torch is None
        or of_random is None
        or of_numpy is None
        or not owns_generators()
        or private_generator() is not None
    ):
        return functools.partial(set_states, get_states())
    random_data, random_normal = of_random.raw, _RANDOM.gauss_next
    numpy_data, numpy_normal = _get_numpy()
    torch_data = torch.default_generator.get_state()

    def restore() -> None:
        torch.default_generator.set_state(torch_data)
        of_random.raw = random_data
        _RANDOM.gauss_next = random_normal
        if numpy_normal is None and _NUMPY._bit_generator is bit_generator:
            _take_left_normal(of_numpy)
            of_numpy.raw = numpy_data
        else:
            _set_numpy(numpy_data, numpy_normal)

    return restore


def seed_torch(seed: int) -> None:
    """Seed torch's global generator. If torch isn't imported, seed it when the user's code imports it, unless set_states comes first."""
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
    """Return a checksum of each state, by the name of its field. They are stored in the states of DataLoaders."""
    return {name: crc32(repr(state).encode()) for name, state in states._asdict().items()}


def copies(states: States) -> dict[str, Any]:
    """Return a new generator in each state, by the name of its field. numpy's is missing if it is no Mersenne Twister."""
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
    """Set what torch_state has returned."""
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
    """Return the state of a generator of numpy with lists in place of arrays, so that it can be compared."""
    if isinstance(state, dict):
        return {name: without_arrays(value) for name, value in state.items()}
    return state.tolist() if isinstance(state, numpy.ndarray) else state


def _get_random() -> tuple[bytes, float | None]:
    memory = _memory_of_random()
    return _random_as_bytes() if memory is None else memory.raw, _RANDOM.gauss_next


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
    if not owns_generators():  # the fast way draws a number, and puts it back
        *_, has_normal, left = _NUMPY.get_state()
        return data, left if has_normal else None
    normal = _take_left_normal(memory)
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
    _take_left_normal(memory)
    memory.raw = data


def _take_left_normal(memory: ctypes.Array[ctypes.c_char]) -> float | None:
    """Return the second of a pair of normal numbers, if numpy has kept one. Afterwards it has none."""
    before = memory.raw
    normal: float = _NUMPY.standard_normal()
    if memory.raw == before:
        return normal
    _NUMPY.standard_normal()
    return None


def _check(data: bytes, index: bytes) -> None:
    if len(data) != _WORDS_AND_INDEX.size or int.from_bytes(index, "little") > _WORDS:
        raise ValueError("The saved state of a random number generator is corrupt.")


def _random_as_bytes() -> bytes:
    *words, index = _RANDOM.getstate()[1]
    return _WORDS_AND_INDEX.pack(index, *words)


@functools.cache
def _memory_of_random() -> ctypes.Array[ctypes.c_char] | None:
    if (
        sys.implementation.name != "cpython"
        or type(_RANDOM).__basicsize__ < object.__basicsize__ + _WORDS_AND_INDEX.size
    ):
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
