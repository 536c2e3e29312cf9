"""Convert rows of Python objects to columns of numbers."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Iterator, NamedTuple, Optional, Sequence, Union

import numpy as np

from .images import image_file
from .widening import check_exact, may_be_rounded, widened, wider

# What columns of bytes hold, in the words of Hugging Face's datasets.
TEXT = {"dtype": "string", "_type": "Value"}
BINARY = {"dtype": "binary", "_type": "Value"}
IMAGE = {"_type": "Image"}


class Column(NamedTuple):
    """A column of some rows."""

    name: str
    rows: int
    shape: tuple[int, ...]  # of a row. If the length of rows varies, it begins with -1.
    data: np.ndarray  # the values of all rows
    offsets: Optional[np.ndarray] = None  # of the rows, and the end, if their length varies
    feature: Optional[dict[str, Any]] = None  # what the values mean, if they are more than numbers


class RowError(ValueError):
    """A row that can't be stored. Workers return it, so that write can count the rows before it."""

    def __init__(self, row: int, problem: str) -> None:
        super().__init__(row, problem)
        self.row, self.problem = row, problem


class FromRows:
    """Converts a list of rows to columns."""

    def __init__(self, names: Optional[Sequence[str]]) -> None:
        self.names = names

    def __call__(self, rows: list[Any]) -> Union[list[Column], RowError]:
        try:
            if set(map(type, rows)) == {tuple} and len(set(map(len, rows))) == 1:  # the loop below is slower
                by_name = self.named(0, tuple(zip(*rows)))
                return [from_values(str(name), values) for name, values in by_name.items()]
            if set(map(type, rows)) == {dict} and len(set(map(tuple, rows))) == 1 and not self.names:  # the same keys, in one order
                return [from_values(str(name), values) for name, values in zip(rows[0], zip(*map(dict.values, rows)))]
            columns: dict[Any, list[Any]] = {}
            for i, row in enumerate(rows):
                named = self.named(i, row)
                if i == 0:
                    columns = {name: [] for name in named}
                elif named.keys() != columns.keys():
                    raise RowError(i, f"its columns are {list(named)}, and {list(columns)} before: give all rows the same columns")
                for name, values in columns.items():
                    values.append(named[name])
            return [from_values(str(name), values) for name, values in columns.items()]
        except RowError as error:
            return error

    def named(self, i: int, row: Any) -> Mapping[Any, Any]:
        if type(row) is dict or isinstance(row, Mapping):
            if self.names:
                raise RowError(i, "names are for tuples, and this row is a dict, which names its columns itself")
            return row
        if not isinstance(row, tuple):
            if not self.names and type(row).__name__ in ("DataFrame", "Table", "RecordBatch") and hasattr(row, "columns"):
                raise RowError(i, f"it is a {type(row).__name__}, which has many rows: give write their file, or one table, or yield each row")
            if type(row) is list and row and type(row[0]) is dict:
                raise RowError(i, "it is a list of rows: write takes one row at a time, so return one row or None, or give write a generator of rows")
            row = (row,)
        names = self.names or getattr(row, "_fields", None) or [str(k) for k in range(len(row))]
        if len(names) != len(row):
            raise RowError(i, f"it has {len(row)} values, and there are {len(names)} names: {list(names)}")
        return dict(zip(names, row))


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
            raise RowError(i, f"column {name!r}: {error}") from None
        arrays.append(array)
        if meaning is None and array.shape[:1] == (0,):  # an empty list has no type
            continue
        if like is None:
            like, feature, dtype = array, meaning, array.dtype
            continue
        both = dtype if array.dtype == dtype else wider(dtype, array.dtype)
        if meaning != feature or both is None:
            raise RowError(i, f"column {name!r} is {describe(array, meaning)}, and {describe(like, feature)} before: convert one of them")
        if array.shape != like.shape and (array.ndim == 0 or array.ndim != like.ndim or array.shape[1:] != like.shape[1:]):
            raise RowError(i, different_shapes(name, array.shape, like.shape))
        dtype = both
    if like is None:
        like = next((a for a, value in zip(arrays, values) if not isinstance(value, (list, tuple))), arrays[0])
        dtype = like.dtype
    for i, array in enumerate(arrays):
        if array.ndim and not like.ndim:
            raise RowError(i, f"column {name!r} is an empty list, and a single number in other rows: make all rows lists")
        try:
            arrays[i] = array if array.dtype == dtype else widened(array, dtype)
        except ValueError as error:
            raise RowError(i, f"column {name!r}: {error}") from None
    if feature is None and like.size > 0 and all(a.shape == like.shape for a in arrays):
        return Column(name, len(arrays), like.shape, np.stack(arrays))
    lengths = [len(a) for a in arrays]
    data = np.concatenate([a for a in arrays if len(a)] or [like[:0]])
    return Column(name, len(arrays), (-1, *like.shape[1:]), data, offsets(lengths), feature)


