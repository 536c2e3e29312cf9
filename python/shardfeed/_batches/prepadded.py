"""Detect rows that the tokenizer has already padded, for which a generated attention mask is wrong.

Go checks the batches that it builds, in bucket_padding_check.go. It never sees the results of a Python transform, so
this module applies its limits to each batch that Python collates.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Any

import numpy

from .._base.warning import warn

_MIN_RUN_LENGTH = 4  # Shorter runs of one token are ignored.
_MIN_RUN_TOKENS = 16  # The minimum total length of the matching runs.
_MAX_ROWS_PER_RUN = 8  # At least one in this many rows must have a matching run.
_MAX_ROWS = 32  # Only this many rows of a batch are inspected.


def warn_if_padded(column: str, rows: Sequence[Any]) -> None:
    """Warn if many rows of one length begin or end with a run of the same token. Each row is a list or an array."""
    rows = rows[:_MAX_ROWS]
    for edge, step in ("end", -1), ("begin", 1):
        runs = defaultdict(list)  # The lengths of the runs, by token and row length.
        for row in rows:
            if run := _run_at_edge(row, step):
                token, length = run
                runs[token, len(row)].append(length)
        for (token, _), lengths in runs.items():
            is_fixed_affix = len(set(lengths)) == 1
            is_frequent = sum(lengths) >= _MIN_RUN_TOKENS and len(lengths) * _MAX_ROWS_PER_RUN >= len(rows)
            if is_frequent and not is_fixed_affix:
                # The text is the same for each batch, so that Python shows it only once in each process.
                warn(
                    f"Column {column!r} appears to be padded already (rows of equal length {edge} with repeats of "
                    f"token {token}), but the generated attention_mask marks that padding as real tokens. Tokenize "
                    "without padding, or include the tokenizer's attention_mask column."
                )
                return


def _run_at_edge(row: Any, step: int) -> tuple[int, int] | None:
    """Return the token and the length of the run at the start (step 1) or the end (step -1) of a row.

    Return None if the row is not a list of integers, or if the run is too short or is the whole row.
    """
    is_flat = isinstance(row, (list, tuple)) or getattr(row, "ndim", None) == 1
    if not is_flat or len(row) <= _MIN_RUN_LENGTH:
        return None
    edge = _as_list(row[:_MIN_RUN_LENGTH] if step > 0 else row[-_MIN_RUN_LENGTH:])
    token = edge[0]
    if not isinstance(token, (int, numpy.integer)) or edge.count(token) < _MIN_RUN_LENGTH:
        return None
    for length, other in enumerate(_as_list(row)[::step]):
        if other != token:
            return int(token), length
    return None


def _as_list(values: Any) -> list[Any]:
    return list(values.tolist() if hasattr(values, "tolist") else values)
