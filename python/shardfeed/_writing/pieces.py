"""Split a block's column into pieces that each have a single type.

A piece either references values in one source column, which the Go process copies, or contains values created in
Python. For example, [1, "a", None, 2] becomes the pieces [1, 2] and ["a"]. The column's cells then map each row to
a (piece, index) pair: (0, 0), (1, 0), (-1, -1) and (0, 1).

This module does not choose the column's type. The Go package `coltype` does that by merging the types of the
pieces.
"""

import functools
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date, time, timedelta
from decimal import Decimal
from itertools import islice
from operator import attrgetter
from typing import Any, NamedTuple

import numpy

from .._base.hints import Array
from .._batches.stored import Code, ConvertedCode
from .._feed import stored_times
from .._feed.originals import is_image
from .._options.sequences import is_sequence
from .._transforms.values.copies import Copy
from . import tagged
from .values import CONVERSION_ERRORS, RowError, first_item, item_types, numbers, offsets, stack

_TAGGED_TYPES = (Mapping, Decimal, date, time, timedelta)  # types that are encoded as tagged JSON
_COPIED = object()  # sentinel "type" for values that are unchanged from the source
_get_column, _get_row = attrgetter("column"), attrgetter("row")


class Piece(NamedTuple):
    """A subset of a column's values that all have the same type or are copied from the same source column."""

    description: dict[str, object]  # type and shape metadata, as fields of the Go struct writing.pieceHeader
    arrays: Sequence[Array | bytes] = ()  # buffers that contain the encoded values
    rows: Sequence[int] | None = None  # source row index of each value, if the values are copied


class Column(NamedTuple):
    """One column of an encoded block, with its values grouped by type into pieces."""

    name: str
    pieces: list[Piece]
    cells: Array | None = None  # (piece index, value index) per row; None if one piece contains all rows in order


_IndexedPiece = tuple[Piece, Sequence[int]]  # a piece, and the positions of its values in the input


def encode_column(
    name: str, values: Sequence[Any], encode_image: Callable[[Any], bytes], is_mixed: bool, copied: Sequence[int | None]
) -> Column:
    """Encode `values` as a Column. Raise RowError if a value can't be stored.

    `encode_image` converts an image to the bytes to store. Set `is_mixed` if the source column allows values of
    any type, in which case a list such as [1, 2.5] keeps the type of each item. `copied` is either empty or has
    one entry per value: the index of the source row if the value is unchanged, and None otherwise.
    """
    groups: list[_IndexedPiece] = []
    if copied and None not in copied:
        kinds: list[Any] = [_COPIED] * len(values)
    elif copied:
        kinds = [type(value) if row is None else _COPIED for row, value in zip(copied, values)]
    else:
        kinds = list(map(type, values))
    try:
        for kind, rows in _group_indices(kinds).items():
            if kind is _COPIED:
                groups.append((Piece({"source": name}, rows=[row for row in copied if row is not None]), rows))
                continue
            same_type = values if len(rows) == len(values) else [values[row] for row in rows]
            try:
                divided = list(_PieceEncoder(encode_image, is_mixed).groups(kind, same_type))
            except RowError as error:
                raise RowError(rows[error.row], error.problem) from None
            groups += [
                (piece, rows if len(indices) == len(rows) else [rows[i] for i in indices]) for piece, indices in divided
            ]
    except RowError as error:
        raise RowError(error.row, f"column {name!r}: {error.problem}") from None
    if len(groups) == 1:
        piece, rows = groups[0]
        if len(rows) == len(values) and piece.rows is None:  # one piece contains all values in order
            return Column(name, [piece])
    cells = numpy.full((len(values), 2), -1, numpy.int32)
    for number, (piece, rows) in enumerate(groups):
        selection: Any = slice(None) if len(rows) == len(values) else numpy.array(rows)
        cells[selection, 0] = number
        cells[selection, 1] = numpy.arange(len(rows)) if piece.rows is None else piece.rows
    return Column(name, [piece for piece, _ in groups], cells)


def array_to_piece(array: Array, /, **description: object) -> Piece:
    """Wrap an array in a Piece, treating its first axis as the rows. `description` adds metadata fields."""
    return Piece({**_describe_dtype(array.dtype), "shape": array.shape[1:], "rows": len(array), **description}, [array])


