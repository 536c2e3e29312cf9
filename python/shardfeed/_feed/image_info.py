"""Read and change the metadata in the info of a Pillow image: EXIF, XMP, the color profile, comments and other text.

An orientation is EXIF's number, from 1 to 8, for how to turn or flip the stored pixels so that the image is upright.
For example, 1 changes nothing, and 3 turns them by 180 degrees.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from .lazy_images import pillow

if TYPE_CHECKING:
    from PIL.Image import Exif, Image

Info = dict[Any, Any]

ORIENTATION = 0x112  # the tag in EXIF
EXIF_PREFIX = b"Exif\0\0"
RAW_EXIF = "Raw profile type exif"  # in PNG files, as text
XMP_TEXT = "XML:com.adobe.xmp"  # in PNG files

_ALIASES = {RAW_EXIF: "exif", XMP_TEXT: "xmp"}
_BINARY = ("exif", "xmp", "icc_profile", "comment", "photoshop")  # the entries of metadata that need not be text
_NO_TAGS = EXIF_PREFIX + b"MM\0*\0\0\0\x08" + bytes(6)
_DIRECTORIES = (0x8769, 0x8825)  # the EXIF tags that point to the camera's tags and to the GPS tags
_XMP_ORIENTATION = re.compile(rb'tiff:Orientation="[0-9]"|<tiff:Orientation>[0-9]</tiff:Orientation>')
# Pillow's modes for each color space that an ICC profile can name in its header.
_SPACES = {
    b"RGB ": ("RGB", "RGBA", "P", "PA"),
    b"GRAY": ("1", "L", "LA", "I", "I;16", "I;16B", "F"),
    b"CMYK": ("CMYK",),
    b"Lab ": ("LAB",),
}


class OwnText(str):
    """Text that shardfeed has put into an image's info. It doesn't count as metadata, so it is never written to a file."""


def as_bytes(value: str | bytes) -> bytes:
    return value.encode() if isinstance(value, str) else bytes(value)


def without(info: Info, name: str) -> Info:
    """Return a copy of an info without one kind of metadata. The name "exif" also removes its alias in PNG files."""
    return {key: value for key, value in info.items() if _ALIASES.get(key, key) != name}


def _entries(info: Info) -> Info:
    """Return the metadata of an info under its original keys. Empty values and settings such as dpi are left out."""
    return {
        key: value
        for key, value in info.items()
        if value and (key in _BINARY or (isinstance(value, str) and not isinstance(value, OwnText)))
    }


def _canonical(entries: Info) -> Info:
    """Return the entries with PNG's text forms of EXIF and XMP moved to the keys exif and xmp."""
    result = {key: value for key, value in entries.items() if key not in _ALIASES}
    if XMP_TEXT in entries:
        result.setdefault("xmp", entries[XMP_TEXT])
    if RAW_EXIF in entries:
        result.setdefault("exif", None)
        with suppress(ValueError):
            result["exif"] = result["exif"] or bytes.fromhex("".join((entries[RAW_EXIF] or "").split("\n")[3:])) or None
    return result


def metadata(info: Info) -> Info:
    """Return the entries of an info that are metadata. EXIF and XMP have the keys exif and xmp."""
    return _canonical(_entries(info))


def changes(before: Info, after: Info) -> Info:
    """Return the metadata that differs between two infos, with its new values. A removed entry has the value None."""
    then, now = _entries(before), _entries(after)
    changed = {key: now.get(key) for key in {**then, **now} if then.get(key) != now.get(key)}
    if after.get("exif") == b"" and "exif" not in before:  # see with_edits
        changed["exif"] = None
    return _canonical(changed)


def _parsed(info: Info) -> Exif | None:
    """Parse the EXIF data of an info as Image.getexif does. Return None if Pillow can't parse it."""
    image = pillow().Image.Image()
    image.info = {key: value for key, value in info.items() if value}
    try:
        exif: Exif = image.getexif()
        exif.get(ORIENTATION)
    except Exception:  # the parser raises many types
        return None
    return exif


def exif_in(info: Info) -> Exif:
    """Return the EXIF tags of an info. The result is empty if the EXIF data is broken."""
    exif: Exif = _parsed(info) or pillow().Image.Exif()
    return exif


def orientation_of(image: Image) -> int:
    """Return the orientation that ImageOps.exif_transpose would apply, or 1 if the EXIF data is broken."""
    orientation = exif_in(image.info).get(ORIENTATION, 1)  # Pillow itself turns a TIFF file
    return int(orientation) if orientation in range(2, 9) else 1


def plain_orientation(info: Info) -> int:
    """Return the orientation that Go's decoders apply: see orientationIn in the package images."""
    tiff = bytes(info.get("exif") or b"").removeprefix(EXIF_PREFIX)
    order = {b"II": "<", b"MM": ">"}.get(tiff[:2])
    if order is None:
        return 1
    with suppress(struct.error):
        (first,) = struct.unpack_from(order + "I", tiff, 4)
        (count,) = struct.unpack_from(order + "H", tiff, first)
        for entry in range(count):
            tag, value = struct.unpack_from(order + "H6xH2x", tiff, first + 2 + 12 * entry)
            if tag == ORIENTATION:
                return int(value) if 1 <= value <= 8 else 1
    return 1


