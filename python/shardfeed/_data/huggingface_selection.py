"""Read a filtered, shuffled or sliced Hugging Face dataset without copying it.

Such a dataset is a view of memory-mapped Arrow files. Its table consists of blocks. Each block has a file path and
"replays", the list of (name, args, kwargs) operations that were applied to the file. The dataset may also have
_indices, which selects and reorders rows. This module reduces all that to whole files plus one array of row indices.
"""

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

import numpy
from pyarrow import types

from .huggingface import _outside, _own_files, formatted

if TYPE_CHECKING:
    import datasets
    import pyarrow
    from numpy.typing import NDArray


def resolve_selection(
    dataset: datasets.Dataset, options: Mapping[str, Any]
) -> tuple[list[datasets.Dataset], NDArray[numpy.int32 | numpy.int64]] | None:
    """Return datasets that cover whole files, and the indices of the selected rows in their concatenation.

    Return None if the dataset is not a selection, or if it has to be copied. A copy is required when unselected rows
    could affect how a column is read, which is the case with nulls, categories and nested lists.
    """
    from datasets import Dataset
    from datasets.table import MemoryMappedTable, concat_tables

    if dataset._format_kwargs or not len(dataset) or options.get("types"):
        return None
    dataset = formatted(dataset)
    tables = []  # The unsliced table of each block.
    ranges = []  # The start and end of each block in the concatenation of those tables.
    total_rows = 0
    for block, *extra_column_blocks in getattr(dataset.data, "blocks", [[dataset.data]]):
        if extra_column_blocks or not hasattr(block, "path"):
            return None
        if any(name not in _SUPPORTED_REPLAYS for name, _, _ in block.replays):
            return None
        table = MemoryMappedTable.from_file(block.path, [replay for replay in block.replays if replay[0] != "slice"])
        start = total_rows + sum(arguments[0] for name, arguments, _ in block.replays if name == "slice")
        tables.append(table)
        ranges.append((start, start + len(block)))
        total_rows += len(table)

    has_all_rows = dataset._indices is None and total_rows == len(dataset)
    if has_all_rows and _own_files(dataset)[0]:
        return None  # A single path already describes this dataset.
    names = [
        name
        for name in dataset.column_names
        if options.get("matrices") or _is_column_requested(name, options.get("columns"))
    ]
    if not all(_has_simple_layout(chunk) for table in tables for name in names for chunk in table.column(name).chunks):
        return None
    if any(map(_refers_to_external_files, tables)):
        return None

    index_type = "int32" if total_rows < 2**31 else "int64"
    rows = numpy.concatenate([numpy.arange(start, end, dtype=index_type) for start, end in ranges])
    if dataset._indices is not None:
        rows = rows[dataset._indices.column(0).to_numpy()]

    # With structs or matrices, the reader process cannot be told to ignore columns that the dataset has removed.
    has_structs = any(isinstance(feature, dict) for feature in dataset.features.values())
    can_omit_columns = not options.get("matrices") and not has_structs
    # Prefer one dataset for all files. If no glob pattern matches exactly those files, use one dataset per file.
    for parts in ([concat_tables(tables)], tables):
        whole = [
            Dataset(table, dataset.info, fingerprint=f"{dataset._fingerprint[:48]}-{i}")
            for i, table in enumerate(parts)
        ]
        if all(path and (has_all_columns or can_omit_columns) for path, has_all_columns in map(_own_files, whole)):
            return whole, rows
    return None


# These operations only remove rows or columns, or change metadata. They leave the values unchanged.
_SUPPORTED_REPLAYS = ("slice", "drop", "select", "replace_schema_metadata")


def _refers_to_external_files(table: datasets.table.Table) -> bool:
    """Report whether a table stores any media, such as images, by path instead of as bytes."""
    media_columns = (column for column in table.columns if "path: string" in str(column.type))
    return any(any(_outside(chunk)) for column in media_columns for chunk in column.chunks)


def _is_column_requested(name: str, columns: Iterable[object] | None) -> bool:
    """Report whether the columns option includes the named column or one of its nested fields."""
    return columns is None or any(str(column) == name or str(column).startswith(name + ".") for column in columns)


def _has_simple_layout(array: pyarrow.Array, in_list: bool = False) -> bool:
    """Report whether an Arrow array is free of nulls and of variable-length lists nested in lists."""
    kind = array.type
    if array.null_count:
        return False
    if types.is_struct(kind):
        is_media = {field.name for field in kind} == {"bytes", "path"}
        return is_media or all(_has_simple_layout(part, in_list) for part in array.flatten())
    if types.is_list(kind) or types.is_large_list(kind):
        return not in_list and _has_simple_layout(array.values, True)
    return not types.is_fixed_size_list(kind) or _has_simple_layout(array.values, True)
