"""A transform, divided between Go and Python."""

from __future__ import annotations

import sys
from collections.abc import Iterator

import numpy

from .._base.hints import Array, Json, Sample
from .._imaging.engine import File, Shape
from .._random.threads import owns_generators, private_generator
from .loaders import TensorLoader
from .transforms import Translation

# These operations use no random numbers.
_FIXED = frozenset({"CenterCrop", "Compose", "Grayscale", "Identity", "Normalize", "Resize", "ToBytes", "ToFloats"})


class Plan:
    """Go runs the first count transforms of a translation, with a result of this shape, and Python runs the rest.

    options are more fields of Go's images.Recipe.
    """

    def __init__(
        self, translation: Translation, count: int, shape: Shape, options: Json, loader: TensorLoader | None
    ) -> None:
        self.loader = loader  # None for Pillow
        self.shape = shape
        self.input_shape = translation.input_shape
        self.ops = translation.ops[:count]
        self.spec = {"Ops": input_operations(translation.input_shape, loader) + self.ops, "Strict": True, **options}
        self.native = translation.transforms[:count]  # the transforms that Go replaces
        self.rest = translation.transforms[count:]
        self.is_random = any(op["Op"] not in _FIXED for op in all_of(self.ops))
        self.interleaves = False  # whether Python's tensors keep the channels of a pixel together, as Pillow does
        self._translation = translation

    def admits(self, file: File) -> bool:
        """Report whether Go may process a file, which requires that later transforms see the same metadata."""
        return self._translation.admits(len(self.native), file)

    def value(self, array: Array, file: File | None) -> Sample:
        """Return what the native transforms return in Python, from Go's array."""
        if self.interleaves:
            array = numpy.stack(list(array), axis=-1).transpose(2, 0, 1)
        return self._translation.value(len(self.native), array, file)


def input_operations(input_shape: Shape | None, loader: TensorLoader | None) -> list[Json]:
    """Return no-op operations that tell Go the form of the input, or the size and channels of an array."""
    if input_shape is None:
        return [] if loader is None else [{"Op": "ToBytes"}]
    size = {"Op": "CenterCrop", "Height": input_shape.Height, "Width": input_shape.Width}
    return [size, {"Op": "Grayscale", "Channels": 1}] if input_shape.Channels == 1 else [size]


def all_of(ops: list[Json]) -> Iterator[Json]:
    """Yield some operations, and those within them."""
    for op in ops:
        yield op
        yield from all_of(op.get("Then", []))


def skip_draws(words: int) -> None:
    """Advance torch's generator by some 32-bit words, unless this thread can't have seeded it."""
    if words and (owns_generators() or private_generator() is not None):
        torch = sys.modules["torch"]
        torch.empty(words, dtype=torch.int32, device="cpu").random_()
