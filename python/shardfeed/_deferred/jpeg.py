"""Predict whether Pillow will load a JPEG file successfully, without decoding it.

libjpeg fails on a bad header, a truncated file or an unexpected marker. Other corruption within a scan only
produces wrong pixels. So a file loads if libjpeg accepts its header, and its only scan extends to the end-of-image
marker.
"""

import functools
import io
import os
import struct
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

import numpy

from .specs import Size, pillow

START = b"\xff\xd8"  # the start-of-image and end-of-image markers
END = b"\xff\xd9"

_SEQUENTIAL_FRAMES = (0xC0, 0xC1)
_START_OF_SCAN = 0xDA
_EXIF = 0xE1
# An EXIF entry: the orientation tag, the 16-bit type, a count of one, and the value.
_UPRIGHT = (0x112, 3, 1, 1)
_MODES = {1: "L", 3: "RGB"}  # Pillow modes, keyed by the number of color components
# Results are cached for headers up to this size in bytes. Files with the same encoder and dimensions have identical
# headers, unless they contain metadata.
_MAX_CACHED_HEADER = 1024
# Smaller files are not checked for a trailer, because on slow storage that would take longer than reading them.
_MIN_SIZE_FOR_TRAILER = 256 << 10
_MAX_PADDING = 512  # the number of bytes after the end-of-image marker that don't count as a trailer
_FIRST_RESTART = 0xD0  # the first of the eight restart markers
_OTHER_SEGMENTS = frozenset({0xC4, 0xDB, 0xDD, 0xFE, *range(0xE0, 0xF0)})  # tables, the restart interval, and metadata


class Frame(NamedTuple):
    """The image properties declared in a JPEG file's header."""

    mode: str
    size: Size
    is_upright: bool  # True if no decoder would rotate or flip the image because of its EXIF orientation


def parse_frame(file: bytes) -> Frame | None:
    """Parse the header of a sequential 8-bit grayscale or color JPEG file. Return None for other files."""
    segments = list(_segments(file)) if file.startswith(START + b"\xff") else []
    frames = [file[start:end] for marker, start, end in segments if marker in _SEQUENTIAL_FRAMES]
    if len(frames) != 1 or len(frames[0]) < 6:
        return None
    bit_depth, height, width, components = struct.unpack_from(">BHHB", frames[0])
    if bit_depth != 8 or components not in _MODES:
        return None
    size = width, height
    return Frame(
        _MODES[components],
        size,
        all(_is_upright(file[start:end]) for marker, start, end in segments if marker == _EXIF),
    )


def _is_upright(segment: bytes) -> bool:
    """Return whether a JPEG APP1 segment is certain not to make a decoder rotate or flip the image.

    That is true of XMP data, and of valid EXIF data whose first directory has the default orientation or none.
    """
    if segment.startswith(b"http://ns.adobe.com/"):
        return True
    order = {b"Exif\0\0II*\0": "<", b"Exif\0\0MM\0*": ">"}.get(segment[:10])
    tiff = segment[6:]
    if order is None or tiff[4:8] != struct.pack(f"{order}I", 8) or len(tiff) < 10:  # the directory follows the header
        return False
    (count,) = struct.unpack_from(f"{order}H", tiff, 8)
    entries = tiff[10 : 10 + 12 * count]
    if len(entries) != 12 * count:
        return False
    return all(entry == _UPRIGHT or entry[0] != _UPRIGHT[0] for entry in struct.iter_unpack(f"{order}HHIH2x", entries))


def has_trailer(file: io.IOBase) -> bool:
    """Return whether a large file continues after its image, as a motion photo does. Pillow doesn't read that part."""
    # Seeking would discard the buffer, from which Pillow decodes a small file even if it has been overwritten since.
    if type(file) is io.BufferedReader:
        with suppress(AttributeError, OSError):  # the file may have no descriptor
            if os.fstat(file.fileno()).st_size < _MIN_SIZE_FOR_TRAILER:
                return False
    if isinstance(file, io.BytesIO) or file.seek(0, io.SEEK_END) < _MIN_SIZE_FOR_TRAILER:
        return False
    file.seek(-_MAX_PADDING, io.SEEK_END)
    return END not in file.read()


def will_load(file: bytes, mode: str, size: Size) -> bool:
    """Return whether Pillow is certain to decode a JPEG file without an error.

    mode and size must be the values declared in the file's header, and size must satisfy is_supported_size.
    """
    start = _scan_offset(file)
    accepts = _libjpeg_accepts_cached if start <= _MAX_CACHED_HEADER else _libjpeg_accepts
    return start > 0 and _is_scan_complete(file, start) and accepts(file[:start], mode, size)


def _scan_offset(file: bytes) -> int:
    """Return the offset of the compressed pixel data in a JPEG file, or 0 if the header is unsupported."""
    return next((end for marker, _, end in _segments(file) if marker == _START_OF_SCAN), 0)


def _segments(file: bytes) -> Iterator[tuple[int, int, int]]:
    """Yield (marker, payload start, payload end) for each segment of a JPEG file's header.

    Stop early at a malformed or unsupported segment.
    """
    position = 2
    while position + 4 <= len(file) and file[position] == 0xFF:
        marker = file[position + 1]
        length = file[position + 2] << 8 | file[position + 3]
        is_supported = marker in _OTHER_SEGMENTS or marker in _SEQUENTIAL_FRAMES or marker == _START_OF_SCAN
        if length < 2 or not is_supported:
            return
        yield marker, position + 4, position + 2 + length
        if marker == _START_OF_SCAN:
            return
        position += 2 + length


def _is_scan_complete(file: bytes, start: int) -> bool:
    """Return whether the first JPEG marker after offset start, ignoring restarts, is end-of-image."""
    values = numpy.frombuffer(file, numpy.uint8)[start:]
    following = values[1:].take((values[:-1] == 0xFF).nonzero()[0])
    for marker in following.tobytes().translate(None, b"\0"):  # 0xFF 0x00 is an escaped byte, not a marker
        if marker & 0xF8 != _FIRST_RESTART:
            return bool(marker == END[1])
    return False


def _libjpeg_accepts(header: bytes, mode: str, size: Size) -> bool:
    """Return whether libjpeg parses the whole JPEG header without an error and then asks for more data."""
    width, height = size
    # The decoder needs an image as high as the header says. Declare one row, so that it needs little memory.
    for marker, start, _ in _segments(header):
        if marker in _SEQUENTIAL_FRAMES and header[start + 1 : start + 3] == height.to_bytes(2, "big"):
            header = header[: start + 1] + b"\0\1" + header[start + 3 :]
    decoder = pillow()._getdecoder(mode, "jpeg", (mode, ""))
    try:
        decoder.setimage(pillow().core.new(mode, (width, 1)), (0, 0, width, 1))
        return bool(decoder.decode(header) == (len(header), 0))
    finally:
        decoder.cleanup()


_libjpeg_accepts_cached = functools.lru_cache(1024)(_libjpeg_accepts)
