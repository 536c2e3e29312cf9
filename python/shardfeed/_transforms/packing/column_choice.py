"""Choose the per-token columns for sequence packing, by looking at one output row of a Stream's transform.

A per-token column has one value for each token, as "input_ids" and "labels" do. The Go reader process sends rows to the
transform in jobs. Once that process knows the per-token columns, it lists them in each job. Until then, they are
detected here: every list of numbers in the row is a candidate.
"""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from ..._base.hints import Sample
from .token_column import TokenColumn, numeric_length

_TOKEN_NAMES = ("input_ids", "tokens")  # the default names of the token ID column

_Row = Mapping[Any, Sample]


class ColumnOptions(NamedTuple):
    """The options that determine which columns are packed as per-token data."""

    listed: Sequence[str] | None  # the columns to collect, or None to detect them
    token_key: str  # the column with the token IDs, or "" to look for one of _TOKEN_NAMES
    optional: Sequence[str]  # the columns that a row may omit
    is_trial: bool  # whether the job's only purpose is to find the columns


def choose_columns(row: _Row, options: ColumnOptions) -> list[TokenColumn]:
    """Return an empty TokenColumn for each per-token column, using `row` as an example of the transform's output.

    Return [] if `row` is an empty document from which the columns cannot be inferred.
    """
    is_detecting = options.listed is None
    token_key = options.token_key or _default_token_key(row)  # "" if the token column is unknown
    names = options.listed or _candidate_columns(row, token_key)

    # numeric_length is 0 for an empty list, and None for a value that is not a list of numbers.
    if is_detecting and numeric_length(row.get(token_key)) == 0:
        return []  # an empty document, such as {"input_ids": []}
    if not names:  # the row has neither the token column nor a nonempty list of numbers
        has_empty_list = any(numeric_length(value) == 0 for value in row.values())
        if has_empty_list:
            return []  # possibly an empty document whose token column has another name, such as {"ids": []}
        raise _no_tokens_error(row)
    _check_required_columns(row, names, token_key, options.optional)

    if not token_key and len(names) == 1:  # the only column must have the token IDs
        columns = [TokenColumn(names[0], is_tokens=True)]
    else:
        columns = [TokenColumn(name, is_tokens=name == token_key) for name in names]
    if is_detecting and token_key:
        # A candidate that is as long as the tokens is required in later rows. Any other candidate, such as 3 scores
        # next to 100 tokens, is probably not per-token, so later rows may have something other than a list there.
        for column in columns:
            column.is_required = numeric_length(row[column.name]) == numeric_length(row[token_key])
    if options.is_trial:  # also collect the remaining optional columns, which later rows may have
        remaining = [name for name in options.optional if name not in names]
        columns += [TokenColumn(name, is_tokens=False, is_required=False) for name in remaining]
    return columns


def _default_token_key(row: _Row) -> str:
    """Return the key of the token IDs in `row`: "input_ids" or "tokens", or "" if neither is present."""
    return next((name for name in _TOKEN_NAMES if name in row), "")


def _candidate_columns(row: _Row, token_key: str) -> list[str]:
    """Return the keys of `row` that may hold per-token data: `token_key`, and any with a nonempty numeric list."""
    return [
        name for name, value in row.items() if name == token_key or (isinstance(name, str) and numeric_length(value))
    ]


def _no_tokens_error(row: _Row) -> TypeError:
    """Return the error to raise when a transform's output `row` contains no list of token IDs."""
    kinds = ", ".join(f"{name!r} ({type(value).__name__})" for name, value in row.items()) or "no keys"
    return TypeError(
        f"Sequence packing requires a list of token IDs, but the transform returned a row with {kinds}. "
        'Return a dict such as {"input_ids": ids}.'
    )


def _check_required_columns(row: _Row, names: Sequence[str], token_key: str, optional: Sequence[str]) -> None:
    """Raise ValueError if `row` lacks `token_key` or any of `names`, except for the columns listed in `optional`."""
    required = [*names, token_key] if token_key else names
    for name in required:
        if name not in row and name not in optional:
            raise ValueError(
                f"Sequence packing requires column {name!r}, but the transform returned only the keys {list(row)}."
            )
