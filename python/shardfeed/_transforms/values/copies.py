"""Find the values that a transform has left unchanged, so that write() can copy them directly from the source.

Converting a value to Python can lose information, such as its exact type or a timestamp's nanoseconds. So we "mark"
each row that the transform returns: every unchanged value is replaced by a Copy, which names a source column and row.
The Go writer then takes the value from the source. Python encodes all other values.

For example, source row 3 is {"id": 9000, "text": "Hi"}, and the transform lowercases the text. The marked result is
{"id": Copy(column="id", row=3), "text": "hi"}.

How we recognize an unchanged value depends on its type:

  - Immutable values, such as numbers, are recognized by identity, even under a different key. Strings and None are
    recognized only under their original key.
  - Mutable values, such as lists, dicts, arrays and images, may be modified in place. We compare snapshots from before
    and after the call (snapshots.py). If in doubt, we treat the value as new.
  - Booleans and small integers are interned, so a new value can have the same identity as a source value. Under the
    original key that is harmless, since the column just keeps its type. Under a new key, we require evidence of a
    rename: the same row had the value under a key that was removed.
  - Class labels are never matched by identity, because a false match would attach the wrong class names. The transform
    receives each label as a Code, which is an int subclass that remembers its column.

Batched transforms have a fast path. If all input rows have the same keys, and so do all output rows, we work column by
column. The result is then a MarkedColumns, which needs no Copy object for each unchanged value.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, time, timedelta
from itertools import compress
from operator import not_
from typing import Any, NamedTuple

from ..._base.hints import Sample
from ..._batches.stored import Code, ConvertedCode
from ..._feed import originals
from ..._workers.outputs.copying import copy_row
from .passing import is_integer_scalar
from .snapshots import Snapshotter, is_mutable_type

_Row = dict[Any, Sample]
# The mutable values of one column: (column name, row numbers, values, snapshots from before the call).
_MutableColumn = tuple[str, Sequence[int], Sequence[Sample], Sequence[Hashable]]

_SCALARS = frozenset({int, float, bool, str, bytes, type(None)})
_TIMES = frozenset({datetime, time, timedelta})  # these types can't represent the source's nanoseconds
_INTERNED_INTS = range(-5, 257)  # the integers that CPython interns


class SourceRow(dict[Any, Sample]):
    """An input row that remembers its index, so that the Go writer can copy its values directly from the source.

    The user's code only ever sees a plain dict made from it.
    """

    __slots__ = ("number",)
    number: int  # the row's index among the source rows that Go has for this batch, or in the Arrow data


def source_row(values: Mapping[Any, Sample], number: int) -> SourceRow:
    row = SourceRow(values)
    row.number = number
    return row


class Copy:
    """A reference to a value that a transform left unchanged. The writer copies it from this source column and row."""

    __slots__ = ("column", "row", "value")

    def __init__(self, column: str, row: int, value: Sample) -> None:
        self.column = column
        self.row = row
        self.value = value  # the Python value that the transform received


class MarkedValues(NamedTuple):
    """One output column of a batched transform, in which each value is either new or copied from the source."""

    rows: list[int | None]  # for each output row, the source row to copy this column from, or None
    values: Sequence[Sample]  # the value to use where rows has None; it may be a Copy of a different column


@dataclass
class MarkedColumns:
    """The output of a batched transform, stored by column. There is at least one row."""

    columns: dict[Any, MarkedValues]
    count: int

    def __len__(self) -> int:
        return self.count

    def as_rows(self) -> list[Sample]:
        """Convert the columns to a list of row dicts, with a Copy placeholder for each unchanged value."""
        marked = []  # the values of each column
        for name, (source_rows, values) in self.columns.items():
            marked.append([value if row is None else Copy(name, row, value) for row, value in zip(source_rows, values)])
        return [dict(zip(self.columns, values)) for values in zip(*marked)]


def transpose_rows(rows: Sequence[Any], row_type: type) -> Iterable[tuple[Any, Sequence[Sample]]] | None:
    """Transpose dict rows into (key, values) pairs. For example, [{"a": 1}, {"a": 2}] yields ("a", (1, 2)).

    Return None unless there are at least two rows, all of exactly `row_type`, with the same keys in the same order.
    """
    if len(rows) < 2 or set(map(type, rows)) != {row_type}:
        return None
    key_orders = set(map(tuple, rows))
    if len(key_orders) != 1 or not rows[0]:
        return None
    return zip(rows[0], zip(*map(dict.values, rows)))


@dataclass
class CopyTracker:
    """Calls write()'s transform and detects the values that it leaves unchanged, which need no re-encoding."""

    classes: Mapping[str, str] = field(default_factory=dict)  # the stored type of each class label column
    # The columns from which an interned value may have been renamed: booleans, and integer types that fit in int64.
    int_and_bool_columns: Collection[str] = ()
    copyable_columns: Collection[str] | None = None  # the columns that Go can copy, or None for all
    changes_images: bool = False  # whether reading alters the stored images, or converts them to arrays

    def call(
        self, function: Callable[[Sample], Sample], affected_columns: Collection[str] | None, row: Sample
    ) -> Sample:
        """Return function(row), with each unchanged value replaced by a reference to its location in the source.

        `affected_columns` lists the columns that `function` may change, or is None if it may change any column.
        """
        inputs = _CallInputs(self, affected_columns)
        result = function(inputs.add(row))
        if inputs.mutable_columns:  # the row has mutable values
            inputs.compare_snapshots()
        return inputs.mark(result, row)

    def call_batched(
        self, function: Callable[[list[Sample]], list[Sample]], rows: list[Sample]
    ) -> list[Sample] | MarkedColumns:
        """Return function(rows), with each unchanged value replaced by a reference to its location in the source."""
        inputs = _CallInputs(self, affected_columns=None)
        results = function(inputs.add_all(rows))
        inputs.compare_snapshots()
        columns = inputs.mark_by_column(results)
        if columns is not None:
            return columns
        return list(map(inputs.mark, results, inputs.match_input_rows(results)))

    def mark_unchanged(self, row: SourceRow) -> _Row:
        """Return `row` with its values replaced by references to the source, wherever the writer can copy them.

        write() uses this when there is no transform.
        """
        if self.copyable_columns is None and not self.changes_images:
            return {name: Copy(name, row.number, value) for name, value in row.items()}
        # Some values cannot be copied. Apply the usual rules, with dict as a transform that changes nothing.
        result: _Row = self.call(dict, affected_columns=(), row=row)
        return result


