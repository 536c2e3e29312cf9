"""Read the untransformed rows of a batch, from the user's Dataset or from the reader process.

The reader process is the Go process that reads files. It sends the requested rows in one buffer, the "payload".
A Step describes the batch, and `rows` is a list of row numbers.

A row is "lost" if its whole shard is unreadable. With skip_bad, the reader process sends another row instead. Every
method that takes `rows` then overwrites the lost row's number in that list with the number of its replacement.
With a custom sampler, a replacement must be one of the "allowed" rows, which are those that the sampler can yield.

Images are normally decoded by the reader process. They can also be sent encoded, to be decoded (ImageDecoder) or
decoded and transformed (NativeColumns) by a second Go process that belongs to this worker.
"""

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
    """Raised when a worker must replace a bad row, but doesn't know which rows the user's sampler may yield.

    The training process responds by resending the request with that set of rows.
    """


class RowReader:
    """Reads the untransformed rows of each batch.

    `process` is the connection to the Go process that reads files, or None if the rows come from the user's Dataset.
    With `can_hold_rows`, that process retains the rows until the next request, so that write() can copy unchanged
    values straight to its output (see held_rows.py).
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
        """Reset the per-batch warnings, timers and flags."""
        self.has_lost_rows = False
        self.warnings: list[str] = []  # the warnings of the reader process
        self.wait_seconds = 0.0  # time spent waiting for the reader process
        self.decode_seconds = 0.0

    def close(self) -> None:
        """Fetch the encoded bytes of any images that are still referenced, before the reader process discards them."""
        if self._held_decoder is not None:
            self._held_decoder.fetch_files_in_use()

    def read(self, step: Step, rows: list[Index]) -> Any:
        """Return the untransformed samples at the dataset indices `rows`, for the batch that `step` describes."""
        if self.process is None:
            data = self._source.data
            return data.__getitems__(list(rows)) if self.uses_getitems else [data[row] for row in rows]
        if self._held_decoder is not None:
            return self._read_held(self._held_decoder, step, rows)
        payload = self._request_rows(step, rows)
        return self._decoder.decode_stream_rows(payload) if self.has_streams else decode(payload)

    def _read_held(self, decoder: HeldRowDecoder, step: Step, rows: list[Index]) -> Sequence[Sample]:
        """Read `rows`, which the reader process holds in memory so that write() can copy their unchanged values."""
        assert self.process is not None
        files = decoder.begin_request()  # fetches the image files of these rows on demand
        if type(step.samples) is HeldRows:  # the reader process already holds these rows, under a number
            payload = self.process.exchange({"Held": step.samples.number}, self.warnings.append)
            return decoder.decode(payload, files, key_order=step.samples.names)
        return decoder.decode(self._request_rows(step, rows), files, key_order=None)

    def read_and_decode_images(self, step: Step, rows: list[Index]) -> Sequence[Sample]:
        """Read `rows` with their images still encoded, decode the images in a Go subprocess, and return the samples."""
        payload = self._request_rows(step, rows, unchecked=True)
        began = perf_counter()
        preloaded = self._decoder.decode_dataset_rows(payload)  # decodes all images now, and returns the rows
        self.decode_seconds += perf_counter() - began
        return preloaded

    def read_and_start_transforms(
        self, native: NativeColumns, step: Step, rows: list[Index], torch_seed: Callable[[int], int]
    ) -> Sequence[Sample]:
        """Read `rows`, start transforming their images in Go, and return the untransformed samples.

        `torch_seed` maps a sample's position in the epoch to its random seed.
        """
        payload = self._request_rows(step, rows, encoded=native.plan())
        native.start(payload, [torch_seed(position) for position in step.positions[: len(rows)]])
        return decode(payload)

    def _request_rows(
        self, step: Step, rows: list[Index], encoded: Sequence[str] = (), unchecked: bool = False
    ) -> bytearray:
        """Request `rows` from the reader process, and return them in serialized form.

        Images in the columns listed in `encoded` may be left undecoded. If `unchecked` is true, JPEG files may be
        returned without decoding or validation. If rows from unreadable shards are replaced, `rows` is updated in
        place.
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
        """Return preloaded[k], the sample for dataset index `row`.

        If one of its images failed to decode, reread the row, so that the reader process reports the detailed error.
        """
        with suppress(ImageDecodeError):
            return self._decode_row(preloaded, k)
        return self.reread(step, row)

    def reread(self, step: Step, row: int) -> Sample:
        """Read `row` again, this time with its images decoded by the reader process.

        Raise OSError if its shard has become unreadable. Substituting another row would be wrong, because the caller is
        already using this row's other columns.
        """
        rows_read = [row]
        samples = self.read(step, rows_read)
        if rows_read != [row]:
            raise OSError("The shard that contains this row became unavailable while the row was being read.")
        return self._decode_row(samples, 0)

    def _decode_row(self, samples: Sequence[Sample], k: int) -> Sample:
        """Return samples[k], which is decoded on access, and add the elapsed time to decode_seconds."""
        began = perf_counter()
        sample = samples[k]
        self.decode_seconds += perf_counter() - began
        return sample

    def replacements(self, step: Step, row: int) -> Iterator[int]:
        """Return the indices of rows to try in place of the failed `row`, in order of preference."""
        if self.process is None:
            return replacement_candidates(row, self._length, self._allowed_rows(step))
        return self.process.replacements(step.epoch, row, self._allowed_rows(step), self.warnings)

    def _allowed_rows(self, step: Step) -> bytes:
        """Return a bitmap of the rows that the user's sampler may yield, or ALL if there is no restriction.

        Raise AllowedRowsMissing if the bitmap is neither included in `step` nor cached.
        """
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
        """Return the provenance of `rows`: their source files and row numbers, or only their indices in a Dataset."""
        if self.process is None or not rows:
            return Origins(None, rows)
        began = perf_counter()
        encoded = self.process.origins(rows, self.warnings)
        self.wait_seconds += perf_counter() - began
        return Origins(encoded)

    def stream_origin(self, row: Index) -> str:
        """Describe the source file and row of a Stream sample, or return "" if the data is not a Stream.

        Unlike the index `row`, this description identifies the sample across epochs.
        """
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
