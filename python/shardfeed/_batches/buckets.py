"""Collate the rows of a bucket when the user has supplied the row lengths, such as seconds of audio.

A bucket is a group of rows of similar length (see Dataset.bucket). With user-supplied lengths, there may be no token
column, so the columns to pad are detected from their values.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from .batch import Batch
from .collate import Columns, Stack, _as_numeric_array, _is_array, bucket, default_pad_value

GIVEN_LENGTHS = "*"  # The value of Go's Pipeline.Buckets when the user supplies the lengths.


def padded(join: Columns, rows: Sequence[Any], stack: Stack) -> Batch:
    """Collate rows, padding the variable-length columns. Add attention_mask if there are input_ids.

    join is the collator for dict rows. Padding values that are set in join.pad override the defaults.
    """
    if not all(isinstance(row, Mapping) and row.keys() == rows[0].keys() for row in rows):
        return join(rows, stack)  # This raises an error that describes the invalid row.
    ragged = [name for name in rows[0] if _is_ragged([row[name] for row in rows])]
    default_pad = {name: default_pad_value(name, (row[name] for row in rows)) for name in ragged}
    join_padded = replace(join, pad={**default_pad, **join.pad})
    return bucket(join_padded, "input_ids", rows, stack)  # Without input_ids, this just calls join_padded.


def _is_ragged(values: list[Any]) -> bool:
    """Report whether values are lists or arrays of numbers that differ in their first dimension, and in no other."""
    if not all(isinstance(value, list) or (_is_array(value) and value.ndim > 0) for value in values):
        return False
    if len({len(value) for value in values}) == 1:
        return False
    first_items = [_as_numeric_array(value[:1]) for value in values if len(value)]
    return all(item is not None and item.shape == first_items[0].shape for item in first_items)
