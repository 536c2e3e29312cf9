"""Read the info that a Pillow image of a file would have, without decoding the pixels if possible."""

from __future__ import annotations

import io
import struct
import sys
from typing import Any, BinaryIO


def info_of(file: Any) -> dict[Any, Any]:
    """Return Image.open(file).convert("RGB").info. file is a path, or bytes with the content."""
    pillow = sys.modules["PIL.Image"]
    with io.BytesIO(file) if isinstance(file, (bytes, bytearray, memoryview)) else open(file, "rb") as stream:
        image = pillow.open(stream)
        if "transparency" not in image.info and _is_complete(image, stream):
            # Pillow decides what the conversion does to the info.
            header = image
            image = pillow.new(header.mode, (1, 1))
            image.info = header.info
        info: dict[Any, Any] = image.convert("RGB").info
        return info


def _is_complete(image: Any, stream: BinaryIO) -> bool:
    """Report whether loading the pixels would add nothing to the info."""
    if image.format == "PNG":
        return not image.is_animated and _ends_with_pixels(stream)
    return bool(image.format == "JPEG")


def _ends_with_pixels(png: BinaryIO) -> bool:
    """Report whether a PNG file has no other chunk between its first IDAT and IEND."""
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