def stack(values: Sequence[Any]) -> Optional[np.ndarray]:
    """Return tensors or arrays of numbers as one array, or None if they differ. from_values is slower."""
    first = values[0]
    torch: Any = sys.modules.get("torch")
    if not isinstance(first, np.ndarray) and not (torch and isinstance(first, torch.Tensor)):
        return None
    if hasattr(first, "_mask"):  # np.stack drops the masks of numpy.ma
        return None
    kind, dtype, shape = type(first), first.dtype, first.shape
    if 0 in shape or not all(type(v) is kind and v.dtype == dtype and v.shape == shape for v in values):
        return None
    try:
        return numbers(np.stack(values) if isinstance(first, np.ndarray) else torch.stack(list(values)))
    except (TypeError, RuntimeError):
        return None


def offsets(lengths: Any) -> np.ndarray:
    """Return the offset of each row, and the end of the last."""
    return np.concatenate([[0], np.cumsum(lengths, dtype=np.int64)]).astype(np.int32)


def to_array(value: Any) -> tuple[np.ndarray, Optional[dict[str, Any]]]:
    """Return a value as an array of numbers, and what they mean."""
    if value is None:
        raise TypeError("it is None: put a value there, or leave out the row")
    if isinstance(value, str):
        return np.frombuffer(value.encode(), np.uint8), TEXT
    if isinstance(value, (bytes, bytearray, memoryview)):
        return np.frombuffer(value, np.uint8), BINARY
    pil = sys.modules.get("PIL.Image")
    if pil and isinstance(value, pil.Image):
        return np.frombuffer(image_file(value), np.uint8), IMAGE
    return numbers(value), None


def numbers(value: Any) -> np.ndarray:
    """Return a tensor, an array, a number or a list of numbers as an array."""
    if hasattr(value, "detach"):
        if str(value.dtype) == "torch.bfloat16":
            raise TypeError("numpy has no bfloat16: convert the tensor with .float() or .half()")
        value = value.detach().cpu().numpy()
    if getattr(value, "_mask", None) is not None and np.ma.is_masked(value):
        raise TypeError("it has masked values, and shards can't store the mask: replace them with .filled(value)")
    try:
        array = np.asarray(value)
    except ValueError:
        raise TypeError("its parts differ: make them equal in length, or return a tuple or a dict if they are columns") from None
    if array.dtype.kind == "b":
        return array.astype(np.uint8)
    if array.dtype.kind not in "iuf" or array.dtype.itemsize > 8:
        what = f"an array of {array.dtype}" if isinstance(value, np.ndarray) else f"a {type(value).__name__}"
        raise TypeError(f"it is {what}: convert it to numbers, text, bytes or a PIL image. If its parts are columns, return a tuple or a dict")
    if array.dtype.kind == "f" and array.ndim and not hasattr(value, "dtype"):  # numpy has chosen the type
        if not {float}.issuperset(map(type, value)) and may_be_rounded(array):
            check_exact(value)
    return array.astype(array.dtype.newbyteorder("="), copy=False)


def is_arrow(data: Any) -> bool:
    """Whether the data exports Arrow: pyarrow, datasets, polars and others."""
    if type(data).__module__ == "datasets.arrow_dataset":
        return not data._format_kwargs  # such as a transform, which only rows have seen
    return hasattr(data, "__arrow_c_stream__") and not hasattr(type(data), "dtype")  # a Series is an array


def from_arrays(data: Mapping[str, Any], few: int, start: int = 0, end: Optional[int] = None, before: int = 0) -> Iterator[list[Column]]:
    """Yield the rows of a dict of arrays or lists, few at a time if they aren't arrays. Errors count so many rows before them."""
    lengths = {name: len(values) for name, values in data.items()}
    if len(set(lengths.values())) > 1:
        raise ValueError(f"the columns differ in length: {lengths}")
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
                    part = numbers(part)
                    block.append(Column(str(name), len(part), part.shape[1:], np.ascontiguousarray(part)))
                    continue
            except TypeError:
                pass  # an array of objects or text
            try:
                block.append(from_values(str(name), list(part)))
            except RowError as error:
                raise ValueError(f"row {before + first + error.row}: {error.problem}") from None
        yield block


def describe(array: np.ndarray, feature: Optional[dict[str, Any]]) -> str:
    if feature is None:
        return array.dtype.name
    return {"string": "text", "binary": "bytes"}.get(feature.get("dtype", ""), "an image" if feature == IMAGE else array.dtype.name)


def different_shapes(name: str, new: tuple[int, ...], old: tuple[int, ...]) -> str:
    return f"column {name!r} has the shape {new}, and {old} before: only the first dimension may differ. Make the others equal, or return PIL images"
