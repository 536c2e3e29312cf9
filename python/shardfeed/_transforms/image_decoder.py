"""Decode the images that the feed has left undecoded in rows, as many in one call as possible.

The reader's own Go process does that, into memory that the loop can read. The images of a Stream are known to be intact, so
they can wait until its transform or their batch needs them. Those of counted rows are unchecked, so a row may still fail.
All images of a batch are decoded before the Loader's transform runs, so that its threads and forks never have to call Go.
"""

from __future__ import annotations

import threading
import weakref
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from .._base import lazy_pixels
from .._base.hints import Sample
from .._feed import lazy_images, rows
from .._feed.lazy_images import Content
from .._imaging.runner import NativeRunner

if TYPE_CHECKING:
    from PIL.Image import Image


class NotDecoded(Exception):
    """An unchecked image of a row couldn't be decoded. Reading the row again in the usual way gives its error."""


class ImageDecoder:
    """Makes Pillow images of encoded ones. With stays_lazy, the batch may have lazy images, which suits a worker that pickles it."""

    def __init__(self, runner: NativeRunner, stays_lazy: bool = False) -> None:
        self.decoded = 0
        self._runner = runner
        self._stays_lazy = stays_lazy
        self._lock = threading.Lock()
        self._images: list[weakref.ref[Image]] = []  # for finish

    def undecoded(self, encoded: memoryview, mode: str, size: tuple[int, int]) -> Sample:
        """Return an image for a Stream's transform, which is decoded if it is used."""
        return lazy_images.lazy(Content(bytes(encoded), mode, size, self._decode))

    def stream_rows(self, payload: bytearray) -> Sequence[Sample]:
        """Return the rows of a payload with streams. Call finish after the batch."""
        new: list[Content] = []

        def image(encoded: memoryview, mode: str, size: tuple[int, int]) -> Sample:
            new.append(Content(encoded, mode, size, self._decode))
            made = lazy_images.lazy(new[-1])
            if not self._stays_lazy:
                self._images.append(weakref.ref(made))
            return made

        return _ReadAhead(rows.decode(payload, True, image), new, self._decode)

    def finish(self) -> None:
        """Make the decoded images of the batch ordinary, unless they may stay lazy."""
        images, self._images = self._images, []
        for reference in images:
            image = reference()
            content = lazy_pixels.promise_of(image)
            if content is not None and content.pixels is not None:
                lazy_pixels.make_ordinary(image)

    def counted_rows(self, payload: bytearray) -> Sequence[Sample]:
        """Decode the unchecked images of a payload, and return its rows. A row may raise NotDecoded."""
        contents = {key: Content(*encoded, self._decode) for key, encoded in rows.unchecked(payload).items()}
        self._try(list(contents.values()))
        for content in contents.values():
            content.encoded = None  # or a kept image would keep the payload

        def image(key: tuple[int, int], mode: str, size: tuple[int, int]) -> Sample:
            content = contents[key]
            if content.pixels is None:
                raise NotDecoded
            return lazy_images.lazy(content) if self._stays_lazy else content.image()

        return rows.decode(payload, make_image=image)

    def _decode(self, contents: list[Content]) -> None:
        if error := self._try([content for content in contents if content.pixels is None]):
            # skip_bad never covers a ConnectionError.
            raise ConnectionError(
                f"The image decoding process failed: {error}. Set SHARDFEED_NATIVE=0 to disable this process."
            )

    def _try(self, contents: list[Content]) -> str:
        """Decode some images. Return the first error, or ""."""
        if not contents:
            return ""
        sizes = [len(content.mode) * content.size[0] * content.size[1] for content in contents]
        with self._lock:
            self.decoded += len(contents)
            arrays, error = self._runner.decode_images([content.encoded for content in contents], sizes)
        for content, array in zip(contents, arrays):
            content.pixels = array
        return error


class _ReadAhead(Sequence[Sample]):
    """Rows that are asked for in order. At the first that has an image, all later rows are read too, so that one call decodes all images."""

    def __init__(
        self, payload_rows: Sequence[Sample], new: list[Content], decode: Callable[[list[Content]], None]
    ) -> None:
        self._rows = payload_rows
        self._new = new
        self._decode = decode
        self._ahead: dict[int, Sample] = {}

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, k: Any) -> Sample:
        if k in self._ahead:
            return self._ahead.pop(k)
        row = self._rows[k]
        if self._new:
            for later in range(k + 1, len(self._rows)):
                with suppress(Exception):  # a bad row raises it again in its turn
                    self._ahead[later] = self._rows[later]
            self._decode(self._new)
            self._new.clear()
        return row
