"""Find the methods marked with @read_ahead in a loader's Dataset, and predict the index that each is called with."""

from collections.abc import Iterator

from ..._base.hints import Index, UserDataset
from ..._data.wrappers import inner_datasets, unwrap_index
from .decorator import Mark, find_marked_methods


class MarkedDatasets:
    """The Datasets with marked methods: the loader's own, and those within its Subsets and ConcatDatasets."""

    def __init__(self, dataset: UserDataset) -> None:
        self._outermost = dataset
        self._marks: dict[int, list[Mark]] = {}  # by the id of a Dataset
        self._found: list[UserDataset] = []  # holds the Datasets, so that their ids stay unique
        self._collect_methods(dataset, {})

    def __bool__(self) -> bool:
        return bool(self._marks)

    def has_method(self, dataset: UserDataset, mark: Mark) -> bool:
        """Report whether the @read_ahead method described by `mark` was found on `dataset`."""
        return mark in self._marks.get(id(dataset), ())

    def predict_calls(self, row: Index) -> Iterator[tuple[UserDataset, Mark, Index]]:
        """Yield the Dataset, method and index of each call that reading a row is expected to make.

        The row is followed inward through the wrappers. For example, row 1 of Subset(images, [5, 8]) is images[8].
        """
        location: tuple[UserDataset, Index] | None = self._outermost, row
        while location is not None:
            dataset, index = location
            for mark in self._marks.get(id(dataset), ()):
                yield dataset, mark, index
            try:
                location = unwrap_index(dataset, index)  # None if the Dataset is not a wrapper
            except Exception:  # the row is invalid, and __getitem__ will raise the program's own error
                return

    def _collect_methods(self, dataset: UserDataset, marks_by_class: dict[type, dict[str, Mark]]) -> None:
        """Record the @read_ahead methods of `dataset` and the datasets it wraps. marks_by_class caches the lookups."""
        kind = type(dataset)
        if kind not in marks_by_class:
            marks_by_class[kind] = find_marked_methods(kind)
        # An instance can override a method too, as in self.read = functools.cache(self.read).
        marks = [mark for name, mark in marks_by_class[kind].items() if name not in getattr(dataset, "__dict__", ())]
        if marks:
            self._marks[id(dataset)] = list(dict.fromkeys(marks))  # a method may have two names
            self._found.append(dataset)
        for inner in inner_datasets(dataset):
            self._collect_methods(inner, marks_by_class)
