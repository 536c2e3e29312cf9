"""Name rows in messages. For a Subset or ConcatDataset, also name the rows of the underlying Datasets."""

from collections import defaultdict

from ..._base.hints import Index, UserDataset
from ..._base.indices import format_rows, index_list
from ..._data.wrappers import is_concatenation, torch_class, unwrap_index
from .context import NO_ROW, Task


def describe_row(index: Index, dataset: UserDataset) -> str:
    """Describe a row for an error message, as in "row 7" or, for a Subset, "row 7 (row 37 of Videos)"."""
    return format_rows([index]) + _underlying_rows([index], dataset)


def describe_task(task: Task, dataset: UserDataset) -> str:
    """Describe a task for an error message. For a Subset or ConcatDataset, include the underlying datasets' rows."""
    return task.describe() + _underlying_rows(_task_indices(task), dataset)


def current_index(row: int, offset: int, task: Task | None) -> Index:
    """Return the dataset index that a worker is loading, or None if it is unknown.

    row and offset come from the worker's status array. An index that cannot be stored there, such as a string, is
    looked up by its offset in the task's batch.
    """
    if row != NO_ROW:
        return row
    indices = _task_indices(task)
    return indices[offset] if 0 <= offset < len(indices) else None


def _task_indices(task: Task | None) -> list[Index]:
    """Return the sampler indices in `task`, or an empty list if it has none, as with an IterableDataset."""
    return index_list(getattr(task, "indices", []))


def _underlying_rows(indices: list[Index], dataset: UserDataset) -> str:
    """Describe the rows that `indices` map to inside a Subset or ConcatDataset. Return "" for other datasets."""
    if not indices or not _is_standard_wrapper(dataset):
        return ""
    rows_by_name = defaultdict(list)
    try:
        for index in indices:
            name, row = _locate(index, dataset)
            rows_by_name[name].append(row)
    except Exception:  # an invalid index may be the very error that is being reported
        return ""
    return " (" + "; ".join(f"{format_rows(rows)} of {name}" for name, rows in rows_by_name.items()) + ")"


def _locate(index: Index, dataset: UserDataset) -> tuple[str, Index]:
    """Return the name of the innermost Dataset that contains a row, and the row's index in that Dataset."""
    parts = []  # the row's part in each ConcatDataset
    while _is_standard_wrapper(dataset) and (location := unwrap_index(dataset, index)) is not None:
        inner, index = location
        if is_concatenation(dataset):
            number = list(map(id, dataset.datasets)).index(id(inner))
            parts.append(f"datasets[{number}]")
        dataset = inner
    name = type(dataset).__name__
    return f"{name} in {'.'.join(parts)}" if parts else name, index


def _is_standard_wrapper(dataset: UserDataset) -> bool:
    """Report whether `dataset` is a Subset or ConcatDataset that does not override __getitem__."""
    # An overriding method could read any row, so its index mapping is unknown.
    wrappers = filter(None, map(torch_class, ("Subset", "ConcatDataset")))
    return any(getattr(type(dataset), "__getitem__", None) is vars(each)["__getitem__"] for each in wrappers)
