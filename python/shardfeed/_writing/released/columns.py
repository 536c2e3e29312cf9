"""Convert rows of Python objects to columns of numbers."""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Iterator, NamedTuple, Optional, Sequence, Union

import numpy as np

from ..._feed.originals import is_image
from .. import tagged, values as shared
from ..values import RowError, first_item as _first_item, item_types as _item_types, named, offsets
from .widening import widen, common_dtype

# What columns of bytes hold, in the words of Hugging Face's datasets.
TEXT = {"dtype": "string", "_type": "Value"}
BINARY = {"dtype": "binary", "_type": "Value"}
IMAGE = {"_type": "Image"}
# These have other names there.
BOOL = {"dtype": "bool"}
JSON = {"dtype": "json"}
EXACT = {"dtype": "exact"}

_EXACT_SUFFIX = ".__exact__"
_MOST_FIELDS = 256  # of a dict that becomes flat columns, as in Go
_LONG_TEXT = 32  # from here on, an exact column refers to the text in a flat one
_UNITS = {"date": 86400 * 10**9, "datetime": 1000, "time": 1000, "timedelta": 1000}  # of tagged.count_of, in nanoseconds
_BAD_VALUE = (TypeError, ValueError, OverflowError, OSError, RecursionError)


class Column(NamedTuple):
    """A column of some rows."""

    name: str
    rows: int
    shape: tuple[int, ...]  # of a row. If the length of rows varies, it begins with -1.
    data: np.ndarray  # the values of all rows
    offsets: Optional[np.ndarray] = None  # of the rows, and the end, if their length varies
    feature: Optional[dict[str, Any]] = None  # what the values mean, if they are more than numbers
    # Go's writing/keys.go describes how a key of the rows is stored, and these traits.
    null: Optional[np.ndarray] = None  # which rows are None
    key: str = ""
    holds: str = ""
    own: str = ""  # like holds, for a field of a dict
    is_bool: bool = False
    mixed: bool = False
    unit: int = 0  # of times, in nanoseconds: see Go's writing/times.go
    source_unit: int = 0


class FromRows:
    """Converts a list of rows to columns."""

    def __init__(self, names: Optional[Sequence[str]]) -> None:
        self.names = names
        self.mixed: Collection[str] = ()  # the keys in which the source has values of any type

    def __call__(self, rows: list[Any]) -> Union[list[Column], RowError]:
        try:
            if set(map(type, rows)) == {tuple} and len(set(map(len, rows))) == 1:  # the loop below is slower
                by_name = self.named(0, tuple(zip(*rows)))
                return self.columns(by_name)
            if set(map(type, rows)) == {dict} and len(set(map(tuple, rows))) == 1 and not self.names:  # the same keys, in one order
                return self.columns(dict(zip(rows[0], zip(*map(dict.values, rows)))))
            columns: dict[Any, list[Any]] = {}
            for i, row in enumerate(rows):
                named = self.named(i, row)
                if i == 0:
                    columns = {name: [] for name in named}
                elif named.keys() != columns.keys():
                    raise RowError(i, f"The row has columns {list(named)}, but earlier rows have {list(columns)}. All rows must have the same columns.")
                for name, values in columns.items():
                    values.append(named[name])
            return self.columns(columns)
        except RowError as error:
            return error

    def columns(self, by_key: Mapping[Any, Sequence[Any]]) -> list[Column]:
        return [column for key, values in by_key.items() for column in of_key(str(key), values, key in self.mixed, by_key)]

    def named(self, i: int, row: Any) -> Mapping[Any, Any]:
        return named(i, row, self.names)


def of_key(name: str, values: Sequence[Any], mixed: bool = False, taken: Collection[Any] = ()) -> list[Column]:
    """Return the columns for a key of the rows. With mixed, its values may have any types. taken has the other keys."""
    types = set(map(type, values))
    if type(None) not in types:
        columns = _of_values(name, values, types, mixed, taken)
        return [column._replace(mixed=True) for column in columns] if mixed else columns
    rows = [i for i, value in enumerate(values) if value is not None]
    if not rows:
        return [_nulls(name, len(values))]
    try:
        return [_spread(column, rows, len(values)) for column in of_key(name, [values[i] for i in rows], mixed, taken)]
    except RowError as error:
        raise RowError(rows[error.row], error.problem) from None


