"""Convert the output rows of a Stream's transform into columns for sequence packing, which is done in Go.

Each row is one document. It has a list of token IDs, and possibly other per-token lists such as labels. Each of these
keys becomes a Column, with the concatenated values of all rows and the offset of each row. For example, the rows
{"input_ids": [5, 6]} and {"input_ids": [7]} give the values [5, 6, 7] and the offsets [0, 2, 3].

NumPy's dtype.kind is "b" for booleans, "i" and "u" for signed and unsigned integers, and "f" for floats.
"""

from __future__ import annotations

import struct
import sys
from array import array
from collections.abc import Mapping, Sequence
from contextlib import suppress
from operator import attrgetter, itemgetter
from typing import Any, NoReturn

import numpy
from numpy import ndarray

from .._base.hints import Array, Sample
from .._feed.jobs import Column
from .kept import Kept, is_array, is_empty

_TOKEN_NAMES = ("input_ids", "tokens")  # the default names of the token ID column
_INT32, _UINT32, _INT64 = (numpy.dtype(name) for name in ("int32", "uint32", "int64"))
_DTYPE, _NDIM = attrgetter("dtype"), attrgetter("ndim")


class Tokens:
    """Collects the per-token columns from a group of rows.

    A per-token column has one value for each token, as "labels" does. A per-document column has one value for the
    whole row, such as an image.

    Args:
        names: The names of the per-token columns, called the "listed" columns below. If None, the columns are
            "detected" instead: they are the lists of numbers in the first row that has tokens.
        tokens: The name of the column with the token IDs. If "", look for "input_ids" and then "tokens".
        keys: The keys expected in each row, used to check that all rows agree. Per-document columns do not count.
            If the set is empty, the first row's keys are added to it in place.
        keep: The names of the per-document columns (see kept.py).
        optional: The names of per-token columns that a row may omit. Go fills in a default for such a row.
        is_trial: Whether this is a trial run, whose only purpose is to find the columns. A trial collects every
            optional column, listed or not.
    """

    def __init__(
        self,
        names: Sequence[str] | None,
        tokens: str,
        keys: set[object],
        keep: Sequence[str] = (),
        optional: Sequence[str] = (),
        is_trial: bool = False,
    ) -> None:
        # left_out is a result for the caller: the keys whose arrays are dropped, because neither `names` nor `keep`
        # includes them. Go warns the user about these keys.
        self.left_out: list[str] = []
        self._listed_columns, self._token_key, self._row_keys = names, tokens, keys
        self._optional = optional
        self._is_trial = is_trial
        self._columns: list[_TokenColumn] = []  # empty until a row reveals the columns
        self._kept = {name: Kept(name) for name in keep}
        self._undecided: list[str] = []  # candidates for left_out that have had only empty values so far

    def add(self, row: Sample) -> None:
        """Append a row's values to the columns. Empty documents are skipped while the columns are unknown."""
        row_with_kept = row
        if self._kept and isinstance(row, Mapping):
            row = {name: value for name, value in row.items() if name not in self._kept}
        matches_earlier_rows = self._columns and type(row) is dict and row.keys() == self._row_keys
        if not matches_earlier_rows:
            self._check_keys_and_find_columns(row)  # may fill in _row_keys, _undecided and _columns
        if self._undecided:
            self._find_arrays(row)
        for column in self._columns:
            value = row.get(column.name)
            # Fast path for a 1-D array with the same dtype as in the previous row.
            if type(value) is ndarray and value.dtype is column.dtype and value.ndim == 1:
                column.parts.append(value.tobytes())
            else:
                column.add([] if value is None and column.name in self._optional else value)
        if self._kept and self._columns:
            for kept in self._kept.values():
                kept.add(row_with_kept)

    def add_all(self, rows: list[Sample]) -> None:
        """Add several rows. Once the columns are known, uniform rows take a faster path."""
        done = 0
        while done < len(rows) and not self._columns:
            self.add(rows[done])
            done += 1
        rest = rows[done:]
        needs_per_row_work = self._kept or self._undecided
        if not needs_per_row_work and self._add_arrays(rest):
            return
        for row in rest:
            self.add(row)

    def _add_arrays(self, rows: list[Sample]) -> bool:
        """Add rows in bulk if their keys and array dtypes match the previous row. If not, just return False."""
        if set(map(type, rows)) != {dict} or set(map(len, rows)) != {len(self._row_keys)}:
            return False
        try:
            values = {key: list(map(itemgetter(key), rows)) for key in self._row_keys}
        except KeyError:
            return False
        if not all(column.continues_with(values.get(column.name, [])) for column in self._columns):
            return False
        for column in self._columns:
            column.parts += map(ndarray.tobytes, values[column.name])
        return True

    def columns(self) -> list[Column]:
        """Return the columns, or none if there are no numbers."""
        columns = [column.joined() for column in self._columns]
        if not any(len(column.values) for column in columns):
            return []
        if self._is_trial:  # omit the optional columns without values, because they have no type yet
            columns = [column for column in columns if len(column.values) or column.name not in self._optional]
        kept_columns = [kept.joined() for kept in self._kept.values() if kept.is_named]  # those that some row has had
        return columns + kept_columns

    def _find_arrays(self, row: Sample) -> None:
        """Move undecided keys to left_out if their first non-empty value is an array."""
        for name in [name for name in self._undecided if not is_empty(row.get(name))]:
            self._undecided.remove(name)
            if is_array(row[name]):
                self.left_out.append(name)

    def _check_keys_and_find_columns(self, row: Sample) -> None:
        """Check the keys of a row. The first row with tokens decides the columns."""
        if not isinstance(row, Mapping):
            raise TypeError(
                f"Sequence packing requires rows that are dicts, but the transform returned {type(row).__name__}. "
                'Return a dict such as {"input_ids": ids}.'
            )
        if not self._row_keys:
            self._row_keys.update(row)
        differing_keys = self._row_keys.symmetric_difference(row)
        if differing_keys.difference(self._optional):
            raise ValueError(
                f"The transform returned rows with different keys: {sorted(self._row_keys, key=str)} and "
                f"{sorted(row, key=str)}. Return the same keys for every row. To make a key optional, add it to the "
                "Stream's `fill` option (per-token values) or to pack(keep=...) (per-document values)."
            )
        # If the columns are listed, other keys are dropped. Queue each new such key in _undecided, so that _find_arrays
        # can move it to left_out if it contains an array. dict.fromkeys removes duplicates and preserves the order.
        if self._listed_columns is not None:
            known = {*self._listed_columns, *self._undecided, *self.left_out}
            self._undecided += [
                name for name in dict.fromkeys([*row, *self._row_keys]) if isinstance(name, str) and name not in known
            ]
        if not self._columns:
            self._choose_columns(row)

    def _choose_columns(self, row: Mapping[Any, Sample]) -> None:
        """Create the per-token columns: those that the caller listed, or else the row's lists of numbers.

        If the columns must be detected but the document is empty, create none. The next row then tries again.
        """
        # 1. Find the names. token_key is "" if the caller named no token column and the row has no default name either.
        token_key = self._token_key or next((name for name in _TOKEN_NAMES if name in row), "")
        names = self._listed_columns or [
            name
            for name, value in row.items()
            if name == token_key or (isinstance(name, str) and _numeric_length(value))
        ]
        # 2. Wait for a later row if this document is empty. _numeric_length is 0 for [], but None for a missing value.
        if self._listed_columns is None and _numeric_length(row.get(token_key)) == 0:
            return  # the token column is empty
        if not names and any(_numeric_length(value) == 0 for value in row.values()):
            return  # the token column is unknown, and all lists are empty
        # 3. Check that the row has the required columns.
        if not names:
            kinds = ", ".join(f"{name!r} ({type(value).__name__})" for name, value in row.items()) or "no keys"
            raise TypeError(
                f"Sequence packing requires a list of token IDs, but the transform returned a row with {kinds}. "
                'Return a dict such as {"input_ids": ids}.'
            )
        required = [*names, token_key] if token_key else names
        for name in required:
            if name not in row and name not in self._optional:
                raise ValueError(
                    f"Sequence packing requires column {name!r}, but the transform returned only the keys {list(row)}."
                )
        # 4. Create the columns. If there is no token_key and only one column, that column has the token IDs.
        is_only_candidate = not token_key and len(names) == 1
        self._columns = [_TokenColumn(name, is_tokens=name == token_key or is_only_candidate) for name in names]
        # Detection may also find lists that are not per-token, such as 3 scores next to 100 tokens. Such a column gets
        # is_needed=False, so that it is not an error if a later row has something other than a list there.
        if self._listed_columns is None and token_key:
            for column in self._columns:
                column.is_needed = _numeric_length(row[column.name]) == _numeric_length(row[token_key])
        if self._is_trial:  # also collect the remaining optional columns, which later rows may have
            self._columns += [
                _TokenColumn(name, is_tokens=False, is_needed=False) for name in self._optional if name not in names
            ]


