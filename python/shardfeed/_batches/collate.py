"""The default collate functions, which combine samples into a batch when the user has not passed one.

Samples of a map-style Dataset use like_torch or like_torch_in_numpy. Rows from files are dicts, and use Columns.

The functions bucket, packed and flattened wrap a Columns object, which they receive as the argument join. A bucket is a
group of rows of similar length. A packed row contains several documents, concatenated to a fixed number of tokens.
"""

import struct
import sys
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from operator import countOf
from typing import TYPE_CHECKING, Any

import numpy

from .._base.devices import default_device_type, is_forked_from_cuda
from .._options.images import bfloat16
from .batch import Batch
from .late import LateName
from .prepadded import PaddingCheck
from .stored import StoredList, stored_type

if TYPE_CHECKING:
    import torch
    from numpy.typing import NDArray

Stack = Callable[..., Any]  # A function that stacks tensors or arrays along a new first axis.

_NUMBERS = (int, float, numpy.number, numpy.bool_)
_NUMERIC_KINDS = "biufc"  # NumPy's dtype.kind codes for bool, int, unsigned int, float and complex.


def like_torch(samples: Sequence[Any], stack: Stack) -> Any:
    """Collate samples into the same result as torch's default_collate."""
    return torch_collator(stack)(samples)


def torch_collator(stack: Stack) -> Callable[[Sequence[Any]], Any]:
    """Return a faster equivalent of torch's default_collate."""
    import torch
    from torch.utils.data._utils.collate import collate, default_collate_fn_map

    def collate_arrays(values: Sequence[NDArray[Any]], collate_fn_map: Any) -> object:
        first = values[0]
        if first.dtype.kind in _NUMERIC_KINDS and all(
            type(v) is numpy.ndarray and (v.dtype, v.shape) == (first.dtype, first.shape) for v in values
        ):
            return torch.from_numpy(stack(values))
        return default_collate_fn_map[numpy.ndarray](values, collate_fn_map=collate_fn_map)

    def collate_integers(values: Sequence[int], collate_fn_map: object) -> torch.Tensor:
        if countOf(map(type, values), int) == len(values):
            try:  # Packing the integers is several times faster than torch.tensor.
                return torch.frombuffer(bytearray(struct.pack(f"{len(values)}q", *values)), dtype=torch.int64)
            except struct.error:
                pass  # An integer does not fit in int64, for which torch raises its own error.
        return torch.tensor(values)

    functions: Any = {
        **default_collate_fn_map,
        torch.Tensor: stack,
        numpy.ndarray: collate_arrays,
        int: collate_integers,
    }

    def join(samples: Sequence[Any]) -> Any:
        # Tuples are the most common samples, but torch checks for them last, so they get a fast path.
        # Skip it if the program has registered its own collate function for tuples.
        is_plain_tuple = type(samples[0]) is tuple and tuple not in functions
        if is_plain_tuple and countOf(map(len, samples), len(samples[0])) == len(samples):
            fields = []
            for values in zip(*samples):
                collate_field = functions.get(type(values[0]), collate)  # This is also the first step of collate.
                fields.append(collate_field(values, collate_fn_map=functions))
            return fields
        return collate(samples, collate_fn_map=functions)

    def join_on_cpu(samples: Sequence[Any]) -> Any:
        with torch.device("cpu"):
            return join(samples)

    # torch collates scalars on the default device, which a forked worker cannot use if it is a GPU.
    return join_on_cpu if is_forked_from_cuda() and default_device_type() != "cpu" else join


def like_torch_in_numpy(samples: Sequence[Any], stack: Stack) -> Any:
    """Return the same structure as default_collate, but with NumPy arrays. This works without torch."""
    first = samples[0]
    if isinstance(first, (str, bytes)):
        return samples
    if isinstance(first, Mapping):
        return {key: like_torch_in_numpy([sample[key] for sample in samples], stack) for key in first}
    if isinstance(first, Sequence):
        if any(len(sample) != len(first) for sample in samples):
            raise ValueError(
                "Cannot collate samples whose lists have different lengths. Pass the Loader a collate_fn that pads "
                "them."
            )
        fields = [like_torch_in_numpy(values, stack) for values in zip(*samples)]
        is_named_tuple = hasattr(first, "_fields")
        return type(first)(*fields) if is_named_tuple else fields
    if _is_array(first):
        return numpy.asarray(stack(samples))
    array = _as_numeric_array(samples)
    if array is None:
        raise TypeError(
            f"Cannot stack values of type {type(first).__name__}. Return arrays or numbers, or pass a collate_fn to "
            "the Loader."
        )
    return array


