"""Find the rows that a map-style Dataset lacks because it indexes a weighted or mixed Dataset.

Only the reader process can draw new rows for each epoch. dataset[i] always returns a row of the same draw.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from .._base.stand_ins import is_instance
from .dataset import Dataset
from .wrappers import inner_datasets, is_subset

_MAX_DEPTH = 4  # levels of nested Datasets to visit
_PROBLEM = (
    "every epoch would omit the same rows, such as {row}, because indexing always returns the same draw of weighted or "
    "mix. To draw new rows in each epoch, call weighted or mix last, and pass the result directly to shardfeed.Loader. "
    "To keep this draw, call select(slice(None)) on the Dataset. For an evaluation, turn shuffling off"
)


def describe_fixed_draw(data: object) -> str:
    """Say why shuffled epochs of `data` would omit the same rows, and what to do. Return "" if they would not."""
    parts: list[tuple[Dataset, bool]] = []
    with suppress(Exception):  # a custom Dataset may have no length, or attributes that fail when they are inspected
        parts = list(_find_datasets(data, True, 0))
    for dataset, is_read_in_full in parts:
        if not is_read_in_full or not dataset._has_draw():
            continue
        # Another Dataset over the same files may supply the rows that the draw omits.
        others = (other for other, _ in parts if other is not dataset)
        if all(_paths(dataset).isdisjoint(_paths(other)) for other in others) and (row := dataset._omitted_row()):
            return _PROBLEM.format(row=row)
    return ""


def _find_datasets(data: Any, is_read_in_full: bool, depth: int) -> Iterator[tuple[Dataset, bool]]:
    """Yield each shardfeed.Dataset in `data`, and whether an epoch appears to read all its rows."""
    if is_instance(data, Dataset):
        yield data, is_read_in_full and type(data).__len__ is Dataset.__len__
    elif depth == _MAX_DEPTH:
        return
    elif members := inner_datasets(data):  # a Subset is an explicit selection
        for member in members:
            yield from _find_datasets(member, is_read_in_full and not is_subset(data), depth + 1)
    else:
        for value in list(getattr(data, "__dict__", {}).values()):
            if hasattr(type(value), "__getitem__"):
                # A wrapper with a different length may select rows, or use the Dataset for another purpose.
                for dataset, is_full in _find_datasets(value, is_read_in_full, depth + 1):
                    yield dataset, is_full and dataset._has_draw() and len(value) == len(data)


def _paths(dataset: Dataset) -> set[str]:
    return {leaf.path for leaf in dataset._files.leaves()} if "_files" in vars(dataset) else set()
