"""Ask torch for the strides and the dtype of a result, without computing the result.

torch has many rules for the strides of a new tensor, and they change between versions. But they only depend on the
order of the input's strides, on whether it has gaps, and on which sizes are 1. A miniature is a tensor with at most 3
values in each dimension that agrees with the input in all of this. torch runs the operation on the miniature, and the
strides of its result are scaled back up.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Sequence
from typing import NamedTuple

import torch

from .memo import recall
from .pieces import Shape

_LARGEST = 3  # size of a miniature. So an operand with a value for each channel fits it.
_GAP = 4  # a stride grows this much at a gap. That leaves room for the stride of a dimension of size 1.
_MOST_VALUES = 1 << 16  # in the memory of a miniature
_MOST_OUTCOMES = 1024
_TYPES = (
    torch.uint8,
    torch.int16,
    torch.int32,
    torch.int64,
    torch.float16,
    torch.bfloat16,
    torch.float32,
    torch.float64,
)


class Miniature(NamedTuple):
    """The shape, the strides and the dtype of a small tensor."""

    shape: Shape
    strides: Shape
    dtype: torch.dtype


class Outcome(NamedTuple):
    """What a function returns for some miniatures."""

    result: Miniature
    is_input: bool  # whether the result is the first input itself


_outcomes: dict[object, Outcome | None] = {}


@functools.lru_cache(256)
def miniature_of(shape: Shape, strides: Shape, dtype: torch.dtype) -> Miniature | None:
    """Return the miniature of a tensor, or None if its strides are unusual."""
    small = {0: 0, 1: 1}  # by real stride
    end = 1
    for stride, size in sorted((stride, size) for stride, size in zip(strides, shape) if stride and size > 1):
        if stride < end:
            return None
        small[stride] = small[end] * (1 if stride == end else _GAP)
        end = stride * size
        small[end] = small[stride] * min(size, _LARGEST)
    for stride in sorted(set(strides) - set(small)):  # of dimensions of size 1
        between = 2 * small[max(known for known in small if known < stride)]
        if any(value <= between for known, value in small.items() if known > stride):
            return None
        small[stride] = between
    if small[end] > _MOST_VALUES:
        return None
    return Miniature(
        tuple([min(size, _LARGEST) for size in shape]), tuple([small[stride] for stride in strides]), dtype
    )


def outcome(key: object, function: Callable[..., torch.Tensor], inputs: Sequence[Miniature]) -> Outcome | None:
    """Apply a function to miniatures, or return None if it fails. The key must fully describe the function."""
    key = key, *inputs, torch.get_default_dtype()
    return recall(_outcomes, _MOST_OUTCOMES, key, _run, function, inputs)


def _run(function: Callable[..., torch.Tensor], inputs: Sequence[Miniature]) -> Outcome | None:
    tensors = []
    for shape, strides, dtype in inputs:
        size = 1 + sum((size - 1) * stride for size, stride in zip(shape, strides))
        tensors.append(torch.zeros(size, dtype=dtype, device="cpu").as_strided(shape, strides))
    try:
        result = function(*tensors)
    except Exception:  # the program gets the error for its own tensor
        return None
    if type(result) is not torch.Tensor or result.dtype not in _TYPES:
        return None
    return Outcome(Miniature(tuple(result.shape), result.stride(), result.dtype), result is tensors[0])


@functools.lru_cache(256)
def scaled_strides(result: Miniature, shape: Shape) -> Shape | None:
    """Return the strides of a tensor of this shape that is like a small one, or None unless that is dense."""
    if [size == 1 for size in shape] != [size == 1 for size in result.shape]:
        return None
    real = {1: 1}  # by small stride
    end = 1
    for stride, small_size, size in sorted(entry for entry in zip(result.strides, result.shape, shape) if entry[2] > 1):
        if stride != end:
            return None
        end = stride * small_size
        real[end] = real[stride] * size
    return tuple([real[stride] for stride in result.strides]) if real.keys() >= set(result.strides) else None
