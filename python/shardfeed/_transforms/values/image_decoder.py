"""Decode the images in rows that the reader process has sent with their images still encoded.

The rows arrive in one buffer, the "payload". This process passes their images, as many per call as possible, to a Go
child process (NativeRunner). That decodes them into memory that the training process can read. There are two cases:

  - A Stream's images have already been validated, so decoding can wait until their pixels are needed.
  - A Dataset's images have not been validated. They are decoded immediately, because a failure makes the row bad.

An image passes through up to three states:

  1. Encoded: a Content object holds the image's encoded bytes.
  2. Decoded: Go has added the pixels to the Content.
  3. Ordinary: a Pillow image has taken the pixels from the Content.

In states 1 and 2, user code sees a "lazy" image: a Pillow image that moves to state 3 when its pixels are first used.

The user may have two transforms. The Stream's transform runs first, and an image is decoded only if that transform uses
its pixels. The Loader's transform runs later. All images of the batch are decoded before it, so that any threads or
processes that it starts never have to call Go.

Despite its name, rows.decode decodes no images. It returns a sequence that unpickles each row when it is accessed, and
calls a function of ours to create each of the row's images.
"""

import threading
import weakref
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from ..._base import lazy_pixels
from ..._base.hints import Sample
from ..._feed import lazy_images, rows
from ..._feed.lazy_images import Content
from ..._imaging.runner import NativeRunner

if TYPE_CHECKING:
    from PIL.Image import Image


class ImageDecodeError(Exception):
    """Raised when a row's image could not be decoded. The caller rereads the row to obtain the detailed error."""


class ImageDecoder:
    """Decodes images in a Go subprocess, and returns them as Pillow images.

    With `keep_lazy`, the decoded pixels are handed to Pillow only on first use. That saves work in a worker that just
    pickles the batch.
    """

    def __init__(self, runner: NativeRunner, keep_lazy: bool = False) -> None:
        self.decoded = 0  # the number of images decoded so far
        self._runner = runner
        self._keep_lazy = keep_lazy
        self._lock = threading.Lock()
        self._lazy_images: list[weakref.ref[Image]] = []  # the lazy images that finish must convert

    def make_lazy_image(self, encoded: memoryview, mode: str, size: tuple[int, int]) -> Sample:
        """Return a Pillow image that decodes `encoded` only when its pixels are first accessed."""
        return lazy_images.make_lazy_image(Content(bytes(encoded), mode, size, self._decode))

    def decode_stream_rows(self, payload: bytearray) -> Sequence[Sample]:
        """Return the Stream rows that are serialized in `payload`. Call finish() once the batch is built.

        Accessing the first row that contains an image decodes the images of all remaining rows in one call.
        """
        pending: list[Content] = []  # image() adds each image here, and _BulkDecodedRows decodes and removes them

        def image(encoded: memoryview, mode: str, size: tuple[int, int]) -> Sample:
            content = Content(encoded, mode, size, self._decode)
            pending.append(content)
            lazy_image = lazy_images.make_lazy_image(content)
            if not self._keep_lazy:
                self._lazy_images.append(weakref.ref(lazy_image))
            return lazy_image

        payload_rows = rows.decode(payload, streams=True, make_image=image)
        return _BulkDecodedRows(payload_rows, pending, self._decode)

    def finish(self) -> None:
        """Convert the batch's decoded images from lazy to regular Pillow images, unless keep_lazy is set."""
        images, self._lazy_images = self._lazy_images, []
        for reference in images:
            image = reference()
            content = lazy_pixels.promise_of(image)  # the image's Content, or None if it is gone or no longer lazy
            if content is not None and content.pixels is not None:
                lazy_pixels.make_ordinary(image)

    def decode_dataset_rows(self, payload: bytearray) -> Sequence[Sample]:
        """Return the Dataset rows that are serialized in `payload`, decoding all their images immediately.

        Accessing a row whose image failed to decode raises ImageDecodeError.
        """
        encoded_images = rows.find_unchecked_images(payload)  # (bytes, mode, size), keyed by byte range in the payload
        contents = {key: Content(*encoded, self._decode) for key, encoded in encoded_images.items()}
        # The error can be ignored: a failed image has no pixels, which image() reports when its row is accessed.
        self._try_decode(list(contents.values()))
        for content in contents.values():
            content.encoded = None  # otherwise each image would keep the whole payload alive

        def image(key: tuple[int, int], mode: str, size: tuple[int, int]) -> Sample:
            content = contents[key]
            if content.pixels is None:
                raise ImageDecodeError
            return lazy_images.make_lazy_image(content) if self._keep_lazy else content.image()

        return rows.decode(payload, make_image=image)

    def _decode(self, contents: list[Content]) -> None:
        """Decode the images in `contents` that are not decoded yet. Raise ConnectionError if the decoder fails."""
        error = self._try_decode([content for content in contents if content.pixels is None])
        if error:
            # This isn't the fault of a row, so use an error type that skip_bad never skips.
            raise ConnectionError(
                f"The image decoding process failed: {error}. Set SHARDFEED_NATIVE=0 to decode images in Python "
                "instead."
            )

    def _try_decode(self, contents: list[Content]) -> str:
        """Decode the images in `contents`, and set their `pixels`. Return the first error message, or "" on success."""
        if not contents:
            return ""
        # A mode such as "RGB" has one letter per channel, and each channel takes one byte per pixel.
        sizes = [len(content.mode) * content.size[0] * content.size[1] for content in contents]
        with self._lock:
            self.decoded += len(contents)
            arrays, error = self._runner.decode_images([content.encoded for content in contents], sizes)
        for content, array in zip(contents, arrays):
            content.pixels = array
        return error


class _BulkDecodedRows(Sequence[Sample]):
    """A lazy sequence of rows that decodes all their images in a single call. Rows must be accessed in order.

    Accessing an item of `payload_rows` appends its images to `pending`, as a side effect. At the first row with images,
    this class accesses all later rows too, and then passes `pending` to `decode`.
    """

    def __init__(
        self, payload_rows: Sequence[Sample], pending: list[Content], decode: Callable[[list[Content]], None]
    ) -> None:
        self._rows = payload_rows
        self._pending = pending
        self._decode = decode
        self._accessed_early: dict[int, Sample] = {}  # rows by index

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, k: Any) -> Sample:
        if k in self._accessed_early:
            return self._accessed_early.pop(k)
        row = self._rows[k]  # as a side effect, appends the row's images to self._pending
        if self._pending:
            for later in range(k + 1, len(self._rows)):
                with suppress(Exception):  # a bad row raises its error again when the caller reaches it
                    self._accessed_early[later] = self._rows[later]
            self._decode(self._pending)
            self._pending.clear()
        return row
