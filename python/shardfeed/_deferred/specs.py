"""Describe an image as a source and operations, and compute it with Pillow."""

import functools
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from types import ModuleType
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy

from .._base.hints import Array
from .._imaging.engine import Buffer

if TYPE_CHECKING:
    from PIL.Image import Image

Size = tuple[int, int]  # width, height
Core = Any  # the C object in which Pillow keeps the pixels of an image

BYTES_PER_PIXEL = {"L": 1, "RGB": 4}  # bytes per pixel in Pillow's memory, for each supported image mode
# Maps the modes of torch's interpolate to Pillow's resampling constants.
TENSOR_FILTERS = {
    "lanczos": 1,
    "bilinear": 2,
    "bicubic": 3,
}
MAX_MAGNITUDE = 1 << 15  # the limit on side lengths, coordinates and factors

_MAX_PIXELS = 1 << 26  # Pillow warns about larger images, and may run out of memory
_MAX_OPERATIONS = 64  # per spec; a loop over one image could otherwise add thousands


@dataclass(eq=False)
class SourceImage:
    """The input to a chain of image operations: a JPEG file's bytes, or a copy of an image's pixels.

    decoder is the function that decodes the file in Python, or None to use Pillow.
    """

    data: bytes | Buffer
    mode: str
    size: Size
    decoder: Callable[[bytes], Image] | None = None


class ImageOperation(NamedTuple):
    """One recorded image operation, such as a crop or a resize.

    The Go package internal/images/deferred defines the values of op, except for "rgb" (grayscale to RGB), which is not
    sent to Go.
    """

    op: str
    args: tuple[float, ...] = ()
    table: bytes = b""


Operations = tuple[ImageOperation, ...]


class ImageSpec(NamedTuple):
    """A recipe for an image: a source and the operations to apply. mode and size describe the result."""

    source: SourceImage
    operations: Operations
    mode: str
    size: Size

    def then(self, operation: ImageOperation, size: Size | None = None, mode: str | None = None) -> ImageSpec:
        """Return a copy of this spec with operation appended. Pass size or mode if the operation changes it."""
        return ImageSpec(self.source, (*self.operations, operation), mode or self.mode, size or self.size)

    def can_extend(self) -> bool:
        """Return whether this spec is still below the limit on the number of operations."""
        return len(self.operations) < _MAX_OPERATIONS


def is_supported_size(size: Sequence[int]) -> bool:
    """Return whether size, a (width, height) pair, is within the limits for a deferred image."""
    width, height = size
    limit = pillow().MAX_IMAGE_PIXELS
    return (
        0 < width <= MAX_MAGNITUDE
        and 0 < height <= MAX_MAGNITUDE
        and width * height <= _MAX_PIXELS
        and (limit is None or width * height <= limit)
    )


@functools.cache
def pillow(module: str = "Image") -> ModuleType:
    """Return the named PIL submodule. It must already be imported, which handlers.diversions ensures."""
    return sys.modules[f"PIL.{module}"]


def has_torchvision() -> bool:
    """Return whether the program has imported torchvision's transforms."""
    return hasattr(sys.modules.get("torchvision.transforms.functional"), "to_tensor")


def copy_from_core(core: Core, memory: Array) -> None:
    """Copy the pixels from core (Pillow's C image object) into the byte array memory."""
    _wrap_as_core(memory, core.mode, core.size).paste(core, (0, 0, *core.size))


def copy_to_core(memory: Array, mode: str, size: Size) -> Core:
    """Create a Pillow C image object with a copy of the pixels in the byte array memory."""
    core = pillow().core.new(mode, size)
    core.paste(_wrap_as_core(memory, mode, size), (0, 0, *size))
    return core


def _wrap_as_core(memory: Array, mode: str, size: Size) -> Core:
    return pillow().core.map_buffer(memory, size, "raw", 0, ("RGBX" if mode == "RGB" else mode, 0, 1))


def decode(source: SourceImage) -> Image:
    """Decode source into a Pillow image. Recording must be off in the calling thread."""
    if isinstance(source.data, bytes) and source.decoder is not None:
        image: Image = source.decoder(source.data)
    elif isinstance(source.data, bytes):
        image = pillow().frombytes(source.mode, source.size, source.data, "jpeg", source.mode, "")
    else:
        image = pillow().Image()._new(copy_to_core(source.data.array, source.mode, source.size))
    return image


