"""Find the values in a transform's result that it has passed on unchanged, so that write can copy them from the source.

A row of files or of Arrow data is a SourceRow, which knows its number. The transform gets a plain dict. In its result,
each unchanged value is then replaced by a Copy, which names a column and a row. Go takes that value from the source, with
its type. It never gets Python's version, which may have lost something, such as the nanoseconds of a time.

A value that can't change, such as a number or a text, is recognized by its identity, even under another key. But Python shares
small integers and booleans, so a new one may be taken for the source's. Under its own key, that only keeps the key's type, which
holds it. Under a new key, it counts only if the same row had it in a key that is gone, and whose type joins with that of any
Python integer. A mistake would give a column wrong class names, so the number of a class is passed in as a Code, and is no Copy.

A list, a dict, an array or an image may be changed in place. So its snapshot is taken before the call (snapshots.py), and a
value of the result is a Copy if it has the same snapshot. Any doubt makes it a new value, which Python encodes.

If the rows of a batched call all have the same keys, and so have its results, the same is done by column. That makes no object for
each unchanged value, and gives MarkedColumns in place of a list of rows.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, time, timedelta
from itertools import compress
from operator import not_
from typing import Any, NamedTuple

from .._base.hints import Sample
from .._batches.stored import Code, ConvertedCode
from .._feed import originals
from .._workers.copying import copy_row
from .passing import is_integer_scalar
from .snapshots import Snapshots, can_change

_Row = dict[Any, Sample]
_Watched = tuple[
    str, Sequence[int], Sequence[Sample], Sequence[Hashable]
]  # a key, some rows, their values and the snapshots of these

_SCALARS = frozenset({int, float, bool, str, bytes, type(None)})
_TIMES = frozenset({datetime, time, timedelta})  # which may lack the nanoseconds of the source
_SHARED = range(-5, 257)  # the integers of which Python has only one


class SourceRow(dict[Any, Sample]):
    """A row whose values Go can copy. No code of the user's gets one."""

    __slots__ = ("number",)
    number: int  # among the rows that Go holds, or in the Arrow data


def source_row(values: Mapping[Any, Sample], number: int) -> SourceRow:
    row = SourceRow(values)
    row.number = number
    return row


class Copy:
    """Stands for a value of the source."""

    __slots__ = ("column", "row", "value")

    def __init__(self, column: str, row: int, value: Sample) -> None:
        self.column = column
        self.row = row
        self.value = value  # as the transform has got it


class MarkedValues(NamedTuple):
    """The values of a key in the result of a call."""

    rows: list[int | None]  # the row of the source whose value of this key each is, or None
    values: Sequence[Sample]  # used if the entry in rows is None; in the same form as in a marked row


@dataclass
class MarkedColumns:
    """The rows that a batched call has made, by key. It has at least one."""

    columns: dict[Any, MarkedValues]
    count: int

    def __len__(self) -> int:
        return self.count

    def as_rows(self) -> list[Sample]:
        """Return the same as a list of marked rows."""
        marked = [
            [value if row is None else Copy(name, row, value) for row, value in zip(*each)]
            for name, each in self.columns.items()
        ]
        return [dict(zip(self.columns, values)) for values in zip(*marked)]


def columns_of(rows: Sequence[Any], kind: type) -> Iterable[tuple[Any, Sequence[Sample]]] | None:
    """Return the values of each key, or None unless there are several rows of this kind, with the same keys in one order."""
    if len(rows) < 2 or set(map(type, rows)) != {kind} or len(set(map(tuple, rows))) != 1 or not rows[0]:
        return None
    return zip(rows[0], zip(*map(dict.values, rows)))


@dataclass
class Tracking:
    """What write knows about the rows of its source."""

    classes: Mapping[str, str] = field(default_factory=dict)  # the types of the columns that have class names
    small: Collection[str] = ()  # the columns of booleans, and of integers that int64 holds
    only: Collection[str] | None = None  # the columns that Go has, if it lacks some
    changes_images: bool = False  # whether rows may have other images than the source stores, or arrays in their place

    def call(self, function: Callable[[Sample], Sample], touched: Collection[str] | None, row: Sample) -> Sample:
        """Call a transform for a row, and return a copy of its result. touched has the keys that it can change, if it can't all."""
        given = _Given(self, touched)
        return given.marked(function(given.add(row)), row)

    def call_batched(
        self, function: Callable[[list[Sample]], list[Sample]], rows: list[Sample]
    ) -> list[Sample] | MarkedColumns:
        """Call a transform for a list of rows, and return copies of its results."""
        given = _Given(self, None)
        results = function(given.add_all(rows))
        return given.marked_by_column(results) or list(map(given.marked, results, given.origins(results)))

    def all_copied(self, row: SourceRow) -> _Row:
        """Return the result of no transform."""
        if self.only is None and not self.changes_images:
            return {name: Copy(name, row.number, value) for name, value in row.items()}
        result: _Row = self.call(dict, (), row)
        return result


