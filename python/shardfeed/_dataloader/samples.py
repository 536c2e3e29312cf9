"""Read the batches of a map-style Dataset, each with its seed."""

from __future__ import annotations

import os
from collections.abc import Callable
from numbers import Integral
from time import perf_counter
from typing import Any, NamedTuple

import numpy
import torch
from torch.utils.data import Subset, TensorDataset, default_collate
from torch.utils.data._utils import collate, fetch

from .._batches.collate import torch_collator
from .._data.bad_rows import ALL
from .._data.holdout import Holdout, replaces_rows
from .._deferred import Recorder
from .._loading.allowed import known_rows
from .._loading.ranks import local_ranks, ranks_on_my_cores
from .._native import Report, Runner, Settings, Tally, stock
from .._threads import owns_generators
from .._workers.errors import Failure
from .._workers.generators import Generators
from .._workers.seat import NO_ROW, Seat
from .._workers.seeds import keeping_sample_seed, keeping_seeds, sample_seed, seed_from, set_sample_seed, torch_seed
from . import augmenters
from .differences import FirstBatchFinder
from .gathering import gather
from .photos import PhotoReader, Photos, has_image_folder, is_small
from .small import SmallReader
from .work import Result, Work, stacking

_TORCH_MASK = 2**63 - 1  # programs put torch.initial_seed() into tensors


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
        self._runner = Runner(work.native, seat.memory, seat.workers)
        self._recorder = Recorder(self._runner)
        self._collate = self._recorder.collator(torch_collator(stacking(seat) if seat.workers else _stack) if is_default else work.collate_fn)
        self._fetcher: Any = fetch._MapDatasetFetcher(work.dataset, work.batched, self._collate, work.drop_last)
        by_row = work.batched and _reads_by_row(work.dataset)
        self._seeds_samples = by_row and has_image_folder(work.dataset)
        self._by_row = self._seeds_samples or (by_row and seat.workers > 0)
        self._stages = self._by_row and seat.workers > 0 and is_default
        self._may_draw = may_draw(work)
        self._stacks = is_default and _has_only_stock_collators()
        self._gathers = self._stacks and not self._may_draw and not work.native.obstacle
        # Go can't go on from the state of PyTorch's seeds for each photo. The recorder serves such an ImageFolder.
        has_images = (has_image_folder(work.dataset) and not work.torch_seeds) or is_small(work.dataset)
        self._photos = PhotoReader(work.dataset, self._runner) if has_images else None
        self._holdout = Holdout(work.dataset, work.sampled)
        self._last_number: int | None = None  # of a task
        self._last_pass = ""
        self._finder: FirstBatchFinder | None = None

    def close(self) -> None:
        """End the Go process, if there is one."""
        self._runner.close()

    def __call__(self, task: Rows) -> Result:
        if self._gathers:
            began = perf_counter()
            batch = gather(self._work.dataset, task.indices, self._seat)
            if batch is not None:
                return Result(batch, None, perf_counter() - began, "", None, Report(len(task.indices)))
        if self._seat.workers or not self._may_draw:
            return self._answer(task)
        with keeping_sample_seed() if self._work.torch_seeds else keeping_seeds():  # which are the loop's
            return self._answer(task)

    def _answer(self, task: Rows) -> Result:
        began, seat, generators = perf_counter(), self._seat, self._generators
        self._note_pass(task)
        finder = self._finder = self._finder_for(task)
        try:
            if generators is not None:
                generators.begin_batch()
            if self._may_draw and not self._seeds_samples:
                self._seed(_text_of_batch(task))
            with self._recorder.batch(self._size_of(task)), self._holdout:
                batch = self._read(task)
            first = None if finder is None else finder.end_batch(task.checksum, _text_of_batch(task), batch)
        except Exception as error:
            where = task.describe() if seat.current[0] == NO_ROW else f"row {seat.current[0]}"
            return Result(failure=Failure(error, where), native=self._recorder.report())
        finally:
            augmenters.release()
            seat.current[0] = NO_ROW
            seat.stacker.staged.clear()
        if generators is not None:
            generators.look()
        return Result(batch, None, perf_counter() - began, "" if generators is None else generators.unseeded, None, self._recorder.report(), first)

    def _finder_for(self, task: Rows) -> FirstBatchFinder | None:
        """Return the finder for a task. Only a new reader's generators are as PyTorch would have them."""
        last, self._last_number = self._last_number, task.number
        if not (self._work.compares and self._may_draw and owns_generators()):
            return None
        if last is None:
            return FirstBatchFinder() if task.number == 0 else None
        is_looking = self._finder is not None and not self._finder.is_done and task.number > last
        return self._finder if is_looking else None

    def _note_pass(self, task: Rows) -> None:
        """At the first task of each pass, have patches looked for again."""
        name = task.key.rpartition(" ")[0]
        if name != self._last_pass or self._last_number is None or task.number <= self._last_number:
            self._runner.begin_pass()
            if self._photos is not None:
                self._photos.begin_pass()
        self._last_pass = name

    def _size_of(self, task: Rows) -> int:
        """Return the number of samples, for the statistics. A batch sampler may yield anything."""
        return len(task.indices) if self._work.batched and type(task.indices) in (list, tuple, range) else 1

    def _read(self, task: Rows) -> Any:
        if self._photos is not None:
            if self._photos.small is not None:
                if (batch := self._read_small(task, self._photos.small)) is not None:
                    return batch[0]
            elif not self._work.batched:
                photos = self._read_photos([task.indices], lambda _: torch_seed(_text_of_batch(task), _TORCH_MASK))
                return self._collate(photos.sample(0)) if photos.made.has(0) else self._fetcher.fetch(task.indices)
        return self._read_by_row(task) if self._by_row else self._fetcher.fetch(task.indices)

    def _read_small(self, task: Rows, reader: SmallReader) -> tuple[Any] | None:
        """Return the batch in a tuple, or None if it must be read as usual."""
        batched = self._work.batched
        rows = task.indices if batched else [task.indices]

        def item(place: int) -> Any:
            return self._item(rows[place]) if batched else self._work.dataset[rows[place]]

        samples = reader.read(rows, self._stacks, lambda place: self._begin_sample(task, place, rows[place]), item)
        if samples is None:
            return None
        self._end_samples(task)
        if samples.stacked is not None:
            return ([samples.stacked, self._collate(tuple(samples.values))],)
        return (self._collate(samples.values if batched else samples.values[0]),)

    def _read_photos(self, rows: list[Any], seed_of: Callable[[int], int]) -> Photos:
        assert self._photos is not None
        photos = self._photos.read(rows, seed_of)
        if self._finder is not None and rows and photos.made.has(0) and photos.made.drawn(0):
            self._finder.add_torch()
        return photos

    def _read_by_row(self, task: Rows) -> Any:
        rows = list(task.indices)
        photos = None
        if self._photos is not None and self._seeds_samples:
            photos = self._read_photos(rows, lambda place: torch_seed(_text_of_sample(task, place, rows[place]), _TORCH_MASK))
            if self._stacks and photos.made.is_stacked:
                return self._complete(task, rows, photos)
        stacker, samples, staging = self._seat.stacker, [], self._stages
        for place, row in enumerate(rows):
            self._begin_sample(task, place, row)
            sample = photos.sample(place) if photos is not None and photos.made.has(place) else self._item(row)
            if staging:
                sample = stacker.stage(sample, place, len(rows))
                staging = bool(stacker.staged)
            samples.append(sample)
        self._end_samples(task)
        return self._collate(samples)

    def _complete(self, task: Rows, rows: list[Any], photos: Photos) -> Any:
        """Return the default collator's batch around the images that Go has stacked. Python makes those that Go has left out."""
        made, targets = photos.made, []
        misfits = {}  # whole samples, by their places

        def begin(place: int) -> None:
            self._begin_sample(task, place, rows[place])

        for place, row in enumerate(rows):
            if made.has(place):
                targets.append(photos.target(place, begin))
                continue
            begin(place)
            sample = self._item(row)
            fits = type(sample) is tuple and len(sample) == 2 and made.put(place, sample[0])
            targets.append(sample[1] if fits else None)
            if not fits:
                misfits[place] = sample
        self._end_samples(task)
        if misfits:  # the collator converts them, or raises its error
            return self._collate([misfits.get(place, sample) for place, sample in enumerate(zip(made.stacked, targets))])
        return [made.stacked, self._collate(tuple(targets))]

    def _item(self, row: Any) -> Any:
        dataset = self._work.dataset
        together = getattr(dataset, "__getitems__", None)  # of a Subset, where PyTorch passes over __getitem__
        return together([row])[0] if together else dataset[row]

    def _begin_sample(self, task: Rows, place: int, row: Any) -> None:
        current = self._seat.current
        if current[1]:
            raise SystemExit
        current[0] = row if type(row) is int and 0 <= row < 2**63 else NO_ROW
        if self._seeds_samples:
            self._seed(_text_of_sample(task, place, row))

    def _end_samples(self, task: Rows) -> None:
        self._seat.current[0] = NO_ROW
        if self._seeds_samples:
            self._seed(_text_of_batch(task))

    def _seed(self, text: bytes) -> None:
        if self._work.torch_seeds:
            set_sample_seed(text)
            return
        if self._finder is not None:
            self._finder.look()
        seed_from(text, _TORCH_MASK)
        if augmenters.is_imported():
            augmenters.seed(sample_seed())
        if self._finder is not None:
            self._finder.seeded()


