"""Detect rows that the tokenizer has already padded, for which a generated attention mask would be wrong.

Go checks stored rows, in internal/engine/document/padding.go. It never sees the results of a Python transform, so
this module applies the same rule to the first batches that Python collates.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

import numpy

from .._base.hints import Array

_MIN_RUN_LENGTH = 2  # A single token, such as the end-of-text token, is no run.
_MIN_RUN_TOKENS = 16  # The minimum total length of the runs.
_MAX_ROWS = 64  # The check ends after this many rows.
_IGNORED_LABEL = -100


class PaddingCheck:
    """Checks the first rows that a process collates.

    The rows of a bucket often have one length, so one of many later buckets would look padded by chance.
    """

    def __init__(self) -> None:
        self._checked_rows = 0

    def __call__(self, column: str, rows: Sequence[Mapping[str, Any]]) -> None:
        if self._checked_rows < _MAX_ROWS:
            _check_unpadded(column, [row for row in rows[:_MAX_ROWS] if "attention_mask" not in row])
            self._checked_rows += len(rows)


def _check_unpadded(column: str, rows: Sequence[Mapping[str, Any]]) -> None:
    """Raise ValueError if the tokens in `column` are evidently padded.

    They are if the rows have one length, and most begin or end with runs of one token, of various lengths, which is
    rare elsewhere. Padding at the end is accepted if its labels are -100.
    """
    if len({len(row[column]) for row in rows}) != 1:
        return
    tokens = _stack([row[column] for row in rows])
    if tokens is None:
        return
    for edge, edge_first in ("end", tokens[:, ::-1]), ("begin", tokens):
        token = _find_padding_token(edge_first)
        if token is None or edge == "end" and _labels_ignore(rows, _run_lengths(edge_first, token)):
            continue
        raise ValueError(
            f"Column {column!r} is padded (its rows have {tokens.shape[1]} tokens, and most {edge} with repeats of "
            f"token {token}), but no attention_mask marks the padding, so it would count as text. Tokenize without "
            "padding, or return the tokenizer's attention_mask. If these tokens are text, return an attention_mask of "
            "ones."
        )


def _stack(rows: Sequence[Any]) -> Array | None:
    """Return rows of equal length as a matrix, or None unless they are nonempty sequences of integers."""
    try:
        matrix = numpy.array([row.numpy(force=True) if hasattr(row, "numpy") else row for row in rows])
    except ValueError, TypeError:
        return None
    return matrix if matrix.ndim == 2 and matrix.size and matrix.dtype.kind in "iu" else None


def _find_padding_token(tokens: Array) -> int | None:
    """Return the token that evidently pads the beginning of the rows of `tokens`, or None."""
    runs = _run_lengths(tokens, tokens[:, :1])
    has_run = (runs >= _MIN_RUN_LENGTH) & (runs < tokens.shape[1])
    if 2 * has_run.sum() <= len(tokens):
        return None
    [(token, rows_with_run)] = Counter(tokens[has_run, 0].tolist()).most_common(1)
    runs = _run_lengths(tokens, token)
    at_edges = numpy.minimum(runs + _run_lengths(tokens[:, ::-1], token), tokens.shape[1])
    elsewhere = (tokens == token).sum() - at_edges.sum()
    runs = runs[runs >= _MIN_RUN_LENGTH]
    is_frequent = 2 * rows_with_run > len(tokens) and runs.sum() >= max(_MIN_RUN_TOKENS, elsewhere)
    return int(token) if is_frequent and runs.min() < runs.max() else None


def _run_lengths(tokens: Array, token: Array | int) -> Array:
    """Return the number of times that `token` is repeated at the beginning of each row."""
    lengths: Array = numpy.logical_and.accumulate(tokens == token, axis=1).sum(axis=1)
    return lengths


def _labels_ignore(rows: Sequence[Mapping[str, Any]], runs: Array) -> bool:
    """Report whether the labels of the last runs[i] tokens of each row i are -100.

    The first token of a run may have a label, since the padding token is often also the end-of-text token.
    """
    labels = _stack([row.get("labels") for row in rows])
    return labels is not None and bool((_run_lengths(labels[:, ::-1], _IGNORED_LABEL) >= runs - 1).all())
