"""The split of a sequence of transforms between Go and Python."""

import sys
from collections.abc import Iterator

import numpy

from .._base.hints import Array, Json, Sample
from .._imaging.engine import File, Shape
from .._random.threads import owns_generators, private_generator
from .loaders import TensorLoader
from .transforms import Translation

# These operations use no random numbers.
_DETERMINISTIC_OPS = frozenset(
    {"CenterCrop", "Compose", "Grayscale", "Identity", "Normalize", "Resize", "ToBytes", "ToFloats"}
)


class Plan:
    """A split of a transform pipeline: Go runs the first count transforms, and Python runs the rest.

    shape describes Go's output. options holds additional fields for the Go type images.Recipe.
    """

    def __init__(
        self, translation: Translation, count: int, shape: Shape, options: Json, loader: TensorLoader | None
    ) -> None:
        self.loader = loader  # None if Pillow decodes the files
        self.shape = shape
        self.input_shape = translation.input_shape
        self.ops = translation.ops[:count]
        self.spec = {"Ops": input_operations(translation.input_shape, loader) + self.ops, "Strict": True, **options}
        self.native = translation.transforms[:count]  # the transforms that Go replaces
        self.rest = translation.transforms[count:]
        self.is_random = any(op["Op"] not in _DETERMINISTIC_OPS for op in walk_ops(self.ops))
        self.interleaves = False  # whether the tensors produced in Python are stored channels-last
        self._translation = translation

    def admits(self, file: File) -> bool:
        """Return whether Go can process file without changing the Image.info that later transforms see."""
        return self._translation.admits(len(self.native), file)

    def value(self, array: Array, file: File | None) -> Sample:
        """Convert Go's output array to the Pillow image or tensor that the replaced transforms would return."""
        if self.interleaves:
            array = numpy.stack(list(array), axis=-1).transpose(2, 0, 1)
        return self._translation.value(len(self.native), array, file)


def input_operations(input_shape: Shape | None, loader: TensorLoader | None) -> list[Json]:
    """Return the operations to prepend so that Go knows the input format. They don't change any pixels.

    They declare either that files are decoded to tensors, or the size and channel count of in-memory images.
    """
    if input_shape is None:
        return [] if loader is None else [{"Op": "ToBytes"}]
    size = {"Op": "CenterCrop", "Height": input_shape.Height, "Width": input_shape.Width}
    return [size, {"Op": "Grayscale", "Channels": 1}] if input_shape.Channels == 1 else [size]


def walk_ops(ops: list[Json]) -> Iterator[Json]:
    """Yield each operation in ops, followed by its nested operations, recursively."""
    for op in ops:
        yield op
        yield from walk_ops(op.get("Then", []))


def skip_draws(words: int) -> None:
    """Advance torch's random number generator by the given number of 32-bit words.

    Do nothing if this thread neither controls the global generator nor has a private one, since it cannot have
    seeded it.
    """
    if words and (owns_generators() or private_generator() is not None):
        torch = sys.modules["torch"]
        torch.empty(words, dtype=torch.int32, device="cpu").random_()
