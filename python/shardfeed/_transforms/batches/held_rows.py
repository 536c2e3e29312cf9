"""Decode the rows that the Go reader process "holds" for shardfeed.write.

The reader process keeps the rows that it has just sent, so that it can copy their unchanged values straight to the
output (copies.py). It also keeps their image files, which Python fetches only when needed, through a HeldFiles object.
The next request for rows makes the reader process discard all of that.
"""

from __future__ import annotations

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
    """Decodes held rows. Call begin_request before each request for rows, and pass its result to decode."""

    def __init__(self, process: Calls) -> None:
        self._process = process
        self._latest_files: weakref.ref[HeldFiles] | None = None  # alive while an image of the latest rows needs it

    def begin_request(self) -> HeldFiles:
        """Fetch any image files that the next request would discard too early, and return that request's HeldFiles."""
        self.fetch_files_in_use()
        files = HeldFiles(partial(self._process.exchange, {"HeldFiles": True}))
        self._latest_files = weakref.ref(files)
        return files

    def fetch_files_in_use(self) -> None:
        """Fetch the image files of the latest rows, if any of their images is still in use."""
        if self._latest_files is not None and (files := self._latest_files()) is not None:
            files.prefetch()

    @staticmethod
    def decode(payload: bytearray, files: HeldFiles, key_order: list[str] | None) -> Sequence[Sample]:
        """Return the rows in a reply of the reader process. key_order, if given, reorders each row's keys.

        source_row tags each row with its index in the reply, by which the reader process can find its values later.
        """
        rows = decode_held_rows(payload, files.image)
        all_rows_are_good = type(rows) is list  # if any row is bad, held returns a lazy sequence instead
        if all_rows_are_good and key_order is None:
            return list(map(source_row, rows, range(len(rows))))
        return _SourceRows(rows, key_order)


class _SourceRows(Sequence[Sample]):
    """Builds each row on access, and reorders its keys. A bad row raises its error only when it is accessed."""

    def __init__(self, rows: Sequence[dict[str, Sample]], key_order: list[str] | None) -> None:
        self._rows, self._key_order = rows, key_order

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, index: Any) -> Any:
        row = self._rows[index]
        if self._key_order is not None:
            row = {name: row[name] for name in self._key_order}
        return source_row(row, index)
