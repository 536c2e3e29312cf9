"""Track where a pending tensor's values come from as it is sliced, reshaped, flipped, repeated or stacked.

A pending tensor is a tensor whose values have not been computed yet. The operations above only move values around, so
this module updates an index mapping instead of touching any pixels. It uses these terms:

- A part is a source of values: an image or an ordinary tensor.
- A piece is a rectangular region (a box) of the pending tensor whose values all come from one part. A stack of 32
  images has 32 pieces.
- "Dimension" refers to the pending tensor, and "axis" refers to the part.
- A digit is a loop that visits `length` indexes along one axis of the part, `step` apart. Each dimension of a piece is
  described by nested loops, outermost first. They advance like the digits of an odometer, hence the name.

For example, a 3×224×224 image starts with one digit per dimension. Its width is Digit(length=224, axis=2, step=1).

- Cropping shortens the digit and moves the position where it starts.
- Flipping negates the step.
- Reshaping the width to 14×16 splits the digit in two: Digit(14, axis=2, step=16) and Digit(16, axis=2, step=1).
- Permuting and merging dimensions, as when making 196 patches of 768 values, only regroups the digits.
- Repeating adds a digit with step 0, which reads the same values again.

Functions return None if their result cannot be represented this way.
"""

import functools
from collections.abc import Sequence
from typing import Any, NamedTuple

Shape = tuple[int, ...]

# The number of results cached per function. After a resize, every sample makes the same calls.
_CACHE_SIZE = 256


class Digit(NamedTuple):
    """A loop over `length` indexes along one axis of a source image or tensor, `step` apart.

    length is at least 2. Nested loops advance like the digits of an odometer, hence the name.
    """

    length: int
    axis: int
    step: int


Digits = tuple[Digit, ...]  # the nested loops of one dimension, outermost first; empty if its size is 1


class Piece(NamedTuple):
    """A rectangular region of a tensor whose values all come from one source image or tensor (its part)."""

    part: Any  # the image or ordinary tensor that supplies the values
    origin: Shape  # the index of the piece's first value in the part
    starts: Shape  # the index of the piece's first value in the tensor
    digits: tuple[Digits, ...]  # the loops for each dimension of the tensor


_Box = tuple[Shape, Shape, tuple[Digits, ...]]  # a Piece's origin, starts and digits, used as a cache key


class Dimension(NamedTuple):
    """How one dimension of a view maps to the base tensor that the view was taken from."""

    size: int
    base: int  # the corresponding dimension of the base tensor
    step: int  # the step along that dimension; 0 repeats the same values, as expand() does


def whole_piece(part: Any, shape: Sequence[int]) -> Piece:
    """Return a Piece (tensor region) that covers all of part, an image or tensor of the given shape."""
    zeros = (0,) * len(shape)
    return Piece(part, zeros, zeros, tuple([_digit(size, axis, 1) for axis, size in enumerate(shape)]))


def _digit(length: int, axis: int, step: int) -> Digits:
    """Return a tuple with one Digit (index loop), or an empty tuple if length is too short to need a loop."""
    return (Digit(length, axis, step),) if length > 1 else ()


def extent(digits: Digits) -> int:
    """Return the number of indexes that the nested loops in digits visit: the product of their lengths."""
    size = 1
    for digit in digits:
        size *= digit.length
    return size


def contiguous_strides(shape: Sequence[int]) -> Shape:
    """Return the strides of a contiguous tensor."""
    strides = []
    stride = 1
    for size in reversed(shape):
        strides.append(stride)
        stride *= size
    return tuple(reversed(strides))


def map_to_view(pieces: Sequence[Piece], first: Shape, dimensions: Sequence[Dimension]) -> list[Piece] | None:
    """Map the regions of a base tensor into a view that slices, selects, permutes or expands it.

    first is the index of the view's first value in the base tensor. Return None if the result cannot be
    represented.
    """
    result = []
    for piece in pieces:
        boxes = _map_box_to_view(piece[1:], first, tuple(dimensions))
        if boxes is None:
            return None
        result += [Piece(piece.part, *box) for box in boxes]
    return result


