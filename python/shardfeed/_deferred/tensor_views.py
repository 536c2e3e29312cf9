"""Record the torch functions that return views, such as indexing, permute and reshape.

torch itself runs each call on a meta tensor, which has strides but no memory. That validates the arguments, and
yields the view's shape and strides. A second run, on a probe tensor whose strides are all distinct, reveals which
input dimension each dimension of the view corresponds to.
"""

import functools
import math
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import numpy
import torch

from . import pieces
from .memo import get_or_compute
from .pieces import Dimension, Piece, Shape
from .tensor_values import View, copy_piece

Function = Callable[..., Any]  # a torch function or Tensor method
Arguments = Sequence[Any]  # a call's positional arguments, excluding the tensor itself
Keywords = dict[str, Any]

_MAX_VIEWS = 256  # the maximum number of views from one unbind or split call
_MAX_CACHED_SELECTIONS = 256
_MAX_PROBE_SPAN = 1 << 60  # the maximum number of elements that a probe tensor may span
# Larger copies are not deferred: torch may fail to allocate them, and that error must come from the original call.
_MAX_COPY_ELEMENTS = 1 << 32
INTEGERS = frozenset({int, numpy.int64, numpy.int32})
_MAY_COPY = frozenset({torch.Tensor.reshape, torch.Tensor.flatten, torch.reshape, torch.flatten})

with torch.inference_mode(False):
    _META = torch.empty(1 << 61, dtype=torch.uint8, device="meta")


class _Selection(NamedTuple):
    """The layout of a tensor view, and how it maps to its base tensor.

    first is the base tensor's index of the view's first element. dimensions maps each view dimension to the base.
    """

    shape: Shape
    strides: Shape
    offset: int
    first: Shape
    dimensions: tuple[Dimension, ...]


_IDENTITY = _Selection((), (), 0, (), ())  # sentinel for a call that returns its input
_selections: dict[object, Any] = {}  # cached results of _probe_selection


def are_integers(values: Sequence[Any]) -> bool:
    """Return whether every item in values is an integer or a possibly nested sequence of integers."""
    return all(
        type(value) in INTEGERS or (type(value) in (list, tuple, torch.Size) and are_integers(value))
        for value in values
    )


def _is_basic_index(index: Any) -> bool:
    """Return whether index is a basic index, which yields a view. List and tensor indexes yield a copy."""
    if type(index) is slice:
        return all(value is None or type(value) in INTEGERS for value in (index.start, index.stop, index.step))
    return index is None or index is Ellipsis or type(index) in INTEGERS


def record_getitem(function: Function, view: View, args: Arguments, kwargs: Keywords) -> View | tuple[View, ...] | None:
    """Record tensor[index] for basic indexing. Return None if the index is unsupported."""
    indexes = args[0] if type(args[0]) is tuple else args
    return _select_views(function, view, args, kwargs) if all(map(_is_basic_index, indexes)) else None


def record_selection(
    function: Function, view: View, args: Arguments, kwargs: Keywords
) -> View | tuple[View, ...] | None:
    """Record a call that slices, selects, permutes or expands view. Return None if it is unsupported."""
    return _select_views(function, view, args, kwargs) if are_integers([*args, *kwargs.values()]) else None


def _select_views(function: Function, view: View, args: Arguments, kwargs: Keywords) -> View | tuple[View, ...] | None:
    key = function, view.shape, view.strides, view.offset, repr(args), repr(kwargs)
    found = get_or_compute(_selections, _MAX_CACHED_SELECTIONS, key, _probe_selection, function, view, args, kwargs)
    if found is None:
        return None
    if isinstance(found, list):
        return tuple([_apply_selection(view, each) for each in found])
    return view if found is _IDENTITY else _apply_selection(view, found)


def _probe_selection(
    function: Function, view: View, args: Arguments, kwargs: Keywords
) -> _Selection | list[_Selection] | None:
    """Run function on meta tensors to find out which elements of view it selects.

    Return a list if function returns a tuple of views, or None if the call fails or is unsupported.
    """
    probe_strides = pieces.contiguous_strides(
        [2 * size for size in view.shape]
    )  # with gaps, so that no two strides are equal
    if probe_strides[0] * view.shape[0] > _MAX_PROBE_SPAN:
        return None
    meta = _META.as_strided(view.shape, view.strides, view.offset)
    try:
        result = function(meta, *args, **kwargs)
        probed = function(_META.as_strided(view.shape, probe_strides, 0), *args, **kwargs)
    except Exception:  # the error will be raised when the call runs on the real tensor
        return None
    if result is meta:
        return _IDENTITY
    if type(result) is not tuple:
        return _selection_from_probe(result, probed, probe_strides)
    selections: list[Any] = [_selection_from_probe(*pair, probe_strides) for pair in zip(result[:_MAX_VIEWS], probed)]
    return selections if len(selections) == len(result) and None not in selections else None


