"""Let an image remember the file that it was read from, so that write can store that file again.

The file travels in the image's info, which Pillow copies to each image that it derives from another. So it is only a
candidate: file_of compares the pixels, unless the image has never had any. An image is decoded when its pixels are
first needed, so a filter that looks at other columns, or at the size, decodes nothing.
"""

from __future__ import annotations

import io
from typing import TYPE_CHECKING, Any

from .. import _lazy_pixels
from .lazy_images import pillow

if TYPE_CHECKING:
    from PIL.Image import Image
    from PIL.ImageFile import ImageFile

ORIENTATION = 0x112  # the tag in EXIF

_KEY = "shardfeed"  # in the info
_UNKNOWN_SIZE = (0, 0)
_TURNS_SIDEWAYS = (5, 6, 7, 8)  # orientations
_ORIENTING_CHUNKS = (b"eXIf", b"Raw profile type exif", b"tiff:Orientation", b"tEXtexif")  # of PNG


def decoded(file: bytes | memoryview, where: str, rgb: bool) -> Image:
    """Return the upright image in a file. where names the file in errors."""
    image: Image = _opened(file, where)
    try:
        image.load()
        if image.getexif().get(ORIENTATION, 1) != 1:
            image = pillow().ImageOps.exif_transpose(image)
    except Exception as error:  # Pillow's decoders raise many types
        raise OSError(f"{where}: {error}") from error
    return image.convert("RGB") if rgb and image.mode != "RGB" else image


def _opened(file: bytes | memoryview, where: str) -> ImageFile:
    """Return the image in a file, of which only the header is read."""
    pil = pillow()
    try:
        image: ImageFile = pil.Image.open(io.BytesIO(file))
        if image.format == "EPS":  # Pillow would run it with Ghostscript
            raise pil.UnidentifiedImageError
    except pil.UnidentifiedImageError:
        raise OSError(f"{where}: the file is damaged, or no image of a known format") from None
    except Exception as error:
        raise OSError(f"{where}: {error}") from error
    return image


class Original:
    """An image file. It is also the promise of its lazy images, as _lazy_pixels explains."""

    mode = "RGB"  # of a lazy image

    def __init__(self, file: bytes, where: str, rgb: bool, size: tuple[int, int] = _UNKNOWN_SIZE) -> None:
        """rgb says whether the image is converted to RGB. If Go knows its size, it is, and its info is empty."""
        self.file = file
        self.size = size
        self._where = where
        self._rgb = rgb
        self._has_info = size == _UNKNOWN_SIZE
        self._decoded: Image | None = None  # no code of the user's gets it

    def __getstate__(self) -> dict[str, object]:
        return {**vars(self), "_decoded": None}

    def __deepcopy__(self, memo: object) -> Original:
        return self

    def image(self) -> Image:
        """Return a new image, which is undecoded if possible."""
        image = self._from_header() if self._has_info else self._lazy({})
        if self._is_converted():
            return image
        entry = image.info[_KEY] = _Entry("original")
        entry.original = self
        entry.metadata = _metadata(image.info)
        entry.tags = len(getattr(image, "_exif", None) or ())
        return image

    def _is_converted(self) -> bool:
        """Report whether a shard with the file would give another mode. Rows have each JPEG file as RGB."""
        return self._rgb and not self.file.startswith(b"\xff\xd8") and _opened(self.file, self._where).mode != "RGB"

    def decoded(self) -> Image:
        """Return the image as it was read. It must not be changed."""
        if self._decoded is None:
            self._decoded = decoded(self.file, self._where, self._rgb)
        return self._decoded

    def get(self) -> object:
        """Return a new core."""
        return self.decoded().copy().im

    def _from_header(self) -> Image:
        image = _opened(self.file, self._where)
        if image.format in ("JPEG", "MPO", "WEBP"):
            orientation = image.getexif().get(ORIENTATION, 1)
        elif image.format == "PNG" and not any(chunk in self.file for chunk in _ORIENTING_CHUNKS):
            orientation = 1  # getexif would decode it
        else:
            return decoded(self.file, self._where, self._rgb)
        if orientation == 1 and (image.mode == "RGB" or not self._rgb):
            return image  # Pillow loads it when it must
        if image.format == "PNG" or not (self._rgb or image.mode == "RGB"):
            return decoded(self.file, self._where, self._rgb)
        self.size = image.size[::-1] if orientation in _TURNS_SIDEWAYS else image.size
        pixel = pillow().Image.new("L", (1, 1))
        pixel.info = image.info
        return self._lazy(pillow().ImageOps.exif_transpose(pixel).info)  # which has lost the orientation

    def _lazy(self, info: dict[Any, Any]) -> Image:
        empty = pillow().Image.Image()
        if _lazy_pixels.knows_version():
            image: Image = empty._new(self)
            _lazy_pixels.make_lazy(image, self)
        else:
            image = self.decoded().copy()
        image.info = info
        return image