@functools.cache
def _holds(kind: type) -> str:
    """Return the trait holds for values of a type."""
    if issubclass(kind, (list, tuple)):
        return "list"
    if issubclass(kind, Mapping):
        return "dict"
    return next((known.__name__ for known in (int, datetime, date, time, timedelta, Decimal) if issubclass(kind, known)), "")


def _of_values(name: str, values: Sequence[Any], types: set[type], mixed: bool, taken: Collection[Any]) -> list[Column]:
    """Return the columns for values that aren't None."""
    kinds = {_holds(kind) for kind in types}
    holds = min(kinds)
    if mixed and (len(kinds) > 1 or len(_item_types(values) & {bool, int, float}) > 1):
        return [_json(name, values, JSON, holds)]
    if kinds <= {"", "int", "list"}:
        try:
            return _plain(name, values, holds if len(kinds) == 1 else "")
        except RowError:
            if not mixed:
                raise
    elif kinds == {"dict"}:
        return _fields(name, values, taken) or [_json(name, values, JSON, holds)]
    elif len(kinds) == 1:
        count: Any = float if holds == "Decimal" else tagged.count_of
        dtype = {"Decimal": np.float64, "date": np.int32}.get(holds, np.int64)
        exact = _json(name + _EXACT_SUFFIX, values, EXACT, holds, name)
        return [Column(name, len(values), (), np.array(_each(name, values, lambda value: dtype(count(value)))), holds=holds, unit=_UNITS.get(holds, 0)), exact]
    elif kinds != {"dict", "list"}:
        first = _holds(type(values[0]))
        alike = next((group for group in ({"", "int"}, {"dict", "list"}) if first in group), {first})
        row = next(i for i, value in enumerate(values) if _holds(type(value)) not in alike)
        raise RowError(row, f"Column {name!r} has type {type(values[row]).__name__}, but earlier rows have {type(values[0]).__name__}. Convert the values to the same type.")
    return [_json(name, values, JSON, holds)]


def _plain(name: str, values: Sequence[Any], holds: str) -> list[Column]:
    """Return the columns for numbers, arrays, lists, text, bytes or images."""
    firsts = values  # what tells whether they are booleans
    if holds == "list" and not (heads := {type(value[0]) for value in values if value}) <= {int, float}:  # tokens skip this
        if heads <= {str, dict}:
            return [_json(name, values, JSON, holds)]
        firsts = [item for item in map(_first_item, values) if not isinstance(item, (list, tuple))]
        if any(getattr(item, "ndim", 0) for item in firsts):  # lists of arrays are arrays
            holds = ""
        elif not all(isinstance(item, (int, float)) or hasattr(item, "dtype") for item in firsts):
            return [_json(name, values, JSON, holds)]
    try:
        column = from_values(name, values)
    except RowError:
        if not holds:
            raise
        if holds == "list" or not 0 <= min(values) <= max(values) < 2**64:
            return [_json(name, values, JSON, holds)]
        column = Column(name, len(values), (), np.array(values, np.uint64))
    if holds and 0 in column.shape:
        return [_json(name, values, JSON, holds)]
    is_bool = column.feature is None and column.data.dtype == np.uint8 and all(map(_is_bool, firsts))
    if not holds and not is_bool:
        return [column]
    columns = [column._replace(holds=holds, is_bool=is_bool)]
    if holds == "list" and len(column.shape) > 1 and any(value and type(value[0]) is tuple for value in values):  # the pairs of a map
        columns.append(_json(name + _EXACT_SUFFIX, values, EXACT, holds, name))
    return columns


def _is_bool(value: Any) -> bool:
    return type(value) is bool or str(getattr(value, "dtype", "")).endswith("bool")


def _each(name: str, values: Sequence[Any], convert: Callable[[Any], Any]) -> list[Any]:
    """Convert each value of a column."""
    converted = []
    try:
        for value in values:
            converted.append(convert(value))  # noqa: PERF401, since its length is the row of an error
    except _BAD_VALUE as error:
        raise RowError(len(converted), f"column {name!r}: {error}") from None
    return converted


