"""Encode a transform's results as blocks for the Go package `writing`."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Any

import numpy

from .._transforms.values.copies import MarkedColumns, SourceRow, CopyTracker, transpose_rows
from .block import Block, encode
from .images import LOSSLESS, ImageFormat, ImageNotes
from .pieces import Column, Piece, array_to_piece, encode_column
from .program import BLOCK_ROWS
from .values import CONVERSION_ERRORS, RowError, named, numbers

if TYPE_CHECKING:
    from .arrow import ArrowSource

BlockSender = Callable[[bytes], int]  # sends a block to the Go process that holds its source rows, and returns its ID

_ARRAY_BYTES = 4 << 20  # target block size for encode_arrays


class Encoder:
    """Encodes a list of rows as a Block. It runs in the workers, as the collate function for write().

    `names` provides the column names for tuple rows. If `drop_none` is set, rows that are None are dropped.
    """

    _keeps = "source"  # tells the Go process to retain source rows and send original image files (rows.Keep)

    def __init__(self, names: Sequence[str] | None, drop_none: bool) -> None:
        self._names, self._drop_none = names, drop_none
        self.image_format: ImageFormat = LOSSLESS
        self.tracking = CopyTracker()
        self.mixed: Collection[str] = ()  # source columns whose values can be of any type
        self.arrow: ArrowSource | None = None  # set if the source is Arrow data in this process

    def __call__(
        self, rows: list[Any], send_block: BlockSender | None = None, continued: Sequence[int] = ()
    ) -> Block | RowError:
        """Encode `rows` as a Block, or return a RowError if a row can't be stored.

        If `send_block` is given, it is called to send the encoded bytes to the Go process immediately.

        A transform may expand one source row into several rows. `continued` lists the indices of all but the last
        row of each expansion. For example, if the first source row produced three rows, it starts with [0, 1].
        """
        input_rows = rows
        dropped = [k for k, row in enumerate(rows) if row is None] if self._drop_none else []
        if dropped:
            rows = [row for row in rows if row is not None]
        if SourceRow in map(type, rows):  # there is no transform
            rows = [self.tracking.mark_unchanged(row) if type(row) is SourceRow else row for row in rows]
        try:
            by_key, are_tuples = _rows_to_columns(rows, self._names)
            notes = ImageNotes(set(map(str, by_key)), set())
            columns = [self._encode_column(key, values, notes) for key, values in by_key.items()]
        except RowError as error:
            kept = [k for k, row in enumerate(input_rows) if row is not None or not self._drop_none]
            return RowError(kept[error.row], error.problem)
        header = {"rows": len(rows), "dropped": dropped, "continued": continued, "tuples": are_tuples}
        return self._make_block(header, columns, notes, send_block)

    def encode_batched_results(
        self, results: list[MarkedColumns | None], send_block: BlockSender | None
    ) -> Block | None:
        """Encode the results of a batched transform column by column, without converting them to rows.

        Return None if column names were specified, the results have different keys, or a value is invalid. The
        caller then falls back to encoding row by row.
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
                columns.append(self._encode_column(key, values, notes, rows))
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
        return self._make_block(
            {"rows": count, "dropped": dropped, "continued": continued, "tuples": False}, columns, notes, send_block
        )

    def _make_block(
        self, header: dict[str, Any], columns: list[Column], notes: ImageNotes, send_block: BlockSender | None
    ) -> Block:
        """Serialize `header` and `columns` into a Block.

        If `send_block` is given, the bytes are sent to the Go process immediately, and the Block carries an ID
        instead.
        """
        source = b"" if self.arrow is None else self._serialize_source_rows(columns)
        used = header["rows"] + len(header["dropped"]) - len(header["continued"])
        block = encode(header, columns, source)._replace(used=used, images=notes)
        return block if send_block is None else block._replace(data=None, held_id=send_block(block.data))

    def _encode_column(
        self, key: object, values: Sequence[Any], notes: ImageNotes, copied: Sequence[int | None] = ()
    ) -> Column:
        name = str(key)
        return encode_column(
            name, values, partial(self.image_format.to_bytes, name, notes=notes), key in self.mixed, copied
        )

    def _serialize_source_rows(self, columns: list[Column]) -> bytes:
        """Serialize the Arrow source rows that `columns` reference, and rebase the references in place.

        For example, if the columns reference source rows 640 to 703, only those rows are serialized, and the
        references become 0 to 63.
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
        return self.arrow.serialize(range(first, last + 1), names)

    def encode_arrays(self, data: Mapping[Any, Any], span: range, row_offset: int) -> Iterator[Block]:
        """Encode the rows in `span` from a dict of arrays or lists, and yield them as blocks.

        `row_offset` is added to the row numbers in error messages.
        """
        step = BLOCK_ROWS
        arrow_columns = () if self.arrow is None else self.arrow.names
        if all(hasattr(values, "dtype") or key in arrow_columns for key, values in data.items()):
            size = sum(
                8 if key in arrow_columns else values.dtype.itemsize * int(numpy.prod(values.shape[1:]))
                for key, values in data.items()
            )
            step = max(1, min(1 << 16 if self.arrow is None else self.arrow.step, _ARRAY_BYTES // max(size, 1)))
        for first in span[::step]:
            rows = range(first, min(first + step, span.stop))
            notes = ImageNotes(set(map(str, data)), set())
            try:
                columns = [
                    self._encode_slice(key, values, rows, key in arrow_columns, notes) for key, values in data.items()
                ]
            except RowError as error:
                raise ValueError(f"Cannot write row {row_offset + first + error.row}: {error.problem}") from None
            yield encode(
                {"rows": len(rows)},
                columns,
                b"" if self.arrow is None else self.arrow.serialize(rows, list(arrow_columns)),
            )._replace(images=notes)

    def _encode_slice(self, key: object, values: Any, rows: range, is_arrow: bool, notes: ImageNotes) -> Column:
        if is_arrow:
            return Column(str(key), [Piece({"source": key})])
        part = values[rows.start : rows.stop]
        if hasattr(part, "dtype") and 0 not in part.shape:
            # This fails for object and string arrays. Those are encoded value by value below, where errors include
            # the column name.
            with suppress(*CONVERSION_ERRORS):
                return Column(str(key), [array_to_piece(numbers(part), array=True)])
        return self._encode_column(key, list(part), notes)


def _rows_to_columns(rows: list[Any], names: Sequence[str] | None) -> tuple[Mapping[Any, Sequence[Any]], bool]:
    """Transpose rows into columns, and return (values by column name, whether the rows are tuples).

    Keys that are missing from a dict row are filled with None.
    """
    kinds = set(map(type, rows))
    if kinds == {tuple} and len(set(map(len, rows))) == 1 and rows[0]:  # fast path
        return named(0, tuple(zip(*rows)), names), True
    if not names and (columns := transpose_rows(rows, dict)) is not None:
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