def _selection_from_probe(result: torch.Tensor, probed: torch.Tensor, probe_strides: Shape) -> _Selection | None:
    shape = result.shape
    if not shape or 0 in shape:
        return None
    first = []
    offset = int(probed.storage_offset())
    for stride in probe_strides:
        index, offset = divmod(offset, stride)
        first.append(index)
    dimensions = tuple([_dimension(size, stride, probe_strides) for size, stride in zip(shape, probed.stride())])
    return _Selection(shape, result.stride(), int(result.storage_offset()), tuple(first), dimensions)


def _apply_selection(view: View, selection: _Selection) -> View:
    shape, strides, offset, first, dimensions = selection
    return View(
        view.storage,
        shape,
        strides,
        offset,
        None if view.pieces is None else pieces.map_to_view(view.pieces, first, dimensions),
    )


def _dimension(size: int, stride: int, probe_strides: Shape) -> Dimension:
    for base, unit in enumerate(probe_strides):
        if size > 1 and stride >= unit:
            return Dimension(size, base, stride // unit)
    return Dimension(size, 0, 0)


def record_reshape(function: Function, view: View, args: Arguments, kwargs: Keywords) -> View | None:
    """Record a reshape, view, flatten or unflatten call. Return None if it fails or is unsupported.

    As in torch, the result shares the input's storage if the strides allow. Otherwise, reshape and flatten copy
    it.
    """
    if not are_integers([*args, *kwargs.values()]):
        return None
    meta = _META.as_strided(view.shape, view.strides, view.offset)
    is_contiguous = meta.is_contiguous()
    try:
        result = function(
            meta if is_contiguous else _META.as_strided(view.shape, pieces.contiguous_strides(view.shape), 0),
            *args,
            **kwargs,
        )
    except Exception:
        return None
    shape = tuple(result.shape)
    if not shape:
        return None
    regions = None if view.pieces is None else pieces.reshape(view.pieces, view.shape, shape)
    if not is_contiguous:
        if not _can_view(view.shape, view.strides, shape):
            if regions is None or function not in _MAY_COPY:
                return None
            return copy_to_new_storage(view, shape, pieces.contiguous_strides(shape), regions)
        result = function(meta, *args, **kwargs)
    return view if result is meta else View(view.storage, shape, result.stride(), view.offset, regions)


@functools.lru_cache(256)
def _can_view(shape: Shape, strides: Shape, new_shape: Shape) -> bool:
    try:
        _META.as_strided(shape, strides, 0).view(new_shape)
    except RuntimeError:
        return False
    return True


def record_unfold(function: Function, view: View, args: Arguments, kwargs: Keywords) -> View | None:
    """Record a Tensor.unfold call whose windows tile the dimension exactly. Return None for any other."""
    if len(args) + len(kwargs) != 3:
        return None
    args = [*args, *map(kwargs.get, ["dimension", "size", "step"][len(args) :])]
    if [type(value) for value in args] != [int] * 3 or not -view.ndim <= args[0] < view.ndim or view.pieces is None:
        return None
    dimension = args[0] % view.ndim
    size, step = args[1:]
    if size != step or size < 1 or view.shape[dimension] % size:
        return None
    result = function(_META.as_strided(view.shape, view.strides, view.offset), *args)
    split = (*view.shape[:dimension], view.shape[dimension] // size, size, *view.shape[dimension + 1 :])
    order = [*range(dimension + 1), *range(dimension + 2, len(split)), dimension + 1]
    regions = pieces.reshape(view.pieces, view.shape, split)
    regions = regions and pieces.map_to_view(
        regions, (0,) * len(split), [Dimension(split[base], base, 1) for base in order]
    )
    return View(view.storage, result.shape, result.stride(), view.offset, regions)


def record_as_strided(function: Function, view: View, args: Arguments, kwargs: Keywords) -> View | None:
    """Record an as_strided call that only changes the strides of size-1 dimensions, or else return None.

    torchvision's resize makes calls of this kind.
    """
    if (
        kwargs
        or len(args) != 2
        or any(type(value) not in (list, tuple) or set(map(type, value)) != {int} for value in args)
    ):
        return None
    shape, strides = map(tuple, args)
    if shape != view.shape or len(strides) != view.ndim:
        return None
    if min(strides) < 0 or max(strides) > _MAX_PROBE_SPAN:
        return None
    is_same = all(size == 1 or new == old for size, new, old in zip(shape, strides, view.strides))
    return View(view.storage, shape, strides, view.offset, view.pieces) if is_same else None


def copy_to_new_storage(
    view: View, shape: Shape, strides: Shape | None, regions: Sequence[Piece] | None
) -> View | None:
    """Return a View of a new storage that holds copies of regions, with the same dtype as view.

    Return None if strides or regions is None, if the tensor is too large, or if it contains no deferred image.
    """
    if strides is None or regions is None:
        return None
    if math.prod(shape) > _MAX_COPY_ELEMENTS:
        return None
    has_no_images = all(isinstance(piece.part, torch.Tensor) for piece in regions)
    if has_no_images:
        return None
    return View.with_new_storage(view.storage.recording, shape, strides, view.dtype, list(map(copy_piece, regions)))
