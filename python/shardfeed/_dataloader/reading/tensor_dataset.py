"""The fast path for TensorDataset: build a batch by indexing each tensor once, instead of once per row."""

import numpy
import torch
from torch.utils.data import Subset, TensorDataset

from ..._base.hints import Array, Index, UserDataset
from ..._base.stand_ins import plain_type
from ..._batches.memory import is_dense
from ..._imaging import originals
from ..._workers.memory.shared_memory import LARGE as LARGE_BYTES
from ..._workers.tasks.context import WorkerContext
from ..state.fingerprint import as_int64

_INTEGERS = frozenset({int, numpy.int32, numpy.int64})
_NUMPY_DTYPES = frozenset(
    {torch.uint8, torch.int16, torch.int32, torch.int64, torch.float16, torch.float32, torch.float64}
)


def is_tensor_dataset(dataset: UserDataset) -> bool:
    """Report whether a Dataset is a TensorDataset, possibly inside Subsets. Subclasses do not count."""
    if type(dataset) is Subset:
        return is_tensor_dataset(dataset.dataset)
    return type(dataset) is TensorDataset


def gather(dataset: UserDataset, indices: Index, context: WorkerContext) -> list[torch.Tensor] | None:
    """Return the same batch as default_collate, or None if the rows must be read one by one.

    An out-of-range index also returns None, so that the Dataset itself raises the error.
    """
    rows = as_rows(indices)
    # Unwrap any Subsets, translating the rows at each level.
    while rows is not None and _is_unmodified(dataset, Subset, "__getitems__"):
        rows = map_subset_rows(dataset.indices, rows)
        dataset = dataset.dataset
    if rows is None or not _is_unmodified(dataset, TensorDataset, "__getitem__"):
        return None
    if hasattr(dataset, "__getitems__"):  # PyTorch would call this instead of __getitem__
        return None
    try:
        return [_select(tensor, rows, context) for tensor in dataset.tensors]
    except IndexError, RuntimeError, TypeError:  # a bad index, or a tensor that _select does not support
        return None


def _is_unmodified(dataset: UserDataset, cls: type, method: str) -> bool:
    """Report whether the type of `dataset` is exactly `cls`, and the named method has not been patched."""
    if type(dataset) is not cls or method in vars(dataset):
        return False
    return originals.is_original(getattr(cls, method), cls.__module__, cls.__name__, method)


def as_rows(indices: Index) -> Array | None:
    """Convert indices to an int64 array. Return None unless they are a non-empty, flat sequence of integers."""
    if type(indices) in (list, tuple, range):
        if not indices or not _INTEGERS.issuperset(map(type, indices)):
            return None
        packed = as_int64(indices)  # None if an index does not fit in an int64
        return None if packed is None else numpy.frombuffer(bytearray(packed), numpy.int64)
    if type(indices) is torch.Tensor and is_dense(indices) and indices.dtype in (torch.int32, torch.int64):
        indices = indices.numpy()
    if type(indices) is not numpy.ndarray or indices.ndim != 1:
        return None
    if len(indices) == 0 or indices.dtype.type not in _INTEGERS:
        return None
    return indices.astype(numpy.int64)


def map_subset_rows(subset_indices: Index, rows: Array) -> Array | None:
    """Map rows of a Subset to rows of its Dataset. Return None if that is not possible.

    For example, with subset_indices [7, 4, 9], the rows [2, 0] become [9, 7].
    """
    try:
        if type(subset_indices) in (numpy.ndarray, torch.Tensor):
            return as_rows(subset_indices[rows])
        if plain_type(subset_indices) in (list, tuple, range):
            return as_rows([subset_indices[row] for row in rows.tolist()])
    except IndexError:
        pass
    return None


def _select(tensor: object, rows: Array, context: WorkerContext) -> torch.Tensor:
    """Return tensor[rows]. Raise TypeError if the result might differ from stacking the rows one by one."""
    if type(tensor) is not torch.Tensor:
        raise TypeError("The TensorDataset fast path does not support subclasses of torch.Tensor.")
    in_main_process = context.workers == 0
    if in_main_process and tensor.dtype in _NUMPY_DTYPES:
        # Use numpy, because torch would wake its thread pool, which is slow on busy cores.
        array = tensor.numpy()  # raises for tensors that require gradients, are sparse, or are not on the CPU
        if array.flags.c_contiguous:
            return torch.from_numpy(array.take(rows, 0))
    # Stacking non-contiguous images may preserve a channels-last layout, so leave those to default_collate.
    if not is_dense(tensor) or (tensor.dim() >= 4 and not tensor.is_contiguous()):
        raise TypeError(
            "The TensorDataset fast path requires a dense CPU tensor, which must be contiguous if it has 4 or more "
            "dimensions."
        )
    if not in_main_process and tensor[0].nbytes * len(rows) >= LARGE_BYTES:
        # A worker writes a large batch directly into shared memory, which saves a copy.
        shared_batch = context.stacker.empty(len(rows), tensor[0])
        return torch.index_select(tensor, 0, torch.from_numpy(rows), out=shared_batch)
    return tensor.index_select(0, torch.from_numpy(rows))
