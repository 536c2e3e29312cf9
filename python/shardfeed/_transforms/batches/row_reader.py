"""Read the untransformed rows of a batch, from the user's Dataset or from the reader process.

The reader process is the Go process that reads files. It sends the requested rows in one buffer, the "payload".
A Step describes the batch, and `rows` is a list of row numbers.

A row is "lost" if its whole shard is unreadable. With skip_bad, the reader process sends another row instead. Every
method that takes `rows` then overwrites the lost row's number in that list with the number of its replacement.
With a custom sampler, a replacement must be one of the "allowed" rows, which are those that the sampler can yield.

Images are normally decoded by the reader process. They can also be sent encoded, to be decoded (ImageDecoder) or
decoded and transformed (NativeColumns) by a second Go process that belongs to this worker.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from time import perf_counter
from typing import TYPE_CHECKING, Any

from ..._base.hints import Index, Sample, UserDataset
from ..._batches.origins import Origins
from ..._batches.step import Step
from ..._data.bad_rows import ALL, Allowed, bitmap_contains, payload_row_indices, replacement_candidates
from ..._feed.calls import Calls
from ..._feed.held import HeldRows
from ..._feed.rows import decode
from ..values.image_decoder import ImageDecoder, ImageDecodeError
from .held_rows import HeldRowDecoder
from .native_columns import NativeColumns

if TYPE_CHECKING:
    from .batch_spec import BatchSpec


class AllowedRowsMissing(Exception):
    """A row must be replaced, but the step doesn't include the set of rows that the user's sampler allows."""


class RowReader:
    """Reads rows for one BatchBuilder.

    process is the connection to the reader process, or None if the rows come from the user's Dataset.
    can_hold_rows makes the reader process keep ("hold") the rows that it sends until the next request, so that
    shardfeed.write can copy their unchanged values straight to its output (see held_rows.py).
    """

    def __init__(self, spec: BatchSpec, process: Calls | None, decoder: ImageDecoder, can_hold_rows: bool) -> None:
        self.process = process
        # write() seeds each row separately, so it never uses __getitems__.
        self.uses_getitems = _should_use_getitems(spec.source.data) and not spec.for_write
        self.has_streams = bool(spec.source.files and spec.source.files.streams())  # whether the data is a Stream
        self._held_decoder = HeldRowDecoder(process) if can_hold_rows and process is not None else None
        self.holds_rows = self._held_decoder is not None
        self._source = spec.source
        self._length = spec.length
        self._decoder = decoder
        self._cached_allowed: Allowed | None = None  # the latest set of allowed rows that a step has included
        self.begin_batch()

    def begin_batch(self) -> None:
        """Reset the fields that describe the current batch."""
        self.has_lost_rows = False
        self.warnings: list[str] = []  # the warnings of the reader process
        self.wait_seconds = 0.0  # time spent waiting for the reader process
        self.decode_seconds = 0.0

    def close(self) -> None:
        """Fetch the files of held images that are still in use, before the reader process discards them."""
        if self._held_decoder is not None:
            self._held_decoder.fetch_files_in_use()

    def read(self, step: Step, rows: list[Index]) -> Any:
        """Return the untransformed samples with the given row numbers."""
        if self.process is None:
            data = self._source.data
            return data.__getitems__(list(rows)) if self.uses_getitems else [data[row] for row in rows]
        if self._held_decoder is not None:
            return self._read_held(self._held_decoder, step, rows)
        payload = self._request_rows(step, rows)
        return self._decoder.decode_stream_rows(payload) if self.has_streams else decode(payload)

    def _read_held(self, decoder: HeldRowDecoder, step: Step, rows: list[Index]) -> Sequence[Sample]:
        """Return rows that the reader process keeps for write()."""
        assert self.process is not None
        files = decoder.begin_request()  # fetches the image files of these rows on demand
        if type(step.samples) is HeldRows:  # the reader process already holds these rows, under a number
            payload = self.process.exchange({"Held": step.samples.number}, self.warnings.append)
            return decoder.decode(payload, files, key_order=step.samples.names)
        return decoder.decode(self._request_rows(step, rows), files, key_order=None)

    def read_and_decode_images(self, step: Step, rows: list[Index]) -> Sequence[Sample]:
        """Fetch rows with their images still encoded, and decode those in the ImageDecoder's Go process."""
        payload = self._request_rows(step, rows, unchecked=True)
        began = perf_counter()
        preloaded = self._decoder.decode_dataset_rows(payload)  # decodes all images now, and returns the rows
        self.decode_seconds += perf_counter() - began
        return preloaded

    def read_and_start_transforms(
        self, native: NativeColumns, step: Step, rows: list[Index], torch_seed: Callable[[int], int]
    ) -> Sequence[Sample]:
        """Read rows from the reader process, and start the native transforms of their images."""
        payload = self._request_rows(step, rows, encoded=native.plan())
        native.start(payload, [torch_seed(position) for position in step.positions[: len(rows)]])
        return decode(payload)

    def _request_rows(
        self, step: Step, rows: list[Index], encoded: Sequence[str] = (), unchecked: bool = False
    ) -> bytearray:
        """Request rows from the reader process, and return the payload.

        `encoded` names the columns whose images may stay encoded, for NativeColumns. `unchecked` allows JPEG files that
        are neither decoded nor validated, for the ImageDecoder.
        """
        assert self.process is not None
        began = perf_counter()
        payload = self.process.rows(step.epoch, step.number, rows, self.warnings, encoded, unchecked=unchecked)
        # With skip_bad, the row numbers in the payload may differ from those requested.
        if self._source.skip_bad and (rows_read := payload_row_indices(payload)) != rows:
            # Lost rows were replaced. If the user's sampler excludes a replacement, ask again with the allowed set.
            allowed = self._allowed_rows(step)
            if not all(bitmap_contains(allowed, row) for row in rows_read):
                payload = self.process.rows(step.epoch, step.number, rows, self.warnings, encoded, allowed, unchecked)
            rows[:] = payload_row_indices(payload)
            self.has_lost_rows = True
        self.wait_seconds += perf_counter() - began
        return payload

    def get_preloaded(self, step: Step, row: int, preloaded: Sequence[Sample], k: int) -> Sample:
        """Return preloaded[k]. If its image couldn't be decoded, read that row again to get the usual error."""
        with suppress(ImageDecodeError):
            return self._decode_row(preloaded, k)
        return self.reread(step, row)

    def reread(self, step: Step, row: int) -> Sample:
        """Read one row again, with decoded images. It can't be replaced, since its other columns are already in use."""
        rows_read = [row]
        samples = self.read(step, rows_read)
        if rows_read != [row]:
            raise OSError("The shard that contains this row became unavailable while the row was being read.")
        return self._decode_row(samples, 0)

    def _decode_row(self, samples: Sequence[Sample], k: int) -> Sample:
        """Return samples[k], and measure the time, because a payload's rows are decoded on access."""
        began = perf_counter()
        sample = samples[k]
        self.decode_seconds += perf_counter() - began
        return sample

    def replacements(self, step: Step, row: int) -> Iterator[int]:
        """Return the rows that may replace a bad one, the best first."""
        if self.process is None:
            return replacement_candidates(row, self._length, self._allowed_rows(step))
        return self.process.replacements(step.epoch, row, self._allowed_rows(step), self.warnings)

    def _allowed_rows(self, step: Step) -> bytes:
        """Return the encoded set of rows that the user's sampler allows, or ALL if there is no restriction."""
        if step.allowed is None:
            return ALL
        # The set is expensive to compute, so a step normally has only a key that identifies it. AllowedRowsMissing asks
        # for the step to be sent again with the rows, which are then cached for later steps.
        step_includes_rows = step.allowed.rows is not None
        if step_includes_rows:
            self._cached_allowed = step.allowed
        cached = self._cached_allowed
        if cached is None or cached.key != step.allowed.key:
            raise AllowedRowsMissing
        return cached.rows or ALL

    def origins(self, rows: list[Index]) -> Origins:
        """Return where each row came from."""
        if self.process is None or not rows:
            return Origins(None, rows)
        began = perf_counter()
        encoded = self.process.origins(rows, self.warnings)
        self.wait_seconds += perf_counter() - began
        return Origins(encoded)

    def stream_origin(self, row: Index) -> str:
        """Return the file and row of a stream sample, whose number changes in each pass. Return "" for other data."""
        if self.process is None or not self.has_streams:
            return ""
        return str(json.loads(self.process.exchange({"Origin": row}, self.warnings.append)))


def _should_use_getitems(data: UserDataset) -> bool:
    """Report whether to use a Dataset's __getitems__.

    In a few known classes, that method is just a loop. We bypass it there, so that each sample gets its own seed.
    """
    method = getattr(type(data), "__getitems__", None)
    for module, name in ("torch.utils.data", "Subset"), ("datasets", "Dataset"), ("shardfeed", "Dataset"):
        known_class = getattr(sys.modules.get(module), name, None)  # None if its module has not been imported
        if method is getattr(known_class, "__getitems__", None):
            return False
    return callable(method)