class _Entry(str):
    """The entry in an image's info that refers to its Original. It is a str, since programs may print or store an info."""

    original: Original
    metadata: list[object]  # as it was read
    tags: int  # of its EXIF data, if that was parsed


def _metadata(info: dict[Any, Any]) -> list[object]:
    """Return the entries of an info that a program would remove to strip a file."""
    return [info.get(key) for key in ("exif", "xmp", "icc_profile", "comment")]


def image_of(file: bytes | memoryview, where: str, rgb: bool, size: tuple[int, int] = _UNKNOWN_SIZE, is_checked: bool = False) -> Any:
    """Return an image that remembers its file. With is_checked, a damaged file raises OSError now."""
    original = Original(bytes(file), where, rgb, size)
    if is_checked:
        original.decoded()
    return original.image()


def has_original(image: Image) -> bool:
    """Report whether an image, or one that it is derived from, was made by image_of."""
    return type(image.info.get(_KEY)) is _Entry


def _original_of(image: object) -> Original | None:
    info = getattr(image, "info", None)
    if not isinstance(info, dict):
        return None
    entry: _Entry | None = info.get(_KEY)
    if not isinstance(entry, _Entry):
        return None
    is_stripped = any(then is not None and now != then for now, then in zip(_metadata(info), entry.metadata))
    exif = getattr(image, "_exif", None)  # which getexif returns, for editing
    is_stripped = is_stripped or (exif is not None and len(exif) < entry.tags)
    return None if is_stripped else entry.original


def undecoded_original(image: Any) -> Original | None:
    """Return the Original of an image that has never had pixels, or None for any other value."""
    original = _original_of(image)
    if original is None:
        return None
    is_promised = _lazy_pixels.promise_of(image) is original
    if is_promised:
        return original
    is_as_opened = not _lazy_pixels.has_core(image) and image.tell() == 0 and not getattr(image, "decoderconfig", ())  # see Image.draft
    return original if is_as_opened and image.mode != "P" and "transparency" not in image.info else None


def unchanged(value: Any) -> Original | None:
    """Return the Original of an image that is still as it was read, or None for any other value."""
    original = _original_of(value)
    return original if original is not None and file_of(value) is not None else None


def file_of(image: Image) -> bytes | None:
    """Return the file that an image was read from, unless the image has changed."""
    original = _original_of(image)
    if original is None:
        return None
    return original.file if undecoded_original(image) or are_equal(image, original.decoded()) else None


def are_equal(image: Image, other: Image) -> bool:
    """Report whether two images look the same."""
    if (image.mode, image.size) != (other.mode, other.size) or image.tobytes() != other.tobytes():
        return False
    if image.mode in ("P", "PA") and image.getpalette("RGBA") != other.getpalette("RGBA"):
        return False
    return bool(image.info.get("transparency") == other.info.get("transparency"))
