"""Record the torch functions that copy values: flip, repeat, cat, stack, pad and interpolate.

Each record function returns a View of a new storage, or None if torch must run the call. miniatures.py predicts
the strides of the result.
"""

import math
from collections.abc import Callable, Sequence
from typing import Any

import torch

from . import miniatures, pieces, tensor_check
from .miniatures import Miniature
from .pieces import Digit, Dimension, Piece, Shape
from .specs import TENSOR_FILTERS, ImageOperation, is_supported_size
from .tensor_values import ImagePart, View, copy_piece, image_piece, is_whole_image
from .tensor_views import INTEGERS, Arguments, Function, Keywords, copy_to_new_storage


def _predict_strides(
    key: object, call: Callable[..., torch.Tensor], inputs: Sequence[Miniature | None], shape: Shape
) -> Shape | None:
    """Predict the strides of call's result, which has the given shape, by running it on tiny inputs.

    key identifies the call for caching. Return None if the call fails or the strides cannot be determined.
    """
    outcome = None if None in inputs else miniatures.outcome(key, call, inputs)  # type: ignore[arg-type]
    return None if outcome is None else miniatures.scaled_strides(outcome.result, shape)


def _parse_int_args(args: Arguments, kwargs: Keywords) -> Shape | None:
    """Return integer arguments passed as either f(1, 2) or f([1, 2]), or None if they are not all ints."""
    values = [*args, *kwargs.values()]
    numbers = values[0] if len(values) == 1 and isinstance(values[0], (list, tuple)) else values
    return tuple(numbers) if set(map(type, numbers)) == {int} else None


def record_flip(function: Function, view: View, args: Arguments, kwargs: Keywords) -> View | None:
    """Record a torch.flip call on view. Return the result, or None if the call is unsupported."""
    dimensions = _parse_int_args(args, kwargs)
    if dimensions is None or view.pieces is None:
        return None
    strides = _predict_strides(
        (function, repr(args), repr(kwargs)),
        lambda small: function(small, *args, **kwargs),
        [view.miniature()],
        view.shape,
    )
    if strides is None:
        return None
    regions = view.pieces
    for dimension in dimensions:
        regions = [pieces.flip(piece, dimension % view.ndim, view.shape[dimension]) for piece in regions]
    return copy_to_new_storage(view, view.shape, strides, regions)


def record_repeat(function: Function, view: View, args: Arguments, kwargs: Keywords) -> View | None:
    """Record a Tensor.repeat call on view. Return the contiguous result, or None if unsupported."""
    repeats = None if kwargs else _parse_int_args(args, {})
    if repeats is None or view.pieces is None:
        return None
    if len(repeats) < view.ndim or min(repeats) < 1:
        return None
    old = (1,) * (len(repeats) - view.ndim) + view.shape
    regions = pieces.reshape(view.pieces, view.shape, old)
    shape = tuple([size * times for size, times in zip(old, repeats)])
    return copy_to_new_storage(
        view, shape, pieces.contiguous_strides(shape), regions and pieces.repeat(regions, old, repeats)
    )


def record_stack_or_cat(function: Function, inputs: Sequence[View | torch.Tensor], dimension: int) -> View | None:
    """Record a torch.stack or torch.cat call. Return the result, or None if the call is unsupported.

    Inputs that are regular tensors are copied immediately.
    """
    view = next(each for each in inputs if type(each) is View)
    is_stack = function is torch.stack
    ndim = view.ndim + is_stack
    if not -ndim <= dimension < ndim or any(
        each.ndim != view.ndim or each.dtype is not view.dtype or 0 in each.shape for each in inputs
    ):
        return None
    dimension %= ndim
    shapes = [(*each.shape[:dimension], 1, *each.shape[dimension:]) if is_stack else each.shape for each in inputs]
    if len({pieces.replace_item(shape, dimension, 0) for shape in shapes}) != 1:
        return None
    shape = pieces.replace_item(shapes[0], dimension, sum(shape[dimension] for shape in shapes))
    small = list(dict.fromkeys(_miniature(each) for each in inputs))
    small *= 2 if len(small) == 1 < len(inputs) else 1  # two identical layouts yield the same strides as many
    strides = _predict_strides((function, dimension), lambda *tensors: function(tensors, dimension), small, shape)
    if strides is None or any(type(each) is View and each.pieces is None for each in inputs):
        return None
    regions: list[Piece] = []
    start = 0
    for each, input_shape in zip(inputs, shapes):
        input_pieces: Any = (
            each.pieces
            if isinstance(each, View)
            else [pieces.whole_piece(each.clone(memory_format=torch.contiguous_format), each.shape)]
        )
        regions += [
            pieces.insert_dimension(piece, dimension, start) if is_stack else pieces.shift(piece, dimension, start)
            for piece in input_pieces
        ]
        start += input_shape[dimension]
    return copy_to_new_storage(view, shape, strides, regions if is_stack else _merge_repeats(regions, dimension))


