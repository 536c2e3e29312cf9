"""Identify the data of a map-style Dataset without reading any rows, so that a resume notices other data.

Rows cannot identify it, because augmentation changes them, and neither can tensors, because training loops update
labels. These parts of a Dataset, and of the Datasets nested in it, can:

  - the indices of a Subset,
  - the fingerprint of a shardfeed.Dataset's files, and its selection of rows,
  - a list of paths. Only the base names count, so the files may be moved or copied.

Saved states contain these checksums, so they must not change.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import PurePath
from typing import Any, NamedTuple
from zlib import crc32

import numpy
import torch
from torch.utils.data import Subset

from ..._base.hints import UserDataset
from ..._base.stand_ins import is_instance, plain_type
from ..._data.dataset import Dataset
from ..._running.samplers import instance_dict
from .fingerprint import dataset_length, full_fingerprint
from .record import DataPart

_MAX_DEPTH = 6  # levels of nested Datasets to visit
_MAX_MEMBERS = 16  # the Datasets to visit in a list, such as that of a ConcatDataset
_MAX_PARTS = 64  # limits the size of a state
_MAX_EAGER_INDICES = 1 << 22  # limits the cost for a program that never saves a state
_PATH = re.compile(r"[^\n]*(\.[A-Za-z]\w{0,7}(\?\S*)?|/[^\s/]+)")  # ends in an extension, or has a directory
_SELECTION = re.compile(r"a selection of [^;]*\(([0-9a-f]{16})\)")  # its hash, in a shardfeed.Dataset's order


class Change(NamedTuple):
    """A difference between the saved data and the current data, which has the same length."""

    message: str  # the cause and the fix
    may_be_new_data: bool  # whether the change would be harmless at the start of an epoch


class _Found(NamedTuple):
    """An object that identifies data: a Subset, a shardfeed.Dataset or a list of paths."""

    where: str  # the expression that reaches it, such as "dataset.datasets[1].paths"
    value: Any
    is_in_subset: bool
    has_all_rows: bool = True  # False for a list without one entry per row, which may be unrelated to the data


def describe(dataset: UserDataset) -> dict[str, DataPart]:
    """Return the parts that identify the data of `dataset`, keyed by their location in it."""
    return {found.where: _describe(found) for found in _find_parts(dataset)}


class DataHistory:
    """Notices whether the program changes its Dataset during the run, for example to train on a new Subset."""

    def __init__(self, varies: bool = False) -> None:
        self.varies = varies
        self._earlier: dict[str, DataPart] | None = None

    def begin_iteration(self, dataset: UserDataset) -> None:
        """Remember the Subsets of the first iteration. The other parts take longer, and must wait for a save."""
        if self._earlier is None:
            subsets = (found for found in _find_parts(dataset) if isinstance(found.value, Subset))
            self._earlier = {found.where: _describe(found) for found in subsets if _is_small(found.value)}

    def describe(self, dataset: UserDataset) -> dict[str, DataPart]:
        """Return describe(dataset), and compare it with the previous result."""
        parts = describe(dataset)
        self.varies |= any(parts.get(where) != part for where, part in (self._earlier or {}).items())
        self._earlier = parts
        return parts


def find_changes(saved: Mapping[str, DataPart], dataset: UserDataset, samples_all_rows: bool) -> Iterator[Change]:
    """Yield a Change for each part of `dataset` that has its saved length, but other contents.

    `samples_all_rows` means that the sampler is known to hold out no rows.
    """
    for found in _find_parts(dataset):
        old = saved.get(found.where)
        if old is not None and _may_be_data(found) and old.length == dataset_length(found.value):
            yield from _compare(old, found, is_read_in_full=samples_all_rows and old.length == dataset_length(dataset))


def check_meanings(saved: Mapping[str, DataPart], dataset: UserDataset) -> None:
    """Raise ValueError if a column of a shardfeed.Dataset in `dataset` has changed its meaning, whatever its length."""
    for found in _find_parts(dataset):
        old = saved.get(found.where)
        if old is not None and old.files and isinstance(found.value, Dataset):
            found.value._check_meanings(old.files)


def _may_be_data(found: _Found) -> bool:
    """Report whether a part has an entry for each row, or lists files of one type, such as shards or videos."""
    if found.has_all_rows:
        return True
    first, last = (PurePath(_path_of(found.value[index])).suffix for index in (0, -1))
    return first == last != ""


def find_correction(dataset: UserDataset) -> str:
    """Say why a state without fingerprints means other rows or labels of a shardfeed.Dataset in `dataset`, if so."""
    datasets = (found.value for found in _find_parts(dataset) if isinstance(found.value, Dataset))
    return next(filter(None, (each._fingerprint_mismatch("") for each in datasets)), "")


def _compare(old: DataPart, found: _Found, is_read_in_full: bool) -> Iterator[Change]:
    changed = "The Dataset has changed since the state was saved:"
    new = _describe(found)
    is_dataset = isinstance(found.value, Dataset)
    has_selection = is_dataset and 0 not in (old.checksum, new.checksum)
    may_be_new_data = not found.is_in_subset and not has_selection  # otherwise the selection now has other rows
    difference = found.value._fingerprint_mismatch(old.files) if is_dataset and old.files else ""
    if difference:
        yield Change(f"{changed} {difference} (in {found.where}). Resume with the same files.", may_be_new_data)
    elif new.checksum == old.checksum or new.length != old.length:
        return
    elif is_dataset or isinstance(found.value, Subset):
        yield Change(
            f"{changed} {found.where} selects other rows, so held-out rows may be trained on. Use the same split as in "
            "the saved run, for example by passing a seeded generator to random_split. If the rows change on purpose, "
            "as with a new Subset for each epoch, do not load this state.",
            may_be_new_data,
        )
    elif new.unordered_checksum == old.unordered_checksum:
        yield Change(
            f"{changed} {found.where} has the same file names in a different order. Use the order of the saved run. "
            "Sort the results of os.listdir and glob, since their order differs between machines.",
            may_be_new_data and is_read_in_full,  # otherwise a different part of the list is now held out
        )
    elif found.has_all_rows:  # any other list may have nothing to do with the rows
        yield Change(f"{changed} {found.where} has different file names. Resume with the same files.", may_be_new_data)


def _selection_checksum(description: str) -> int:
    """Return a checksum of the selections in a shardfeed.Dataset's description, which is 0 if there are none."""
    return crc32("".join(_SELECTION.findall(description)).encode())


