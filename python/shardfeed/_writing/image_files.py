"""Replace the metadata in a JPEG, PNG or WebP file without re-encoding its pixels."""

import re
import struct
import zlib
from collections.abc import Iterator

from .._feed import originals
from .._feed.image_info import EXIF_PREFIX, RAW_EXIF, XMP_TEXT, Info, as_bytes, png_chunks

_JPEG, _PNG = b"\xff\xd8", b"\x89PNG"
# Matches a JPEG marker that ends the image, or that begins a segment with a length.
_MARKER = re.compile(rb"\xff[^\x00\x01\xd0-\xd8\xff]")
_END_OF_IMAGE = b"\xff\xd9"
_UNSUPPORTED_FRAMES = (
    # Frame markers for lossless, hierarchical and arithmetic-coded JPEG files, none of which the Go decoder
    # supports.
    b"\xc3\xc5\xc6\xc7\xc9\xca\xcb\xcd\xce\xcf"
)
_SEGMENT_BYTES = 65533  # maximum payload size of a JPEG segment
_PROFILE_BYTES = _SEGMENT_BYTES - 14  # each ICC segment starts with an identifier, an index and a count
# The JPEG marker and payload prefix for each kind of metadata.
_SEGMENTS = {
    "exif": (b"\xff\xe1", EXIF_PREFIX),
    "xmp": (b"\xff\xe1", b"http://ns.adobe.com/xap/1.0/\0"),
    "more xmp": (b"\xff\xe1", b"http://ns.adobe.com/xmp/extension/\0"),
    "icc_profile": (b"\xff\xe2", b"ICC_PROFILE\0"),
    "more images": (b"\xff\xe2", b"MPF\0"),
    "photoshop": (b"\xff\xed", b"Photoshop 3.0\0"),
    "comment": (b"\xff\xfe", b""),
}
_PNG_KEYS = {b"eXIf": "exif", b"iCCP": "icc_profile"}
_PNG_KEYWORDS = {RAW_EXIF: "exif", XMP_TEXT: "xmp"}
# The WebP chunk ID and the VP8X header flag for each kind of metadata.
_WEBP_CHUNKS = {"icc_profile": (b"ICCP", 0x20), "exif": (b"EXIF", 0x08), "xmp": (b"XMP ", 0x04)}
_WEBP_ALPHA = 0x10


def is_readable(file: bytes) -> bool:
    """Return whether shardfeed can read an image file, judging by its structure without decoding it."""
    if file.startswith(_JPEG):
        markers = [segment[:2] for segment in _jpeg_segments(file)]
        return _END_OF_IMAGE in markers and not any(marker[1] in _UNSUPPORTED_FRAMES for marker in markers)
    if file.startswith(_PNG):
        chunks = [memoryview(file)[start + 4 : end] for _, start, end in png_chunks(file)]
        return (
            bool(chunks)
            and bytes(chunks[-1][:4]) == b"IEND"
            and all(zlib.crc32(chunk[:-4]) == int.from_bytes(chunk[-4:], "big") for chunk in chunks)
        )
    return True


def replace_metadata(file: bytes, changes: Info) -> bytes | None:
    """Return a copy of an image file with the metadata `changes` applied. A None value removes an entry.

    Return None if the file format cannot store the new metadata.
    """
    if changes.get("photoshop"):  # Pillow exposes this entry in parsed form, so it can only be removed
        changes = {**changes, "photoshop": None}
    entries = {
        key: as_bytes(value.tobytes() if hasattr(value, "tobytes") else value or b"") for key, value in changes.items()
    }
    if "exif" in entries:
        entries["exif"] = entries["exif"].removeprefix(EXIF_PREFIX)
    if file.startswith(_JPEG):
        return _replace_jpeg_metadata(file, entries)
    if file.startswith(_PNG):
        return _replace_png_metadata(file, entries)
    return _replace_webp_metadata(file, entries) if file[8:12] == b"WEBP" else None


def _jpeg_segments(file: bytes) -> Iterator[bytes]:
    """Yield the segments of a JPEG file's primary image, each including any scan data that follows it."""
    marker = _MARKER.search(file, 2)
    while marker is not None and marker[0] != _END_OF_IMAGE:
        start = marker.start()
        marker = _MARKER.search(file, start + 2 + int.from_bytes(file[start + 2 : start + 4], "big"))
        yield file[start : None if marker is None else marker.start()]
    if marker is not None:
        yield _END_OF_IMAGE


