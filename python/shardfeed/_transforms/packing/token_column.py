"""Collect one per-token column, such as "input_ids" or "labels", from the output rows of a Stream's transform.

The result has the concatenated values of all rows, and the offset of each row. For example, the rows [5, 6] and [7]
give the values [5, 6, 7] and the offsets [0, 2, 3].

NumPy's dtype.kind is "b" for booleans, "i" and "u" for signed and unsigned integers, and "f" for floats.
"""

import struct
import sys
from array import array
from collections.abc import Mapping, Sequence
from contextlib import suppress
from operator import attrgetter
from typing import Any, NoReturn

import numpy
from numpy import ndarray

from ..._base.hints import Array, Sample
from ..._feed.jobs import Column

_INT32, _UINT32, _INT64 = (numpy.dtype(name) for name in ("int32", "uint32", "int64"))
_DTYPE, _NDIM = attrgetter("dtype"), attrgetter("ndim")


class TokenColumn:
    """Accumulates a column that has one value per token, such as input_ids or labels.

    Each row is stored as bytes. Consecutive rows with the same dtype are grouped into a "run".
    """

    def __init__(self, name: str, is_tokens: bool, is_required: bool = True) -> None:
        self.name = name
        self.is_required = is_required  # if False, a value that isn't a list of numbers is treated as empty
        self.dtype: numpy.dtype[Any] | None = None  # the dtype of the current run
        self.current_run: list[bytes] = []  # the rows of the current run
        self._runs: list[tuple[numpy.dtype[Any], list[bytes]]] = []  # all runs; the last one's list is current_run
        self._is_tokens = is_tokens  # whether the column has the token IDs, which must be integers

    def add(self, value: Sample) -> None:
        """Append one row's `value`, which is a list, array or tensor of numbers. Its dtype may differ between rows."""
        encoded = _encode_integers(value) if type(value) is list else None
        dtype, data = encoded or self._encode_with_numpy(value)
        if dtype is not self.dtype:
            self.dtype, self.current_run = dtype, []
            self._runs.append((dtype, self.current_run))
        self.current_run.append(data)

    def can_append_in_bulk(self, values: list[Sample]) -> bool:
        """Report whether all `values` are 1-D NumPy arrays with the same dtype as the most recently added row."""
        return (
            set(map(type, values)) == {ndarray}
            and set(map(_DTYPE, values)) == {self.dtype}
            and set(map(_NDIM, values)) == {1}
        )

    def to_column(self) -> Column:
        """Concatenate all rows into one Column with a common dtype. Integers are stored as int32 if they all fit."""
        lengths = [numpy.zeros(1, "int64")]  # the leading zero makes the cumulative sum a list of offsets
        runs = []
        for dtype, parts in self._runs:
            lengths.append(numpy.fromiter(map(len, parts), "int64", len(parts)) // dtype.itemsize)
            runs.append(numpy.frombuffer(b"".join(parts), dtype))
        # Empty runs must not affect the common dtype.
        runs = [run for run in runs if run.size] or [numpy.empty(0, _INT32)]
        common = _common_dtype(runs)
        values = (
            runs[0].astype(common, copy=False)
            if len(runs) == 1
            else numpy.concatenate(runs, dtype=common, casting="unsafe")
        )
        return Column(self.name, common, numpy.concatenate(lengths).cumsum().astype("int32"), values)

    def _encode_with_numpy(self, value: Sample) -> tuple[numpy.dtype[Any], bytes]:
        """Convert `value` to a 1-D NumPy array, validate it, and return its dtype and raw bytes."""
        if not self.is_required and not numeric_length(value):
            return _INT32, b""
        numbers = _as_array(value)
        if numbers is None or numbers.ndim != 1:
            self._raise_invalid(value, numbers)
        if not numbers.size:
            return _INT32, b""
        kind = numbers.dtype.kind
        allowed_kinds = "iu" if self._is_tokens else "biuf"
        if kind not in allowed_kinds:
            self._raise_invalid(value, numbers)
        is_uint64 = kind == "u" and numbers.dtype.itemsize >= 8
        # NumPy may silently convert a list to floats if one of its integers does not fit in int64.
        exceeds_int64 = (kind == "f" and _overflows_int64(value)) or (is_uint64 and numbers.max() >= 2**63)
        if exceeds_int64:
            self._raise_invalid(value, numbers)
        if is_uint64:
            return _INT64, numbers.astype(_INT64).tobytes()
        return numbers.dtype, numbers.tobytes()

    def _raise_invalid(self, value: Sample, numbers: Array | None) -> NoReturn:
        """Raise an error that explains why `value` is not valid for sequence packing.

        `numbers` is `value` converted to an array, or None if the conversion failed.
        """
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
        is_1d = ndim == 1
        is_huge_uint64 = is_1d and kind == "u"  # _encode_with_numpy accepts all other 1-D unsigned arrays
        if _overflows_int64(value) or is_huge_uint64:
            raise ValueError(f"Column {name!r} contains an integer that is out of range for int64.")
        if numbers is not None and is_1d and kind in ("b", "f"):
            raise TypeError(f"Token IDs must be integers, but column {name!r} has dtype {numbers.dtype}.")
        raise TypeError(f"Cannot pack column {name!r}: expected a list or array of numbers, but got {value!r:.60}.")


def _encode_integers(values: list[Sample]) -> tuple[numpy.dtype[Any], bytes] | None:
    """Encode `values` as uint32 or int64, and return (dtype, bytes), or None if they fit neither type.

    This is more than twice as fast as converting the list with NumPy.
    """
    try:
        return _UINT32, array("I", values).tobytes()
    except OverflowError, TypeError:
        pass
    try:
        return _INT64, struct.pack(f"{len(values)}q", *values)
    except struct.error, TypeError:
        return None


def _as_array(value: Sample) -> Array | None:
    """Convert `value` to a NumPy array, or return None if the conversion fails."""
    torch = sys.modules.get("torch")
    if torch is not None and isinstance(value, torch.Tensor):
        numbers: Array = (value.float() if value.dtype == torch.bfloat16 else value).numpy(force=True)
        return numbers
    with suppress(ValueError, TypeError, OverflowError):
        return numpy.asarray(value)
    return None


def numeric_length(value: Sample) -> int | None:
    """Return the length of a sequence of numbers, or None for any other value."""
    numbers = None if isinstance(value, (str, bytes, Mapping)) else _as_array(value)
    if numbers is None or numbers.ndim != 1:
        return None
    return len(numbers) if numbers.dtype.kind in "biuf" else None


def _overflows_int64(value: Sample) -> bool:
    return isinstance(value, (list, tuple)) and any(
        isinstance(number, int) and not -(2**63) <= number < 2**63 for number in value
    )


def _common_dtype(arrays: Sequence[Array]) -> str:
    """Return the dtype to use when concatenating `arrays`: a 32-bit type if that suffices, or else a 64-bit type."""
    float_sizes = [each.dtype.itemsize for each in arrays if each.dtype.kind == "f"]
    if float_sizes:  # a mix of floats and integers gets float64, because float32 would round integers above 2**24
        return "float32" if max(float_sizes) <= 4 and len(float_sizes) == len(arrays) else "float64"
    return "int32" if all(map(_fits_int32, arrays)) else "int64"


def _fits_int32(values: Array) -> bool:
    if numpy.can_cast(values.dtype, _INT32):
        return True
    if values.max() >= 2**31:
        return False
    return values.dtype.kind == "u" or bool(values.min() >= -(2**31))