def _merge_repeats(regions: list[Piece], dimension: int) -> list[Piece]:
    """Merge identical image regions that are adjacent along dimension into one repeating region.

    An example is a still image repeated as video frames. It can be reshaped into patches only after merging.
    """
    result: list[Piece] = []
    last: dict[object, int] = {}  # for each distinct content, the index in result of its latest piece
    for piece in regions:
        part, origin, starts, digits = piece
        if type(part) is ImagePart and not any(digit.step for digit in digits[dimension]):
            key = (
                part.spec,
                part.table,
                origin,
                pieces.replace_item(starts, dimension, 0),
                pieces.replace_item(digits, dimension, ()),
            )
            earlier = result[last[key]] if key in last else None
            if (
                earlier is not None
                and earlier.starts[dimension] + pieces.extent(earlier.digits[dimension]) == starts[dimension]
            ):
                length = pieces.extent(earlier.digits[dimension]) + pieces.extent(digits[dimension])
                result[last[key]] = earlier._replace(
                    digits=pieces.replace_item(digits, dimension, (Digit(length, 0, 0),))
                )
                continue
            last[key] = len(result)
        result.append(piece)
    return result


def _miniature(tensor: View | torch.Tensor) -> Miniature | None:
    return (
        tensor.miniature()
        if isinstance(tensor, View)
        else miniatures.miniature_of(tensor.shape, tensor.stride(), tensor.dtype)
    )


def _whole_images(view: View) -> list[Piece] | None:
    """Return one Piece (tensor region) per image, if view consists entirely of whole uint8 images.

    Return None unless each image fills the last two dimensions, and no arithmetic has changed its pixel values.
    """
    if view.pieces is None or view.dtype is not torch.uint8 or view.ndim < 3:
        return None
    regions = list(map(copy_piece, view.pieces))
    size = view.shape[-1], view.shape[-2]
    return (
        regions
        if all(
            is_whole_image(piece) and piece.part.spec.size == size and not piece.part.table.content for piece in regions
        )
        else None
    )


def _apply_to_images(
    view: View, images: list[Piece], operation: ImageOperation, shape: Shape, strides: Shape
) -> View | None:
    """Apply operation to each of images, and return them as a new View with the given shape and strides.

    Return None if an image would exceed the limit on its size or its number of operations.
    """
    size = shape[-1], shape[-2]
    recording = view.storage.recording
    regions = []
    for piece in images:
        spec = piece.part.spec.then(operation, size)
        if not is_supported_size(size) or not spec.can_extend():
            return None
        recording.cost.add_image(spec, piece.part.spec.size)
        new = image_piece(spec, piece.part.table)
        regions.append(Piece(new.part, new.origin, piece.starts, piece.digits[:-3] + new.digits))
    return View.with_new_storage(recording, shape, strides, view.dtype, regions)


