"""Handle images exactly as v0.2.0 and v0.3.0 did, so that resuming their writes stores the same bytes.

An image references its original file through an entry in Image.info. That file is reused if the pixels are
unchanged and no metadata was removed. For a small image, the Go process sends the size, and Image.info contains no
metadata.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from ..._base import lazy_pixels
from ..._feed import originals, rows
from ..._feed.image_info import ORIENTATION
from ..._feed.lazy_images import pillow
from ..images import ImageFormat, encode_image, read_file_if_unmodified

if TYPE_CHECKING:
    from PIL.Image import Image

_UNKNOWN_SIZE = (0, 0)
_TRANSPOSING_ORIENTATIONS = (5, 6, 7, 8)  # the EXIF orientations that swap width and height
# A PNG file can have an orientation only if it contains one of these.
_ORIENTATION_MARKERS = (b"eXIf", b"Raw profile type exif", b"tiff:Orientation", b"tEXtexif")


def _decoded(file: bytes | memoryview, location: str, rgb: bool) -> Image:
    """Decode an image file, apply its EXIF orientation, and convert it to RGB if `rgb` is set.

    `location` identifies the file in error messages.
    """
    image: Image = originals.open_image(file, location)
    try:
        image.load()
        if image.getexif().get(ORIENTATION, 1) != 1:
            image = pillow().ImageOps.exif_transpose(image)
    except Exception as error:  # Pillow's decoders raise many different exception types
        raise OSError(f"{location}: {error}") from error
    return image.convert("RGB") if rgb and image.mode != "RGB" else image


class Original:
    """The encoded file that an image was read from. It decodes pixels on demand for lazily loaded images."""

    mode = "RGB"  # lazily loaded images are always RGB

    def __init__(self, file: bytes, location: str, rgb: bool, size: tuple[int, int] = _UNKNOWN_SIZE) -> None:
        """Wrap the encoded bytes in `file`. `location` identifies the file in error messages.

        If `rgb` is set, the image is converted to RGB. If `size` is given, the image is always RGB and has no
        metadata.
        """
        self.file = file
        self.size = size
        self._where = location
        self._rgb = rgb
        self._has_info = size == _UNKNOWN_SIZE
        self._decoded: Image | None = None  # never exposed to user code, which might modify it

    def __getstate__(self) -> dict[str, object]:
        return {**vars(self), "_decoded": None}

    def __deepcopy__(self, memo: object) -> Original:
        return self

    def image(self) -> Image:
        """Create a new PIL image from the file, deferring decoding if possible."""
        image = self._open_with_metadata() if self._has_info else self._make_lazy_image({})
        if self._needs_rgb_conversion():
            return image
        entry = image.info[originals.KEY] = _Entry("original")
        entry.original = self
        entry.metadata = _metadata_entries(image.info)
        entry.tags = len(getattr(image, "_exif", None) or ())
        return image

    def _needs_rgb_conversion(self) -> bool:
        """Return whether storing the file unchanged would lose a conversion to RGB, as for a grayscale PNG.

        This never applies to JPEG files, which are always read as RGB.
        """
        return (
            self._rgb
            and not self.file.startswith(b"\xff\xd8")
            and originals.open_image(self.file, self._where).mode != "RGB"
        )

    def decoded(self) -> Image:
        """Return the decoded image. The result is cached, so the caller must not modify it."""
        if self._decoded is None:
            self._decoded = _decoded(self.file, self._where, self._rgb)
        return self._decoded

    def get(self) -> object:
        """Return a new copy of the decoded pixels, as Pillow's internal buffer object (Image.im)."""
        return self.decoded().copy().im

    def _open_with_metadata(self) -> Image:
        """Open the image with its metadata, and with its EXIF orientation applied.

        Decoding is deferred if the file header is enough to determine the result's size and mode.
        """
        image = originals.open_image(self.file, self._where)
        if image.format in ("JPEG", "MPO", "WEBP"):
            orientation = image.getexif().get(ORIENTATION, 1)
        elif image.format == "PNG" and not any(chunk in self.file for chunk in _ORIENTATION_MARKERS):
            orientation = 1  # getexif() would decode the image
        else:
            return _decoded(self.file, self._where, self._rgb)
        if orientation == 1 and (image.mode == "RGB" or not self._rgb):
            return image  # Pillow decodes it on demand
        if image.format == "PNG" or not (self._rgb or image.mode == "RGB"):
            return _decoded(self.file, self._where, self._rgb)
        self.size = image.size[::-1] if orientation in _TRANSPOSING_ORIENTATIONS else image.size
        pixel = pillow().Image.new("L", (1, 1))
        pixel.info = image.info
        # Transposing a one-pixel placeholder removes the orientation from the metadata without decoding the image.
        return self._make_lazy_image(pillow().ImageOps.exif_transpose(pixel).info)

    def _make_lazy_image(self, info: dict[Any, Any]) -> Image:
        pillow()  # is_pillow_supported requires Pillow to be imported
        image = lazy_pixels.new_image(self) if lazy_pixels.is_pillow_supported() else self.decoded().copy()
        image.info = info
        return image


