"""Gather a batch of a TensorDataset with one call for each tensor, instead of one for each row."""

from __future__ import annotations

from typing import Any

import numpy
import torch
from torch.utils.data import Subset, TensorDataset

from .._batches.dense import is_dense
from .._native import originals
from .._workers.seat import Seat
from .._workers.shared import LARGE

_INTEGERS = frozenset({int, numpy.int32, numpy.int64})
_OF_NUMPY = frozenset({torch.uint8, torch.int16, torch.int32, torch.int64, torch.float16, torch.float32, torch.float64})


def gather(dataset: Any, indices: Any, seat: Seat) -> list[torch.Tensor] | None:
    """Return the batch that default_collate would make of some rows, or None if they must be read one by one.

    That is also the result for a row that doesn't exist, so that the error is the Dataset's own.
    """
    rows = _as_rows(indices)
    while rows is not None and _is_stock(dataset, Subset, "__getitems__"):
        rows = _rows_in(dataset.indices, rows)
        dataset = dataset.dataset
    if rows is None or not _is_stock(dataset, TensorDataset, "__getitem__") or hasattr(dataset, "__getitems__"):
        return None
    if not all(map(_is_plain, dataset.tensors)):
        return None
    try:
        return [_select(tensor, rows, seat) for tensor in dataset.tensors]
    except (IndexError, RuntimeError):
        return None


def _is_stock(dataset: Any, kind: type, method: str) -> bool:
    """Report whether a Dataset has exactly this class, and PyTorch's own method."""
    if type(dataset) is not kind or method in vars(dataset):
        return False
    return originals.is_original(getattr(kind, method), kind.__module__, kind.__name__, method)


def _is_plain(tensor: Any) -> bool:
    """Report whether stacking rows of a tensor gives no more than their values, in the usual layout."""
    if type(tensor) is not torch.Tensor or not is_dense(tensor):
        return False
    return tensor.dim() < 4 or tensor.is_contiguous()  # a stack of images may keep their order of channels


def _as_rows(indices: Any) -> Any:
    """Return an array of int64, or None unless there are indices and each selects one row."""
    if type(indices) is torch.Tensor and is_dense(indices) and indices.dtype in (torch.int32, torch.int64):
        indices = indices.numpy()
    if type(indices) is numpy.ndarray:
        is_integers = indices.ndim == 1 and indices.dtype.type in _INTEGERS
    else:
        is_integers = type(indices) in (list, tuple, range) and _INTEGERS.issuperset(map(type, indices))
    try:
        return numpy.array(indices, numpy.int64) if is_integers and len(indices) else None
    except OverflowError:
        return None


def _rows_in(subset: Any, rows: Any) -> Any:
    """Return the rows for which some rows of a Subset stand, as _as_rows does."""
    try:
        if type(subset) in (numpy.ndarray, torch.Tensor):
            return _as_rows(subset[rows])
        if type(subset) in (list, tuple, range):
            return _as_rows([subset[row] for row in rows.tolist()])
    except IndexError:
        pass
    return None


def _select(tensor: torch.Tensor, rows: Any, seat: Seat) -> torch.Tensor:
    if seat.workers and len(tensor) and tensor[0].nbytes * len(rows) >= LARGE:
        return torch.index_select(tensor, 0, torch.from_numpy(rows), out=seat.stacker.empty(len(rows), tensor[0]))
    if tensor.is_contiguous() and tensor.dtype in _OF_NUMPY:  # torch would wake its threads, which is slow on busy cores
        return torch.from_numpy(tensor.numpy().take(rows, 0))
    return tensor.index_select(0, torch.from_numpy(rows))
