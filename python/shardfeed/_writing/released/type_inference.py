"""Find the rows of an Arrow table that determine its stored column types.

The Go writer stores nested lists as tensors if they all have the same length. It stores long decimals as the first
of float64, int64 and uint64 that can represent all values. So a row range gets the same types as the whole table,
provided that the writer also sees the rows with the extreme lengths and values.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import numpy
import pyarrow as pa  # type: ignore[import-untyped, unused-ignore]
import pyarrow.compute as pc  # type: ignore[import-untyped, unused-ignore]
from pyarrow import types

from ..._base.hints import Array

_FLOAT_DIGITS = 15  # float64 represents every integer with this many digits exactly


def is_list(arrow_type: pa.DataType) -> bool:
    return bool(types.is_list(arrow_type) or types.is_large_list(arrow_type) or types.is_fixed_size_list(arrow_type))


def is_value_dependent(arrow_type: pa.DataType, in_list: bool = False) -> bool:
    """Return whether the type used to store an Arrow column depends on the column's values.

    `in_list` indicates that `arrow_type` is nested inside a list.
    """
    arrow_type = getattr(arrow_type, "storage_type", arrow_type)
    if types.is_dictionary(arrow_type):
        return is_value_dependent(arrow_type.value_type, in_list)
    is_nested_variable_list = in_list and is_list(arrow_type) and not types.is_fixed_size_list(arrow_type)
    if is_nested_variable_list or _is_long_integer(arrow_type):
        return True
    if not is_list(arrow_type) and not types.is_struct(arrow_type):
        return False
    return any(
        is_value_dependent(arrow_type.field(i).type, in_list or is_list(arrow_type))
        for i in range(arrow_type.num_fields)
    )


def find_extreme_rows(blocks: Iterable[pa.Table]) -> list[int]:
    """Return the indices of the rows whose extreme list lengths or values determine the stored types.

    `blocks` yields consecutive slices of a single table.
    """
    best: dict[tuple[object, ...], tuple[int, int]] = {}
    first = 0
    for block in blocks:
        for i, column in enumerate(block.columns):
            start = first
            for chunk in column.chunks:
                for key, score, row in _extreme_row_candidates(
                    chunk, numpy.arange(start, start + len(chunk)), (i,), False
                ):
                    if key not in best or score > best[key][0]:
                        best[key] = score, row
                start += len(chunk)
        first += len(block)
    return sorted({row for _, row in best.values()})


def _extreme_row_candidates(
    array: pa.Array, rows: Array, path: tuple[int, ...], in_list: bool
) -> Iterator[tuple[tuple[object, ...], int, int]]:
    """Yield (key, score, row index) for the rows with extreme list lengths or decimal values in `array`.

    The caller keeps the highest-scoring row for each key. A key pairs the field's `path` with "least" (minimum),
    "most" (maximum) or "rounded" (not exact in float64). `rows` contains the row index of each array element, and
    `in_list` indicates that the array is nested inside a list.
    """
    if not is_value_dependent(array.type, in_list):
        return
    if isinstance(array, pa.ExtensionArray):
        yield from _extreme_row_candidates(array.storage, rows, path, in_list)
    elif types.is_dictionary(array.type):
        yield from _extreme_row_candidates(array.dictionary_decode(), rows, path, in_list)
    elif types.is_struct(array.type):
        for i, field in enumerate(array.flatten()):
            yield from _extreme_row_candidates(field, rows, (*path, i), in_list)
    else:
        rows = rows[array.is_valid().to_numpy(zero_copy_only=False)]
        array = array.drop_null()
        if not len(array):
            return
        if is_list(array.type):
            values = pc.list_value_length(array).to_numpy()
            yield from _extreme_row_candidates(array.flatten(), numpy.repeat(rows, values), (*path, 0), True)
        else:
            values = numpy.array([int(value) for value in array.to_pylist()], object)
            for k in [k for k, value in enumerate(values) if float(value) != value][:1]:
                yield (path, "rounded"), 0, int(rows[k])
        if in_list or not is_list(array.type):
            yield (path, "least"), -int(values.min()), int(rows[values.argmin()])
            yield (path, "most"), int(values.max()), int(rows[values.argmax()])


def _is_long_integer(arrow_type: pa.DataType) -> bool:
    return bool(types.is_decimal(arrow_type) and arrow_type.scale == 0 and arrow_type.precision > _FLOAT_DIGITS)