def _json(name: str, values: Sequence[Any], feature: dict[str, Any], holds: str, key: str = "") -> Column:
    """Return a column of tagged JSON."""
    try:
        texts = tagged.dumps_each(tagged.to_jsonable_each(values))
    except _BAD_VALUE:  # this finds the row
        texts = _each(key or name, values, lambda value: tagged.dumps(tagged.to_jsonable(value)))
    return _texts(name, texts, feature)._replace(key=key, holds=holds)


def _texts(name: str, texts: list[bytes], feature: dict[str, Any]) -> Column:
    return Column(name, len(texts), (-1,), np.frombuffer(b"".join(texts), np.uint8), offsets(list(map(len, texts))), feature)


def _fields(name: str, values: Sequence[Any], taken: Collection[Any]) -> list[Column]:
    """Return a flat column for each field of some dicts, and their exact column. Return none if they must stay whole."""
    if not name:
        return []
    try:
        fields, plains = _split_by_field(name, values) or _split_by_row(name, values)
        if len(fields) > _MOST_FIELDS or name + _EXACT_SUFFIX in fields or any(column != name and column in taken for column in fields):
            return []
        texts = tagged.dumps_each(plains)
        columns = [_spread(_field(column, list(items.values())), list(items), len(values)) for column, items in fields.items()]
    except _BAD_VALUE:  # as JSON, a bad value gets its error
        return []
    columns = [*(columns or [_nulls(name, len(values))]), _texts(name + _EXACT_SUFFIX, texts, EXACT)]
    return [column._replace(key=name, holds="dict", own=column.holds) for column in columns]


class _Split(NamedTuple):
    """Some dicts, split into flat columns and their exact column."""

    fields: dict[str, dict[int, Any]]  # the values of each flat column, by row
    plains: Sequence[Any]  # what the exact column has for each row


def _split_by_row(name: str, values: Sequence[Any]) -> _Split:
    """Split any dicts. Raise ValueError if they must stay whole."""
    fields: dict[str, dict[int, Any]] = {}
    plains: list[Any] = []

    def take(prefix: str, value: Mapping[str, Any]) -> dict[str, Any]:
        """Add the fields of the next row, and return what the exact column has for them."""
        plain = {}
        is_file = len(value) == 2 and "path" in value and isinstance(value.get("bytes"), bytes)  # batches have only its bytes
        for key, item in value.items():
            column, kind = prefix if is_file else f"{prefix}.{key}", type(item)
            if kind is dict and tagged.is_object(item):
                plain[key] = take(f"{prefix}.{key}", item)
            elif item is None or (is_file and key == "path"):
                plain[key] = tagged.to_jsonable(item)
            elif fields.setdefault(column, {}).setdefault(len(plains), item) is not item:
                raise ValueError(f"Two fields of a nested dict map to the same column name, {column!r}.")
            elif kind is bytes or (kind is str and len(item) >= _LONG_TEXT) or (kind not in tagged.JSON_SCALAR_TYPES and is_image(item)):
                plain[key] = tagged.tag("field", column, 0)
            else:
                plain[key] = item if kind in tagged.JSON_SCALAR_TYPES else tagged.to_jsonable(item)
        return plain

    if not all(map(tagged.is_object, values)):
        raise ValueError("Cannot store the dict as columns, because one of its keys is not a valid column name.")
    for value in values:
        plains.append(take(name, value))  # noqa: PERF401, since take needs its length
    return _Split(fields, plains)


def _split_by_field(name: str, values: Sequence[Any]) -> Optional[_Split]:
    """Return what _split_by_row does, in less time, if the dicts have the same keys and JSON's types. Otherwise return None."""
    if set(map(type, values)) != {dict} or len(set(map(tuple, values))) > 1 or not tagged.is_object(values[0]):
        return None
    fields: dict[str, dict[int, Any]] = {}
    plains = list(map(dict.copy, values))
    for key, items in zip(values[0], zip(*map(dict.values, values))):
        split = _split_items(f"{name}.{key}", items)
        if split is None or not fields.keys().isdisjoint(split.fields):
            return None
        fields.update(split.fields)
        if split.plains is not items:
            for plain, item in zip(plains, split.plains):
                plain[key] = item
    return _Split(dict(sorted(fields.items(), key=lambda field: next(iter(field[1])))), plains)  # by their first rows