def may_draw(work: Work) -> bool:
    """Report whether any code of the user's runs for a batch."""
    return not (work.collate_fn is default_collate and _is_tensor_dataset(work.dataset))


def sampled_rows(loader: Any) -> bytes:
    """Return the value for Work.sampled."""
    if not replaces_rows(loader.dataset):
        return ALL
    return known_rows(loader._index_sampler, len(loader.dataset)) or ALL


def native_settings(loader: Any, tally: Tally) -> Settings:
    """Return the settings for the readers."""
    if _is_tensor_dataset(loader.dataset):
        return tally.settings(1, 1)
    local = local_ranks()
    settings = tally.settings(local, ranks_on_my_cores(local) if hasattr(os, "sched_getaffinity") else local)
    has_images = bool(settings.verdicts) or has_image_folder(loader.dataset) or is_small(loader.dataset)
    if not settings.obstacle and loader.num_workers and has_images:
        stock.changed()  # it reads the libraries' code once, and the forks of each pass inherit that
    return settings


def _text_of_batch(task: Rows) -> bytes:
    return f"{task.key} batch {task.checksum}".encode()


def _text_of_sample(task: Rows, place: int, row: Any) -> bytes:
    number = row if type(row) is int else int(row) if isinstance(row, (Integral, torch.Tensor)) else -1
    return f"{task.key} {place} {number}".encode()


