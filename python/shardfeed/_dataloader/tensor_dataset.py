"""Gather a batch of a TensorDataset with one call for each tensor, instead of one for each row."""

from __future__ import annotations

import numpy
import torch
from torch.utils.data import Subset, TensorDataset

from .._base.hints import Array, Index, UserDataset
from .._batches.memory import is_dense
from .._imaging import originals
from .._workers.context import WorkerContext
from .._workers.shared_memory import LARGE
from .fingerprint import as_int64

_INTEGERS = frozenset({int, numpy.int32, numpy.int64})
_OF_NUMPY = frozenset({torch.uint8, torch.int16, torch.int32, torch.int64, torch.float16, torch.float32, torch.float64})


def gather(dataset: UserDataset, indices: Index, context: WorkerContext) -> list[torch.Tensor] | None:
    """Return the batch that default_collate would make of some rows, or None if they must be read one by one.

    That is also the result for a row that doesn't exist, so that the error is the Dataset's own.
    """
    rows = as_rows(indices)
    while rows is not None and _is_stock(dataset, Subset, "__getitems__"):
        rows = rows_in(dataset.indices, rows)
        dataset = dataset.dataset
    if rows is None or not _is_stock(dataset, TensorDataset, "__getitem__") or hasattr(dataset, "__getitems__"):
        return None
    try:
        return [_select(tensor, rows, context) for tensor in dataset.tensors]
    except (IndexError, RuntimeError, TypeError):
        return None


def _is_stock(dataset: UserDataset, kind: type, method: str) -> bool:
    """Report whether a Dataset has exactly this class, and PyTorch's own method."""
    if type(dataset) is not kind or method in vars(dataset):
        return False
    return originals.is_original(getattr(kind, method), kind.__module__, kind.__name__, method)


def as_rows(indices: Index) -> Array | None:
    """Return an array of int64, or None unless there are indices and each selects one row."""
    if type(indices) in (list, tuple, range):
        packed = as_int64(indices) if indices and _INTEGERS.issuperset(map(type, indices)) else None
        return None if packed is None else numpy.frombuffer(bytearray(packed), numpy.int64)
    if type(indices) is torch.Tensor and is_dense(indices) and indices.dtype in (torch.int32, torch.int64):
        indices = indices.numpy()
    if type(indices) is numpy.ndarray and indices.ndim == 1 and len(indices) and indices.dtype.type in _INTEGERS:
        return indices.astype(numpy.int64)
    return None


def rows_in(subset: Index, rows: Array) -> Array | None:
    """Map rows of a Subset to rows of its Dataset. subset is its indices. The result is as for as_rows."""
    try:
        if type(subset) in (numpy.ndarray, torch.Tensor):
            return as_rows(subset[rows])
        if type(subset) in (list, tuple, range):
            return as_rows([subset[row] for row in rows.tolist()])
    except IndexError:
        pass
    return None


def _select(tensor: object, rows: Array, context: WorkerContext) -> torch.Tensor:
    """Return some rows of a tensor. Raise TypeError unless that certainly equals a stack of the single rows, also in class and layout."""
    if type(tensor) is not torch.Tensor:
        raise TypeError("Batched indexing does not support subclasses of torch.Tensor.")
    if not context.workers and tensor.dtype in _OF_NUMPY:  # torch would wake its threads, which is slow on busy cores
        array = tensor.numpy()  # which raises for gradients, sparse tensors and other devices
        if array.flags.c_contiguous:
            return torch.from_numpy(array.take(rows, 0))
    if not is_dense(tensor) or (
        tensor.dim() >= 4 and not tensor.is_contiguous()
    ):  # a stack of images may keep their order of channels
        raise TypeError(
            "Batched indexing requires a dense CPU tensor, which must be contiguous if it has 4 or more dimensions."
        )
    if context.workers and tensor[0].nbytes * len(rows) >= LARGE:
        return torch.index_select(tensor, 0, torch.from_numpy(rows), out=context.stacker.empty(len(rows), tensor[0]))
    return tensor.index_select(0, torch.from_numpy(rows))