def _split_items(column: str, items: Sequence[Any]) -> Optional[_Split]:
    """Do the work of _split_by_field for the values of one key."""
    types = set(map(type, items))
    if not types - {list} <= tagged.JSON_SCALAR_TYPES:
        return _split_by_field(column, items)
    by_row = {row: item for row, item in enumerate(items) if item is not None} if type(None) in types else dict(enumerate(items))
    plains = tagged.to_jsonable_each(items) if list in types else items
    if str in types:
        reference = tagged.tag("field", column, 0)
        plains = [reference if type(item) is str and len(item) >= _LONG_TEXT else item for item in plains]
    return _Split({column: by_row} if by_row else {}, plains)


def _field(name: str, values: list[Any]) -> Column:
    """Return the column that batches have for a field of dicts."""
    with suppress(RowError):
        if not any(issubclass(kind, Mapping) for kind in set(map(type, values))):
            column = of_key(name, values)[0]
            if column.feature in (None, JSON) or not any(isinstance(value, (list, tuple)) for value in values):
                return column._replace(feature=BOOL, is_bool=False) if column.is_bool and column.data.size else column._replace(is_bool=False)
    return _json(name, values, JSON, "")


def _nulls(name: str, rows: int) -> Column:
    return Column(name, rows, (), np.zeros(rows), null=np.ones(rows, bool))


def _spread(column: Column, rows: list[int], count: int) -> Column:
    """Return a column of count rows, which has these rows from another and None in the others."""
    if len(rows) == count:
        return column
    null = np.ones(count, bool)
    null[rows] = False if column.null is None else column.null
    if column.offsets is not None:
        lengths = np.zeros(count, np.int64)
        lengths[rows] = np.diff(column.offsets)
        return column._replace(rows=count, null=null, offsets=offsets(lengths))
    data = np.zeros((count, *column.shape), column.data.dtype)
    data[rows] = column.data
    return column._replace(rows=count, null=null, data=data)


def from_values(name: str, values: Sequence[Any]) -> Column:
    """Return a column with one value for each row."""
    kind = type(values[0])
    if kind in (int, float) and set(map(type, values)) == {kind}:
        try:
            return Column(name, len(values), (), np.array(values, np.int64 if kind is int else np.float64))
        except OverflowError:
            pass  # the loop below finds the row
    if kind in (int, float) and {int, float}.issuperset(map(type, values)) and float in map(type, values):
        if not any(type(v) is int and abs(v) > 2**53 for v in values):  # or the loop below checks them
            return Column(name, len(values), (), np.array(values, np.float64))
    if kind is str and set(map(type, values)) == {str}:
        with suppress(UnicodeError):  # the loop below finds the row
            encoded = list(map(str.encode, values))
            return Column(name, len(values), (-1,), np.frombuffer(b"".join(encoded), np.uint8), offsets(list(map(len, encoded))), TEXT)
    equal = stack(values)
    if equal is not None:
        return Column(name, len(values), equal.shape[1:], equal)

    arrays: list[np.ndarray] = []
    feature: Optional[dict[str, Any]] = None
    like: Optional[np.ndarray] = None  # the first value, which the others must match
    dtype: Any = None  # that holds the values so far
    for i, value in enumerate(values):
        try:
            array, meaning = to_array(value)
        except (TypeError, ValueError, OverflowError, OSError) as error:
            raise _list_beside_text(name, values, i) or RowError(i, f"column {name!r}: {error}") from None
        arrays.append(array)
        if meaning is None and array.shape[:1] == (0,):  # an empty list has no type
            continue
        if like is None:
            like, feature, dtype = array, meaning, array.dtype
            continue
        both = dtype if array.dtype == dtype else common_dtype(dtype, array.dtype)
        if meaning != feature or both is None:
            raise RowError(i, f"Column {name!r} is {describe(array, meaning)} in this row, but {describe(like, feature)} in earlier rows. Convert the values to the same type.")
        if array.shape != like.shape and (array.ndim == 0 or array.ndim != like.ndim or array.shape[1:] != like.shape[1:]):
            raise RowError(i, different_shapes(name, array.shape, like.shape))
        dtype = both
    if like is None:
        like = next((a for a, value in zip(arrays, values) if not isinstance(value, (list, tuple))), arrays[0])
        dtype = like.dtype
    for i, array in enumerate(arrays):
        if array.ndim and not like.ndim:
            raise RowError(i, f"Column {name!r} is an empty list in this row, but a scalar in other rows. Use a list in every row.")
        try:
            arrays[i] = array if array.dtype == dtype else widen(array, dtype)
        except ValueError as error:
            raise RowError(i, f"column {name!r}: {error}") from None
    if feature is None and like.size > 0 and all(a.shape == like.shape for a in arrays):
        return Column(name, len(arrays), like.shape, np.stack(arrays))
    lengths = [len(a) for a in arrays]
    data = np.concatenate([a for a in arrays if len(a)] or [like[:0]])
    return Column(name, len(arrays), (-1, *like.shape[1:]), data, offsets(lengths), feature)