class _TokenColumn:
    """One per-token column. Each row is stored as bytes, and consecutive rows of the same dtype form a "run"."""

    def __init__(self, name: str, is_tokens: bool, is_needed: bool = True) -> None:
        self.name = name
        self.is_needed = is_needed  # if False, a value that isn't a list of numbers is treated as empty
        self.dtype: numpy.dtype[Any] | None = None  # the dtype of the current run
        self.parts: list[bytes] = []  # the rows of the current run
        self._runs: list[tuple[numpy.dtype[Any], list[bytes]]] = []
        self._is_tokens = is_tokens

    def add(self, value: Sample) -> None:
        """Append one row's value, starting a new run if its dtype differs from the previous row's."""
        encoded = _integers(value) if type(value) is list else None
        dtype, data = encoded or self._encode_other(value)
        if dtype is not self.dtype:
            self.dtype, self.parts = dtype, []
            self._runs.append((dtype, self.parts))  # the same list, so appending to self.parts extends the run
        self.parts.append(data)

    def continues_with(self, values: list[Sample]) -> bool:
        """Report whether all values are 1-D arrays with the dtype of the current run."""
        return (
            set(map(type, values)) == {ndarray}
            and set(map(_DTYPE, values)) == {self.dtype}
            and set(map(_NDIM, values)) == {1}
        )

    def joined(self) -> Column:
        """Concatenate all rows with a common dtype, which is int32 if they are integers that fit."""
        lengths = [numpy.zeros(1, "int64")]  # the leading zero makes the cumulative sum a list of offsets
        runs = []
        for dtype, parts in self._runs:
            lengths.append(numpy.fromiter(map(len, parts), "int64", len(parts)) // dtype.itemsize)
            runs.append(numpy.frombuffer(b"".join(parts), dtype))
        runs = [run for run in runs if run.size] or [numpy.empty(0, _INT32)]
        common = _common_type(runs)
        values = (
            runs[0].astype(common, copy=False)
            if len(runs) == 1
            else numpy.concatenate(runs, dtype=common, casting="unsafe")
        )
        return Column(self.name, common, numpy.concatenate(lengths).cumsum().astype("int32"), values)

    def _encode_other(self, value: Sample) -> tuple[numpy.dtype[Any], bytes]:
        """Return the dtype and bytes of an array, a tensor, or a list that _integers can't encode."""
        if not self.is_needed and not _numeric_length(value):
            return _INT32, b""
        numbers = _array(value)
        if numbers is None or numbers.ndim != 1:
            self._raise_invalid(value, numbers)
        if not numbers.size:
            return _INT32, b""
        kind = numbers.dtype.kind
        if kind not in ("iu" if self._is_tokens else "biuf"):
            self._raise_invalid(value, numbers)
        if kind == "f" and _has_huge_integer(value):  # NumPy has silently converted the integers to floats
            self._raise_invalid(value, numbers)
        if kind == "u" and numbers.dtype.itemsize >= 8:
            if numbers.max() >= 2**63:
                self._raise_invalid(value, numbers)
            return _INT64, numbers.astype(_INT64).tobytes()
        return numbers.dtype, numbers.tobytes()

    def _raise_invalid(self, value: Sample, numbers: Array | None) -> NoReturn:
        """Raise the error that explains why a value can't be packed. numbers is the value as an array, if possible."""
        name = self.name
        kind, ndim = (None, None) if numbers is None else (numbers.dtype.kind, numbers.ndim)
        if isinstance(value, (str, bytes)) or kind in ("S", "U"):
            raise TypeError(f"Cannot pack column {name!r}, because it contains strings. Return token IDs instead.")
        if numbers is not None and numbers.ndim > 1:
            advice = (
                "Omit the tokenizer's return_tensors argument, or remove the batch dimension with [0]."
                if len(numbers) == 1
                else "To return several documents, return a list of rows."
            )
            raise ValueError(
                f"Cannot pack column {name!r}: expected a 1-D array, but got shape {list(numbers.shape)}. {advice}"
            )
        vector_kind = kind if ndim == 1 else None
        if _has_huge_integer(value) or vector_kind == "u":  # unsigned integers are rejected only for their size
            raise ValueError(f"Column {name!r} contains an integer that is out of range for int64.")
        if numbers is not None and vector_kind in ("b", "f"):
            raise TypeError(f"Token IDs must be integers, but column {name!r} has dtype {numbers.dtype}.")
        raise TypeError(f"Cannot pack column {name!r}: expected a list or array of numbers, but got {value!r:.60}.")


def _integers(values: list[Sample]) -> tuple[numpy.dtype[Any], bytes] | None:
    """Return the dtype and bytes of a list of integers, or None. array and struct are over twice as fast as NumPy."""
    try:
        return _UINT32, array("I", values).tobytes()
    except (OverflowError, TypeError):
        pass
    try:
        return _INT64, struct.pack(f"{len(values)}q", *values)
    except (struct.error, TypeError):
        return None


def _array(value: Sample) -> Array | None:
    """Return a value as an array, or None if it can't be one."""
    torch = sys.modules.get("torch")
    if torch is not None and isinstance(value, torch.Tensor):
        numbers: Array = (value.float() if value.dtype == torch.bfloat16 else value).numpy(force=True)
        return numbers
    with suppress(ValueError, TypeError, OverflowError):
        return numpy.asarray(value)
    return None


def _numeric_length(value: Sample) -> int | None:
    """Return the length of a sequence of numbers, or None for any other value."""
    numbers = None if isinstance(value, (str, bytes, Mapping)) else _array(value)
    if numbers is None or numbers.ndim != 1:
        return None
    return len(numbers) if numbers.dtype.kind in "biuf" else None


def _has_huge_integer(value: Sample) -> bool:
    return isinstance(value, (list, tuple)) and any(
        isinstance(number, int) and not -(2**63) <= number < 2**63 for number in value
    )


def _common_type(runs: Sequence[Array]) -> str:
    """Return the dtype for the concatenated runs: a 32-bit type if it suffices, or else a 64-bit type."""
    float_sizes = [run.dtype.itemsize for run in runs if run.dtype.kind == "f"]
    if float_sizes:  # a mix of floats and integers gets float64, because float32 would round integers above 2**24
        return "float32" if max(float_sizes) <= 4 and len(float_sizes) == len(runs) else "float64"
    return "int32" if all(map(_fits_int32, runs)) else "int64"


def _fits_int32(values: Array) -> bool:
    if numpy.can_cast(values.dtype, _INT32):
        return True
    if values.max() >= 2**31:
        return False
    return values.dtype.kind == "u" or bool(values.min() >= -(2**31))
