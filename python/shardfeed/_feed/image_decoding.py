"""Open and decode image files with Pillow, matching the images that a Dataset returns.

Images are usually rotated upright according to their orientation, an EXIF value from 1 to 8, and may be converted
to RGB. A Dataset decodes most RGB images in Go, and the rest with Pillow. The two decoders differ slightly, so
read_header predicts which one is used.

"Info" means Image.info, Pillow's metadata dict. The parameter `where` describes the file for error messages.
"""

import io
from contextlib import suppress
from enum import Enum
from typing import TYPE_CHECKING, Any, NamedTuple

from . import image_info
from .image_info import Info
from .lazy_images import pillow

if TYPE_CHECKING:
    from PIL.Image import Image
    from PIL.ImageFile import ImageFile

_MAX_GO_PIXELS = 1 << 20  # Go leaves larger JPEG and PNG images to Pillow: see maxPixels in the Go package rows
_JPEG_FORMATS = ("JPEG", "MPO")
_TRANSPOSITIONS = {
    2: "FLIP_LEFT_RIGHT",
    3: "ROTATE_180",
    4: "FLIP_TOP_BOTTOM",
    5: "TRANSPOSE",
    6: "ROTATE_270",
    7: "TRANSVERSE",
    8: "ROTATE_90",
}
_AXIS_SWAPPING_ORIENTATIONS = (5, 6, 7, 8)  # the EXIF orientations that swap width and height


class Turning(Enum):
    """The rule for rotating an image upright according to its metadata."""

    NEVER = 0  # Do not rotate, like Image.open.
    AS_PILLOW = 1  # Use EXIF or XMP, like ImageOps.exif_transpose.
    AS_ROWS = 2  # Match a Dataset's rows: use only binary EXIF for images that Go decodes, and AS_PILLOW otherwise.


class Header(NamedTuple):
    """The properties of an image that are known without decoding it.

    mode, size and info describe the image that user code receives, after rotation and mode conversion.
    """

    format: str | None
    mode: str
    size: tuple[int, int]
    orientation: int  # the EXIF orientation that is applied; 1 changes nothing
    info: Info
    can_use_directly: bool  # whether the result of Image.open can be passed to user code unmodified


def decode_image(file: bytes | memoryview, where: str, rgb: bool) -> Image:
    """Decode an image file and rotate it upright. If rgb is true, also convert it to RGB."""
    image = load_pixels(open_image(file, where), where)
    orientation = image_info.orientation_of(image)
    info = image_info.strip_orientation(image.info, orientation)
    return orient_and_convert(image, orientation, "RGB" if rgb else image.mode, info)


def open_image(file: bytes | memoryview, where: str) -> ImageFile:
    """Open an image file, reading only its header."""
    pil = pillow()
    try:
        image: ImageFile = pil.Image.open(io.BytesIO(file))
        if image.format == "EPS":  # reject it, because Pillow would execute the file with Ghostscript
            raise pil.UnidentifiedImageError
    except pil.UnidentifiedImageError:
        raise OSError(f"{where}: The file is corrupt or is not in a supported image format.") from None
    except Exception as error:
        raise OSError(f"{where}: {error}") from error
    return image


def is_unsupported_tiff(file: bytes | memoryview) -> bool:
    """Report whether file is a complete TIFF file for which Pillow has no mode, such as one with 13 channels."""
    header = bytes(file[:16])
    if not header.startswith((b"II*\0", b"MM\0*", b"II+\0")):
        return False
    with suppress(OSError):
        open_image(file, "")
        return False
    from PIL import TiffImagePlugin as tiff  # noqa: N813

    try:
        is_big_tiff = header.startswith(b"II+")
        tags = tiff.ImageFileDirectory_v2(header if is_big_tiff else header[:8])
        stream = io.BytesIO(file)
        stream.seek(tags.next)
        tags.load(stream)
        offsets = tags.get(tiff.STRIPOFFSETS) or tags[tiff.TILEOFFSETS]
        counts = tags.get(tiff.STRIPBYTECOUNTS) or tags[tiff.TILEBYTECOUNTS]
        limit = 2 * (pillow().Image.MAX_IMAGE_PIXELS or float("inf"))  # Pillow's error for huge images is right
        is_complete = all(offset + count <= len(file) for offset, count in zip(offsets, counts, strict=True))
        return is_complete and bool(0 < tags[tiff.IMAGEWIDTH] * tags[tiff.IMAGELENGTH] <= limit)
    except Exception:  # Pillow raises many exception types for a corrupt directory
        return False


