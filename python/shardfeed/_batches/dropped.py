"""Describe the bad rows that Loader(drop_bad=True) removed from a batch.

A batch may end with padding rows: repeated rows that give all ranks the same batch size. A dropped padding row is not
reported. It only reduces the batch's padding count.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple


class DroppedRow(NamedTuple):
    """A row that couldn't be read or transformed."""

    sample: int  # The row's index in the dataset.
    error: str


class Drops(NamedTuple):
    """The result of dropping the bad rows of one batch."""

    rows: tuple[DroppedRow, ...]  # The dropped rows, excluding padding rows.
    padded: int  # The number of padding rows that remain.


def decode(encoded: bytes) -> tuple[DroppedRow, ...]:
    """Decode the JSON list of dropped rows that Go's encodeDropped produces."""
    return tuple(map(DroppedRow._make, json.loads(encoded))) if encoded else ()


def summarize_drops(samples: Sequence[Any], padded: int, errors: Mapping[int, str]) -> Drops:
    """Return the Drops for a batch of samples, of which the last `padded` are padding rows.

    errors maps the position of each dropped row in the batch to its error message.
    """
    first_padding = len(samples) - padded
    rows = tuple(DroppedRow(int(samples[k]), errors[k]) for k in sorted(errors) if k < first_padding)
    dropped_padding = len(errors) - len(rows)
    return Drops(rows, padded - dropped_padding)
