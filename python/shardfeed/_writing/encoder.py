"""Encode the results of a transform as blocks, for Go's package writing."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Any

import numpy

from .._transforms.copies import MarkedColumns, SourceRow, Tracking, columns_of
from .block import Block, encode
from .images import LOSSLESS, ImageFormat, ImageNotes
from .pieces import Column, Piece, column_of, of_array
from .program import BLOCK
from .values import BAD_VALUE, RowError, named, numbers

if TYPE_CHECKING:
    from .arrow import ArrowSource

Put = Callable[[bytes], int]  # gives a block to the process that holds its source, and returns its number there

_ARRAY_BYTES = 4 << 20  # the size that of_arrays aims at for a block


class Encoder:
    """Turns a list of rows into a Block. It is the collate function of write's Loader, so it runs in the workers.

    names has the column names for rows that are tuples. drops says that a row that is None is left out.
    """

    _keeps = "source"  # asks Go to hold the rows, and to give each image its file: see Go's rows.Keep

    def __init__(self, names: Sequence[str] | None, drops: bool) -> None:
        self._names, self._drops = names, drops
        self.image_format: ImageFormat = LOSSLESS
        self.tracking = Tracking()
        self.mixed: Collection[str] = ()  # the keys in which the source has values of any type
        self.arrow: ArrowSource | None = None  # the source, if Python has it as Arrow data

    def __call__(self, rows: list[Any], put: Put | None = None, continued: Sequence[int] = ()) -> Block | RowError:
        """Return the rows as a Block, or a RowError for a row that can't be stored.

        A transform may make several rows from one source row. continued lists each row that is followed by another from
        the same source row: if the first source row gave three rows, it begins with 0 and 1.
        """
        given = rows
        dropped = [k for k, row in enumerate(rows) if row is None] if self._drops else []
        if dropped:
            rows = [row for row in rows if row is not None]
        if SourceRow in map(type, rows):  # there is no transform
            rows = [self.tracking.all_copied(row) if type(row) is SourceRow else row for row in rows]
        try:
            by_key, are_tuples = _by_key(rows, self._names)
            notes = ImageNotes(set(map(str, by_key)), set())
            columns = [self._column(key, values, notes) for key, values in by_key.items()]
        except RowError as error:
            kept = [k for k, row in enumerate(given) if row is not None or not self._drops]
            return RowError(kept[error.row], error.problem)
        header = {"rows": len(rows), "dropped": dropped, "continued": continued, "tuples": are_tuples}
        return self._block(header, columns, notes, put)

    def of_calls(self, results: list[MarkedColumns | None], put: Put | None) -> Block | None:
        """Encode the results of a batched transform column by column, without making rows of them.

        Return None if the results have different keys, or a value is bad. The caller then encodes them row by row.
        """
        calls = [result for result in results if result is not None]
        if self._names or len({tuple(call.columns) for call in calls}) != 1:
            return None
        notes = ImageNotes(set(map(str, calls[0].columns)), set())
        columns = []
        for key in calls[0].columns:
            rows = list(chain.from_iterable(call.columns[key].rows for call in calls))
            values = list(chain.from_iterable(call.columns[key].values for call in calls))
            try:
                columns.append(self._column(key, values, notes, rows))
            except RowError:
                return None
        dropped: list[int] = []
        continued: list[int] = []
        count = 0
        for result in results:
            if result is None:
                dropped.append(count + len(dropped))
            else:
                continued += range(count, count + result.count - 1)
                count += result.count
        return self._block(
            {"rows": count, "dropped": dropped, "continued": continued, "tuples": False}, columns, notes, put
        )

    def _block(self, header: dict[str, Any], columns: list[Column], notes: ImageNotes, put: Put | None) -> Block:
        """Encode columns as a Block. With put, the bytes go to Go now, and the Block has only their number there."""
        source = b"" if self.arrow is None else self._source_of(columns)
        used = header["rows"] + len(header["dropped"]) - len(header["continued"])
        block = encode(header, columns, source)._replace(used=used, images=notes)
        return block if put is None else block._replace(data=None, held=put(block.data))

    def _column(
        self, key: object, values: Sequence[Any], notes: ImageNotes, copied: Sequence[int | None] = ()
    ) -> Column:
        name = str(key)
        return column_of(name, values, partial(self.image_format.file_of, name, notes=notes), key in self.mixed, copied)

    def _source_of(self, columns: list[Column]) -> bytes:
        """Return a message with the Arrow rows that the columns copy from, and rebase their references onto it.

        If they refer to rows 640 to 703 of the source, only those are sent, and the references become 0 to 63.
        """
        assert self.arrow is not None
        copies = [
            (column, number, piece) for column in columns for number, piece in enumerate(column.pieces) if piece.rows
        ]
        if not copies:
            return b""
        first = min(min(piece.rows or ()) for _, _, piece in copies)
        last = max(max(piece.rows or ()) for _, _, piece in copies)
        for column, number, _ in copies:
            assert column.cells is not None
            column.cells[column.cells[:, 0] == number, 1] -= first
        names = list({str(piece.description["source"]): None for _, _, piece in copies})
        return self.arrow.message(range(first, last + 1), names)

    def of_arrays(self, data: Mapping[Any, Any], span: range, before: int) -> Iterator[Block]:
        """Yield a range of rows from a dict of arrays or lists, as blocks.

        before is added to the row numbers in error messages.
        """
        step = BLOCK
        in_arrow = () if self.arrow is None else self.arrow.names
        if all(hasattr(values, "dtype") or key in in_arrow for key, values in data.items()):
            size = sum(
                8 if key in in_arrow else values.dtype.itemsize * int(numpy.prod(values.shape[1:]))
                for key, values in data.items()
            )
            step = max(1, min(1 << 16 if self.arrow is None else self.arrow.step, _ARRAY_BYTES // max(size, 1)))
        for first in span[::step]:
            rows = range(first, min(first + step, span.stop))
            notes = ImageNotes(set(map(str, data)), set())
            try:
                columns = [self._of_slice(key, values, rows, key in in_arrow, notes) for key, values in data.items()]
            except RowError as error:
                raise ValueError(f"Cannot write row {before + first + error.row}: {error.problem}") from None
            yield encode(
                {"rows": len(rows)}, columns, b"" if self.arrow is None else self.arrow.message(rows, list(in_arrow))
            )._replace(images=notes)

    def _of_slice(self, key: object, values: Any, rows: range, is_arrow: bool, notes: ImageNotes) -> Column:
        if is_arrow:
            return Column(str(key), [Piece({"source": key})])
        part = values[rows.start : rows.stop]
        if hasattr(part, "dtype") and 0 not in part.shape:
            # This fails for arrays of objects or text. Those are encoded value by value below, with errors that name
            # the column.
            with suppress(*BAD_VALUE):
                return Column(str(key), [of_array(numbers(part), array=True)])
        return self._column(key, list(part), notes)


def _by_key(rows: list[Any], names: Sequence[str] | None) -> tuple[Mapping[Any, Sequence[Any]], bool]:
    """Return the values of each key, and whether the rows are tuples. A dict that lacks a key has None there."""
    kinds = set(map(type, rows))
    if kinds == {tuple} and len(set(map(len, rows))) == 1 and rows[0]:  # the loop below is slower
        return named(0, tuple(zip(*rows)), names), True
    if not names and (columns := columns_of(rows, dict)) is not None:
        return dict(columns), False
    are_tuples = not all(issubclass(kind, Mapping) for kind in kinds)
    dicts: list[Mapping[Any, Any]] = []
    for number, row in enumerate(rows):
        values = named(number, row, names)
        if not values:
            raise RowError(number, "The row has no columns. To drop a row, return None from the transform.")
        if are_tuples and dicts and values.keys() != dicts[0].keys():
            raise RowError(
                number,
                f"The row has columns {list(values)}, but earlier rows have {list(dicts[0])}. All rows must have "
                "the same columns.",
            )
        dicts.append(values)
    keys = {key: None for values in dicts for key in values}
    return {key: [values.get(key) for values in dicts] for key in keys}, are_tuples
