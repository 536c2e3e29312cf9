"""Record torch functions that treat all pixels of a channel alike.

They change the lookup tables of a tensor's images (see tables.py).

These functions round each value once, so a result doesn't depend on the value's position in a vector.
"""

import math
from collections.abc import Callable
from typing import Any

import torch

from .._imaging import interception
from .._options.sequences import is_sequence
from . import miniatures
from .pieces import Digit
from .tables import LookupTable
from .tensor_values import ImagePart, View, copy_piece
from .tensor_views import Arguments, Function, Keywords

_Change = Callable[[torch.Tensor], torch.Tensor]

_ALL_CHANNELS = (Digit(3, 0, 1),)
_NUMBERS = (int, float)


def is_plain(tensor: torch.Tensor) -> bool:
    """Return whether tensor is a strided CPU tensor that is not nested, lazily negated or requiring grad."""
    return (
        tensor.is_cpu
        and tensor.layout is torch.strided
        and not (tensor.requires_grad or tensor.is_nested or tensor.is_neg())
    )


def record_conversion(function: Function, view: View, args: Arguments, kwargs: Keywords) -> View | None:
    """Record a clone, or a change of dtype or memory format. Return None if the call is unsupported."""
    if not all(map(_is_supported_option, [*args, *kwargs.values()])):
        return None
    return _record_elementwise(
        view, (function, *args, *kwargs.items()), lambda tensor: function(tensor, *args, **kwargs), None, None, False
    )


def _is_supported_option(value: object) -> bool:
    return (
        value is None
        or type(value) in (bool, torch.dtype, torch.memory_format)
        or (type(value) in (str, torch.device) and str(value) == "cpu")
    )


def record_arithmetic(function: Function, view: View, args: Arguments, kwargs: Keywords) -> View | None:
    """Record elementwise arithmetic with scalar or per-channel operands. Return None if unsupported."""
    name = function.__name__
    if kwargs or len(args) != (2 if name.startswith("clamp") else 1):
        return None
    dimensions = set()  # the dimensions in which an operand has several values, as negative indexes
    for operand in args:
        if type(operand) is torch.Tensor and is_plain(operand):
            is_scalar_or_per_channel = operand.ndim <= view.ndim and operand.numel() in (1, 3)
            if not is_scalar_or_per_channel:
                return None
            dimensions.update([index - operand.ndim for index, size in enumerate(operand.shape) if size > 1])
        elif type(operand) not in _NUMBERS:
            return None
    if len(dimensions) > 1:
        return None

    def change_table(table: torch.Tensor) -> Any:
        return function(
            table, *[each.reshape(-1, 1, 1) if isinstance(each, torch.Tensor) and each.ndim else each for each in args]
        )

    in_place = name == "__idiv__" or (name.endswith("_") and not name.endswith("__"))
    key = function, _operands_key(args)
    return _record_elementwise(
        view,
        key,
        lambda tensor: function(tensor, *args),
        change_table,
        dimensions.pop() if dimensions else None,
        in_place,
    )


def record_normalize(function: Function, view: View, args: Arguments, kwargs: Keywords) -> View | None:
    """Record torchvision's normalize in one step, which is faster than recording each of its operations."""
    args = tuple([list(each) if is_sequence(each) else each for each in args])
    mean, std, in_place = args
    if type(in_place) is not bool or not _is_per_channel(mean) or not _is_per_channel(std):
        return None

    def change(tensor: torch.Tensor) -> Any:
        return function(tensor, *args)

    return _record_elementwise(
        view, (function, _operands_key(args)), change, change, -3 if max(len(mean), len(std)) > 1 else None, in_place
    )


def _is_per_channel(values: Any) -> bool:
    if type(values) is torch.Tensor:
        return is_plain(values) and values.shape in ((1,), (3,))
    return type(values) is list and len(values) in (1, 3) and all(type(value) in _NUMBERS for value in values)


def _operands_key(operands: Arguments) -> str:
    """Return a cache key for operands that distinguishes 1 from 1.0, and 0.0 from -0.0."""
    return repr(
        [(each.dtype, each.stride(), each.tolist()) if isinstance(each, torch.Tensor) else each for each in operands]
    )


def _record_elementwise(
    view: View, key: object, change: _Change, change_table: _Change | None, channel_dim: int | None, in_place: bool
) -> View | None:
    """Record an elementwise operation on view by updating the pixel lookup tables of its images.

    change applies the operation to a tensor, and key identifies it for caching. change_table applies it to a
    lookup table, and is None for a clone or conversion. channel_dim is the dimension along which the operands
    vary, if any. Return the resulting View, or None if the operation cannot be recorded.
    """
    small = view.miniature()
    outcome = None if small is None else miniatures.outcome(key, change, [small])
    if outcome is None or outcome.result.shape != small.shape:  # type: ignore[union-attr]
        return None
    if outcome.is_input and not in_place:
        return view
    if view.pieces is None or (channel_dim is not None and view.shape[channel_dim] != 3):
        return None
    dtype = outcome.result.dtype
    is_clone = change_table is None and dtype is view.dtype
    if change_table is None:
        key = dtype
    tables: dict[LookupTable, Any] = {}
    for piece in () if is_clone else view.pieces:
        part = piece.part
        if type(part) is not ImagePart or (channel_dim is not None and piece.digits[channel_dim] != _ALL_CHANNELS):
            return None
        if part.table not in tables:
            tables[part.table] = part.table.apply(key, change_table or (lambda table: table.to(dtype)))
    if any(table is None or table.layout.dtype is not dtype for table in tables.values()):
        return None
    if in_place:
        return _replace_tables(view, tables)
    strides = miniatures.scaled_strides(outcome.result, view.shape)
    new_pieces = list(map(copy_piece, view.pieces))
    parts = [piece.part for piece in new_pieces if type(piece.part) is ImagePart]
    if strides is None or not parts:
        return None
    for part in parts:
        part.table = tables.get(part.table, part.table)
    return View.with_new_storage(view.storage.recording, view.shape, strides, dtype, new_pieces)


def _replace_tables(view: View, tables: dict[LookupTable, LookupTable]) -> View | None:
    """Record an in-place operation by replacing the pixel lookup tables in view's storage.

    tables maps each old table to its replacement. Return view, or None if the storage is already computed or view
    does not cover each of its elements exactly once.
    """
    storage = view.storage
    if math.prod(view.shape) != storage.size:
        return None
    repeats_elements = any(size > 1 and not stride for size, stride in zip(view.shape, view.strides))
    if repeats_elements:
        return None
    with interception.lock:  # another thread may be computing the old values
        if storage.value is not None:
            return None
        for part in storage.image_parts():
            part.table = tables[part.table]
    return view
