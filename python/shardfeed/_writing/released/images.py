"""Handle images exactly as v0.2.0 and v0.3.0 did, so that a resumed write of theirs stores the same bytes.

An image refers to its file through an entry in its info. That file is stored again if the pixels are unchanged and no
metadata was removed. For a small photo, Go sends the size, and the info has no metadata.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from ..._base import lazy_pixels
from ..._feed import originals, rows
from ..._feed.image_info import ORIENTATION
from ..._feed.lazy_images import pillow
from ..images import ImageFormat, encoded, opened_file

if TYPE_CHECKING:
    from PIL.Image import Image

_UNKNOWN_SIZE = (0, 0)
_TURNS_SIDEWAYS = (5, 6, 7, 8)  # the EXIF orientations that swap width and height
# A PNG file can have an orientation only if it contains one of these.
_ORIENTING_CHUNKS = (b"eXIf", b"Raw profile type exif", b"tiff:Orientation", b"tEXtexif")


def _decoded(file: bytes | memoryview, where: str, rgb: bool) -> Image:
    """Return the upright image in a file. where names the file in errors."""
    image: Image = originals.opened(file, where)
    try:
        image.load()
        if image.getexif().get(ORIENTATION, 1) != 1:
            image = pillow().ImageOps.exif_transpose(image)
    except Exception as error:  # Pillow's decoders raise many types
        raise OSError(f"{where}: {error}") from error
    return image.convert("RGB") if rgb and image.mode != "RGB" else image


class Original:
    """The file that an image was read from. It supplies the pixels of its lazy images: see lazy_pixels."""

    mode = "RGB"  # of a lazy image

    def __init__(self, file: bytes, where: str, rgb: bool, size: tuple[int, int] = _UNKNOWN_SIZE) -> None:
        """rgb selects conversion to RGB. If Go sent a size, the image is always RGB and has no metadata."""
        self.file = file
        self.size = size
        self._where = where
        self._rgb = rgb
        self._has_info = size == _UNKNOWN_SIZE
        self._decoded: Image | None = None  # never given to the user's code, which might change it

    def __getstate__(self) -> dict[str, object]:
        return {**vars(self), "_decoded": None}

    def __deepcopy__(self, memo: object) -> Original:
        return self

    def image(self) -> Image:
        """Return a new image, which is undecoded if possible."""
        image = self._from_header() if self._has_info else self._lazy({})
        if self._is_converted():
            return image
        entry = image.info[originals.KEY] = _Entry("original")
        entry.original = self
        entry.metadata = _metadata(image.info)
        entry.tags = len(getattr(image, "_exif", None) or ())
        return image

    def _is_converted(self) -> bool:
        """Report whether the conversion to RGB would be lost if the file were stored unchanged, as for a gray PNG file.

        That can't happen to a JPEG file, since those are always read as RGB.
        """
        return (
            self._rgb
            and not self.file.startswith(b"\xff\xd8")
            and originals.opened(self.file, self._where).mode != "RGB"
        )

    def decoded(self) -> Image:
        """Return the image as it was read. It must not be changed."""
        if self._decoded is None:
            self._decoded = _decoded(self.file, self._where, self._rgb)
        return self._decoded

    def get(self) -> object:
        """Return a new core, which is Pillow's pixel buffer."""
        return self.decoded().copy().im

    def _from_header(self) -> Image:
        """Return the upright image with its metadata. Defer decoding if the header fully describes the result."""
        image = originals.opened(self.file, self._where)
        if image.format in ("JPEG", "MPO", "WEBP"):
            orientation = image.getexif().get(ORIENTATION, 1)
        elif image.format == "PNG" and not any(chunk in self.file for chunk in _ORIENTING_CHUNKS):
            orientation = 1  # getexif would decode it
        else:
            return _decoded(self.file, self._where, self._rgb)
        if orientation == 1 and (image.mode == "RGB" or not self._rgb):
            return image  # Pillow loads it when it must
        if image.format == "PNG" or not (self._rgb or image.mode == "RGB"):
            return _decoded(self.file, self._where, self._rgb)
        self.size = image.size[::-1] if orientation in _TURNS_SIDEWAYS else image.size
        pixel = pillow().Image.new("L", (1, 1))
        pixel.info = image.info
        # Turning a one-pixel stand-in removes the orientation from the info, without decoding the photo.
        return self._lazy(pillow().ImageOps.exif_transpose(pixel).info)

    def _lazy(self, info: dict[Any, Any]) -> Image:
        empty = pillow().Image.Image()
        if lazy_pixels.knows_version():
            image: Image = empty._new(self)
            lazy_pixels.make_lazy(image, self)
        else:
            image = self.decoded().copy()
        image.info = info
        return image


class _Entry(originals.ReleasedEntry):
    """The entry in an image's info that refers to its Original."""

    original: Original
    metadata: list[object]  # the result of _metadata when the image was read
    tags: int  # the number of its EXIF tags, if they were parsed

    def untouched(self, image: Image) -> Original | None:
        return _undecoded_original(image)


def _metadata(info: dict[Any, Any]) -> list[object]:
    """Return the entries of an info that a program would remove to strip a file."""
    return [info.get(key) for key in ("exif", "xmp", "icc_profile", "comment")]


def image_of(
    file: bytes | memoryview, where: str, rgb: bool, size: tuple[int, int] = _UNKNOWN_SIZE, is_checked: bool = False
) -> Any:
    """Return an image that remembers its file. With is_checked, a damaged file raises OSError now."""
    original = Original(bytes(file), where, rgb, size)
    if is_checked:
        original.decoded()
    return original.image()


def _original_of(image: object) -> Original | None:
    """Return the file that an image remembers, or None if it has none or the program has stripped some metadata."""
    info = getattr(image, "info", None)
    if not isinstance(info, dict):
        return None
    entry: _Entry | None = info.get(originals.KEY)
    if not isinstance(entry, _Entry):
        return None
    is_stripped = any(then is not None and now != then for now, then in zip(_metadata(info), entry.metadata))
    exif = getattr(image, "_exif", None)  # which getexif returns, for editing
    is_stripped = is_stripped or (exif is not None and len(exif) < entry.tags)
    return None if is_stripped else entry.original


def _undecoded_original(image: Any) -> Original | None:
    """Return the Original of an image that has never had pixels, or None for any other value."""
    original = _original_of(image)
    if original is None:
        return None
    # An image lacks pixels in two cases: it is our lazy image, whose promise supplies them on first use, or Pillow has
    # only opened its file. In the second case, seek, draft or an edit of the palette may still have changed it.
    is_promised = lazy_pixels.promise_of(image) is original
    if is_promised:
        return original
    # Image.draft sets decoderconfig.
    is_as_opened = not lazy_pixels.has_core(image) and image.tell() == 0 and not getattr(image, "decoderconfig", ())
    return original if is_as_opened and image.mode != "P" and "transparency" not in image.info else None


def file_of(wanted: ImageFormat, image: Image) -> bytes:
    """Return the file that an image was read from if it is unchanged, or else a new file."""
    original = _original_of(image)
    if original is not None and (_undecoded_original(image) or originals.are_equal(image, original.decoded())):
        return original.file
    return opened_file(image) or encoded(image, wanted.default)


rows.add_object("released", image_of)
