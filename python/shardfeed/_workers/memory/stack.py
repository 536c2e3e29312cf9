"""Stack the arrays of samples directly into the batch's final memory, which a worker shares with its parent."""

import sys
from collections.abc import Callable, Sequence
from contextlib import suppress

import numpy

from ..._base.hints import Array, Collated, Sample
from ..._batches.memory import is_dense
from .shared_memory import LARGE

_MIN_EARLY_BYTES = 2 * LARGE  # the minimum size at which stack_early moves a sample's array into the batch


class _PartialStack:
    """The stacked tensor or array of a batch, while its rows are being filled."""

    def __init__(self, whole: Collated) -> None:
        self.whole = whole
        self.filled = 0  # the number of rows written so far
        self._array = numpy.asarray(whole)  # NumPy copies faster than torch
        self.rows = list(whole)  # a view of each row
        self._kind = type(whole)
        self._row_dtype_and_shape = self._array.dtype, self._array.shape[1:]

    def put(self, row: int, value: Sample) -> Sample:
        """Copy `value` into the batch at index `row`, and return a view of the copy.

        If its type, dtype or shape is incompatible with the batch, return `value` unchanged.
        """
        if type(value) is not self._kind:
            return value
        try:
            array = value if self._kind is numpy.ndarray else value.numpy()
        except TypeError, RuntimeError:  # NumPy cannot view this tensor, for example because it requires grad
            return value
        if (array.dtype, array.shape) != self._row_dtype_and_shape:
            return value
        self._array[row] = array
        self.filled += 1
        return self.rows[row]


class Stacker:
    """Stacks tensors and NumPy arrays. allocate(size) provides the memory, as an array of bytes."""

    def __init__(self, allocate: Callable[[int], Array]) -> None:
        self._allocate = allocate
        self.partial_stacks: dict[tuple[object, ...], _PartialStack] = {}  # by the path of keys and indices in a sample

    def stack_early(self, value: Sample, row: int, rows: int, path: tuple[object, ...] = ()) -> Sample:
        """Move the large arrays of a sample to their row of the batch, and return the sample with views of that row.

        That frees the original arrays, so the next sample reuses their memory, which is several times faster than
        touching new pages. When the collator later calls stack with the views, it gets the batch without another copy.

        row is the sample's index in the batch, rows is the batch size, and path locates value within a nested sample.
        """
        kind = type(value)
        if kind is dict:
            return {key: self.stack_early(item, row, rows, (*path, key)) for key, item in value.items()}
        if kind in (tuple, list) and len(value) <= 32:  # a longer list is probably data, such as token IDs
            return kind([self.stack_early(item, row, rows, (*path, i)) for i, item in enumerate(value)])
        # The first sample decides which of its arrays get a stack. Later samples only fill their rows.
        if row == 0 and _is_plain_array(value) and value.nbytes >= _MIN_EARLY_BYTES:
            with suppress(TypeError):  # numpy has no bfloat16
                self.partial_stacks[path] = _PartialStack(self.empty(rows, value))
        partial = self.partial_stacks.get(path)
        return value if partial is None else partial.put(row, value)

    def stack(self, values: Sequence[Sample], collate_fn_map: object = None) -> Collated:
        """Stack tensors or NumPy arrays into a batch. collate_fn_map is accepted only for compatibility with torch."""
        # If the values are the views that stack_early returned, their batch is already complete.
        for partial in self.partial_stacks.values():
            if partial.rows[0] is values[0] and partial.filled == len(values):
                return partial.whole
        first = values[0]
        library = numpy if isinstance(first, numpy.ndarray) else sys.modules["torch"]
        is_large = _is_plain_array(first) and first.nbytes >= LARGE
        if is_large and all(type(v) is type(first) and v.dtype == first.dtype for v in values):
            return library.stack(values, out=self.empty(len(values), first))
        # Small or unusual values are stacked in ordinary memory, and copied when the batch is sent.
        return library.stack(values)

    def empty(self, rows: int, like: Sample) -> Collated:
        """Return an uninitialized batch whose rows have the type, dtype and shape of `like`."""
        memory = self._allocate(rows * like.nbytes)
        if not isinstance(like, numpy.ndarray):
            memory = sys.modules["torch"].from_numpy(memory)
        return memory.view(like.dtype).reshape(rows, *like.shape)


def _is_plain_array(value: Sample) -> bool:
    """Report whether a value is a numeric array or a dense tensor, and not a subclass of either."""
    if type(value) is numpy.ndarray:
        return value.dtype.kind in "biufc"
    return is_dense(value) and type(value) is sys.modules["torch"].Tensor