@dataclass
class Columns:
    """Collates dict rows into a Batch. Columns are stacked where possible, and become lists otherwise."""

    pad: Mapping[str, float | None]  # The padding value by column. None concatenates the rows instead of padding.
    max_length: int | None  # Lists of numbers are truncated to this length, except for vectors: see find_vectors.
    types: Mapping[str, str]  # The dtypes of the stored columns that no transform changes.
    tensors: bool  # Whether to return torch tensors instead of NumPy arrays.
    pad_multiple: int | None = None  # The padded length is rounded up to a multiple of this.

    @cached_property
    def check_unpadded(self) -> PaddingCheck:
        """The check for the rows of buckets. It is not a field, because stored pickles contain only those above."""
        return PaddingCheck()

    def __call__(self, rows: Sequence[Any], stack: Stack) -> Batch:
        late_names = self._check_rows(rows)
        batch = Batch()
        vectors = find_vectors(rows, self.pad) if self.max_length else set()
        for name in dict.fromkeys([*rows[0], *sorted(late_names)]):
            values = [row.get(name) for row in rows] if name in late_names else [row[name] for row in rows]
            if name in self.pad:
                batch.update(self._pad_column(name, values))
            else:
                batch[name] = self._stack_column(name, values, stack, None if name in vectors else self.max_length)
        return batch

    def _check_rows(self, rows: Sequence[Any]) -> set[str]:
        """Check that all rows are dicts with the same columns, and return the late columns that some rows lack."""
        differing: set[str] = set()
        for row in rows:
            if not isinstance(row, Mapping):
                if self.pad:
                    raise TypeError(
                        f"The pad option requires each row to be a dict, but got {type(row).__name__}. Return a dict "
                        "from the transform or from the dataset's __getitem__."
                    )
                raise TypeError(
                    f"Expected the transform to return a dict, but got {type(row).__name__}. Return each row as a "
                    "dict, or pass collate_rows to the Loader."
                )
            if row.keys() != rows[0].keys():
                differing |= row.keys() ^ rows[0].keys()
                if any(type(name) is not LateName for name in differing):
                    raise ValueError(
                        f"All rows in a batch must have the same columns, but got {list(rows[0])} and {list(row)}."
                    )
        for name in self.pad:
            if name not in rows[0]:
                raise ValueError(
                    f"The pad option names column {name!r}, but the rows have no such column. Available columns: "
                    f"{list(rows[0])}."
                )
        return differing

    def _stack_column(self, name: str, values: list[Any], stack: Stack, max_length: int | None) -> object:
        """Stack the values of an unpadded column, or return a list if they cannot be stacked."""
        first = values[0]
        if _is_array(first):
            # A lazily computed tensor is a proxy object, so use __class__: type() would return the proxy's class.
            kind, shape = first.__class__, first.shape
            if all(value.__class__ is kind and value.shape == shape for value in values):
                return self._convert(stack(values))
            return [self._convert(value) if _is_array(value) else value for value in values]
        dtype = self.types.get(name) or stored_type(values)
        if max_length:
            values = [v[:max_length] if isinstance(v, list) and _begins_with_number(v) else v for v in values]
        array = _as_numeric_array(values, dtype) if _begins_with_number(first) else None
        if array is None:  # StoredList is our internal subclass of list, so give the user plain lists.
            return [list(value) if type(value) is StoredList else value for value in values]
        return self._convert(array)

    def _pad_column(self, name: str, values: list[Any]) -> dict[str, object]:
        """Return the batch entries for a column in self.pad: a padded array, or concatenated values and offsets."""
        dtype = self.types.get(name) or stored_type(values)
        rows = [_as_numeric_array([] if value is None else value, dtype) for value in values]
        if any(row is None or row.ndim == 0 for row in rows):
            raise TypeError(
                f"Cannot pad column {name!r} because its values are not lists of numbers. Remove it from the pad "
                "option."
            )
        lengths = numpy.array([len(row[: self.max_length]) for row in rows])
        nonempty_rows = [row[: self.max_length] for row in rows if len(row)]
        items = numpy.concatenate(nonempty_rows or rows[:1])  # concatenate needs at least one array.
        pad_value = self.pad[name]
        if pad_value is None:
            offsets = numpy.cumsum([0, *lengths], dtype="int32")
            return {name: self._convert(items), name + "_offsets": self._convert(offsets)}

        width = int(lengths.max())
        if self.pad_multiple:  # Round up in the same way as Go's padding.Length.
            width = (max(1, width) + self.pad_multiple - 1) // self.pad_multiple * self.pad_multiple
        with numpy.errstate(invalid="ignore"):  # Casting NaN to an integer would warn. The check below rejects it.
            padding = numpy.array(pad_value).astype(items.dtype)
        has_integers = items.size > 0 and items.dtype.kind in "biu"
        if has_integers and padding.item() != pad_value:
            raise ValueError(
                f"The padding value {pad_value} cannot be represented in column {name!r} of type {items.dtype}."
            )
        padded = numpy.full((len(rows), width, *items.shape[1:]), padding)
        is_item = numpy.arange(width) < lengths[:, None]  # For lengths [1, 2]: [[True, False], [True, True]].
        padded[is_item] = items
        return {name: self._convert(padded)}

    def _convert(self, array: Any) -> object:
        """Convert an array or tensor to the output type that self.tensors selects."""
        if not self.tensors:
            return numpy.asarray(array)
        if not isinstance(array, numpy.ndarray):
            return array
        return sys.modules["torch"].from_numpy(numpy.require(array, requirements=["C_CONTIGUOUS", "WRITEABLE"]))