class _CallInputs:
    """Records the inputs of one transform call, in order to recognize the values that are returned unchanged.

    Values are matched by id(), so this object keeps them alive.

    It is used in three steps:

      1. Before the call, add or add_all records immutable values in _unchanged, and mutable ones in `mutable_columns`.
      2. After the call, compare_snapshots adds the mutable values that were not modified to _unchanged.
      3. mark or mark_by_column looks up each output value in _unchanged.
    """

    def __init__(self, tracking: CopyTracker, affected_columns: Collection[str] | None) -> None:
        self._tracking = tracking
        self._affected_columns = affected_columns  # the keys that the transform may change, or None for all
        self._rows: list[SourceRow] = []  # the input rows
        self._unchanged: dict[Any, dict[int, int]] = defaultdict(dict)  # column name -> value id -> row number
        self.mutable_columns: list[_MutableColumn] = []
        self._snapshots: Snapshotter | None = None
        # Indexes of the mutable values, which _find_equal builds on first use.
        self._sizes: set[tuple[type, int]] | None = None  # their types and lengths
        self._by_snapshot: dict[Hashable, list[Copy]] | None = None  # by their snapshots from before the call

    def add(self, row: Sample) -> Sample:
        """Record the values in `row` before it is transformed, and return the row to pass to the transform."""
        if type(row) is not SourceRow:  # the row comes from Python code, so Go has nothing to copy from
            originals.prepare(row)  # links the row's images to their files
            return row
        self._rows.append(row)
        for name, value in row.items():
            if not self._is_tracked(name):
                continue
            is_immutable = type(value) in _SCALARS or not is_mutable_type(type(value))
            if is_immutable or self._can_skip_snapshot(name):
                self._unchanged[name][id(value)] = row.number
            else:
                snapshot = self._snapshotter().snapshot(value)
                self.mutable_columns.append((name, (row.number,), (value,), (snapshot,)))
        return self._tag_labels(dict(row))

    def add_all(self, rows: list[Sample]) -> list[Sample]:
        """Record the values in `rows` before they are transformed, and return the rows to pass to the transform.

        This is equivalent to calling add() for each row, but faster, because it works by column where possible.
        """
        columns = transpose_rows(rows, SourceRow)
        if columns is None:
            return list(map(self.add, rows))
        self._rows += rows
        numbers = [row.number for row in rows]
        for name, values in columns:
            if self._is_tracked(name):
                self._add_column(name, values, numbers)
        plain = list(map(dict, rows))
        return list(map(self._tag_labels, plain)) if self._tracking.classes else plain

    def _add_column(self, column: str, values: Sequence[Sample], row_numbers: list[int]) -> None:
        """Record one input column, so that its values can be recognized in the transform's output.

        Immutable values are recorded by id(). Mutable values are snapshotted, to detect in-place modifications.
        """
        ids_and_rows: Iterable[tuple[int, int]] = zip(map(id, values), row_numbers)
        mutable_types = set(filter(is_mutable_type, set(map(type, values))))
        if mutable_types:
            mutable_flags = list(map(mutable_types.__contains__, map(type, values)))  # one flag per value
            mutable_values = list(compress(values, mutable_flags))
            mutable_rows = list(compress(row_numbers, mutable_flags))
            self.mutable_columns.append(
                (column, mutable_rows, mutable_values, self._snapshotter().snapshot_all(mutable_values))
            )
            ids_and_rows = compress(ids_and_rows, map(not_, mutable_flags))
        self._unchanged[column].update(ids_and_rows)

    def _is_tracked(self, column: str) -> bool:
        """Report whether to search the transform's output for unchanged values from `column`.

        This excludes columns that the writer cannot copy, and class labels, which are tagged with their column instead.
        """
        copyable = self._tracking.copyable_columns
        return (copyable is None or column in copyable) and not self._is_transformed_label_column(column)

    def _is_transformed_label_column(self, column: str) -> bool:
        """Report whether `column` contains class labels that are passed to the transform."""
        return column in self._tracking.classes and (self._affected_columns is None or column in self._affected_columns)

    def _tag_labels(self, row: _Row) -> _Row:
        """Replace each class label in `row` with a Code, an int subclass that remembers its column. Return `row`."""
        for name, stored in self._tracking.classes.items():
            if type(row.get(name)) is int and self._is_transformed_label_column(name):
                row[name] = Code.of(row[name], stored, name)
        return row

    def _can_skip_snapshot(self, column: str) -> bool:
        """Report whether `column` is guaranteed to be unmodified by both the transform and image decoding."""
        is_untouched = self._affected_columns is not None and column not in self._affected_columns
        return is_untouched and not self._tracking.changes_images

    def _snapshotter(self) -> Snapshotter:
        if self._snapshots is None:
            # An array may be an image that reading has converted. Without a snapshot, it counts as new.
            self._snapshots = Snapshotter(include_arrays=not self._tracking.changes_images)
        return self._snapshots

    def compare_snapshots(self) -> None:
        """Record which mutable inputs the transform left unchanged, by comparing snapshots from before and after it."""
        for name, rows, values, old_snapshots in self.mutable_columns:
            unchanged = self._unchanged[name]
            for row, value, old, new in zip(rows, values, old_snapshots, self._snapshotter().snapshot_all(values)):
                if old is not None and old == new:  # None means that no snapshot could be taken
                    unchanged[id(value)] = row

    def match_input_rows(self, results: Sequence[Sample]) -> Sequence[_Row | None]:
        """Return the input row for each row in `results`, assuming that the transform preserved their order.

        If the transform changed the number of rows, return a list of None.
        """
        return self._rows if len(self._rows) == len(results) else [None] * len(results)

    def mark(self, result: Sample, input_row: _Row | None) -> Sample:
        """Return a copy of the transform's `result`, with each unchanged value replaced by a reference to the source.

        `result` is a row or a list of rows. `input_row` is the row that produced it, or None if unknown.
        """
        if not self._rows:  # no input row came from the source, so there is nothing to mark
            return copy_row(result)
        kind = type(result)
        if kind is dict:
            marked = {}
            for name, value in result.items():
                row_number = self._unchanged[name].get(id(value))
                if row_number is None:
                    marked[name] = self._mark_unmatched(name, value, result, input_row)
                else:
                    marked[name] = Copy(name, row_number, value)
            return marked
        if kind is list:
            return [self.mark(row, input_row) for row in result]
        if kind is tuple:  # a row without keys
            return tuple([self._mark_unmatched(None, value, (), input_row) for value in result])
        return self.mark(dict(result), input_row) if isinstance(result, Mapping) else copy_row(result)

    def mark_by_column(self, results: list[Sample]) -> MarkedColumns | None:
        """Convert a batched transform's output rows to columns, and mark the values that are unchanged from the input.

        Return None unless there are several input and output rows, and the output rows are dicts with identical keys.
        """
        columns = transpose_rows(results, dict)
        if columns is None:
            return None
        # A call with one input row may be the retry of a failed batch. The caller joins such results as lists of rows.
        if len(self._rows) < 2:
            return None
        marked = {}
        for name, values in columns:
            row_numbers = list(map(self._unchanged[name].get, map(id, values)))
            has_unmatched = None in row_numbers
            # Examine the unmatched values one by one. For a column of strings, that would change nothing.
            if has_unmatched and set(map(type, values)) != {str}:
                output_keys = results[0].keys()  # the same in every row
                values = [
                    self._mark_unmatched(name, value, output_keys, input_row) if row_number is None else value
                    for row_number, value, input_row in zip(row_numbers, values, self.match_input_rows(results))
                ]
            marked[name] = MarkedValues(row_numbers, values)
        return MarkedColumns(marked, len(results))

    def _mark_unmatched(
        self, name: object, value: Sample, output_keys: Collection[object], input_row: _Row | None
    ) -> Sample:
        """Return what to write for `value`, an output value that is not an unchanged object from input column `name`.

        If the transform only renamed or duplicated an input value, return a reference to that value in the source.
        Otherwise return `value`, cloned if it is mutable. `output_keys` are the output row's keys, and `input_row` is
        the corresponding input row, or None if unknown.
        """
        kind = type(value)
        if kind is str or kind is Code or value is None:  # Python encodes these, and they need no clone
            return value
        if len(self._rows) == 1:  # with a single input row, we can compare by value
            # A label loses its Code in int(label) or torch.tensor(label). Restore the Code if the number is the same.
            is_label = kind is not bool and name in self._tracking.classes
            if is_label and (code := self._restore_label(str(name), value)) is not None:
                return code
            if kind in _TIMES and self._equals_input_time(name, value):
                return Copy(str(name), self._rows[0].number, value)
        is_interned = kind is bool or (kind is int and value in _INTERNED_INTS)
        if is_interned:  # its identity alone proves nothing, so it stays a plain value unless its key was renamed
            return self._find_renamed(name, value, output_keys, input_row) or value
        # Look for the same object in any source column, and then for an equal object.
        for column, row_by_id in self._unchanged.items():
            if id(value) in row_by_id and not _may_be_interned(value):  # unrelated rows may share an interned value
                return Copy(column, row_by_id[id(value)], value)
        if self.mutable_columns and is_mutable_type(kind):
            return self._find_equal(name, value) or copy_row(value)
        return copy_row(value)  # the usual case: the value is new

    def _equals_input_time(self, name: object, value: Sample) -> bool:
        """Report whether `value`, a datetime, time or timedelta, equals the input value in column `name`.

        This recognizes values that the transform has deep-copied. There must be exactly one input row.
        """
        if not self._unchanged.get(name):
            return False
        return repr(value) == repr(self._rows[0][name])

    def _find_renamed(self, name: object, value: int, output_keys: Collection[object], input_row: Any) -> Copy | None:
        """Return a reference to the source of `value` if the transform renamed its column to `name`, or else None.

        `value` is a bool or small int. Python interns those, so identity alone proves nothing: `name` must also be a
        new key, and the old key must be missing from `output_keys`. `input_row` is the row that produced the output, or
        None if unknown.
        """
        input_keys = self._rows[0]  # used only for its keys, since input_row may be None
        if name in input_keys:  # the key is not new
            return None
        # If the input row is unknown, a boolean may still be copied from any row, but an integer counts as new.
        if input_row is None and type(value) is not bool:
            return None
        removed = [
            column
            for column in input_keys
            if column in self._tracking.int_and_bool_columns and column not in output_keys
        ]
        # Try the key at the same position first. If {"a": 1, "b": 1} became {"x": 1, "y": 1}, "y" came from "b".
        is_ambiguous = len(removed) > 1
        if is_ambiguous and name in output_keys and len(output_keys) == len(input_keys):
            position = list(output_keys).index(name)
            old_key = list(input_keys)[position]
            if old_key in removed:
                removed.insert(0, old_key)
        for column in removed:
            # Any source row with this value in the column will do for the Copy. It need not be input_row.
            row_number = self._unchanged[column].get(id(value))
            if row_number is None:
                continue
            if input_row is None or input_row.get(column) is value:  # input_row is the evidence of the rename
                return Copy(column, row_number, value)
        return None

    def _restore_label(self, name: str, value: Sample) -> Code | None:
        """Return `value` tagged as a class label if it equals the input label in column `name`, or else None.

        Conversions such as int(label) and torch.tensor(label) lose the tag. There must be exactly one input row.
        """
        before = self._rows[0].get(name)
        if type(value) is int and value == before:
            return Code.of(value, self._tracking.classes[name], name)
        if is_integer_scalar(value) and int(value) == before:
            return ConvertedCode.around(value, name)
        return None

    def _find_equal(self, name: object, value: Sample) -> Copy | None:
        """Return a reference to a mutable input value that was equal to `value` before the transform ran, or None.

        This recognizes lists, dicts and arrays that the transform has copied. `name` is the output column.
        """
        if self._sizes is None:
            self._sizes = {_type_and_length(given) for _, _, values, _ in self.mutable_columns for given in values}
        if _type_and_length(value) not in self._sizes:
            return None
        snapshot = self._snapshotter().snapshot(value)
        if snapshot is None:
            return None
        if self._by_snapshot is None:
            self._by_snapshot = _index_by_snapshot(self.mutable_columns)
        equal = self._by_snapshot.get(snapshot, ())
        # A value under a new key may come from any column, unless it is a list or dict: those may be equal by chance.
        may_be_renamed = name not in self._rows[0] and type(value) not in (list, dict)
        return next((copy for copy in equal if copy.column == name or may_be_renamed), None)


def _index_by_snapshot(mutable_columns: list[_MutableColumn]) -> dict[Hashable, list[Copy]]:
    """Build an index that maps each snapshot (a value's original contents) to the input values that match it."""
    index: dict[Hashable, list[Copy]] = {}
    for column, rows, values, snapshots in mutable_columns:
        for row, value, snapshot in zip(rows, values, snapshots):
            index.setdefault(snapshot, []).append(Copy(column, row, value))
    return index


def _may_be_interned(value: Sample) -> bool:
    """Report whether `value` is a bytes object or tuple so short that CPython may reuse one instance for it."""
    return type(value) in (bytes, tuple) and len(value) < 2


def _type_and_length(value: Sample) -> tuple[type, int]:
    """Return the type and length of a list or dict, as a cheap pre-check for equality. Other values get (object, 0)."""
    return (type(value), len(value)) if type(value) in (list, dict) else (object, 0)
