"""Collect the columns that are listed in pack's `keep` option from the output rows of a Stream's transform.

Such a column, for example pixel_values, accompanies a document through sequence packing. Each row's value is an array,
and its "items" are the entries along the first axis. For example, two rows with shapes [2, 3, 8, 8] and [1, 3, 8, 8]
make a column of 3 items of shape [3, 8, 8], with offsets [0, 2, 3]. The Go side is internal/engine/keep.
"""

import sys
from collections.abc import Mapping
from numbers import Number

import numpy

from ..._base.hints import Array, Sample
from ..._feed.jobs import Column

_POSITIONS = "position_ids"  # its shape is [tokens], or [axes, tokens] if a token has several coordinates


class KeptColumn:
    """Accumulates a per-document column that is listed in pack(keep=...), such as pixel_values.

    Each row's value is an array. The arrays must have the same dtype, and may differ only in their first dimension.
    """

    def __init__(self, name: str) -> None:
        self.was_seen = False  # whether any row has had this column, even with an empty value
        self._name = name
        self._item_type: tuple[str, tuple[int, ...]] | None = None  # the dtype and shape of an item, once known
        self._offsets = [0]
        self._data = bytearray()

    def add(self, row: Mapping[str, Sample]) -> None:
        """Append a copy of this column's value in `row`. A missing value is stored as an empty entry."""
        self.was_seen = self.was_seen or self._name in row
        value = row.get(self._name)
        items = 0
        if not is_empty(value):
            dtype, array = self._as_array(value)
            items = self._add_array(dtype, array)
        self._offsets.append(self._offsets[-1] + items)

    def to_column(self) -> Column:
        """Return the accumulated arrays as one Column, with the offset at which each row starts."""
        dtype, shape = self._item_type or ("uint8", ())  # the default is for a column without items
        return Column(self._name, dtype, numpy.array(self._offsets, "int32"), self._data, shape)

    def _add_array(self, dtype: str, array: Array) -> int:
        """Append `array` to the column, and return the number of entries added along the first axis.

        Raise ValueError if its dtype or trailing dimensions differ from those of earlier rows.
        """
        if not array.size:
            return 0
        if self._name == _POSITIONS:  # a special case: its items are tokens, but models put the token axis last
            dtype, array = "int64", _move_token_axis_first(dtype, array)
        if self._item_type is None:
            self._item_type = dtype, array.shape[1:]
        first_type, first_shape = self._item_type
        if array.shape[1:] != first_shape and self._name == _POSITIONS:
            raise ValueError(
                f"Column {_POSITIONS!r} has incompatible shapes in different documents. Use shape [tokens] in every "
                "document, or shape [axes, tokens] with the same number of axes in every document."
            )
        if array.shape[1:] != first_shape:
            raise ValueError(
                f"Column {self._name!r} has trailing dimensions {list(array.shape[1:])} in this document, but "
                f"{list(first_shape)} in earlier documents. Columns listed in `keep` may differ only in their first "
                "dimension. Resize, pad or flatten the other dimensions."
            )
        if dtype != first_type:
            raise ValueError(
                f"Column {self._name!r} has dtype {dtype} in this document, but {first_type} in earlier documents. "
                "Use the same dtype for all documents."
            )
        self._data += numpy.ascontiguousarray(array).reshape(-1).view("uint8").data
        return len(array)

    def _as_array(self, value: Sample) -> tuple[str, Array]:
        """Convert `value` to a NumPy array with at least one dimension, and return (dtype name, array).

        NumPy has no bfloat16 of its own, so such values become an int16 array with the same bits.
        """
        torch = sys.modules.get("torch")
        try:
            if torch is not None and isinstance(value, (list, tuple)) and isinstance(value[0], torch.Tensor):
                value = torch.stack(list(value))
            if torch is not None and isinstance(value, torch.Tensor):
                if value.dtype == torch.bfloat16:
                    return "bfloat16", numpy.atleast_1d(value.detach().view(torch.int16).numpy(force=True))
                value = value.numpy(force=True)
            array = numpy.atleast_1d(value)
        except (ValueError, RuntimeError) as error:
            raise ValueError(
                f"Cannot convert column {self._name!r} to a single array, because its elements have different shapes. "
                "Resize or pad them to the same shape."
            ) from error
        if array.dtype.name == "bfloat16":
            return "bfloat16", array.view("int16")
        if array.dtype.kind not in "biuf" or array.dtype.itemsize > 8:
            raise TypeError(
                f"Columns listed in `keep` must contain numbers or numeric arrays, but column {self._name!r} contains "
                f"{value!r:.60}. Convert the column, or remove it from `keep`."
            )
        # Go expects booleans as bytes, and numbers in this machine's byte order.
        go_dtype = "uint8" if array.dtype == bool else array.dtype.newbyteorder("=")
        array = array.astype(go_dtype, copy=False)
        return array.dtype.name, array


def _move_token_axis_first(dtype: str, positions: Array) -> Array:
    """Return position IDs as an int64 array of shape [tokens] or [tokens, axes].

    `positions` must contain integers, and have shape [tokens], [axes, tokens] or [axes, 1, tokens].
    """
    if positions.ndim == 3 and positions.shape[1] == 1:
        positions = positions[:, 0]
    if positions.ndim > 2 or "int" not in dtype:
        raise ValueError(
            f"Expected column {_POSITIONS!r} to contain integers with shape [tokens] or [axes, tokens], but got dtype "
            f"{dtype} and shape {list(positions.shape)}."
        )
    if positions.ndim == 2 and len(positions) == 1:  # treat [1, tokens] like [tokens]
        positions = positions[0]
    return positions.T.astype("int64")


def is_empty(value: Sample) -> bool:
    """Report whether `value` is None, or an empty list, tuple or array."""
    is_empty_list = isinstance(value, (list, tuple)) and not value
    return value is None or is_empty_list or 0 in getattr(value, "shape", ())


def is_array(value: Sample) -> bool:
    """Report whether `value` is a non-scalar numeric array, a tensor or a PIL image, or a list of numbers or of those.

    Only the first element of a list is checked.
    """
    is_list = isinstance(value, (list, tuple))
    first = value  # the first element of the innermost list, or else the value itself
    while isinstance(first, (list, tuple)) and first:
        first = first[0]
    if isinstance(first, numpy.ndarray) and first.dtype.kind in "OSU":  # objects or strings
        return False
    if hasattr(type(first), "getpixel"):
        return True
    if is_list:
        return isinstance(first, Number) or hasattr(first, "ndim")
    return bool(getattr(value, "ndim", 0))
