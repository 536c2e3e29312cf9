"""Decode the photos that Go has left undecoded for the transform of a Stream."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from typing import Any

from .._feed import pictures
from .._feed.calls import Ended
from .._native.engine import Engine, Memory, Unavailable


class Photos:
    """Makes the images of photos. Its Go process starts when the first one is decoded.

    packs allows images whose pixels stay packed, for a worker that pickles its batches.
    """

    def __init__(self, new_memory: Callable[[], Memory], packs: bool = False) -> None:
        self.decoded = 0
        self._engine = Engine(new_memory, {"LocalRanks": 1, "RanksOnCores": 1, "Readers": os.cpu_count() or 1})  # one photo at a time
        self._packs = packs
        self._lock = threading.Lock()

    def undecoded(self, photo: Any, mode: str, size: tuple[int, int]) -> Any:
        """Return an image that is decoded when it is used."""
        return pictures.packed(pictures.Content(bytes(photo), mode, size, self._pixels))

    def image(self, photo: Any, mode: str, size: tuple[int, int]) -> Any:
        """Return a decoded image."""
        pixels = self._pixels(photo, mode, size)
        return pictures.packed(pictures.Content(pixels, mode, size, None)) if self._packs else pictures.ordinary(pixels, mode, size)

    def close(self) -> None:
        """End the Go process."""
        self._engine.close()

    def _pixels(self, photo: Any, mode: str, size: tuple[int, int]) -> Any:
        with self._lock:
            self.decoded += 1
            try:
                return self._engine.decode_photo(photo, len(mode) * size[0] * size[1])
            except (Unavailable, Ended, ValueError) as error:  # skip_bad never covers a ConnectionError
                raise ConnectionError(f"the process that decodes photos has failed: {error}: set SHARDFEED_NATIVE=0 to do without it") from None