def _group_indices(keys: Sequence[Any]) -> Mapping[Any, Sequence[int]]:
    """Map each distinct key to its indices, in order of first appearance.

    For example, ["a", "b", "a"] becomes {"a": [0, 2], "b": [1]}.
    """
    distinct = dict.fromkeys(keys)
    if len(distinct) == 1:
        return {keys[0]: range(len(keys))}
    indices: dict[Any, list[int]] = {key: [] for key in distinct}
    for index, key in enumerate(keys):
        indices[key].append(index)
    return indices


@functools.cache
def _describe_dtype(dtype: numpy.dtype[Any]) -> dict[str, object]:
    return {"kind": "bool", "type": "uint8"} if dtype.kind == "b" else {"kind": "number", "type": dtype.name}


def _encode_bytes(kind: str, items: Sequence[bytes]) -> _IndexedPiece:
    """Pack byte strings into a single Piece, and return it with the indices of all items.

    `kind` is the logical type of the items, such as "string" or "image".
    """
    description = {"kind": kind, "type": "uint8", "shape": (-1,), "rows": len(items)}
    return Piece(description, [offsets(list(map(len, items))), b"".join(items)]), range(len(items))


def _convert_each(convert: Callable[[Any], Any], values: Sequence[Any]) -> list[Any]:
    """Apply `convert` to each value. On failure, raise RowError with the index of the invalid value."""
    converted: list[Any] = []
    try:
        converted += map(convert, values)  # after an error, the list's length is the index of the bad value
    except CONVERSION_ERRORS as error:
        raise RowError(len(converted), str(error)) from None
    return converted


class _ArrayKey(NamedTuple):
    """A key for grouping arrays. Only arrays with equal keys can be encoded together."""

    dtype: numpy.dtype[Any]
    inner_shape: tuple[int, ...] | None  # shape without the first axis; None for a scalar
    is_list: bool  # whether the value was a Python list
    has_dtype: bool  # whether the value had an explicit dtype, unlike a Python int or float


