"""Read the batches of a map-style Dataset, each with its seed."""

from __future__ import annotations

import os
import sys
from numbers import Integral
from time import perf_counter
from typing import Any, NamedTuple

import numpy
import torch
from torch.utils.data import ConcatDataset, Subset, TensorDataset, default_collate
from torch.utils.data._utils import collate, fetch

from .._batches.collate import torch_collator
from .._workers.errors import Failure
from .._workers.generators import Generators
from .._workers.seat import NO_ROW, Seat
from .._workers.seeds import keeping_seeds, sample_seed, seed_from
from . import augmenters
from .gathering import gather
from .work import Result, Work, stacking


class Rows(NamedTuple):
    """The task of making one batch."""

    number: int  # in the pass
    indices: Any  # as the sampler has yielded them
    checksum: int  # of the indices
    key: str  # of the seeds

    def describe(self) -> str:
        """Name the batch, for an error."""
        return f"batch {self.number}"


class SampleReader:
    """Does tasks of the type Rows. docs/reference/stored-formats.md has the seeds, on which resumed runs rely."""

    def __init__(self, work: Work, seat: Seat, generators: Generators | None) -> None:
        self._work, self._seat, self._generators = work, seat, generators
        is_default = work.batched and _is_default(work.collate_fn)
        self._collate = torch_collator(stacking(seat) if seat.workers else _stack) if is_default else work.collate_fn
        self._fetcher: Any = fetch._MapDatasetFetcher(work.dataset, work.batched, self._collate, work.drop_last)
        by_row = work.batched and _reads_by_row(work.dataset)
        self._seeds_samples = by_row and _has_image_folder(work.dataset)
        self._by_row = self._seeds_samples or (by_row and seat.workers > 0)
        self._stages = self._by_row and seat.workers > 0 and is_default
        self._gathers = is_default and os.environ.get("SHARDFEED_NATIVE") != "0"
        self._may_draw = not (work.collate_fn is default_collate and _is_tensor_dataset(work.dataset))

    def __call__(self, task: Rows) -> Result:
        if self._seat.workers or not self._may_draw:
            return self._answer(task)
        with keeping_seeds():  # which are the loop's
            return self._answer(task)

    def _answer(self, task: Rows) -> Result:
        began, seat, generators = perf_counter(), self._seat, self._generators
        try:
            if generators is not None:
                generators.begin_batch()
            if self._may_draw and not self._seeds_samples:
                self._seed(task.key, "batch", task.checksum)
            batch = self._read(task)
        except Exception as error:
            return Result(failure=Failure(error, task.describe() if seat.current[0] == NO_ROW else f"row {seat.current[0]}"))
        finally:
            augmenters.release()
            seat.current[0] = NO_ROW
            seat.stacker.staged.clear()
        if generators is None:
            return Result(batch, None, perf_counter() - began)
        generators.look()
        return Result(batch, None, perf_counter() - began, generators.unseeded)

    def _read(self, task: Rows) -> Any:
        if self._gathers and not self._may_draw and (batch := gather(self._work.dataset, task.indices, self._seat)) is not None:
            return batch
        return self._read_by_row(task) if self._by_row else self._fetcher.fetch(task.indices)

    def _read_by_row(self, task: Rows) -> Any:
        dataset, current, stacker = self._work.dataset, self._seat.current, self._seat.stacker
        together = getattr(dataset, "__getitems__", None)  # of a Subset, where PyTorch passes over __getitem__
        rows, samples, staging = list(task.indices), [], self._stages
        for place, row in enumerate(rows):
            if current[1]:
                raise SystemExit
            current[0] = row if type(row) is int and 0 <= row < 2**63 else NO_ROW
            if self._seeds_samples:
                self._seed(task.key, place, int(row) if isinstance(row, (Integral, torch.Tensor)) else -1)
            sample = together([row])[0] if together else dataset[row]
            if staging:
                sample = stacker.stage(sample, place, len(rows))
                staging = bool(stacker.staged)
            samples.append(sample)
        current[0] = NO_ROW
        if self._seeds_samples:
            self._seed(task.key, "batch", task.checksum)
        return self._collate(samples)

    def _seed(self, key: str, place: int | str, number: int) -> None:
        seed_from(f"{key} {place} {number}".encode(), 2**63 - 1)  # programs put torch.initial_seed() into tensors
        if augmenters.is_imported():
            augmenters.seed(sample_seed())


def _stack(values: Any, collate_fn_map: Any = None) -> Any:
    return numpy.stack(values) if isinstance(values[0], numpy.ndarray) else collate.collate_tensor_fn(values)


def _reads_by_row(dataset: Any) -> bool:
    """Report whether PyTorch would read the rows of a batch one by one."""
    if getattr(type(dataset), "__getitems__", None) is getattr(Subset, "__getitems__", ()):
        return _reads_by_row(dataset.dataset)
    return not getattr(dataset, "__getitems__", None)


def _has_image_folder(dataset: Any) -> bool:
    if isinstance(dataset, Subset):
        return _has_image_folder(dataset.dataset)
    if isinstance(dataset, ConcatDataset):
        return any(map(_has_image_folder, dataset.datasets))
    return isinstance(dataset, getattr(sys.modules.get("torchvision.datasets"), "ImageFolder", ()))


def _is_tensor_dataset(dataset: Any) -> bool:
    return _is_tensor_dataset(dataset.dataset) if type(dataset) is Subset else type(dataset) is TensorDataset


def _is_default(collate_fn: Any) -> bool:
    """Report whether a collator is default_collate, and the program has changed nothing that torch_collator passes over."""
    if torch.empty(()).device.type != "cpu":
        return False
    functions = (collate.default_collate_fn_map[kind] for kind in (torch.Tensor, numpy.ndarray, int))
    return collate_fn is default_collate and all(getattr(each, "__module__", None) in (collate.__name__, stacking.__module__) for each in functions)
