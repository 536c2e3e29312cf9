"""Turn the rows of a Stream's transform into the columns that Go packs."""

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

_TOKEN_NAMES = ("input_ids", "tokens")  # that pack takes by default
_INT32, _UINT32, _INT64 = (numpy.dtype(name) for name in ("int32", "uint32", "int64"))
_DTYPE, _NDIM = attrgetter("dtype"), attrgetter("ndim")


class Tokens:
    """Collects the lists of numbers in some rows.

    names has the columns, or is None for all such lists. tokens is the column that pack was given, or "", and keep is
    its option. keys are those of the transform's earlier rows, without the kept ones. If the set is empty, the first row fills it.
    A row may lack the columns in optional, and then gets an empty list, which Go fills. A trial also collects those that
    aren't in names, so that Go learns of them.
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
        self.left_out: list[str] = []  # the keys with arrays that pack doesn't take, if names is known
        self._names, self._tokens, self._keys = names, tokens, keys
        self._optional = optional
        self._is_trial = is_trial
        self._columns: list[_Numbers] = []
        self._kept = {name: Kept(name) for name in keep}
        self._undecided: list[str] = []  # the other keys, as long as they have had only empty values

    def add(self, row: Sample) -> None:
        """Copy the numbers of a row."""
        whole = row
        if self._kept and isinstance(row, Mapping):
            row = {name: value for name, value in row.items() if name not in self._kept}
        if not self._columns or type(row) is not dict or row.keys() != self._keys:
            self._check(row)
        if self._undecided:
            self._find_arrays(row)
        for column in self._columns:
            value = row.get(column.name)
            if type(value) is ndarray and value.dtype is column.dtype and value.ndim == 1:  # as in the row before
                column.parts.append(value.tobytes())
            else:
                column.add([] if value is None and column.name in self._optional else value)
        if self._kept and self._columns:
            for kept in self._kept.values():
                kept.add(whole)

    def add_all(self, rows: list[Sample]) -> None:
        """Copy the numbers of several rows. If these are alike, as they usually are, that needs no call for each."""
        done = 0
        while done < len(rows) and not self._columns:
            self.add(rows[done])
            done += 1
        rest = rows[done:]
        if self._kept or self._undecided or not self._add_arrays(rest):
            for row in rest:
                self.add(row)

    def _add_arrays(self, rows: list[Sample]) -> bool:
        """Add dicts whose columns have arrays like those of the row before. For other rows, add none and return False."""
        if set(map(type, rows)) != {dict} or set(map(len, rows)) != {len(self._keys)}:
            return False
        try:
            values = {key: list(map(itemgetter(key), rows)) for key in self._keys}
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
        if self._is_trial:  # a column without values has no type yet
            columns = [column for column in columns if len(column.values) or column.name not in self._optional]
        return columns + [kept.joined() for kept in self._kept.values() if kept.is_named]

    def _find_arrays(self, row: Sample) -> None:
        """Add the keys with arrays to left_out. The first value of a key that isn't empty decides."""
        for name in [name for name in self._undecided if not is_empty(row.get(name))]:
            self._undecided.remove(name)
            if is_array(row[name]):
                self.left_out.append(name)

    def _check(self, row: Sample) -> None:
        """Check the keys of a row. The first row with tokens decides the columns."""
        if not isinstance(row, Mapping):
            raise TypeError(
                f"Sequence packing requires rows that are dicts, but the transform returned {type(row).__name__}. "
                'Return a dict such as {"input_ids": ids}.'
            )
        if not self._keys:
            self._keys.update(row)
        if self._keys.symmetric_difference(row).difference(self._optional):
            raise ValueError(
                f"The transform returned rows with different keys: {sorted(self._keys, key=str)} and "
                f"{sorted(row, key=str)}. Return the same keys for every row, or declare the optional ones: "
                "per-document values such as images in the `keep` option of `pack`, and per-token values in the "
                "Stream's `fill` option."
            )
        if self._names is not None:
            known = {*self._names, *self._undecided, *self.left_out}
            self._undecided += [
                name for name in dict.fromkeys([*row, *self._keys]) if isinstance(name, str) and name not in known
            ]
        if self._columns:
            return
        tokens = self._tokens or next((name for name in _TOKEN_NAMES if name in row), "")
        names = self._names or [
            name for name, value in row.items() if name == tokens or (isinstance(name, str) and _length(value))
        ]
        if self._names is None and _length(row.get(tokens)) == 0:
            return  # an empty document doesn't tell which columns have a number for each token
        if not names and any(_length(value) == 0 for value in row.values()):
            return
        if not names:
            kinds = ", ".join(f"{name!r} ({type(value).__name__})" for name, value in row.items()) or "no keys"
            raise TypeError(
                f"Sequence packing requires a list of token IDs, but the transform returned a row with {kinds}. "
                'Return a dict such as {"input_ids": ids}.'
            )
        for name in [*names, *filter(None, [tokens])]:
            if name not in row and name not in self._optional:
                raise ValueError(
                    f"Sequence packing requires column {name!r}, but the transform returned a row with keys {list(row)}."
                )
        self._columns = [_Numbers(name, name == tokens or (not tokens and len(names) == 1)) for name in names]
        if self._names is None and tokens:
            for column in self._columns:
                column.is_needed = _length(row[column.name]) == _length(row[tokens])
        if self._is_trial:
            self._columns += [
                _Numbers(name, is_tokens=False, is_needed=False) for name in self._optional if name not in names
            ]