def find_vectors(rows: Sequence[Any], padded: Collection[str]) -> set[str]:
    """Return the columns whose lists have a fixed length, such as embeddings, and must not be truncated or padded.

    A transform may have made them, so only this batch can tell. A vector has one length while the tokens have several.
    If the tokens have one length too, as in a batch of one row, a vector consists of floats or of zeros and ones, and
    no list of token IDs has its length. The columns in `padded` are never vectors.
    """
    lengths = {
        name: {len(row[name]) for row in rows if _is_sequence(row.get(name))}
        for name, value in rows[0].items()
        if _is_sequence(value)
    }
    tokens = [name for name in lengths if name in padded or name in ("input_ids", "tokens")]
    sequences = tokens or [name for name in lengths if _begins_with_number(rows[0][name])]
    tokens_vary = any(len(lengths[name]) > 1 for name in sequences)
    token_lengths = [lengths[name] for name in tokens]
    uniform = {name for name, found in lengths.items() if len(found) == 1 and found not in token_lengths}
    if tokens_vary:
        return uniform
    if not tokens:
        return set()
    id_lengths = [lengths[name] for name in uniform if any(_has_ids(row.get(name)) for row in rows)]
    return {name for name in uniform if lengths[name] not in id_lengths}


def _is_sequence(value: Any) -> bool:
    return isinstance(value, list) or (_is_array(value) and value.ndim > 0)


def _has_ids(value: object) -> bool:
    """Report whether value contains integers other than 0 and 1."""
    array = _as_numeric_array(value)
    return array is not None and array.dtype.kind in "iu" and bool(((array != 0) & (array != 1)).any())


def default_pad_value(name: str, values: Iterable[Any]) -> int:
    """Return the value that pads a column of a bucket: -100 for labels, which the loss ignores, and otherwise 0."""
    if name not in ("label", "label_ids"):
        return -100 if name == "labels" else 0
    arrays = (_as_numeric_array(value) for value in values if value is not None and len(value))
    return -100 if any(array is not None and array.dtype.kind in "iu" for array in arrays) else 0