def oriented(entries: Info, orientation: int) -> Info:
    """Return the entries exif and xmp of some metadata, changed so that every reader finds this orientation."""
    result = {}
    if entries.get("xmp"):
        result["xmp"] = _XMP_ORIENTATION.sub(b"", as_bytes(entries["xmp"]))
    data = entries.get("exif")
    if data or orientation != 1:
        result["exif"] = _exif_with(data, orientation)
    return result


def _exif_with(data: Any, orientation: int) -> bytes:
    """Return EXIF data with this orientation. The other tags are kept if Pillow can read and write them."""
    if data and not isinstance(data, bytes):
        data = data.tobytes() if hasattr(data, "tobytes") else as_bytes(data)  # save also takes an Exif
    exif = _parsed({"exif": data})
    if data and exif is not None and exif.get(ORIENTATION, 1) == orientation == plain_orientation({"exif": data}):
        return bytes(data)
    if exif is not None:
        exif.pop(ORIENTATION, None)
        if orientation != 1:
            exif[ORIENTATION] = orientation
        with suppress(Exception):  # a tag that Pillow can't write
            return bytes(exif.tobytes())
    return _NO_TAGS if orientation == 1 else _exif_with(None, orientation)


def upright(info: Info, orientation: int) -> Info:
    """Return the info of an image to which an orientation was applied. Broken EXIF data becomes empty, so that getexif works."""
    if orientation == 1 and _parsed(info) is not None:
        return info
    result = {key: value for key, value in info.items() if key != RAW_EXIF}
    changed = oriented({**metadata(info), **({"exif": _NO_TAGS} if _parsed(info) is None else {})}, 1)
    if "exif" in changed:
        result["exif"] = changed["exif"]
    if info.get("xmp"):
        result["xmp"] = changed["xmp"]
    if info.get(XMP_TEXT):
        result[XMP_TEXT] = changed["xmp"].decode(errors="replace")
    return result


def as_given(image: Image, orientation: int, mode: str) -> Info:
    """Return the info that a transform sees, once an opened image is turned by orientation and converted to mode.

    The color profile is dropped if it doesn't fit that mode, as after a conversion from CMYK to RGB.
    """
    info = dict(upright(image.info, orientation))
    if not profile_fits(info.get("icc_profile"), mode, if_unknown=mode == image.mode or image.mode in _SPACES[b"RGB "]):
        del info["icc_profile"]
    return info


def profile_fits(profile: bytes | None, mode: str, if_unknown: bool = True) -> bool:
    """Report whether an ICC profile, if there is one, describes the colors of a mode.

    if_unknown is the result for a profile whose color space isn't in _SPACES.
    """
    if not profile:
        return True
    modes = _SPACES.get(bytes(profile[16:20]))
    return if_unknown if modes is None else mode in modes


def with_edits(image: Any) -> Info:
    """Return a copy of an image's info that includes the program's edits to image.getexif().

    Pillow keeps those edits in a separate object, and doesn't update info["exif"]. Without this step, a GPS tag that a
    transform has deleted would still be stored.
    """
    info: Info = dict(image.info)
    exif = getattr(image, "_exif", None)
    if exif is None:
        return info
    if hasattr(image, "tag_v2"):  # a TIFF file's tags aren't in its info
        return info if set(image.tag_v2) <= {*exif, ORIENTATION} else {**info, "exif": b""}
    before = _parsed(info)
    # If the program has replaced info["exif"] after it called getexif, the info wins.
    if before is None or before._loaded_exif != exif._loaded_exif:
        return info
    tags = _tags(exif, before)
    if repr(tags) == repr(_tags(before, before)):  # a rational may be NaN
        return info
    info = without(info, "exif")
    if tags:
        edited = pillow().Image.Exif()
        edited.update(tags)
        info["exif"] = edited.tobytes()
    return info


def _tags(exif: Any, before: Exif) -> dict[int, Any]:
    """Return the tags of EXIF data, with a dict for each directory. before is the data as it was read."""
    tags = dict(sorted(exif.items()))
    for tag in _DIRECTORIES:
        if not isinstance(tags.get(tag), dict) and (tag in tags or (tag not in before and exif._ifds.get(tag))):
            tags[tag] = {}
            with suppress(Exception):  # a broken directory
                tags[tag] = dict(exif.get_ifd(tag))
                tags[tag].pop(0xA005, None)  # the offset of a further directory, which a new file lacks
    return {tag: value for tag, value in tags.items() if value != {}}


def png_chunks(file: bytes) -> Iterator[tuple[bytes, int, int]]:
    """Yield the type, start and end of each whole chunk of a PNG file."""
    start = 8
    kind = b""
    while kind != b"IEND" and (end := start + 12 + int.from_bytes(file[start : start + 4], "big")) <= len(file):
        kind = file[start + 4 : start + 8]
        yield kind, start, end
        start = end


def has_late_metadata(png: bytes) -> bool:
    """Report whether a PNG file has metadata after its pixels, which Pillow finds only when it decodes those."""
    is_late = False
    for kind, _, _ in png_chunks(png):
        is_late = is_late or kind == b"IDAT"
        if is_late and kind in (b"eXIf", b"iCCP", b"tEXt", b"zTXt", b"iTXt"):
            return True
    return False
