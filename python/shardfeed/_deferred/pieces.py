"""Say where the values of a pending tensor come from, through all operations that only move values.

A tensor is divided into boxes, called pieces, each of which takes its values from one part: an image, or an ordinary tensor. A stack of 32
images has 32 pieces. For each dimension, a piece has the index at which its box starts, and some digits. The digits count through the box as
those of a number do, with the last one fastest, and each takes steps along one axis of the part.

So an image of 3×224×224 has one digit in each dimension. Cropping it changes their counts and the origin, and flipping it makes a step
negative. Reshaping it to 3×14×16×14×16 splits two digits: 224 steps of 1 become 14 steps of 16, and 16 steps of 1. Permuting and reshaping
that to 196 patches of 768 values only regroups the five digits. Repeating values adds a digit with steps of 0.

The functions return None if their result can't be described in this way.
"""

from __future__ import annotations

import functools
from collections.abc import Sequence
from typing import Any, NamedTuple

Shape = tuple[int, ...]

_REMEMBERED = 256  # results of a function. After a resize, all samples repeat the same calls.


class Digit(NamedTuple):
    """Some steps along one axis of a part. Their number is at least 2."""

    length: int
    axis: int
    step: int


Digits = tuple[Digit, ...]


class Piece(NamedTuple):
    """A box of a tensor. origin is the index in the part of the box's first value."""

    part: Any
    origin: Shape
    starts: Shape
    digits: tuple[Digits, ...]


_Box = tuple[Shape, Shape, tuple[Digits, ...]]  # a Piece without its part


class Dimension(NamedTuple):
    """A dimension of a view, which takes steps along a dimension of its base. With steps of 0 it repeats values."""

    size: int
    base: int
    step: int


def whole(part: Any, shape: Sequence[int]) -> Piece:
    """Return the only piece of a tensor that is a part of this shape."""
    zeros = (0,) * len(shape)
    return Piece(part, zeros, zeros, tuple([_digit(size, axis, 1) for axis, size in enumerate(shape)]))


def _digit(length: int, axis: int, step: int) -> Digits:
    return (Digit(length, axis, step),) if length > 1 else ()


def extent(digits: Digits) -> int:
    """Return the size of a box in one dimension."""
    size = 1
    for digit in digits:
        size *= digit.length
    return size


def row_major(shape: Sequence[int]) -> Shape:
    """Return the strides of a contiguous tensor."""
    strides = []
    stride = 1
    for size in reversed(shape):
        strides.append(stride)
        stride *= size
    return tuple(reversed(strides))


def viewed(pieces: Sequence[Piece], first: Shape, dimensions: Sequence[Dimension]) -> list[Piece] | None:
    """Return the pieces of a view that slices, selects, permutes or expands. first is the index in the base of its first value."""
    result = []
    for piece in pieces:
        boxes = _viewed(piece[1:], first, tuple(dimensions))
        if boxes is None:
            return None
        result += [Piece(piece.part, *box) for box in boxes]
    return result


@functools.lru_cache(_REMEMBERED)
def _viewed(box: _Box, first: Shape, dimensions: tuple[Dimension, ...]) -> list[_Box] | None:
    """Return the box in the view, or no box if it is outside."""
    ranges = [range(start, start + 1) for start in first]
    for size, base, step in dimensions:
        if step:
            ranges[base] = range(first[base], first[base] + size * step, step)
    old_origin, old_starts, old_digits = box
    insides = [_inside(wanted, start, extent(digits)) for wanted, start, digits in zip(ranges, old_starts, old_digits)]
    if not all(indexes for _, indexes in insides):
        return []
    origin = list(old_origin)
    sliced: list[Any] = [_sliced(digits, indexes, origin) for digits, (_, indexes) in zip(old_digits, insides)]
    if None in sliced:
        return None
    starts = tuple([insides[base][0] if step else 0 for _, base, step in dimensions])
    digits = tuple([sliced[base] if step else _digit(size, 0, 0) for size, base, step in dimensions])
    return [(tuple(origin), starts, digits)]


def _inside(wanted: range, start: int, size: int) -> tuple[int, range]:
    """Return how many of the wanted indexes are before a box, and those that are in it, counted from its start."""
    before = len(range(wanted.start, start, wanted.step))
    rest = wanted[before:]
    return before, range(rest.start - start, min(rest.stop - start, size), rest.step)