def load_pixels(image: Image, where: str) -> Image:
    """Decode an opened image and return it. Any failure is raised as an OSError."""
    try:
        image.load()
    except Exception as error:  # Pillow's decoders raise many exception types
        raise OSError(f"{where}: {error}") from error
    return image


def orient_and_convert(image: Image, orientation: int, mode: str, info: Info) -> Image:
    """Apply an EXIF orientation to image, replace its info dict, and convert it to the given mode.

    The input image may be modified.
    """
    if orientation != 1:
        image = image.transpose(pillow().Image.Transpose[_TRANSPOSITIONS[orientation]])
    image_info.replace_info(image, info)
    return image if image.mode == mode else image.convert(mode)


def open_with_metadata(file: bytes, where: str) -> ImageFile:
    """Open an image file and read all of its metadata.

    If metadata may be stored after the pixel data, the whole image is decoded.
    """
    image = open_image(file, where)
    if image.format == "PNG":
        has_all_metadata = not image_info.has_trailing_metadata(file)
    else:
        has_all_metadata = image.format in (*_JPEG_FORMATS, "WEBP")
    if not has_all_metadata:
        load_pixels(image, where)
    return image


def read_header(file: bytes, where: str, rgb: bool, turning: Turning) -> Header:
    """Return the format, mode, size and metadata that an image file will have once it is decoded.

    rgb enables conversion to RGB. turning is the rule for rotating the image upright.
    """
    image = open_with_metadata(file, where)
    mode = "RGB" if rgb else image.mode
    # Go and Pillow read the orientation differently, so work out which of them a Dataset would use.
    is_too_large_for_go = image.width * image.height > _MAX_GO_PIXELS and image.format in (*_JPEG_FORMATS, "PNG")
    is_from_go = turning is Turning.AS_ROWS and rgb and not is_too_large_for_go
    if turning is Turning.NEVER:
        orientation = 1
        info = dict(image.info)
    else:
        orientation = image_info.go_orientation(image.info) if is_from_go else image_info.orientation_of(image)
        info = image_info.info_for_transform(image, orientation, mode)
    if mode != image.mode:  # the transparent color is expressed in the old mode
        info.pop("transparency", None)
    size = (image.height, image.width) if orientation in _AXIS_SWAPPING_ORIENTATIONS else image.size
    needs_conversion = orientation != 1 or mode != image.mode
    can_use_directly = not needs_conversion and not is_from_go  # Image.open would decode with Pillow instead of Go
    return Header(image.format, mode, size, orientation, info, can_use_directly)


def _read_dataset_header(file: bytes) -> Header:
    """Return the Header that an image file has when a Dataset reads it. Only JPEGs are converted to RGB."""
    is_jpeg = file.startswith(b"\xff\xd8")
    return read_header(file, "the image's file", rgb=is_jpeg, turning=Turning.AS_ROWS)


def round_trips(file: bytes, header: Header) -> bool:
    """Report whether a Dataset would decode file with the same mode, size and orientation as header."""
    try:
        stored = _read_dataset_header(file)
    except OSError:
        return False
    return (stored.mode, stored.size, stored.orientation) == (header.mode, header.size, header.orientation)


def read_source_file(image: Any) -> bytes | None:
    """Return the contents of the file that a Pillow image was opened from, or None if it is unavailable."""
    stream = getattr(image, "fp", None)
    with suppress(OSError, ValueError):  # The file may have been closed or moved.
        if stream is not None:
            offset = stream.tell()
            stream.seek(0)
            data: bytes = stream.read()
            stream.seek(offset)
            return data
        if getattr(image, "filename", ""):
            with open(image.filename, "rb") as file:
                return file.read()
    return None


def are_equal(image: Image, other: Image) -> bool:
    """Report whether two images have the same mode, size, pixels, palette and transparency."""
    if (image.mode, image.size) != (other.mode, other.size) or image.tobytes() != other.tobytes():
        return False
    if image.mode in ("P", "PA") and image.getpalette("RGBA") != other.getpalette("RGBA"):
        return False
    return bool(image.info.get("transparency") == other.info.get("transparency"))
