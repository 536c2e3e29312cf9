"""Tell, without decoding it, whether Pillow will load a JPEG file.

libjpeg fails for a bad header, for a file that ends early, and for a marker that it doesn't expect. Other damage within
a scan only gives wrong pixels. So a file loads if libjpeg takes its header, and its only scan runs up to the last marker.
"""

from __future__ import annotations

import functools

import numpy

from .specs import Size, pillow

END = b"\xff\xd9"  # the marker

_SEQUENTIAL_FRAMES = (0xC0, 0xC1)
_START_OF_SCAN = 0xDA
_SHORT_HEADER = 1024  # bytes. The files of one encoder and size have the same header, unless it has metadata.
_FIRST_RESTART = 0xD0  # of eight
_OTHER_SEGMENTS = frozenset({0xC4, 0xDB, 0xDD, 0xFE, *range(0xE0, 0xF0)})  # tables, the restart interval, and metadata


def will_load(file: bytes, mode: str, size: Size) -> bool:
    """Report whether it is certain that a file loads. Pillow has found this mode and size in its header."""
    start = _start_of_pixels(file)
    takes = _libjpeg_takes_again if start <= _SHORT_HEADER else _libjpeg_takes
    return start > 0 and _ends_well(file, start) and takes(file[:start], mode, size)


def _start_of_pixels(file: bytes) -> int:
    """Return where the compressed pixels begin, or 0 unless the header is a plain list of segments."""
    position = 2
    while position + 4 <= len(file) and file[position] == 0xFF:
        marker = file[position + 1]
        length = file[position + 2] << 8 | file[position + 3]
        position += 2 + length
        if length < 2:
            return 0
        if marker == _START_OF_SCAN:
            return position
        if marker not in _OTHER_SEGMENTS and marker not in _SEQUENTIAL_FRAMES:
            return 0
    return 0


def _ends_well(file: bytes, start: int) -> bool:
    """Report whether the first marker after start, apart from restarts, ends the image."""
    values = numpy.frombuffer(file, numpy.uint8)[start:]
    following = values[1:].take((values[:-1] == 0xFF).nonzero()[0])
    for marker in following.tobytes().translate(None, b"\0"):  # 0xFF 0x00 is no marker
        if marker & 0xF8 != _FIRST_RESTART:
            return bool(marker == END[1])
    return False


def _libjpeg_takes(header: bytes, mode: str, size: Size) -> bool:
    """Report whether libjpeg, given only the header, reads it all and waits for the pixels."""
    width, _ = size
    decoder = pillow()._getdecoder(mode, "jpeg", (mode, ""))
    try:
        decoder.setimage(pillow().core.new(mode, (width, 1)), (0, 0, width, 1))
        return bool(decoder.decode(header) == (len(header), 0))
    finally:
        decoder.cleanup()


_libjpeg_takes_again = functools.lru_cache(1024)(_libjpeg_takes)
