"""Save and restore the states of the global generators of random, numpy and torch.

Without workers this happens for each batch, so it must be cheap.
"""

from __future__ import annotations

import ctypes
import functools
import random
import sys
from typing import Any, NamedTuple

import numpy.random

_WORDS = 624  # of the Mersenne Twister, which also has a position among them
_ZEROS = [0] * _WORDS


class States(NamedTuple):
    """The states, as values that can be compared and stored."""

    random: Any
    numpy: Any
    torch: bytes | None  # None if torch isn't imported


def get_states() -> States:
    """Return the states of the global generators."""
    torch = sys.modules.get("torch")
    return States(random.getstate(), _get_numpy(), None if torch is None else torch_state(torch.default_generator))


def set_states(states: States) -> None:
    """Set the states of the global generators."""
    random.setstate(states.random)
    _set_numpy(states.numpy)
    if states.torch is not None:
        set_torch_state(sys.modules["torch"].default_generator, states.torch)


def torch_state(generator: Any) -> bytes:
    """Return the state of a torch.Generator."""
    return bytes(generator.get_state().numpy())


def set_torch_state(generator: Any, state: bytes) -> None:
    """Set what torch_state has returned."""
    torch = sys.modules["torch"]
    generator.set_state(torch.frombuffer(bytearray(state), dtype=torch.uint8))


def without_arrays(state: Any) -> Any:
    """Return the state of a generator of numpy with lists in place of arrays, so that it can be compared."""
    if isinstance(state, dict):
        return {name: without_arrays(value) for name, value in state.items()}
    return state.tolist() if isinstance(state, numpy.ndarray) else state


def _get_numpy() -> Any:
    # numpy.random.get_state and set_state take 50 times as long as a copy of the generator's memory.
    memory = _memory(numpy.random.mtrand._rand._bit_generator)
    if memory is None:
        return without_arrays(numpy.random.get_state(legacy=False))
    words = memory.raw
    # Normal numbers are made in pairs. If this one took no words, it was the second of a pair.
    normal = numpy.random.standard_normal()
    state = words, (normal if memory.raw == words else None)
    _set_numpy(state)
    return state


def _set_numpy(state: Any) -> None:
    if isinstance(state, dict):
        numpy.random.set_state(state)
        return
    words, normal = state
    numbers = memoryview(words).cast("I")
    if len(numbers) != _WORDS + 1 or numbers[_WORDS] > _WORDS:
        raise ValueError("the saved state of numpy's generator is damaged")
    memory = _memory(numpy.random.mtrand._rand._bit_generator)
    key = numbers[:_WORDS].tolist() if memory is None else _ZEROS
    numpy.random.set_state(("MT19937", key, numbers[_WORDS], normal is not None, normal or 0.0))  # type: ignore[arg-type]
    if memory is not None:
        memory.raw = words


@functools.lru_cache(maxsize=1)
def _memory(generator: Any) -> Any:
    """Return the memory of a Mersenne Twister's words and position, or None for other bit generators."""
    if type(generator) is not numpy.random.MT19937:
        return None
    memory = (ctypes.c_char * (4 * (_WORDS + 1))).from_address(generator.ctypes.state_address)
    state = generator.state["state"]
    return memory if memoryview(memory.raw).cast("I").tolist() == [*state["key"], state["pos"]] else None