@functools.lru_cache(_CACHE_SIZE)
def _map_box_to_view(box: _Box, first: Shape, dimensions: tuple[Dimension, ...]) -> list[_Box] | None:
    """Map a rectangular region (box) of the base tensor into a view that starts at index first.

    Return a list of one box, [] if the view excludes the box, or None if the result cannot be represented.
    """
    old_origin, old_starts, old_digits = box

    # Find the indexes that the view selects in each dimension of the base tensor.
    selected = [range(start, start + 1) for start in first]
    for size, base, step in dimensions:
        if step:
            selected[base] = range(first[base], first[base] + size * step, step)

    # Keep only the indexes that fall inside the box.
    view_starts = []
    overlaps = []
    for wanted, start, digits in zip(selected, old_starts, old_digits):
        view_start, overlap = _intersect(wanted, start, extent(digits))
        if not overlap:
            return []
        view_starts.append(view_start)
        overlaps.append(overlap)

    # Restrict the digits to those indexes. _slice_digits also updates origin.
    origin = list(old_origin)
    sliced: list[Any] = [_slice_digits(digits, overlap, origin) for digits, overlap in zip(old_digits, overlaps)]
    if None in sliced:
        return None

    # Arrange the results in the order of the view's dimensions.
    new_starts = []
    new_digits = []
    for size, base, step in dimensions:
        if step:
            new_starts.append(view_starts[base])
            new_digits.append(sliced[base])
        else:  # An expanded dimension repeats the same values.
            new_starts.append(0)
            new_digits.append(_digit(size, axis=0, step=0))
    return [(tuple(origin), tuple(new_starts), tuple(new_digits))]


def _intersect(wanted: range, start: int, size: int) -> tuple[int, range]:
    """Intersect the wanted indexes with the interval [start, start + size).

    Return the number of wanted indexes before the interval, and the indexes inside it, relative to start.
    """
    before = len(range(wanted.start, start, wanted.step))
    rest = wanted[before:]
    return before, range(rest.start - start, min(rest.stop - start, size), rest.step)


