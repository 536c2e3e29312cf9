"""Legacy reader for files with unknown row counts. The calling process forwards the rows to workers."""

from __future__ import annotations

import json
from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from itertools import chain, groupby, islice
from operator import attrgetter

from ..._data.bad_rows import payload_row_indices
from ..._feed.held import FileRow
from ..._feed.rows import split_payload
from ..._feed.tables import Table
from ..program import BLOCK_ROWS
from ..scanning import FileShare, add_stream_advice, open_files, open_with_schema


class SentRow(FileRow):
    """A row number that also carries the encoded row.

    The Loader sends it to a worker as a dataset index, and the worker decodes the row.
    """

    names: list[str] | None  # output column order, or None if the input file already uses that order
    rows: Sequence[dict[str, object]]  # the group of rows that contains this row, at position `index`
    index: int

    def unpack(self) -> dict[str, object]:
        row = self.rows[self.index]
        return row if self.names is None else {name: row[name] for name in self.names}


class SentRowDataset:
    """A map-style Dataset that stores no data: each index is a SentRow, which __getitem__ decodes."""

    _makes_new_rows = True  # no user code creates these rows, so they need no seeding or copying

    def __len__(self) -> int:
        return 1

    def __getitem__(self, row: SentRow) -> dict[str, object]:
        return row.unpack()


def regroup_by_file(blocks: Iterable[list[SentRow]]) -> Iterator[list[SentRow]]:
    """Regroup rows so that no block spans two files.

    A batched transform then receives the same batches regardless of how the files are divided among tasks.
    """
    for _, rows in groupby(chain.from_iterable(blocks), attrgetter("file_number")):
        while block := list(islice(rows, BLOCK_ROWS)):
            yield block


@dataclass
class FileShareRows:
    """An iterable over the rows in the files assigned to this process."""

    share: FileShare

    def __iter__(self) -> Generator[SentRow, None, None]:
        self.share.bad = 0
        for group in self.share.groups:
            request = self.share.build_request(group)
            with add_stream_advice():
                if group.scan_metadata is None:
                    _, reader = open_with_schema(group.files, request, self.share.columns, open_files)
                else:
                    reader = open_files(group.files, request)
                with closing(reader):
                    yield from self._read(reader, group.number)

    def _read(self, reader: Table, number: int) -> Generator[SentRow, None, None]:
        share = self.share
        earlier_bad_rows = share.bad
        while True:
            answer = reader.exchange({"Next": True})
            end = 8 + memoryview(answer)[:8].cast("q")[0]
            header, payload = json.loads(answer[8:end]), answer[end:]
            share.bad = earlier_bad_rows + header["bad"]
            if not payload:
                return
            names = None if header["names"] == share.columns.names else share.columns.names
            for sample, (rows, index) in zip(payload_row_indices(payload), split_payload(payload, BLOCK_ROWS // 2)):
                row = SentRow(FileRow.number(number, sample))
                row.file, row.names, row.rows, row.index = header["file"], names, rows, index
                yield row
