"""Ask torch for the strides and the dtype of a result, without computing the result.

torch has many rules for the strides of a new tensor, and they change between versions. But they only depend on the
order of the input's strides, on whether it has gaps, and on which sizes are 1. A miniature is a tensor with at most 3
values in each dimension that agrees with the input in all of this. torch runs the operation on the miniature, and the
strides of its result are scaled back up.
"""

import functools
from collections.abc import Callable, Sequence
from typing import NamedTuple

import torch

from .memo import get_or_compute
from .pieces import Shape

_MAX_DIM_SIZE = 3  # the largest dimension of a miniature; 3, so that per-channel operands still broadcast
_GAP_FACTOR = 4  # The factor by which a stride grows at a gap. It leaves space for the stride of a dimension of size 1.
_MAX_ELEMENTS = 1 << 16  # the maximum number of elements in a miniature's storage
_MAX_CACHED_OUTCOMES = 1024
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
    """The layout of a tiny tensor that is used in place of a large one to predict a result's strides."""

    shape: Shape
    strides: Shape
    dtype: torch.dtype


class Outcome(NamedTuple):
    """The result of running a torch function on tiny test tensors to learn its output layout."""

    result: Miniature
    is_input: bool  # whether the result is the first input itself


_outcomes: dict[object, Outcome | None] = {}


@functools.lru_cache(256)
def miniature_of(shape: Shape, strides: Shape, dtype: torch.dtype) -> Miniature | None:
    """Shrink a tensor layout to at most 3 elements per dimension, preserving stride order and gaps.

    Return None if the strides cannot be represented, for example because elements overlap.
    """
    small = {0: 0, 1: 1}  # maps each real stride to the miniature's stride
    end = 1
    for stride, size in sorted((stride, size) for stride, size in zip(strides, shape) if stride and size > 1):
        if stride < end:
            return None
        small[stride] = small[end] * (1 if stride == end else _GAP_FACTOR)
        end = stride * size
        small[end] = small[stride] * min(size, _MAX_DIM_SIZE)
    for stride in sorted(set(strides) - set(small)):  # the remaining strides belong to dimensions of size 1
        between = 2 * small[max(known for known in small if known < stride)]
        if any(value <= between for known, value in small.items() if known > stride):
            return None
        small[stride] = between
    if small[end] > _MAX_ELEMENTS:
        return None
    return Miniature(
        tuple([min(size, _MAX_DIM_SIZE) for size in shape]), tuple([small[stride] for stride in strides]), dtype
    )


def outcome(key: object, function: Callable[..., torch.Tensor], inputs: Sequence[Miniature]) -> Outcome | None:
    """Run function on zero-filled tensors with the layouts in inputs, and return its output layout.

    Return None if the call fails. Results are cached, so key must uniquely identify the function's behavior.
    """
    key = key, *inputs, torch.get_default_dtype()
    return get_or_compute(_outcomes, _MAX_CACHED_OUTCOMES, key, _run, function, inputs)


def _run(function: Callable[..., torch.Tensor], inputs: Sequence[Miniature]) -> Outcome | None:
    tensors = []
    for shape, strides, dtype in inputs:
        size = 1 + sum((size - 1) * stride for size, stride in zip(shape, strides))
        tensors.append(torch.zeros(size, dtype=dtype, device="cpu").as_strided(shape, strides))
    try:
        result = function(*tensors)
    except Exception:  # the error will be raised when the call runs on the real tensor
        return None
    if type(result) is not torch.Tensor or result.dtype not in _TYPES:
        return None
    return Outcome(Miniature(tuple(result.shape), result.stride(), result.dtype), result is tensors[0])


@functools.lru_cache(256)
def scaled_strides(result: Miniature, shape: Shape) -> Shape | None:
    """Return strides for a full-size tensor of the given shape, in the same memory order as result.

    Return None if result is not dense, or if the two shapes differ in which dimensions have size 1.
    """
    if [size == 1 for size in shape] != [size == 1 for size in result.shape]:
        return None
    real = {1: 1}  # maps each of the miniature's strides to the real stride
    end = 1
    for stride, small_size, size in sorted(entry for entry in zip(result.strides, result.shape, shape) if entry[2] > 1):
        if stride != end:
            return None
        end = stride * small_size
        real[end] = real[stride] * size
    return tuple([real[stride] for stride in result.strides]) if real.keys() >= set(result.strides) else None