def _slice_digits(digits: Digits, indexes: range, origin: list[int]) -> Digits | None:
    """Restrict the nested index loops of one dimension (digits) to the given indexes.

    origin is advanced in place to the first selected index. Return None if the slice cannot be expressed as loops.
    """
    if not digits:
        return ()
    _, axis, step = digits[0]
    inner = digits[1:]
    inner_size = extent(inner)
    outer_start, inner_start = divmod(indexes.start, inner_size)
    origin[axis] += outer_start * step
    if not inner:
        return _digit(len(indexes), axis, step * indexes.step)

    # If the slice lies within one iteration of the outer loop, that loop is no longer needed.
    outer_last, inner_last = divmod(indexes[-1], inner_size)
    if outer_last == outer_start:
        return _slice_digits(inner, range(inner_start, inner_last + 1, indexes.step), origin)

    # Otherwise, the slice must consist of complete, consecutive iterations of the outer loop.
    is_aligned = inner_start == 0 and len(indexes) % inner_size == 0
    if not is_aligned or indexes.step != 1:
        return None
    return (Digit(len(indexes) // inner_size, axis, step), *inner)


def reshape(pieces: Sequence[Piece], old: Shape, new: Shape) -> list[Piece] | None:
    """Return the regions of a tensor after reshaping it from shape old to shape new.

    Return None if a region cannot be represented in the new shape.
    """
    result = []
    for piece in pieces:
        regrouped = _regroup_digits(piece.starts, piece.digits, old, new)
        if regrouped is None:
            return None
        result.append(Piece(piece.part, piece.origin, *regrouped))
    return result


@functools.lru_cache(_CACHE_SIZE)
def _regroup_digits(
    old_starts: Shape, old_digits: tuple[Digits, ...], old_shape: Shape, shape: Shape
) -> tuple[Shape, tuple[Digits, ...]] | None:
    """Return the start indexes and index loops (digits) of a tensor region after a reshape, or None.

    Reshaping does not move values in the flattened tensor. So this function lists all digits with their strides in
    the flattened tensor, and then assigns them to the new dimensions, from the innermost to the outermost.
    """
    old_strides = contiguous_strides(old_shape)
    flat_start = sum([start * stride for start, stride in zip(old_starts, old_strides)])
    unassigned = with_strides(old_digits, old_strides)
    starts: list[int] = []
    regrouped: list[Digits] = []
    stride = 1  # the stride of the current new dimension
    for size in reversed(shape):
        digits: Digits = ()
        covered = 1  # how many indexes of this dimension its digits cover so far
        while unassigned:
            digit, digit_stride = unassigned[-1]
            if digit_stride >= stride * size:
                break  # The digit belongs to an outer dimension.
            unassigned.pop()
            if digit_stride != stride * covered:
                return None  # The piece would have gaps in this dimension.
            if covered * digit.length > size:
                # The digit is too long for this dimension. Split it, and leave the outer loop for the next one.
                inner_length = size // covered
                if size % covered or digit.length % inner_length:
                    return None  # The digit does not split evenly.
                outer = Digit(digit.length // inner_length, digit.axis, digit.step * inner_length)
                unassigned.append((outer, digit_stride * inner_length))
                digit = Digit(inner_length, digit.axis, digit.step)
            covered *= digit.length
            digits = _prepend(digit, digits)
        start = flat_start // stride % size
        if start + covered > size:
            return None  # The piece would wrap around the end of this dimension.
        starts.append(start)
        regrouped.append(digits)
        stride *= size
    return tuple(reversed(starts)), tuple(reversed(regrouped))


def _prepend(outer: Digit, digits: Digits) -> Digits:
    """Add an outer loop to digits. Merge it with the next loop if together they visit evenly spaced indexes."""
    if not digits:
        return (outer,)
    inner = digits[0]
    if outer.axis == inner.axis and outer.step == inner.length * inner.step:
        return (Digit(outer.length * inner.length, outer.axis, inner.step), *digits[1:])
    return (outer, *digits)


def with_strides(dimensions: Sequence[Digits], strides: Sequence[int]) -> list[tuple[Digit, int]]:
    """Pair each index loop in dimensions, outermost first, with its stride in the output tensor.

    strides contains the output tensor's stride for each dimension.
    """
    result = []
    for digits, stride in zip(dimensions, strides):
        stride *= extent(digits)
        for digit in digits:
            stride //= digit.length
            result.append((digit, stride))
    return result


def flip(piece: Piece, dimension: int, size: int) -> Piece:
    """Return the region that piece becomes when its tensor is flipped along dimension.

    size is the tensor's size in that dimension.
    """
    origin = list(piece.origin)
    digits = piece.digits[dimension]
    for length, axis, step in digits:
        origin[axis] += (length - 1) * step
    start = size - piece.starts[dimension] - extent(digits)
    backwards = tuple([Digit(length, axis, -step) for length, axis, step in digits])
    return Piece(
        piece.part,
        tuple(origin),
        replace_item(piece.starts, dimension, start),
        replace_item(piece.digits, dimension, backwards),
    )


def repeat(pieces: Sequence[Piece], shape: Shape, repeats: Sequence[int]) -> list[Piece] | None:
    """Return the regions of a tensor after Tensor.repeat(*repeats), or None if they can't be represented."""
    result = []
    for piece in pieces:
        new_digits = []
        for times, digits, size in zip(repeats, piece.digits, shape):
            if times > 1 and extent(digits) != size:
                return None  # The piece does not span the dimension, so its copies would not be adjacent.
            new_digits.append(_digit(times, axis=0, step=0) + digits)
        result.append(piece._replace(digits=tuple(new_digits)))
    return result


def shift(piece: Piece, dimension: int, distance: int) -> Piece:
    """Return a copy of the tensor region piece, shifted by distance along dimension."""
    starts = replace_item(piece.starts, dimension, piece.starts[dimension] + distance)
    return Piece(piece.part, piece.origin, starts, piece.digits)


def insert_dimension(piece: Piece, dimension: int, index: int) -> Piece:
    """Return a copy of the tensor region piece, placed at index in a new dimension, as in torch.stack."""
    part, origin, starts, digits = piece
    starts = (*starts[:dimension], index, *starts[dimension:])
    digits = (*digits[:dimension], (), *digits[dimension:])
    return Piece(part, origin, starts, digits)


def replace_item(values: Sequence[Any], index: int, value: object) -> tuple[Any, ...]:
    """Return values as a tuple, with the item at index replaced by value."""
    return (*values[:index], value, *values[index + 1 :])