class _Numbers:
    """One column. Its rows are kept as bytes, in runs of one type."""

    def __init__(self, name: str, is_tokens: bool, is_needed: bool = True) -> None:
        self.name = name
        self.is_needed = is_needed  # whether pack may take it. If not, rows without numbers count as empty.
        self.dtype: numpy.dtype[Any] | None = None  # of the last run
        self.parts: list[bytes] = []  # its rows
        self._runs: list[tuple[numpy.dtype[Any], list[bytes]]] = []
        self._is_tokens = is_tokens

    def add(self, value: Sample) -> None:
        dtype, data = (type(value) is list and _integers(value)) or self._of_other(value)
        if dtype is not self.dtype:
            self.dtype, self.parts = dtype, []
            self._runs.append((dtype, self.parts))
        self.parts.append(data)

    def continues_with(self, values: list[Sample]) -> bool:
        """Report whether all values are arrays of one dimension, with the type of the last run."""
        return (
            set(map(type, values)) == {ndarray}
            and set(map(_DTYPE, values)) == {self.dtype}
            and set(map(_NDIM, values)) == {1}
        )

    def joined(self) -> Column:
        """Return all rows with one type: int32 if they are integers that fit."""
        lengths, runs = [numpy.zeros(1, "int64")], []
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

    def _of_other(self, value: Sample) -> tuple[numpy.dtype[Any], bytes]:
        """Return the type and the bytes of an array, a tensor or a list of other numbers than int64."""
        if not self.is_needed and not _length(value):
            return _INT32, b""
        numbers = _array(value)
        if (
            numbers is None
            or numbers.ndim != 1
            or (numbers.size and numbers.dtype.kind not in ("iu" if self._is_tokens else "biuf"))
        ):
            self._refuse(value, numbers)
        if not numbers.size:
            return _INT32, b""
        if numbers.dtype.kind != "u" or numbers.dtype.itemsize < 8:
            if numbers.dtype.kind == "f" and _has_huge_integer(value):
                self._refuse(value, numbers)
            return numbers.dtype, numbers.tobytes()
        if numbers.max() >= 2**63:
            self._refuse(value, numbers)
        return _INT64, numbers.astype(_INT64).tobytes()

    def _refuse(self, value: Sample, numbers: Array | None) -> NoReturn:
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
        if _has_huge_integer(value) or vector_kind == "u":
            raise ValueError(f"Column {name!r} contains an integer that is out of range for int64.")
        if numbers is not None and vector_kind in ("b", "f"):
            raise TypeError(f"Token IDs must be integers, but column {name!r} has dtype {numbers.dtype}.")
        raise TypeError(f"Cannot pack column {name!r}: expected a list or array of numbers, but got {value!r:.60}.")


def _integers(values: list[Sample]) -> tuple[numpy.dtype[Any], bytes] | None:
    """Return the type and the bytes of a list of integers, or None. Both ways take less than half of numpy's time."""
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


def _length(value: Sample) -> int | None:
    """Return the length of a sequence of numbers, or None for any other value."""
    numbers = None if isinstance(value, (str, bytes, Mapping)) else _array(value)
    return len(numbers) if numbers is not None and numbers.ndim == 1 and numbers.dtype.kind in "biuf" else None


def _has_huge_integer(value: Sample) -> bool:
    return isinstance(value, (list, tuple)) and any(
        isinstance(number, int) and not -(2**63) <= number < 2**63 for number in value
    )


def _common_type(runs: Sequence[Array]) -> str:
    floats = [run.dtype.itemsize for run in runs if run.dtype.kind == "f"]
    if floats:
        return "float32" if max(floats) <= 4 and len(floats) == len(runs) else "float64"
    wide = [run for run in runs if not numpy.can_cast(run.dtype, _INT32)]
    return (
        "int32"
        if all(run.max() < 2**31 and (run.dtype.kind == "u" or run.min() >= -(2**31)) for run in wide)
        else "int64"
    )
