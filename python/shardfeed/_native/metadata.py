"""Read a file's Pillow metadata (Image.info), without decoding the pixels if possible."""

import functools
import io
import struct
import sys
from typing import Any, BinaryIO

from .._imaging.engine import File

Info = dict[Any, Any]

# These Image.info keys only describe how a file is encoded.
_ENCODING_KEYS = frozenset(
    (
        "adobe",
        "adobe_transform",
        "background",
        "duration",
        "interlace",
        "jfif",
        "jfif_density",
        "jfif_unit",
        "jfif_version",
        "loop",
        "progression",
        "progressive",
        "timestamp",
    )
)


def info_of(file: File) -> Info:
    """Return Image.open(file).convert("RGB").info. file is either a path or the file's content."""
    pillow = sys.modules["PIL.Image"]
    with _open(file) as stream:
        image = pillow.open(stream)
        added = None if "transparency" in image.info else _info_added_by_load(image, stream)
        if added is not None:
            # Convert a 1×1 image instead, so that Pillow still decides how the conversion affects the info.
            header = image
            image = pillow.new(header.mode, (1, 1))
            image.info = {**header.info, **added}
        info: Info = image.convert("RGB").info
        return info


def may_have_metadata(file: File) -> bool:
    """Return whether an image file may contain metadata such as EXIF, an ICC profile or a resolution."""
    try:
        with _open(file) as stream:
            image = sys.modules["PIL.Image"].open(stream)
            return not _ENCODING_KEYS.issuperset(image.info) or _info_added_by_load(image, stream) is None
    except Exception:  # Python then reads the file, and raises the usual error
        return True


def _open(file: File) -> BinaryIO:
    return io.BytesIO(file) if isinstance(file, (bytes, bytearray, memoryview)) else open(file, "rb")


def _info_added_by_load(image: Any, stream: BinaryIO) -> Info | None:
    """Return the entries that image.load() would add to image.info, or None if they can't be predicted."""
    if image.format == "JPEG":
        return {}
    is_still_png = image.format == "PNG" and not image.is_animated
    if is_still_png and _ends_with_pixels(stream):
        return {}
    if image.format == "WEBP" and not _is_animation(stream):
        return _still_webp_info()
    return None


def _ends_with_pixels(png: BinaryIO) -> bool:
    """Return whether a PNG file has no other chunk between its first IDAT and IEND."""
    position = png.tell()
    png.seek(8)
    kinds: list[bytes] = []
    while len(header := png.read(8)) == 8:
        length, kind = struct.unpack(">I4s", header)
        if kinds or kind == b"IDAT":
            kinds.append(kind)
        png.seek(length + 4, io.SEEK_CUR)
    png.seek(position)
    return set(kinds) == {b"IDAT", b"IEND"}


def _is_animation(webp: BinaryIO) -> bool:
    """Return whether a WebP file has the animation flag, even if it has one frame."""
    webp.seek(12)
    header = webp.read(9)
    return header.startswith(b"VP8X") and bool(header[8] & 2)


@functools.cache
def _still_webp_info() -> Info:
    """Return the Image.info entries (timestamp and duration) that Pillow adds on loading a still WebP."""
    pillow, file = sys.modules["PIL.Image"], io.BytesIO()
    pillow.new("RGB", (1, 1)).save(file, "WEBP")
    image = pillow.open(file)
    before = set(image.info)
    image.load()
    return {key: value for key, value in image.info.items() if key not in before}
