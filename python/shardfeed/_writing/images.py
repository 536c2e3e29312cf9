"""Choose the file that is stored for a Pillow image."""

from __future__ import annotations

import io
import sys
from typing import TYPE_CHECKING, Any, NamedTuple

from .._feed import originals
from .._feed.lazy_images import pillow
from .._options.checks import integer

if TYPE_CHECKING:
    from PIL.Image import Image

_DEFAULT_QUALITY = 90
_LOSSY_MODES = {"jpeg": ("L", "RGB"), "webp": ("RGB", "RGBA")}  # that each format holds
_PNG_MODES = ("1", "L", "LA", "P", "RGB", "RGBA", "I;16")
_TIFF_MODES = ("CMYK", "F", "I", "I;16B", "LAB", "PA")
_KEPT_FORMATS = ("JPEG", "MPO", "PNG", "WEBP")  # of files that the program has opened
_SCALARS = frozenset({int, float, bool, str, bytes, type(None)})


class ImageFormat(NamedTuple):
    """How images without a file of their own are stored."""

    name: str = "png"
    quality: int = 0

    @classmethod
    def of(cls, name: object, quality: object) -> ImageFormat:
        """Check the options of write."""
        if name is not None and (not isinstance(name, str) or name.lower() not in ("png", "jpg", *_LOSSY_MODES)):
            raise ValueError(f'image_format is {name!r}: use "png", "jpeg" or "webp"')
        name = (name or "png").lower().replace("jpg", "jpeg")
        if name in _LOSSY_MODES:
            return cls(name, _DEFAULT_QUALITY if quality is None else integer("image_quality", quality, 1, 100))
        if quality is not None:
            raise ValueError('image_quality has no effect on PNG, which loses nothing: leave it out, or set image_format to "jpeg" or "webp"')
        return cls()

    def plan(self) -> dict[str, str]:
        """Return what a resume compares."""
        return {"image_format": self.name, "image_quality": str(self.quality)} if self.quality else {}

    def file_of(self, column: str, image: Image) -> bytes:
        """Return the file that an image of a column was read from if it is unchanged, or else a new file."""
        return originals.file_of(image) or opened_file(image) or _new_file(image, self)

    def released_file_of(self, image: Image) -> bytes:
        """Return the file that the package released stores for an image."""
        return originals.file_of(image) or opened_file(image) or _new_file(image, self)


LOSSLESS = ImageFormat()


def opened_file(image: Image) -> bytes | None:
    """Return the file of an image that the program has opened, unless it has changed the pixels."""
    file = _read_again(image) if image.format in _KEPT_FORMATS else None
    if not file:
        return None
    with pillow().Image.open(io.BytesIO(file)) as same:
        if (same.format, same.size, same.mode) != (image.format, image.size, image.mode):
            return None
        is_unread = bool(getattr(image, "tile", None)) and image.tell() == 0
        return file if is_unread or originals.are_equal(image, same) else None


def _read_again(image: Any) -> bytes | None:
    """Return the file that the image was opened from, if it is still there."""
    if originals.has_original(image):  # file_of has found a change
        return None
    opened = getattr(image, "fp", None)
    try:
        if opened is not None:
            offset = opened.tell()
            opened.seek(0)
            data: bytes = opened.read()
            opened.seek(offset)
            return data
        if getattr(image, "filename", ""):
            with open(image.filename, "rb") as file:
                return file.read()
    except (OSError, ValueError):  # closed, or moved
        pass
    return None


def _new_file(image: Image, wanted: ImageFormat) -> bytes:
    """Encode an image. If the wanted format can't hold its mode, it is stored without loss."""
    if image.mode == "I" and _fits_16_bits(image):  # batches can have PNG files, and no TIFF files
        image = pillow().Image.frombytes("I;16", image.size, image.tobytes("raw", "I;16B"), "raw", "I;16B")
    file = io.BytesIO()
    if image.mode in _LOSSY_MODES.get(wanted.name, ()) and "transparency" not in image.info:
        image.save(file, wanted.name, quality=wanted.quality, icc_profile=image.info.get("icc_profile") or b"")
    elif image.mode in _PNG_MODES:
        image.save(file, "PNG")
    elif image.mode in _TIFF_MODES:
        image.copy().save(file, "TIFF")  # the copy lacks the tags of a TIFF file, such as its compression
    else:
        raise ValueError(f"no file holds an image of mode {image.mode}: convert it with .convert('RGB'), or return numpy.asarray(image)")
    return file.getvalue()


def _fits_16_bits(image: Any) -> bool:
    least, most = image.getextrema() or (0, 0)
    return bool(least >= 0 and most < 1 << 16)


def for_pickle(value: Any) -> Any:
    """Return a value whose pickle gives this one, with the files of the images in its dicts, lists and tuples.

    Pillow would pickle only the pixels, and another process would have to encode the image again.
    """
    kind = type(value)
    if kind in _SCALARS or "PIL.Image" not in sys.modules:
        return value
    if kind is dict:
        return {name: for_pickle(item) for name, item in value.items()}
    if kind is list or kind is tuple:
        return value if _SCALARS.issuperset(map(type, value)) else kind(map(for_pickle, value))
    if isinstance(value, sys.modules["PIL.Image"].Image) and (file := opened_file(value)):
        return _PickledFile(file, getattr(value, "filename", ""), value.info)
    return value


class _PickledFile:
    """Is unpickled as an image."""

    def __init__(self, *arguments: object) -> None:
        self._arguments = arguments

    def __reduce__(self) -> tuple[object, ...]:
        return _open, self._arguments


def _open(file: bytes, filename: str, info: dict[Any, Any]) -> Any:
    image = pillow().Image.open(io.BytesIO(file))
    image.filename, image.info = filename, info
    return image