def _stack(values: Any, collate_fn_map: Any = None) -> Any:
    return numpy.stack(values) if isinstance(values[0], numpy.ndarray) else collate.collate_tensor_fn(values)


def _reads_by_row(dataset: Any) -> bool:
    """Report whether PyTorch would read the rows of a batch one by one."""
    if getattr(type(dataset), "__getitems__", None) is getattr(Subset, "__getitems__", ()):
        return _reads_by_row(dataset.dataset)
    return not getattr(dataset, "__getitems__", None)


def _is_tensor_dataset(dataset: Any) -> bool:
    return _is_tensor_dataset(dataset.dataset) if type(dataset) is Subset else type(dataset) is TensorDataset


def _is_default(collate_fn: Any) -> bool:
    """Report whether a collator is default_collate, and the program has changed nothing that torch_collator passes over."""
    if torch.empty(()).device.type != "cpu":
        return False
    functions = (collate.default_collate_fn_map[kind] for kind in (torch.Tensor, numpy.ndarray, int))
    return collate_fn is default_collate and all(getattr(each, "__module__", None) in (collate.__name__, stacking.__module__) for each in functions)


def _has_only_stock_collators() -> bool:
    """Report whether default_collate has no function of the program's, which might take a tuple or a tv_tensors.Image."""
    modules = {getattr(each, "__module__", None) for each in collate.default_collate_fn_map.values()}
    return modules <= {collate.__name__, stacking.__module__}