def _describe(found: _Found) -> DataPart:
    length = dataset_length(found.value)
    if isinstance(found.value, Dataset):
        return DataPart(length, _selection_checksum(found.value._table["order"]), files=found.value._fingerprint())
    if isinstance(found.value, Subset):
        return DataPart(length, full_fingerprint(found.value.indices))
    names = numpy.fromiter(map(_base_name_checksum, found.value), "<u4")
    if not names.all():  # some items are no paths, as in a Dataset that replaces each path with its cached image
        return DataPart(length=-1)
    return DataPart(length, crc32(names.tobytes()), int(names.sum(dtype=numpy.uint64)))


def _find_parts(dataset: UserDataset) -> list[_Found]:
    parts: list[_Found] = []
    visited: set[int] = set()

    def visit(value: Any, where: str, rows: int, is_in_subset: bool, depth: int) -> None:
        """Search `value`, which belongs to a Dataset with this many rows."""
        if id(value) in visited or depth > _MAX_DEPTH or len(parts) >= _MAX_PARTS:
            return
        if isinstance(value, Dataset):
            parts.append(_Found(where, value, is_in_subset))
        elif _is_dataset(value):
            visited.add(id(value))
            if isinstance(value, Subset) and "indices" in vars(value):
                is_in_subset = True
                parts.append(_Found(f"{where}.indices", value, is_in_subset))
            rows = dataset_length(value) if _may_have_paths(value) else 0
            for name, attribute in list(instance_dict(value).items()):
                with suppress(Exception):  # an attribute may be any object, such as a proxy that fails when inspected
                    visit(attribute, f"{where}.{name}", rows, is_in_subset, depth + 1)
        elif _is_path_list(value):
            visited.add(id(value))
            parts.append(_Found(where, value, is_in_subset, has_all_rows=depth == 0 or len(value) == rows))
        elif type(value) in (list, tuple) and value and _is_dataset(value[0]):
            for index in range(0, len(value), -(-len(value) // _MAX_MEMBERS)):
                visit(value[index], f"{where}[{index}]", 0, is_in_subset, depth)

    visit(dataset, "dataset", 0, False, 0)
    return parts


def _is_dataset(value: object) -> bool:
    """Report whether `value` looks like a map-style Dataset, which need not derive from PyTorch's class."""
    if is_instance(value, (list, tuple, dict, str, numpy.ndarray, torch.Tensor, torch.nn.Module)):
        return False
    return hasattr(type(value), "__getitem__")


def _is_small(subset: UserDataset) -> bool:
    return dataset_length(subset) <= _MAX_EAGER_INDICES


def _may_have_paths(dataset: object) -> bool:
    with suppress(Exception):
        return any(map(_is_path_list, list(instance_dict(dataset).values())))
    return False


def _is_path_list(value: Any) -> bool:
    is_array = type(value) is numpy.ndarray and value.ndim == 1
    if not is_array and plain_type(value) not in (list, tuple):  # indexing a subclass might load a row
        return False
    with suppress(IndexError):  # the list is empty
        return all(_path_of(value[index]) for index in (0, -1))
    return False


def _path_of(item: object) -> str:
    """Return the path in a list's item, or "". The item may also be a record, such as ImageFolder's (path, label)."""
    fields: Sequence[object] = [item]
    if isinstance(item, dict):
        fields = list(item.values())
    elif isinstance(item, (tuple, list)):
        fields = item[:4]
    for field in fields:
        if isinstance(field, PurePath) or (isinstance(field, str) and _PATH.fullmatch(field)):
            return str(field)
    return ""


def _base_name_checksum(item: object) -> int:
    path = item if isinstance(item, str) else _path_of(item)
    if "://" in path:
        path = path.partition("?")[0]  # a URL may be signed again
    return crc32(path.replace("\\", "/").rpartition("/")[2].encode("utf-8", "replace"))
