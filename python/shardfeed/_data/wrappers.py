"""Look inside PyTorch's Subset and ConcatDataset, without importing torch."""

from __future__ import annotations

import bisect
import sys
from collections.abc import Iterator, Sequence

from .._base.hints import Index, UserDataset


def is_subset(data: object) -> bool:
    """Report whether data is a Subset. A subclass that lacks the attribute dataset doesn't count."""
    return isinstance(data, torch_class("Subset")) and hasattr(data, "dataset")


def is_concatenation(data: object) -> bool:
    """Report whether data is a ConcatDataset. A subclass that lacks the attribute datasets doesn't count."""
    return isinstance(data, torch_class("ConcatDataset")) and hasattr(data, "datasets")


def inner_datasets(data: UserDataset) -> Sequence[UserDataset]:
    """Return the Datasets directly within a Subset or ConcatDataset. Any other Dataset has none."""
    if is_subset(data):
        return [data.dataset]
    return list(data.datasets) if is_concatenation(data) else []


def nested_datasets(data: UserDataset) -> Iterator[UserDataset]:
    """Yield the data itself, and all Datasets within its Subsets and ConcatDatasets."""
    yield data
    for dataset in inner_datasets(data):
        yield from nested_datasets(dataset)


def parts_of(data: UserDataset) -> Iterator[UserDataset]:
    """Yield the Datasets within any Subsets and ConcatDatasets, or else the data itself."""
    return (dataset for dataset in nested_datasets(data) if not inner_datasets(dataset))


def inner_row(data: UserDataset, index: Index) -> tuple[UserDataset, Index] | None:
    """Return the Dataset and index that a Subset or ConcatDataset reads for an index, or None for any other Dataset."""
    if is_subset(data):
        return data.dataset, data.indices[index]
    return row_of_concatenation(data, index) if is_concatenation(data) else None


def row_of_concatenation(concatenation: UserDataset, index: Index) -> tuple[UserDataset, Index]:
    """Return the part of a ConcatDataset that has a row, and the row's index in that part."""
    ends = concatenation.cumulative_sizes
    if index < 0:
        index = index + len(concatenation)  # += would change an index that is a tensor
    if index < 0:
        raise IndexError(index)
    part = bisect.bisect_right(ends, index)
    index_in_part = index - ends[part - 1] if part > 0 else index
    return concatenation.datasets[part], index_in_part


def torch_class(name: str, module: str = "torch.utils.data") -> type | tuple[()]:
    """Return a class of torch for isinstance, or (), which matches nothing, if its module is not imported."""
    return getattr(sys.modules.get(module), name, ())