def _sliced(digits: Digits, indexes: range, origin: list[int]) -> Digits | None:
    """Return the digits that count through some indexes of a box, and move the origin to the first of them."""
    if not digits:
        return ()
    _, axis, step = digits[0]
    rest = digits[1:]
    unit = extent(rest)
    skipped, start = divmod(indexes.start, unit)
    origin[axis] += skipped * step
    if not rest:
        return _digit(len(indexes), axis, step * indexes.step)
    if indexes[-1] // unit == skipped:
        return _sliced(rest, range(start, indexes[-1] % unit + 1, indexes.step), origin)
    if start or indexes.step != 1 or len(indexes) % unit:
        return None
    return (Digit(len(indexes) // unit, axis, step), *rest)


def reshaped(pieces: Sequence[Piece], old: Shape, new: Shape) -> list[Piece] | None:
    """Return the pieces of a tensor with another shape, whose values have the same order."""
    result = []
    for piece in pieces:
        regrouped = _regrouped(piece.starts, piece.digits, old, new)
        if regrouped is None:
            return None
        result.append(Piece(piece.part, piece.origin, *regrouped))
    return result


@functools.lru_cache(_REMEMBERED)
def _regrouped(
    old_starts: Shape, old_digits: tuple[Digits, ...], old_shape: Shape, shape: Shape
) -> tuple[Shape, tuple[Digits, ...]] | None:
    """Return the starts and the digits of a piece in another shape."""
    old_strides = row_major(old_shape)
    position = sum([start * stride for start, stride in zip(old_starts, old_strides)])
    left = with_strides(old_digits, old_strides)
    starts: list[int] = []
    regrouped: list[Digits] = []
    stride = 1
    for size in reversed(shape):
        digits: Digits = ()
        covered = 1
        while left and left[-1][1] < stride * size:
            digit, digit_stride = left.pop()
            if digit_stride != stride * covered:
                return None
            if covered * digit.length > size:  # the rest of the digit belongs to earlier dimensions
                room = size // covered
                if size % covered or digit.length % room:
                    return None
                left.append((Digit(digit.length // room, digit.axis, digit.step * room), digit_stride * room))
                digit = Digit(room, digit.axis, digit.step)
            covered *= digit.length
            digits = _joined(digit, digits)
        start = position // stride % size
        if start + covered > size:
            return None
        starts.append(start)
        regrouped.append(digits)
        stride *= size
    return tuple(reversed(starts)), tuple(reversed(regrouped))


def _joined(digit: Digit, faster: Digits) -> Digits:
    """Put a digit before others. If it only goes on where the first of them ends, the two become one."""
    if faster and digit.axis == faster[0].axis and digit.step == faster[0].length * faster[0].step:
        return (Digit(digit.length * faster[0].length, digit.axis, faster[0].step), *faster[1:])
    return (digit, *faster)


def with_strides(dimensions: Sequence[Digits], strides: Sequence[int]) -> list[tuple[Digit, int]]:
    """Return each digit of a piece, and how far its steps go in a tensor with these strides."""
    result = []
    for digits, stride in zip(dimensions, strides):
        stride *= extent(digits)
        for digit in digits:
            stride //= digit.length
            result.append((digit, stride))
    return result


def flipped(piece: Piece, dimension: int, size: int) -> Piece:
    """Return a piece of a tensor that is reversed in a dimension of this size."""
    origin = list(piece.origin)
    digits = piece.digits[dimension]
    for length, axis, step in digits:
        origin[axis] += (length - 1) * step
    start = size - piece.starts[dimension] - extent(digits)
    backwards = tuple([Digit(length, axis, -step) for length, axis, step in digits])
    return Piece(
        piece.part,
        tuple(origin),
        replaced(piece.starts, dimension, start),
        replaced(piece.digits, dimension, backwards),
    )


def repeated(pieces: Sequence[Piece], shape: Shape, repeats: Sequence[int]) -> list[Piece] | None:
    """Return the pieces of a tensor that is repeated as a whole along each dimension."""
    result = []
    for piece in pieces:
        if any(times > 1 and extent(digits) != size for times, digits, size in zip(repeats, piece.digits, shape)):
            return None
        result.append(
            piece._replace(digits=tuple([_digit(times, 0, 0) + digits for times, digits in zip(repeats, piece.digits)]))
        )
    return result


def moved(piece: Piece, dimension: int, distance: int) -> Piece:
    """Return a piece whose box starts later."""
    return Piece(
        piece.part, piece.origin, replaced(piece.starts, dimension, piece.starts[dimension] + distance), piece.digits
    )


def stacked(piece: Piece, dimension: int, index: int) -> Piece:
    """Return a piece with a new dimension, in which it has one index."""
    part, origin, starts, digits = piece
    return Piece(
        part, origin, (*starts[:dimension], index, *starts[dimension:]), (*digits[:dimension], (), *digits[dimension:])
    )


def replaced(values: Sequence[Any], index: int, value: object) -> tuple[Any, ...]:
    """Return some values, one of which is another."""
    return (*values[:index], value, *values[index + 1 :])
