"""Files as a map-style Dataset."""

from __future__ import annotations

import random
import warnings
import weakref
from collections.abc import Iterable, Mapping
from contextlib import closing, suppress
from typing import Any

import numpy

from . import _images, _rows
from ._calls import Ended
from ._feed import Feed
from ._layout import Layout
from ._reading import Files, fill_of
from ._steps import row_numbers


class Dataset:
    """The rows of a file, a directory, a pattern or a URL, as dicts of Python values.

    It takes the options of Loader that say how to read, such as columns, fill and image_size.
    A Loader reads it as fast as its path. It can be pickled, and works in torch's DataLoader.
    """

    def __init__(self, path: Any, **options: Any) -> None:
        self._describe(Files(path, options), None)
        self._open()

    @classmethod
    def _of(cls, files: Files, table: dict[str, Any]) -> Dataset:
        """Return a Dataset for files that a Loader has opened. It starts no process until it needs one."""
        dataset = cls.__new__(cls)
        dataset._describe(files, table)
        return dataset

    def _describe(self, files: Files, table: Any) -> None:
        self._files, self._table = files, table
        self._feed: Feed | None = None
        self._skipped: set[int] = set()

    def __len__(self) -> int:
        return int(self._table["rows"])

    @property
    def columns(self) -> list[str]:
        """The keys of a row."""
        return list(self._table["names"] or self._open().table["names"])

    @property
    def classes(self) -> list[str] | None:
        """The names of the classes in the column "label", or else in the first column that has some."""
        classes = self.categories
        first = next((column["name"] for column in self._table["stored"] if column["name"] in classes), "")
        return classes.get("label") or classes.get(first)

    @property
    def categories(self) -> dict[str, list[str]]:
        """The names for the codes in each column of categories or classes, also of those in a matrix."""
        return {column: list(names or ()) for column, names in self._table["classes"].items()}

    def __getitem__(self, index: int) -> dict[str, Any]:
        return self._read([index])[0]

    def __getitems__(self, indices: Iterable[int]) -> list[Any]:
        return self._read(indices) if is_plain(self) else [self[index] for index in indices]

    def column(self, name: str) -> Any:
        """Return all values of a column: numbers of one shape without nulls as a numpy array, others as a list."""
        if name not in self.columns:
            raise KeyError(f"there is no column {name!r}: there are {self.columns}")
        stored = [c for c in self._table["stored"] if _within(c["name"], name)]
        files = _only(self._files, name, stored)
        if [(c["name"], _is_number(c), _is_list(c)) for c in stored] == [(name, True, False)] and "images" not in files.options:
            with suppress(ValueError, OSError):  # it has nulls
                return _array(files, name)
        rows, numbers = Dataset._of(files, self._table), range(self._table["rows"])
        return [row[name] for at in numbers[::1024] for row in rows._read(numbers[at : at + 1024])]

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "_feed": None}

    def _open(self) -> Feed:
        """Return the process. Forks share it."""
        feed = self._feed
        if feed is None:
            feed = Feed({**self._files.request(), "AsRows": True, "OwnSampler": True}, self._files.folder)
            weakref.finalize(self, feed.close)
            if self._table and feed.table["rows"] != self._table["rows"]:
                raise OSError(f"the data had {self._table['rows']} rows, and now it has {feed.table['rows']}: make the Dataset again")
            self._feed, self._table = feed, feed.table
        return feed

    def _read(self, indices: Iterable[int]) -> list[dict[str, Any]]:
        numbers = row_numbers(indices, self._table["rows"])
        rows = self._fetch(numbers)
        return [self._good(rows, k, number) for k, number in enumerate(numbers)]

    def _fetch(self, numbers: list[int]) -> Any:
        options = self._files.options
        # There is no epoch here, so random crops and flips follow the generator that loaders seed.
        epoch = random.getrandbits(31) if _images.is_random(options) else 0
        try:
            return _rows.decode(self._open().calls().rows(epoch, 0, numbers))
        except Ended:
            self._feed = None
        return _rows.decode(self._open().calls().rows(epoch, 0, numbers))

    def _good(self, rows: Any, k: int, number: int) -> Any:
        """Return rows[k], or the next good row as far as skip_bad allows."""
        while True:
            try:
                return rows[k]
            except OSError as error:
                if number not in self._skipped:
                    if len(self._skipped) >= min(self._files.options.get("skip_bad", 0), len(self) - 1):
                        raise
                    self._skipped.add(number)
                    warnings.warn(f"skipping row {number}: {error}", stacklevel=1)
            number = (number + 1) % len(self)
            rows, k = self._fetch([number]), 0


def is_plain(data: Any) -> bool:
    """Report whether data is a Dataset whose rows no subclass changes."""
    kind = type(data)
    return isinstance(data, Dataset) and kind.__getitem__ is Dataset.__getitem__ and kind.__len__ is Dataset.__len__


def _within(column: str, name: str) -> bool:
    return column == name or column.startswith(name + ".")


def _is_number(column: dict[str, Any]) -> bool:
    return column["kind"] in ("number", "bool")


def _is_list(column: dict[str, Any]) -> bool:
    return _is_number(column) and -1 in column.get("shape", ())


def _only(files: Files, name: str, stored: list[dict[str, Any]]) -> Files:
    """Return the files with one column, and without the options that are for others."""
    if name in files.options.get("matrices", {}):  # it may be made of all other columns
        return files
    images = files.options.get("images")
    if isinstance(images, Mapping):
        if any(_within(column, name) for column in images):  # a mask needs its photo
            return files
        files = files.changed(images=None)
    fill = files.options.get("fill")
    if isinstance(fill, Mapping):  # a Series may name any columns
        fill = {column: value for column, value in fill_of(fill).items() if column == "*" or _within(column, name)}
    files = files.changed(columns=[name], matrices=None, pad=None, fill=fill)
    if not any(_is_list(column) or column["kind"] in ("value", "json") for column in stored):
        files = files.changed(max_length=None)
    if not any(column["kind"] in ("image", "value") for column in stored):
        files = files.changed(images=None, image_size=None, image_crop=None, image_flip=None)
    return files


def _array(files: Files, name: str) -> Any:
    """Read a column of numbers of one shape."""
    with closing(Feed({**files.request(), "Order": "sequential", "BatchSize": 4096}, files.folder)) as feed:
        layout, stream = Layout(feed.table["columns"], numpy.array, False), feed.start(0, 0, 1)
        return numpy.concatenate([layout.batch(*feed.take(stream))[name] for _ in range(feed.table["batches"])])