def replay(source: SourceImage, chains: Sequence[Operations]) -> Iterator[Image]:
    """Apply each chain of operations to source with Pillow, and yield the resulting images.

    Recording must be off in the calling thread. The source is decoded once, and a prefix of operations shared by
    several chains runs once. Only the images at which chains diverge are kept.
    """
    uses = Counter(chain[:end] for chain in chains for end in range(len(chain) + 1))
    kept: dict[Operations, Image] = {}
    for chain in chains:
        start = max((end for end in range(len(chain) + 1) if chain[:end] in kept), default=0)
        image = kept[chain[:start]] if chain[:start] in kept else decode(source)
        for done, (op, args, table) in enumerate(chain[start:], start):
            if uses[chain[:done]] > uses[chain[: done + 1]]:
                kept[chain[:done]] = image
            image = (
                image.point(list(table[: 256 * len(image.getbands())]))
                if op == "point"
                else _IN_PILLOW[op](image, *args)
            )
        if uses[chain] > 1:
            kept[chain] = image
            image = image.copy()
        yield image


def _resize(image: Image, width: int, height: int, resample: int, *box: Any) -> Image:
    return image.resize((width, height), resample, box or None)


def tensor_to_image(tensor: Any) -> Image:
    """Convert a uint8 tensor of shape (channels, height, width) to a Pillow image."""
    channels, height, width = tensor.shape
    image: Image = pillow().frombytes(
        "RGB" if channels == 3 else "L", (width, height), tensor.permute(1, 2, 0).numpy().tobytes()
    )
    return image


def _tensor_resize(image: Image, width: int, height: int, resample: int) -> Image:
    torch = sys.modules["torch"]
    mode = next(name for name, number in TENSOR_FILTERS.items() if number == resample)
    batch = torch.from_numpy(numpy.array(image)).view(1, image.height, image.width, -1).permute(0, 3, 1, 2)
    return tensor_to_image(torch.nn.functional.interpolate(batch, (height, width), mode=mode, antialias=True)[0])


def _affine(image: Image, width: int, height: int, *args: Any) -> Image:
    matrix, resample, color = args[:6], args[6], args[7:]
    return image.transform(
        (width, height),
        pillow().Transform.AFFINE,
        matrix,
        resample,
        fillcolor=_fill(image, color) if any(color) else None,
    )


def _pad(image: Image, *args: int) -> Any:
    return pillow("ImageOps").expand(image, args[:4], _fill(image, args[4:]))


def _fill(image: Image, color: tuple[int, ...]) -> int | tuple[int, ...]:
    return color if image.mode == "RGB" else color[0]


def _hue(image: Image, shift: int) -> Any:
    hue, saturation, value = image.convert("HSV").split()
    shifted = hue.point([(level + shift) % 256 for level in range(256)])
    return pillow().merge("HSV", (shifted, saturation, value)).convert("RGB")


def _blur(image: Image, x: float, y: float) -> Image:
    return image.filter(pillow("ImageFilter").GaussianBlur(x if x == y else (x, y)))


def _enhancer(name: str) -> Callable[[Image, float], Image]:
    return lambda image, factor: getattr(pillow("ImageEnhance"), name)(image).enhance(factor)


# Maps operation names to the names of their ImageEnhance classes.
ENHANCERS = {
    "brightness": "Brightness",
    "color": "Color",
    "contrast": "Contrast",
    "sharpness": "Sharpness",
}

_IN_PILLOW: dict[str, Callable[..., Image]] = {
    "affine": _affine,
    "autocontrast": lambda image: pillow("ImageOps").autocontrast(image),
    "crop": lambda image, *box: image.crop(box),
    "equalize": lambda image: pillow("ImageOps").equalize(image),
    "gaussian_blur": _blur,
    "gray": lambda image: image.convert("L"),
    "hue": _hue,
    "pad": _pad,
    "resize": _resize,
    "rgb": lambda image: image.convert("RGB"),
    "tensor_resize": _tensor_resize,
    "transpose": lambda image, method: image.transpose(method),
    **{op: _enhancer(name) for op, name in ENHANCERS.items()},
}