class _PieceEncoder(NamedTuple):
    """Encodes values of a single Python type as one or more homogeneous Pieces."""

    encode_image: Callable[[Any], bytes]
    is_mixed: bool

    def groups(self, kind: type, values: Sequence[Any]) -> Iterator[_IndexedPiece]:
        """Encode `values`, which all have type `kind`, and yield (piece, indices of its values) pairs.

        None values are skipped.
        """
        if kind is Copy:
            for column, indices in _group_indices(list(map(_get_column, values))).items():
                copies = values if len(indices) == len(values) else [values[i] for i in indices]
                yield Piece({"source": column}, rows=list(map(_get_row, copies))), indices
        elif issubclass(kind, str):
            yield _encode_bytes("string", _convert_each(str.encode, values))
        elif issubclass(kind, Code):
            yield from self._encode_class_labels(values)
        elif kind is bool or kind is float:
            yield array_to_piece(numpy.array(values, kind)), range(len(values))
        elif issubclass(kind, int):
            try:
                yield array_to_piece(numpy.array(values, numpy.int64)), range(len(values))
            except OverflowError:
                yield from self._encode_tagged(values, range(len(values)))
        elif issubclass(kind, (bytes, bytearray, memoryview)):
            yield _encode_bytes("binary", _convert_each(bytes, values))
        elif issubclass(kind, _TAGGED_TYPES):
            yield from self._encode_tagged(values, range(len(values)))
        elif issubclass(kind, (list, tuple)):
            yield from self._encode_lists(values)
        elif is_sequence(values[0]) and any(
            isinstance(item, (str, Mapping)) for value in values for item in islice(value, 1)
        ):
            yield from self._encode_lists(list(map(list, values)))  # numeric sequences become arrays below
        elif is_image(values[0]):
            yield _encode_bytes("image", _convert_each(self.encode_image, values))
        elif (stacked := stack(values)) is not None:
            yield array_to_piece(stacked, array=True), range(len(values))
        elif kind is not type(None):
            arrays = _convert_each(numbers, values)
            yield from _encode_arrays(
                arrays,
                [_ArrayKey(a.dtype, a.shape[1:] if a.ndim else None, False, True) for a in arrays],
                range(len(values)),
            )

    def _encode_class_labels(self, codes: Sequence[Code]) -> Iterator[_IndexedPiece]:
        """Encode class labels, yielding a (piece, indices) pair for each source column and integer dtype.

        Each label keeps the dtype that it was stored with or converted to.
        """
        for (column, stored), indices in _group_indices([(code.column, code.stored) for code in codes]).items():
            has_dtype = isinstance(codes[0], ConvertedCode) or stored != "int64"
            yield (
                array_to_piece(numpy.array([codes[i] for i in indices], stored), array=has_dtype, classes_of=column),
                indices,
            )

    def _encode_tagged(self, values: Sequence[Any], indices: Sequence[int]) -> Iterator[_IndexedPiece]:
        """Encode the values at `indices` as JSON with type tags, and yield a single (piece, indices) pair."""
        selected = [values[i] for i in indices]
        finds_before = stored_times.hit_count()
        with tagged.image_encoder.set(self.encode_image):
            try:
                texts = tagged.dumps_each(tagged.to_jsonable_each(selected))
            except CONVERSION_ERRORS:  # encode the values one by one, to find the bad row
                try:
                    texts = _convert_each(lambda value: tagged.dumps(tagged.to_jsonable(value)), selected)
                except RowError as error:
                    raise RowError(indices[error.row], error.problem) from None
        piece, _ = _encode_bytes("tagged", texts)
        piece.description["stored_times"] = stored_times.hit_count() > finds_before
        yield piece, indices

    def _encode_lists(self, values: Sequence[Any]) -> Iterator[_IndexedPiece]:
        """Encode lists and tuples as numeric arrays where possible, and otherwise as JSON with type tags."""
        converted = _convert_each(self._list_to_array, values)
        if non_arrays := [i for i, result in enumerate(converted) if result is None]:
            yield from self._encode_tagged(values, non_arrays)
        indices = [i for i, result in enumerate(converted) if result is not None]
        if indices:
            arrays, keys = zip(*(converted[i] for i in indices))
            yield from _encode_arrays(arrays, keys, indices)

    def _list_to_array(self, value: Sequence[Any]) -> tuple[Array, _ArrayKey] | None:
        """Convert a list of numbers or arrays to a single array, and return it with its grouping key.

        Return None if the list would not survive a round trip through an array.
        """
        first = first_item(value)
        if getattr(first, "ndim", 0):
            if _is_ragged(value):
                return None
            array = numbers(value)
            return array, _ArrayKey(array.dtype, array.shape[1:], False, True)
        has_dtype = hasattr(first, "dtype")
        is_numeric = has_dtype or isinstance(first, (int, float))
        if value and (not is_numeric or type(value[0]) is tuple):
            return None
        with suppress(*CONVERSION_ERRORS):
            if not (self.is_mixed and len(item_types([value])) > 1):
                array = numbers(value)
                return array, _ArrayKey(array.dtype, array.shape[1:], True, has_dtype)
        return None


def _is_ragged(items: Sequence[Any]) -> bool:
    """Return whether `items` have the same number of dimensions but different shapes, like image crops."""
    shapes = {tuple(getattr(item, "shape", ())) for item in items}
    return len(shapes) > 1 and len(set(map(len, shapes))) == 1


def _encode_arrays(
    arrays: Sequence[Array], keys: Sequence[Hashable], indices: Sequence[int]
) -> Iterator[_IndexedPiece]:
    """Combine the arrays that have equal `keys`, and yield a (piece, indices) pair for each group.

    `keys` and `indices` contain the _ArrayKey and the original position of each array.
    """
    for key, members in _group_indices(keys).items():
        group = [arrays[i] for i in members]
        description = {"list": key.is_list, "array": key.has_dtype}
        if key.inner_shape is None:
            piece = array_to_piece(numpy.stack(group), **description)
        else:
            description = {
                **_describe_dtype(key.dtype),
                "shape": (-1, *key.inner_shape),
                "rows": len(group),
                **description,
            }
            piece = Piece(description, [offsets(list(map(len, group))), numpy.concatenate(group)])
        yield piece, [indices[i] for i in members]
