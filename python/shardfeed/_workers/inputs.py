"""Read the key with which the rows of a batched transform say which of its inputs has made them."""

from __future__ import annotations

import copy
import operator
from collections.abc import Mapping, MutableMapping
from contextlib import suppress
from typing import Any

KEY = "__input__"

_UNKNOWN = -1  # as in Go's Rows.SetInputs
_INPUT = operator.itemgetter(KEY)


def without_input(row: Any) -> Any:
    """Return a row without the key. It doesn't change the row, which the transform may have kept."""
    if not isinstance(row, Mapping) or KEY not in row:
        return row
    other = copy.copy(row) if isinstance(row, MutableMapping) else dict(row)
    del other[KEY]
    return other


def inputs_of(rows: list[Any], given: list[int]) -> list[int]:
    """Return the row of the job that has made each of some rows. given has those that the call has got."""
    unknown = given[0] if len(given) == 1 else _UNKNOWN
    if set(map(type, rows)) == {dict}:  # the usual results, without a call for each row
        if not any(KEY in row for row in rows):
            return [unknown] * len(rows)
        with suppress(KeyError, IndexError):
            indices = list(map(_INPUT, rows))
            if set(map(type, indices)) == {int} and min(indices) >= 0:
                return [given[index] for index in indices]
    return [given[_index(row[KEY], len(given))] if isinstance(row, Mapping) and KEY in row else unknown for row in rows]


def _index(value: Any, count: int) -> int:
    advice = f"give the index of the row that it was made of, from 0 to {count - 1}, in the list that the transform has got"
    if isinstance(value, bool) or not hasattr(value, "__index__"):
        raise TypeError(f"a row has {value!r:.60} as {KEY!r}: {advice}")
    index = operator.index(value)
    if not 0 <= index < count:
        raise ValueError(f"a row has {index} as {KEY!r}: {advice}")
    return index