def record_interpolate(function: Function, view: View, args: Arguments, kwargs: Keywords) -> View | None:
    """Record an antialiased interpolate call on uint8 images. Return None for any other call.

    torch passes all of interpolate's options as keyword arguments.
    """
    size: Any = kwargs.get("size")
    mode = kwargs.get("mode")
    options = {
        name: value
        for name, value in kwargs.items()
        if name not in ("size", "mode") and value is not None and value is not False
    }
    has_only_antialias = list(options) == ["antialias"] and options["antialias"] is True
    if args or not has_only_antialias:
        return None
    if type(mode) is not str or mode not in TENSOR_FILTERS:
        return None
    is_int_pair = type(size) in (list, tuple, torch.Size) and len(size) == 2 and set(map(type, size)) <= INTEGERS
    if view.ndim != 4 or not is_int_pair:
        return None
    size = list(map(int, size))
    images = _whole_images(view)
    if (
        images is None
        or min(*size, *view.shape[-2:]) < 2
        or not tensor_check.resize_matches_torch(view.storage.recording.runner, mode)
    ):
        return None
    shape = (*view.shape[:-2], *size)
    small = {**kwargs, "size": (4, 4)}
    strides = _predict_strides(
        (function, repr(small)), lambda tensor: function(tensor, **small), [view.miniature()], shape
    )
    operation = ImageOperation("tensor_resize", (size[1], size[0], TENSOR_FILTERS[mode]))
    return None if strides is None else _apply_to_images(view, images, operation, shape, strides)


def record_pad(function: Function, view: View, args: Arguments, kwargs: Keywords) -> View | None:
    """Record a torch.nn.functional.pad call in constant mode. Return None if the call is unsupported.

    For uint8 images, the padding becomes an image operation, so that a later resize can still be recorded.
    Otherwise, the margins become separate constant regions of the tensor.
    """
    margins: Any = kwargs.get("pad", args[0] if args else None)
    value = kwargs.get("value")
    if len(args) > 1 or view.pieces is None:
        return None
    if kwargs.get("mode") != "constant" or type(value) not in (type(None), int, float):
        return None
    is_int_sequence = type(margins) in (list, tuple) and set(map(type, margins)) <= INTEGERS
    if not is_int_sequence or not 0 < len(margins) <= 2 * view.ndim:
        return None
    margins = list(map(int, margins))
    if min(margins) < 0:
        return None
    sides = list(zip(margins[::2], margins[1::2]))  # (before, after) pairs, last dimension first
    sides = [(0, 0)] * (view.ndim - len(sides)) + sides[::-1]
    shape = tuple([before + size + after for size, (before, after) in zip(view.shape, sides)])
    small = [min(margin, 1) for margin in margins]
    key = function, repr(small), repr(value)
    strides = _predict_strides(
        key, lambda tensor: function(tensor, small, "constant", value), [view.miniature()], shape
    )
    if strides is None:
        return None
    if not any(margins):
        return copy_to_new_storage(view, shape, strides, view.pieces)
    fill = function(torch.zeros(1, dtype=view.dtype, device="cpu"), (1, 0), "constant", value)[:1]
    images = _whole_images(view) if math.prod(shape[:-2]) == math.prod(view.shape[:-2]) else None
    if images is None:
        return copy_to_new_storage(view, shape, strides, _add_margins(view.pieces, view.shape, sides, fill))
    (top, bottom), (left, right) = sides[-2:]
    return _apply_to_images(
        view, images, ImageOperation("pad", (left, top, right, bottom, *[int(fill)] * 3)), shape, strides
    )


def _add_margins(inner: Sequence[Piece], shape: Shape, sides: list[tuple[int, int]], fill: torch.Tensor) -> list[Piece]:
    regions = list(inner)
    for dimension in reversed(range(len(shape))):
        before, after = sides[dimension]
        regions = [pieces.shift(piece, dimension, before) for piece in regions]
        for start, width in (0, before), (before + shape[dimension], after):
            if width:
                sizes = pieces.replace_item(shape, dimension, width)
                margin: Any = pieces.map_to_view(
                    [pieces.whole_piece(fill, (1,))], (0,), [Dimension(size, 0, 0) for size in sizes]
                )
                regions.append(pieces.shift(margin[0], dimension, start))
        shape = pieces.replace_item(shape, dimension, before + shape[dimension] + after)
    return regions