def _list_beside_text(name: str, values: Sequence[Any], row: int) -> Optional[RowError]:
    """Return the error for a row that has a list, in a column that also has text. Otherwise return None."""
    text_row = next((i for i, value in enumerate(values) if isinstance(value, str)), None)
    if text_row is None or not isinstance(values[row], list):
        return None
    now, before = ("a list", "text") if text_row < row else ("text", "a list")
    return RowError(max(row, text_row), f"Column {name!r} is {now} in this row, but {before} in earlier rows. Convert the values to the same type.")


def stack(values: Sequence[Any]) -> Optional[np.ndarray]:
    """Return tensors or arrays of numbers as one array, or None if they differ. from_values is slower."""
    array = shared.stack(values)
    return None if array is None else numbers(array)


def to_array(value: Any) -> tuple[np.ndarray, Optional[dict[str, Any]]]:
    """Return a value as an array of numbers, and what they mean."""
    if isinstance(value, str):
        return np.frombuffer(value.encode(), np.uint8), TEXT
    if isinstance(value, (bytes, bytearray, memoryview)):
        return np.frombuffer(value, np.uint8), BINARY
    pil = sys.modules.get("PIL.Image")
    if pil and isinstance(value, pil.Image):
        return np.frombuffer(tagged.encode_image(value), np.uint8), IMAGE
    return numbers(value), None


def numbers(value: Any) -> np.ndarray:
    """Return a tensor, an array, a number or a list of numbers as an array."""
    array = shared.numbers(value)
    return array.astype(np.uint8) if array.dtype.kind == "b" else array


def from_arrays(data: Mapping[str, Any], few: int, start: int = 0, end: Optional[int] = None, before: int = 0) -> Iterator[list[Column]]:
    """Yield the rows of a dict of arrays or lists, few at a time if they aren't arrays. Errors count so many rows before them."""
    lengths = {name: len(values) for name, values in data.items()}
    if len(set(lengths.values())) > 1:
        raise ValueError(f"All columns must have the same length, but got lengths {lengths}.")
    arrays = {name: values for name, values in data.items() if hasattr(values, "dtype")}
    rows, step = max(lengths.values(), default=0) if end is None else end, few
    if len(arrays) == len(data):
        size = sum(a.dtype.itemsize * int(np.prod(a.shape[1:])) for a in arrays.values())
        step = max(1, min(1 << 16, (4 << 20) // max(size, 1)))
    for first in range(start, rows, step):
        block = []
        for name, values in data.items():
            part = values[first : min(first + step, rows)]
            try:
                if name in arrays and 0 not in part.shape:
                    is_bool, part = _is_bool(part), numbers(part)
                    block.append(Column(str(name), len(part), part.shape[1:], np.ascontiguousarray(part), is_bool=is_bool))
                    continue
            except TypeError:
                pass  # an array of objects or text
            try:
                block += of_key(str(name), list(part), taken=data)
            except RowError as error:
                raise ValueError(f"Cannot write row {before + first + error.row}: {error.problem}") from None
        yield block


def describe(array: np.ndarray, feature: Optional[dict[str, Any]]) -> str:
    if feature is None:
        return array.dtype.name
    return {"string": "text", "binary": "bytes"}.get(feature.get("dtype", ""), "an image" if feature == IMAGE else array.dtype.name)


def different_shapes(name: str, new: tuple[int, ...], old: tuple[int, ...]) -> str:
    return f"Column {name!r} has shape {new}, but earlier rows have shape {old}. Only the first dimension may vary. Make the other dimensions equal, or return PIL images."
