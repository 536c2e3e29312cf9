"""Decode the rows that the Go reader process "holds" for shardfeed.write.

The reader process keeps the rows that it has just sent, so that it can copy their unchanged values straight to the
output (values/copies.py). It also keeps their image files, which Python fetches only when needed, through a HeldFiles
object. The next request for rows makes the reader process discard all of that.
"""

import weakref
from collections.abc import Sequence
from functools import partial
from typing import Any

from ..._base.hints import Sample
from ..._feed.calls import Calls
from ..._feed.held import HeldFiles
from ..._feed.rows import decode_held_rows
from ..values.copies import source_row


class HeldRowDecoder:
    """Decodes rows for write(), leaving their image files in the reader process until they are needed.

    Call begin_request() before each request for rows, and pass its result to decode().
    """

    def __init__(self, process: Calls) -> None:
        self._process = process
        self._latest_files: weakref.ref[HeldFiles] | None = None  # alive while an image of the latest rows needs it

    def begin_request(self) -> HeldFiles:
        """Prepare for the next request for rows, and return a handle that fetches their image files on demand.

        The request makes the reader process discard the previous files, so fetch those first if they are still in use.
        """
        self.fetch_files_in_use()
        files = HeldFiles(partial(self._process.exchange, {"HeldFiles": True}))
        self._latest_files = weakref.ref(files)
        return files

    def fetch_files_in_use(self) -> None:
        """Fetch the previous request's image files from the reader process, if any image is still referenced."""
        if self._latest_files is not None and (files := self._latest_files()) is not None:
            files.prefetch()

    @staticmethod
    def decode(payload: bytearray, files: HeldFiles, key_order: list[str] | None) -> Sequence[Sample]:
        """Deserialize the rows in `payload`, whose images are fetched through `files`.

        Each row is tagged with its index, so that the reader process can find its values later. If `key_order` is
        given, each row's keys are put in that order.
        """
        rows = decode_held_rows(payload, files.image)
        all_rows_are_good = type(rows) is list  # it is a lazy sequence if any row is bad
        if all_rows_are_good and key_order is None:
            return list(map(source_row, rows, range(len(rows))))
        return _SourceRows(rows, key_order)


class _SourceRows(Sequence[Sample]):
    """A lazy view of `rows` that tags each row with its index, and optionally reorders its keys.

    A corrupt row raises its error only when it is accessed.
    """

    def __init__(self, rows: Sequence[dict[str, Sample]], key_order: list[str] | None) -> None:
        self._rows, self._key_order = rows, key_order

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, index: Any) -> Any:
        row = self._rows[index]
        if self._key_order is not None:
            row = {name: row[name] for name in self._key_order}
        return source_row(row, index)