class _Given:
    """The values that one call has got. It keeps them alive, so that their ids stay theirs."""

    def __init__(self, tracking: Tracking, touched: Collection[str] | None) -> None:
        self._tracking = tracking
        self._touched = touched
        self._rows: list[SourceRow] = []
        self._unchanged: dict[Any, dict[int, int]] = defaultdict(dict)  # the rows of values, by key and then by id
        self._watched: list[_Watched] = []
        self._snapshots: Snapshots | None = None
        self._is_checked = False  # whether the call is over, and _unchanged has the watched values that are
        self._sizes: set[tuple[type, int]] | None = None
        self._by_snapshot: dict[Hashable, list[Copy]] | None = None

    def add(self, row: Sample) -> Sample:
        """Note the values of a row, and return the row for the transform."""
        if type(row) is not SourceRow:
            originals.prepare(row)
            return row
        self._rows.append(row)
        for name, value in row.items():
            if not self._is_tracked(name):
                continue
            if type(value) in _SCALARS or not can_change(type(value)) or self._is_safe(name):
                self._unchanged[name][id(value)] = row.number
            else:
                self._watched.append((name, (row.number,), (value,), (self._snapshotter().of(value),)))
        return self._with_codes(dict(row))

    def add_all(self, rows: list[Sample]) -> list[Sample]:
        """Do what add does for each row."""
        columns = columns_of(rows, SourceRow)
        if columns is None:
            return list(map(self.add, rows))
        self._rows += rows
        numbers = [row.number for row in rows]
        for name, values in columns:
            if not self._is_tracked(name):
                continue
            by_id: Iterable[tuple[int, int]] = zip(map(id, values), numbers)
            if changing := set(filter(can_change, set(map(type, values)))):
                are_watched = list(map(changing.__contains__, map(type, values)))
                watched = list(compress(values, are_watched))
                self._watched.append(
                    (name, list(compress(numbers, are_watched)), watched, self._snapshotter().of_each(watched))
                )
                by_id = compress(by_id, map(not_, are_watched))
            self._unchanged[name].update(by_id)
        plain = list(map(dict, rows))
        return list(map(self._with_codes, plain)) if self._tracking.classes else plain

    def _is_tracked(self, name: str) -> bool:
        only = self._tracking.only
        return (only is None or name in only) and not self._has_codes(name)

    def _has_codes(self, name: str) -> bool:
        return name in self._tracking.classes and (self._touched is None or name in self._touched)

    def _with_codes(self, row: _Row) -> _Row:
        for name, stored in self._tracking.classes.items():
            if type(row.get(name)) is int and self._has_codes(name):
                row[name] = Code.of(row[name], stored, name)
        return row

    def _is_safe(self, name: str) -> bool:
        return self._touched is not None and name not in self._touched and not self._tracking.changes_images

    def _snapshotter(self) -> Snapshots:
        if self._snapshots is None:
            self._snapshots = Snapshots(not self._tracking.changes_images)
        return self._snapshots

    def origins(self, results: Sequence[Sample]) -> Sequence[_Row | None]:
        """Return for each result of a batched call the row that it may be made of, or None."""
        return self._rows if len(self._rows) == len(results) else [None] * len(results)

    def marked(self, result: Sample, origin: _Row | None) -> Sample:
        """Return a copy of a row, or of a list of rows, with a Copy in place of each unchanged value."""
        if not self._rows:
            return copy_row(result)
        self._check()
        kind = type(result)
        if kind is dict:
            marked = {}
            for name, value in result.items():
                row = self._unchanged[name].get(id(value))
                marked[name] = self._other(name, value, result, origin) if row is None else Copy(name, row, value)
            return marked
        if kind is list:
            return [self.marked(row, origin) for row in result]
        if kind is tuple:
            return tuple([self._other(None, value, (), origin) for value in result])
        return self.marked(dict(result), origin) if isinstance(result, Mapping) else copy_row(result)

    def marked_by_column(self, results: list[Sample]) -> MarkedColumns | None:
        """Return what marked does for each result, or None if they don't form columns."""
        columns = columns_of(results, dict)
        if columns is None or len(self._rows) < 2:  # call_together joins the results of single rows
            return None
        self._check()
        marked = {}
        for name, values in columns:
            rows = list(map(self._unchanged[name].get, map(id, values)))
            if None in rows and set(map(type, values)) != {str}:
                each = zip(rows, values, self.origins(results))
                values = [
                    self._other(name, value, results[0], origin) if row is None else value
                    for row, value, origin in each
                ]
            marked[name] = MarkedValues(rows, values)
        return MarkedColumns(marked, len(results))

    def _check(self) -> None:
        """Find the watched values that the call hasn't changed."""
        if self._is_checked:
            return
        self._is_checked = True
        for name, rows, values, before in self._watched:
            unchanged = self._unchanged[name]
            for row, value, then, now in zip(rows, values, before, self._snapshotter().of_each(values)):
                if then is not None and then == now:
                    unchanged[id(value)] = row

    def _other(self, name: object, value: Sample, names: Collection[object], origin: _Row | None) -> Sample:
        """Return a Copy for a value that has another key or is another object, or else a copy of the value. names has the keys of its row."""
        kind = type(value)
        if kind is str or kind is Code or value is None:
            return value
        if kind is not bool and name in self._tracking.classes and len(self._rows) == 1:
            code = self._as_code(str(name), value)
            if code is not None:
                return code
        if (
            kind in _TIMES
            and len(self._rows) == 1
            and self._unchanged.get(name)
            and repr(value) == repr(self._rows[0][name])
        ):
            return Copy(str(name), self._rows[0].number, value)  # as after deepcopy
        if kind is bool or (kind is int and value in _SHARED):
            return self._renamed(name, value, names, origin) or value
        for column, rows in self._unchanged.items():
            if id(value) in rows and not (kind in (bytes, tuple) and len(value) < 2):  # Python shares those too
                return Copy(column, rows[id(value)], value)
        return (self._equal(name, value) if self._watched and can_change(kind) else None) or copy_row(value)

    def _renamed(self, name: object, value: int, names: Collection[object], origin: Any) -> Copy | None:
        """Return a Copy for a shared value under a new key, if a key that is gone had it."""
        if name in self._rows[0] or (origin is None and type(value) is not bool):
            return None
        gone = [column for column in self._rows[0] if column in self._tracking.small and column not in names]
        if len(gone) > 1 and name in names and len(names) == len(self._rows[0]):  # prefer the key in the same place
            gone.insert(0, list(self._rows[0])[list(names).index(name)])
        for column in gone:
            row = self._unchanged[column].get(id(value))
            if (
                row is not None
                and column in self._tracking.small
                and column not in names
                and (origin is None or origin.get(column) is value)
            ):
                return Copy(column, row, value)
        return None

    def _as_code(self, name: str, value: Sample) -> Code | None:
        """Return a Code if the only row's class is the same, as after int(label) or torch.tensor(label)."""
        before = self._rows[0].get(name)
        if type(value) is int and value == before:
            return Code.of(value, self._tracking.classes[name], name)
        if is_integer_scalar(value) and int(value) == before:
            return ConvertedCode.around(value, name)
        return None

    def _equal(self, name: object, value: Sample) -> Copy | None:
        """Return a Copy for a value that is equal to one of the source, as it was before the call."""
        if self._sizes is None:
            self._sizes = {_size(value) for _, _, values, _ in self._watched for value in values}
        if _size(value) not in self._sizes or (snapshot := self._snapshotter().of(value)) is None:
            return None
        if self._by_snapshot is None:
            self._by_snapshot = {}
            for column, rows, values, snapshots in self._watched:
                for row, given, before in zip(rows, values, snapshots):
                    self._by_snapshot.setdefault(before, []).append(Copy(column, row, given))
        equal = self._by_snapshot.get(snapshot, ())
        may_be_renamed = (
            name not in self._rows[0] and _size(value)[0] is object
        )  # a new list or dict may be equal by chance
        return next((copy for copy in equal if copy.column == name or may_be_renamed), None)


def _size(value: Sample) -> tuple[type, int]:
    """Return what is quick to compare of two values that may be equal."""
    return (type(value), len(value)) if type(value) in (list, dict) else (object, 0)