class _Entry(originals.ReleasedEntry):
    """The entry in Image.info that links an image to the file that it was read from."""

    original: Original
    metadata: list[object]  # the EXIF, XMP, ICC profile and comment at the time the image was read
    tags: int  # number of EXIF tags at that time, or 0 if they weren't parsed

    def untouched(self, image: Image) -> Original | None:
        return _undecoded_original(image)


def _metadata_entries(info: dict[Any, Any]) -> list[object]:
    """Return the EXIF, XMP, ICC profile and comment entries of an Image.info dict (None where missing)."""
    return [info.get(key) for key in ("exif", "xmp", "icc_profile", "comment")]


def load_image(
    file: bytes | memoryview, location: str, rgb: bool, size: tuple[int, int] = _UNKNOWN_SIZE, is_checked: bool = False
) -> Any:
    """Create a PIL image that keeps a reference to its encoded file.

    If `is_checked` is set, the file is decoded immediately, so that a corrupt file raises OSError here.
    """
    original = Original(bytes(file), location, rgb, size)
    if is_checked:
        original.decoded()
    return original.image()


def _find_original(image: object) -> Original | None:
    """Return the file that `image` was read from, or None if it is unknown or metadata has been stripped."""
    info = getattr(image, "info", None)
    if not isinstance(info, dict):
        return None
    entry: _Entry | None = info.get(originals.KEY)
    if not isinstance(entry, _Entry):
        return None
    is_stripped = any(
        initial is not None and current != initial for current, initial in zip(_metadata_entries(info), entry.metadata)
    )
    exif = getattr(image, "_exif", None)  # the mutable object that getexif() returns
    is_stripped = is_stripped or (exif is not None and len(exif) < entry.tags)
    return None if is_stripped else entry.original


def _undecoded_original(image: Any) -> Original | None:
    """Return the file that `image` was read from if the image is still undecoded and unmodified, else None."""
    original = _find_original(image)
    if original is None:
        return None
    # An image is undecoded in two cases: it is one of our lazy images, which are decoded on first use, or Pillow has
    # only opened its file. In the second case, seek(), draft() or a palette edit may still have changed it.
    is_lazy = lazy_pixels.promise_of(image) is original
    if is_lazy:
        return original
    # Image.draft sets decoderconfig.
    is_as_opened = not lazy_pixels.has_core(image) and image.tell() == 0 and not getattr(image, "decoderconfig", ())
    return original if is_as_opened and image.mode != "P" and "transparency" not in image.info else None


def image_to_bytes(image_format: ImageFormat, image: Image) -> bytes:
    """Return the bytes of the image's original file if the image is unchanged, or else encode the image."""
    original = _find_original(image)
    if original is not None and (_undecoded_original(image) or originals.are_equal(image, original.decoded())):
        return original.file
    return read_file_if_unmodified(image) or encode_image(image, image_format.default)


rows.register_factory("released", load_image)
