"""Give a Pillow image a recipe in place of its pixels.

Pillow keeps the pixels in a C object, the core, which is an attribute of the image. A deferred image lacks that attribute.
So Python asks the class, where _MissingCore computes it. All code that needs pixels goes this way, and the image has its
ordinary class all the time.
"""

from __future__ import annotations

import functools
from typing import Any

from .recipes import DEPTHS, Recipe, Source, pillow
from .recording import Deferred, Output, Recording

_PIXELS = "_shardfeed_pixels"  # the attribute of a deferred image


class Pixels(Deferred):
    """The core of a deferred image. It has what Image._new asks of a core."""

    def __init__(self, recording: Recording, recipe: Recipe) -> None:
        super().__init__(recording)
        self.recipe = recipe
        self.mode = recipe.mode
        self.size = recipe.size
        self.was_read = False  # as Bytes. The next use computes the image, so that it isn't computed again and again.

    def outputs(self) -> list[Output]:
        width, height = self.size
        return [Output(self.recipe, "image", b"", self.recording.buffer(DEPTHS[self.mode] * width * height))]

    def value_of(self, outputs: list[Output]) -> Any:
        return outputs[0].core()


class Bytes(Deferred):
    """The result of tobytes."""

    def __init__(self, recording: Recording, recipe: Recipe) -> None:
        super().__init__(recording)
        self._recipe = recipe

    def outputs(self) -> list[Output]:
        width, height = self._recipe.size
        return [Output(self._recipe, "interleaved", b"", self.recording.buffer(len(self._recipe.mode) * width * height))]

    def value_of(self, outputs: list[Output]) -> Any:
        return outputs[0].buffer.array.tobytes()


class _MissingCore:
    """The core of images that have none of their own."""

    def __get__(self, image: Any, cls: Any = None) -> Any:
        if image is None:
            return self
        members = vars(image)
        if (pixels := members.get(_PIXELS)) is not None:
            members.setdefault(_core_name(), pixels.get())
            members.pop(_PIXELS, None)
        if _core_name() not in members:
            raise AttributeError(f"{type(image).__name__!r} object has no attribute {_core_name()!r}")
        return members[_core_name()]


class PixelAccess:
    """What load returns for a deferred image. Most callers drop it."""

    def __init__(self, pixels: Pixels) -> None:
        self._pixels = pixels
        self._access: Any = None

    def __getitem__(self, xy: Any) -> Any:
        return (self._access or self._open())[xy]

    def __setitem__(self, xy: Any, color: Any) -> None:
        (self._access or self._open())[xy] = color

    def _open(self) -> Any:
        self._pixels.recording.is_wasteful = True  # a loop over the pixels is slower through this class
        self._access = self._pixels.get().pixel_access(0)
        return self._access


@functools.cache
def _core_name() -> str:
    """Add _MissingCore to Pillow's class, and return its name there. Since Pillow 11, im is a property."""
    name = "_im" if "im" in vars(pillow().Image) else "im"
    setattr(pillow().Image, name, _MissingCore())
    return name


def pixels_of(image: Any) -> Pixels | None:
    """Return the core of an image that is deferred, or None."""
    members = getattr(image, "__dict__", {})
    pixels: Pixels | None = members.get(_PIXELS)
    return None if pixels is None or pixels.value is not None or _core_name() in members else pixels


def has_core(image: Any) -> bool:
    """Report whether an image has been loaded, or closed."""
    return _PIXELS in vars(image) or vars(image).get(_core_name()) is not None


def new_image(recording: Recording, recipe: Recipe, like: Any = None) -> Any:
    """Return a deferred image. It has the info of the image like, or none."""
    pixels = Pixels(recording, recipe)
    image = (pillow().Image() if like is None else like)._new(pixels)
    _defer(image, pixels)
    return image


def defer_file(recording: Recording, image: Any, file: bytes) -> Pixels:
    """Give an image that isn't loaded the recipe of its file."""
    pixels = Pixels(recording, Recipe(Source(file, image.mode, image.size), (), image.mode, image.size))
    _defer(image, pixels)
    return pixels


def _defer(image: Any, pixels: Pixels) -> None:
    members = vars(image)
    del members[_core_name()]
    members[_PIXELS] = pixels
    pixels.recording.watch(image, pixels_of, _make_ordinary)


def _make_ordinary(image: Any) -> None:
    getattr(image, _core_name())
    vars(image).pop(_PIXELS, None)