def bucket(join: Columns, column: str, rows: Sequence[Any], stack: Stack) -> Batch:
    """Collate the rows of a bucket, padding per-token columns and adding attention_mask.

    column is the name of the column that the rows are bucketed by. The mask is for input_ids, if the rows have them.
    """
    all_have_tokens = all(isinstance(row, Mapping) and column in row for row in rows)
    if not all_have_tokens:  # A transform has removed the column, or returned rows that are not dicts.
        return join(rows, stack)
    vectors = find_vectors(rows, {column, *join.pad}) if join.pad_multiple else set()
    measured, column = column, _attention_mask_source(column, rows)
    token_counts = len(rows[0][column]), len(rows[0][measured])
    join.check_unpadded(column, rows)
    rows = [{**row, "attention_mask": row.get("attention_mask", [1] * len(row[column]))} for row in rows]
    default_pad = {}
    for name, value in rows[0].items():
        if numpy.ndim(_as_numeric_array(value)) == 0:  # Scalars and non-numeric values are not padded.
            continue
        # Pad every list, and any array that has one item per token or that the rows are bucketed by.
        is_sequence = isinstance(value, list) or len(value) in token_counts
        if is_sequence and name not in vectors:
            default_pad[name] = default_pad_value(name, (row.get(name) for row in rows))
    join_padded = replace(join, pad={**default_pad, **join.pad}, types={})
    return join_padded(rows, stack)


def _attention_mask_source(bucket_column: str, rows: Sequence[Any]) -> str:
    """Return the column that attention_mask describes. This mirrors attentionMaskSource in Go."""
    inputs = ("input_ids", "tokens") if bucket_column in ("labels", "label", "label_ids") else ("input_ids",)
    return next((name for name in inputs if all(_is_sequence(row.get(name)) for row in rows)), bucket_column)


def packed(join: Columns, rows: Sequence[Any], stack: Stack, kept: Sequence[str] = (), flatten: bool = False) -> Batch:
    """Collate packed rows, and add the document boundaries that flash attention expects.

    kept lists the columns from pack(keep=...), such as pixel_values. They are concatenated instead of stacked.
    If kept includes position_ids, the user supplies custom positions, and that column is stacked as usual.

    With flatten, all rows are merged into a single long row.
    """
    to_concatenate = set(kept) - {"position_ids"}
    if to_concatenate and all(isinstance(row, Mapping) for row in rows):
        stackable = [{name: value for name, value in row.items() if name not in to_concatenate} for row in rows]
        batch = join(stackable, stack)
    else:  # There is nothing to leave out, or a row is not a dict, for which join raises an error.
        batch = join(rows, stack)

    has_custom_positions = "position_ids" in kept
    if has_custom_positions:
        # Custom positions can jump anywhere, so such rows also have seq_idx, the document index of each token. It is
        # only needed here. A flattened batch gets a new seq_idx, which counts across all rows.
        starts = _document_starts(batch.pop("seq_idx", None), "seq_idx", step_within_document=0)
    else:
        starts = _document_starts(batch.get("position_ids"), "position_ids", step_within_document=1)
    if starts is not None:
        # The offsets of the documents across all rows. Documents of 3, 5 and 8 tokens give [0, 3, 8, 16].
        boundaries = numpy.append(numpy.flatnonzero(starts), starts.size).astype("int32")
        batch["cu_seq_lens_q"] = batch["cu_seq_lens_k"] = join._convert(boundaries)
        batch["max_length_q"] = batch["max_length_k"] = int(numpy.diff(boundaries).max())

    # Multi-dimensional positions, such as (time, height, width) for images, need a different layout. Copy them
    # before _flatten, which could mistake their axes for tokens.
    multi_axis_positions = _positions_by_axis(batch) if has_custom_positions else None
    if flatten:
        _flatten(join, batch, starts)
        if multi_axis_positions is not None:  # [axes, batch, length] becomes [axes, 1, batch * length].
            multi_axis_positions = multi_axis_positions.reshape(len(multi_axis_positions), 1, -1)
    if multi_axis_positions is not None:
        batch["position_ids"] = join._convert(multi_axis_positions)

    for name in dict.fromkeys(kept):  # Unlike the set to_concatenate, this preserves the order of the columns.
        if name not in to_concatenate:
            continue
        values = [row[name] for row in rows if row.get(name) is not None]
        if values:
            batch[name] = _concatenate(values, join.tensors)
    return batch


def flattened(join: Columns, rows: Sequence[Any], stack: Stack, kept: Sequence[str] = ()) -> Batch:
    """Call packed with flatten=True. This is a separate function because pickled Loaders refer to it by name."""
    return packed(join, rows, stack, kept, flatten=True)