def _replace_jpeg_metadata(file: bytes, entries: dict[str, bytes]) -> bytes | None:
    """Return a copy of a JPEG file with the given metadata entries replaced, or None if one is too large.

    Embedded images, such as previews, are dropped because they contain the old metadata. Text entries other than
    the comment are ignored, because JPEG cannot store them.
    """
    names = {*entries, "more images", *(["more xmp"] if "xmp" in entries else [])}
    replaced = [_SEGMENTS[name] for name in names if name in _SEGMENTS]
    kept = [
        old
        for old in _jpeg_segments(file)
        if not any(old.startswith(marker) and old.startswith(prefix, 4) for marker, prefix in replaced)
    ]
    added = []
    for name, (marker, prefix) in _SEGMENTS.items():
        data = entries.get(name, b"")
        parts = [data] if data else []
        if name == "icc_profile":
            parts = [data[start : start + _PROFILE_BYTES] for start in range(0, len(data), _PROFILE_BYTES)]
            if len(parts) > 255:
                return None
            parts = [bytes([number, len(parts)]) + part for number, part in enumerate(parts, 1)]
        for part in parts:
            if len(prefix + part) > _SEGMENT_BYTES:
                return None
            added.append(marker + struct.pack(">H", 2 + len(prefix + part)) + prefix + part)
    first = int(kept[0].startswith(b"\xff\xe0"))  # the JFIF segment must stay first
    return b"".join([_JPEG, *kept[:first], *added, *kept[first:]])


def _replace_png_metadata(file: bytes, entries: dict[str, bytes]) -> bytes:
    """Return a copy of a PNG file with the given metadata entries replaced.

    New chunks are inserted directly after the IHDR chunk.
    """
    kept = []
    for kind, start, end in png_chunks(file):
        name = _PNG_KEYS.get(kind)
        if kind in (b"tEXt", b"zTXt", b"iTXt"):
            keyword = file[start + 8 : start + 88].partition(b"\0")[0].decode("latin-1")
            name = _PNG_KEYWORDS.get(keyword, keyword)
        if name not in entries:
            kept.append(file[start:end])
    added = [_png_chunk(str(name), data) for name, data in entries.items() if data]
    return b"".join([file[:8], kept[0], *added, *kept[1:]])


def _png_chunk(name: str, data: bytes) -> bytes:
    if name == "exif":
        chunk = b"eXIf" + data
    elif name == "icc_profile":
        chunk = b"iCCPICC Profile\0\0" + zlib.compress(data)
    else:
        keyword = (XMP_TEXT if name == "xmp" else name).encode("latin-1", "replace")[:79]
        is_utf8 = data.decode(errors="ignore").encode() == data
        chunk = b"iTXt" + keyword + bytes(5) + data if is_utf8 else b"tEXt" + keyword + b"\0" + data
    return struct.pack(">I", len(chunk) - 4) + chunk + struct.pack(">I", zlib.crc32(chunk))


def _replace_webp_metadata(file: bytes, entries: dict[str, bytes]) -> bytes | None:
    """Return a copy of a WebP file with the given metadata entries replaced.

    Return None if `entries` includes a comment, which WebP cannot store.
    """
    if entries.get("comment"):
        return None
    chunks = []
    start = 12
    while start + 8 <= len(file):
        size = int.from_bytes(file[start + 4 : start + 8], "little")
        chunks.append((file[start : start + 4], file[start + 8 : start + 8 + size]))
        start += 8 + size + size % 2
    # Metadata requires the extended header (VP8X), which has a flag for each kind. Create it if it is missing.
    if chunks[0][0] == b"VP8X":
        header = bytearray(chunks.pop(0)[1])
    else:
        image = originals.open_image(file, "the image's file")
        header = bytearray([_WEBP_ALPHA if image.mode == "RGBA" else 0, 0, 0, 0])
        header += b"".join((side - 1).to_bytes(3, "little") for side in image.size)
    for name, (kind, flag) in _WEBP_CHUNKS.items():
        if name in entries:
            chunks = [chunk for chunk in chunks if chunk[0] != kind]
            header[0] &= ~flag
        if entries.get(name):
            chunks.insert(0 if name == "icc_profile" else len(chunks), (kind, entries[name]))
            header[0] |= flag
    body = b"".join(
        kind + struct.pack("<I", len(data)) + data + bytes(len(data) % 2)
        for kind, data in [(b"VP8X", bytes(header)), *chunks]
    )
    return b"RIFF" + struct.pack("<I", 4 + len(body)) + b"WEBP" + body
