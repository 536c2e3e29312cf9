"""Find the rows that a datasets.Dataset has selected from its files."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

import numpy
from pyarrow import types

from .huggingface import _outside, _own_files, formatted

if TYPE_CHECKING:
    import datasets
    import pyarrow
    from numpy.typing import NDArray


def selected(
    dataset: datasets.Dataset, options: Mapping[str, Any]
) -> tuple[list[datasets.Dataset], NDArray[numpy.int32 | numpy.int64]] | None:
    """Return Datasets that are whole files, and the numbers of the selected rows in them.

    Return None if nothing is selected, or if the rows have to be copied. They have to if the
    other rows could change how they are read: with nulls, categories or lists in lists.
    """
    from datasets import Dataset
    from datasets.table import MemoryMappedTable, concat_tables

    if dataset._format_kwargs or not len(dataset) or options.get("types"):
        return None
    dataset, tables, ranges, first = formatted(dataset), [], [], 0
    for block, *beside in getattr(dataset.data, "blocks", [[dataset.data]]):
        if beside or not hasattr(block, "path") or any(name not in _HARMLESS for name, _, _ in block.replays):
            return None
        table = MemoryMappedTable.from_file(block.path, [replay for replay in block.replays if replay[0] != "slice"])
        start = first + sum(arguments[0] for name, arguments, _ in block.replays if name == "slice")
        tables.append(table)
        ranges.append((start, start + len(block)))
        first += len(table)
    if dataset._indices is None and first == len(dataset) and _own_files(dataset)[0]:
        return None
    names = [name for name in dataset.column_names if options.get("matrices") or _is_read(name, options.get("columns"))]
    if not all(_is_plain(chunk) for table in tables for name in names for chunk in table.column(name).chunks):
        return None
    if any(
        any(_outside(chunk))
        for table in tables
        for column in table.columns
        if "path: string" in str(column.type)
        for chunk in column.chunks
    ):
        return None
    rows = numpy.concatenate([numpy.arange(*ends, dtype="int32" if first < 2**31 else "int64") for ends in ranges])
    if dataset._indices is not None:
        rows = rows[dataset._indices.column(0).to_numpy()]
    for parts in [concat_tables(tables)], tables:  # one pattern may not name just these files
        whole = [
            Dataset(table, dataset.info, fingerprint=f"{dataset._fingerprint[:48]}-{i}")
            for i, table in enumerate(parts)
        ]
        nested = options.get("matrices") or any(isinstance(feature, dict) for feature in dataset.features.values())
        if all(path and (complete or not nested) for path, complete in map(_own_files, whole)):
            return whole, rows
    return None


_HARMLESS = ("slice", "drop", "select", "replace_schema_metadata")


def _is_read(name: str, columns: Iterable[object] | None) -> bool:
    return columns is None or any(str(column) == name or str(column).startswith(name + ".") for column in columns)


def _is_plain(array: pyarrow.Array, in_list: bool = False) -> bool:
    """Report whether an array has neither nulls nor lists in lists."""
    kind = array.type
    if array.null_count:
        return False
    if types.is_struct(kind):
        return {field.name for field in kind} == {"bytes", "path"} or all(
            _is_plain(part, in_list) for part in array.flatten()
        )
    if types.is_list(kind) or types.is_large_list(kind):
        return not in_list and _is_plain(array.values, True)
    return not types.is_fixed_size_list(kind) or _is_plain(array.values, True)