def _document_starts(marks: Any, column: str, step_within_document: int) -> NDArray[numpy.bool_] | None:
    """Return a mask of the tokens that start a document, or None if `marks`, the column's values, is not an array.

    A document starts wherever marks does not increase by step_within_document. For documents of 3 and 2 tokens,
    position_ids is [0, 1, 2, 0, 1] (step 1), and seq_idx is [0, 0, 0, 1, 1] (step 0).
    """
    if not _is_array(marks):
        return None
    if numpy.ndim(marks) != 2:
        raise ValueError(
            f"Column {column} of a packed batch must have 2 dimensions, but it has {numpy.ndim(marks)} after the "
            "transform. Make the transform keep its shape. If you need multi-dimensional position_ids, add them "
            'before packing and pass keep=["position_ids"] to pack().'
        )
    starts: NDArray[numpy.bool_] = numpy.diff(numpy.asarray(marks), prepend=0) != step_within_document
    starts[:, 0] = True
    return starts


def _positions_by_axis(batch: Batch) -> NDArray[Any] | None:
    """Return position_ids with shape [axes, batch, length], as transformers expects.

    Return None unless the batch's position_ids is a three-dimensional array.
    """
    positions: Any = batch.get("position_ids")
    if not _is_array(positions) or numpy.ndim(positions) != 3:
        return None
    return numpy.asarray(positions).swapaxes(0, 1).copy()  # They were stacked as [batch, axes, length].


def _flatten(join: Columns, batch: Batch, starts: NDArray[numpy.bool_] | None) -> None:
    """Merge the rows of a packed batch into one row, and add seq_idx, the document index of each token."""
    if starts is None:
        raise ValueError(
            "flatten=True requires position_ids (or seq_idx, if position_ids is listed in keep) to find where each "
            "document starts. That column is missing or has rows of different lengths. Make the transform return it "
            "unchanged."
        )
    row_count, length = starts.shape
    for name, value in batch.items():
        if _is_array(value) and tuple(value.shape[:2]) == (row_count, length):
            batch[name] = value.reshape(1, row_count * length, *value.shape[2:])
    document_indices = starts.cumsum(dtype="int32") - 1  # cumsum also flattens.
    batch["seq_idx"] = join._convert(document_indices[None])


def _concatenate(values: Sequence[Any], tensors: bool) -> object:
    """Concatenate arrays or tensors along their first axis. Return a tensor if tensors is true, or else an array.

    torch and NumPy cannot exchange bfloat16 directly, so that type is converted through an int16 view.
    """
    torch = sys.modules.get("torch")
    if torch is None or not any(isinstance(value, torch.Tensor) for value in values):
        array = numpy.concatenate(values)
        if array.dtype.name == "bfloat16":
            return bfloat16(array.view("int16"), tensors)
        return sys.modules["torch"].from_numpy(array) if tensors else array
    joined = torch.cat([value if torch.is_tensor(value) else torch.as_tensor(value, device="cpu") for value in values])
    if tensors:
        return joined
    return bfloat16(joined.view(torch.int16).numpy(), False) if joined.dtype == torch.bfloat16 else joined.numpy()


def _is_array(value: Any) -> bool:
    """Report whether a value is a numeric NumPy array or a tensor, without importing torch."""
    if isinstance(value, numpy.ndarray):
        return value.dtype.kind in _NUMERIC_KINDS
    return isinstance(value, getattr(sys.modules.get("torch"), "Tensor", ()))


def _begins_with_number(value: object) -> bool:
    while isinstance(value, (list, tuple)) and value:
        value = value[0]
    return isinstance(value, _NUMBERS)


def _as_numeric_array(values: Any, dtype: str | None = None) -> Any:
    """Convert numbers, or equal-length lists of numbers, to an array. Return None if no type holds them exactly."""
    try:
        array = numpy.asarray(values)
    except ValueError:
        return None
    if array.dtype.kind not in _NUMERIC_KINDS:
        return None
    if _is_array(values):  # An existing array keeps its own dtype.
        return array
    if array.size == 0:
        return array.astype(dtype or "int64")
    # NumPy falls back to float64, and loses precision, if integers are mixed with floats, or int64 with uint64.
    if array.dtype == "float64" and (numpy.abs(array) >= 2**53).any():
        exact = numpy.array(values, object)
        if all(isinstance(number, int) for number in exact.flat):
            return exact.astype("uint64") if array.min() >= 0 else None
        if dtype is None and any(isinstance(number, int) and float(number) != number for number in exact.flat):
            return None
    return array if dtype is None else array.astype(dtype, copy=False)
