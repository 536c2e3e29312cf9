"""Look inside PyTorch's Subset and ConcatDataset, without importing torch."""

import bisect
import sys
from collections.abc import Iterator, Sequence
from typing import Any

from .._base.hints import Index, UserDataset


def is_subset(data: object) -> bool:
    """Report whether data is a torch Subset that has a `dataset` attribute (subclasses may omit it)."""
    return isinstance(data, torch_class("Subset")) and hasattr(data, "dataset")


def is_concatenation(data: object) -> bool:
    """Report whether data is a ConcatDataset that has a `datasets` attribute (subclasses may omit it)."""
    return isinstance(data, torch_class("ConcatDataset")) and hasattr(data, "datasets")


def inner_datasets(data: UserDataset) -> Sequence[UserDataset]:
    """Return the datasets that a Subset or ConcatDataset directly wraps, or [] for any other dataset."""
    if is_subset(data):
        return [data.dataset]
    return list(data.datasets) if is_concatenation(data) else []


def nested_datasets(data: UserDataset) -> Iterator[UserDataset]:
    """Yield data and, recursively, every dataset that it wraps through Subset or ConcatDataset."""
    yield data
    for dataset in inner_datasets(data):
        yield from nested_datasets(dataset)


def leaf_datasets(data: UserDataset) -> Iterator[UserDataset]:
    """Yield the underlying datasets after unwrapping every Subset and ConcatDataset."""
    return (dataset for dataset in nested_datasets(data) if not inner_datasets(dataset))


def unwrap_index(data: UserDataset, index: Index) -> tuple[UserDataset, Index] | None:
    """Map an index into a Subset or ConcatDataset to (wrapped dataset, index in that dataset).

    Return None for any other type of dataset.
    """
    if is_subset(data):
        return data.dataset, data.indices[index]
    return resolve_concat_index(data, index) if is_concatenation(data) else None


def resolve_concat_index(concatenation: UserDataset, index: Index) -> tuple[UserDataset, Index]:
    """Map an index into a ConcatDataset to (child dataset, index in that child)."""
    ends = concatenation.cumulative_sizes
    if index < 0:
        index = index + len(concatenation)  # += would modify a tensor index in place
    if index < 0:
        raise IndexError(index)
    part = bisect.bisect_right(ends, index)
    index_in_part = index - ends[part - 1] if part > 0 else index
    return concatenation.datasets[part], index_in_part


def torch_class(name: str, module: str = "torch.utils.data") -> Any:
    """Look up a torch class for an isinstance check, without importing torch.

    If the module is not imported, return an empty tuple, which matches nothing.
    """
    return getattr(sys.modules.get(module), name, ())
