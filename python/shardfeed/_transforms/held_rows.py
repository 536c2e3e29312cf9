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

from .._base.hints import Sample
from .._feed.calls import Calls
from .._feed.held import HeldFiles
from .._feed.rows import held
from .copies import source_row


class HeldRowDecoder:
    """Decodes held rows. Call begin_request before each request for rows, and pass its result to decode."""

    def __init__(self, process: Calls) -> None:
        self._process = process
        self._latest_files: weakref.ref[HeldFiles] | None = None  # alive while an image of the latest rows needs it

    def begin_request(self) -> HeldFiles:
        """Rescue the image files of the previous rows, and return the HeldFiles for the next rows."""
        self.fetch_files_in_use()
        files = HeldFiles(partial(self._process.exchange, {"HeldFiles": True}))
        self._latest_files = weakref.ref(files)
        return files

    def fetch_files_in_use(self) -> None:
        """Fetch the image files of the latest rows, if any of their images is still in use."""
        if self._latest_files is not None and (files := self._latest_files()) is not None:
            files.keep()

    @staticmethod
    def decode(payload: bytearray, files: HeldFiles, key_order: list[str] | None) -> Sequence[Sample]:
        """Return the rows in a reply of the reader process. key_order, if given, reorders each row's keys.

        The result is a list if no row is bad or has to be reordered. Otherwise, it builds each row on access.
        """
        rows = held(payload, files.image)
        if type(rows) is not list or key_order is not None:
            return _SourceRows(rows, key_order)
        return list(map(source_row, rows, range(len(rows))))


class _SourceRows(Sequence[Sample]):
    """Decodes each row on access, so that a bad row raises its error at that point."""

    def __init__(self, rows: Sequence[dict[str, Sample]], key_order: list[str] | None) -> None:
        self._rows, self._key_order = rows, key_order

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, index: Any) -> Any:
        row = self._rows[index]
        if self._key_order is not None:
            row = {name: row[name] for name in self._key_order}
        return source_row(row, index)
