"""Read and edit the metadata of a Pillow image: EXIF, XMP, the color profile, comments and other text.

"Info" means the dict Image.info, where Pillow stores this metadata. An orientation is the EXIF value, from 1 to 8, that
says how to rotate or flip the stored pixels to make the image upright. For example, 1 changes nothing, and 3 rotates by
180 degrees.
"""

import re
import struct
from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from .lazy_images import pillow

if TYPE_CHECKING:
    from PIL.Image import Exif, Image

Info = dict[Any, Any]

ORIENTATION = 0x112  # The EXIF tag for the orientation.
EXIF_PREFIX = b"Exif\0\0"
RAW_EXIF = "Raw profile type exif"  # The info key under which PNG files store EXIF as hexadecimal text.
XMP_TEXT = "XML:com.adobe.xmp"  # The info key under which PNG files store XMP.

_ALIASES = {RAW_EXIF: "exif", XMP_TEXT: "xmp"}  # Maps PNG's keys to the usual keys for the same metadata.
_BINARY_KEYS = ("exif", "xmp", "icc_profile", "comment", "photoshop")  # The metadata keys whose values may be binary.
# Valid EXIF data without any tags.
_EMPTY_EXIF = EXIF_PREFIX + b"MM\0*\0\0\0\x08" + bytes(6)
# The EXIF tag that points to the interoperability directory, which is nested in the camera directory.
_INTEROP_DIRECTORY = 0xA005
_DIRECTORIES = (0x8769, 0x8825)  # The EXIF tags that point to the camera directory and the GPS directory.
_XMP_ORIENTATION = re.compile(rb'tiff:Orientation="[0-9]"|<tiff:Orientation>[0-9]</tiff:Orientation>')
# Pillow's modes for each color space that an ICC profile can name in its header.
_MODES_BY_COLOR_SPACE = {
    b"RGB ": ("RGB", "RGBA", "P", "PA"),
    b"GRAY": ("1", "L", "LA", "I", "I;16", "I;16B", "F"),
    b"CMYK": ("CMYK",),
    b"Lab ": ("LAB",),
}


class OwnText(str):
    """Marks text that shardfeed added to an image's info. It is not metadata, and is never written to a file."""


def as_bytes(value: str | bytes) -> bytes:
    return value.encode() if isinstance(value, str) else bytes(value)


def replace_info(image: Image, info: Info) -> None:
    """Set image.info, also for an image that was opened from a file and may have been loaded."""
    image.info = info
    if image.format == "WEBP":
        # If the info of a loaded image has no timestamp, Pillow 13.1 restores it from this attribute, which is unset.
        vars(image).setdefault("_WebPImageFile__loaded_info", {})


def without_entry(info: Info, name: str) -> Info:
    """Return a copy of an Image.info dict without the named entry or its PNG-specific alias."""
    return {key: value for key, value in info.items() if _ALIASES.get(key, key) != name}


def _raw_metadata(info: Info) -> Info:
    """Return the non-empty metadata entries of an Image.info dict, excluding settings such as dpi."""
    return {key: value for key, value in info.items() if value and (key in _BINARY_KEYS or _is_text_metadata(value))}


def _is_text_metadata(value: object) -> bool:
    return isinstance(value, str) and not isinstance(value, OwnText)


def _normalize_keys(entries: Info) -> Info:
    """Return a copy of entries with the PNG-specific EXIF and XMP entries converted to "exif" and "xmp"."""
    result = {key: value for key, value in entries.items() if key not in _ALIASES}
    if XMP_TEXT in entries:
        result.setdefault("xmp", entries[XMP_TEXT])
    if RAW_EXIF in entries and not result.get("exif"):
        result.setdefault("exif", None)  # It stays None if the text was removed or is invalid.
        hex_lines = (entries[RAW_EXIF] or "").split("\n")[3:]  # The first three lines are a header.
        with suppress(ValueError):
            result["exif"] = bytes.fromhex("".join(hex_lines)) or None
    return result


def extract_metadata(info: Info) -> Info:
    """Return the metadata in an Image.info dict, with EXIF and XMP under the keys "exif" and "xmp"."""
    return _normalize_keys(_raw_metadata(info))


def changes(before: Info, after: Info) -> Info:
    """Return the new value of each metadata entry that differs between two Image.info dicts.

    A removed entry maps to None.
    """
    old, new = _raw_metadata(before), _raw_metadata(after)
    changed = {key: new.get(key) for key in {**old, **new} if old.get(key) != new.get(key)}
    # A TIFF file's tags are not in its info. info_with_exif_edits signals deleted tags by adding an empty exif
    # entry.
    if after.get("exif") == b"" and "exif" not in before:
        changed["exif"] = None
    return _normalize_keys(changed)


def _parse_exif(info: Info) -> Exif | None:
    """Parse the EXIF data in an Image.info dict as Image.getexif does. Return None if it is corrupt."""
    image = pillow().Image.Image()
    image.info = {key: value for key, value in info.items() if value}
    try:
        exif: Exif = image.getexif()
        exif.get(ORIENTATION)  # Pillow parses tags lazily, so trigger any error now.
    except Exception:  # the parser raises many exception types
        return None
    return exif


def read_exif(info: Info) -> Exif:
    """Return the EXIF tags in an Image.info dict. The result is empty if the EXIF data is corrupt."""
    exif: Exif = _parse_exif(info) or pillow().Image.Exif()
    return exif


def orientation_of(image: Image) -> int:
    """Return the orientation that ImageOps.exif_transpose would apply, or 1 if the EXIF data is broken."""
    # Reading only the info misses a TIFF file's tags. That is intended, since Pillow rotates such a file on loading.
    orientation = read_exif(image.info).get(ORIENTATION, 1)
    return int(orientation) if orientation in range(2, 9) else 1


def go_orientation(info: Info) -> int:
    """Return the orientation that the Go decoders apply. Unlike Pillow, they read only binary EXIF data, not XMP.

    This mirrors parseOrientation in the Go package images.
    """
    tiff = bytes(info.get("exif") or b"").removeprefix(EXIF_PREFIX)
    order = {b"II": "<", b"MM": ">"}.get(tiff[:2])
    if order is None:
        return 1
    # EXIF uses the TIFF layout: the header points to a directory, which is a count followed by 12-byte entries.
    with suppress(struct.error):
        (directory_offset,) = struct.unpack_from(order + "I", tiff, 4)
        (count,) = struct.unpack_from(order + "H", tiff, directory_offset)
        for index in range(count):
            entry_offset = directory_offset + 2 + 12 * index
            tag, value = struct.unpack_from(order + "H6xH2x", tiff, entry_offset)  # 6x skips the type and count.
            if tag == ORIENTATION:
                return int(value) if 1 <= value <= 8 else 1
    return 1


def with_orientation(entries: Info, orientation: int) -> Info:
    """Return new "exif" and "xmp" entries, with the EXIF orientation set and the XMP orientation removed."""
    result = {}
    if entries.get("xmp"):
        result["xmp"] = _XMP_ORIENTATION.sub(b"", as_bytes(entries["xmp"]))
    data = entries.get("exif")
    if data or orientation != 1:
        result["exif"] = _set_exif_orientation(data, orientation)
    return result


def _set_exif_orientation(data: Any, orientation: int) -> bytes:
    """Return EXIF bytes with the orientation tag set, preserving other tags if Pillow can re-encode them."""
    if data and not isinstance(data, bytes):
        data = data.tobytes() if hasattr(data, "tobytes") else as_bytes(data)  # It may be an Exif object.
    exif = _parse_exif({"exif": data})
    if exif is not None:
        # Keep the data as it is if both Pillow and Go already read this orientation from it.
        pillow_agrees = bool(data) and exif.get(ORIENTATION, 1) == orientation
        if pillow_agrees and go_orientation({"exif": data}) == orientation:
            return bytes(data)
        exif.pop(ORIENTATION, None)
        if orientation != 1:
            exif[ORIENTATION] = orientation
        with suppress(Exception):  # a tag that Pillow can't write
            return bytes(exif.tobytes())
    # Pillow can't read or write the tags, so start again without them.
    return _EMPTY_EXIF if orientation == 1 else _set_exif_orientation(None, orientation)


def strip_orientation(info: Info, orientation: int) -> Info:
    """Return the Image.info dict for an image that was rotated upright, with the orientation removed.

    Corrupt EXIF data is replaced with empty EXIF data, so that Image.getexif does not fail.
    """
    is_exif_corrupt = _parse_exif(info) is None
    if orientation == 1 and not is_exif_corrupt:
        return info
    entries = extract_metadata(info)
    if is_exif_corrupt:
        entries["exif"] = _EMPTY_EXIF
    without_orientation = with_orientation(entries, orientation=1)

    # Store the new EXIF data under the key exif only, and drop PNG's text form of the old data.
    result = {key: value for key, value in info.items() if key != RAW_EXIF}
    if "exif" in without_orientation:
        result["exif"] = without_orientation["exif"]
    # Store the new XMP data under each key that had the old data.
    if info.get("xmp"):
        result["xmp"] = without_orientation["xmp"]
    if info.get(XMP_TEXT):
        result[XMP_TEXT] = without_orientation["xmp"].decode(errors="replace")
    return result


def info_for_transform(image: Image, orientation: int, mode: str) -> Info:
    """Return the Image.info dict that a transform sees after the image is rotated and converted to mode.

    The color profile is dropped if it does not match that mode, as after a conversion from CMYK to RGB.
    """
    info = dict(strip_orientation(image.info, orientation))
    # A profile that names an unknown color space is kept if the image is not converted, or was RGB to begin with.
    keeps_unknown_profile = mode == image.mode or image.mode in _MODES_BY_COLOR_SPACE[b"RGB "]
    if not profile_matches_mode(info.get("icc_profile"), mode, if_unknown=keeps_unknown_profile):
        del info["icc_profile"]
    return info


def profile_matches_mode(profile: bytes | None, mode: str, if_unknown: bool = True) -> bool:
    """Report whether an ICC profile's color space matches a Pillow mode. A missing profile always matches.

    if_unknown is the result for a profile whose color space isn't in _MODES_BY_COLOR_SPACE.
    """
    if not profile:
        return True
    color_space = bytes(profile[16:20])  # a field of the profile's header
    modes = _MODES_BY_COLOR_SPACE.get(color_space)
    return if_unknown if modes is None else mode in modes


def info_with_exif_edits(image: Any) -> Info:
    """Return a copy of an image's info that includes the program's edits to image.getexif().

    Pillow keeps those edits in a separate object, and doesn't update info["exif"]. Without this step, a GPS tag that a
    transform has deleted would still be stored.
    """
    info: Info = dict(image.info)
    exif = getattr(image, "_exif", None)  # the object that getexif returned, if the program has called it
    if exif is None:
        return info
    if hasattr(image, "tag_v2"):
        # A TIFF file's tags are not in its info. If any were deleted, signal that with an empty exif entry.
        has_all_tags = set(image.tag_v2) <= {*exif, ORIENTATION}  # Pillow itself removes the orientation on loading.
        return info if has_all_tags else {**info, "exif": b""}
    original = _parse_exif(info)
    if original is None:  # The EXIF data is broken, so there is nothing to compare the edits with.
        return info
    if original._loaded_exif != exif._loaded_exif:  # The program replaced info["exif"] after getexif, so the info wins.
        return info
    tags = _expanded_tags(exif, original)
    unedited_tags = _expanded_tags(exif=original, original=original)
    if repr(tags) == repr(unedited_tags):  # Compare by repr, because a tag may be NaN.
        return info
    info = without_entry(info, "exif")
    if tags:
        edited = pillow().Image.Exif()
        edited.update(tags)
        info["exif"] = edited.tobytes()
    return info


def _expanded_tags(exif: Any, original: Exif) -> dict[int, Any]:
    """Return the EXIF tags, with each subdirectory expanded to a dict. original is the unedited EXIF data."""
    tags = dict(sorted(exif.items()))
    for tag in _DIRECTORIES:
        if isinstance(tags.get(tag), dict):
            continue  # The directory is already expanded.
        # A directory that the program has created with get_ifd exists only in Pillow's cache, _ifds.
        was_added = tag not in original and exif._ifds.get(tag)
        if tag in tags or was_added:
            tags[tag] = {}
            with suppress(Exception):  # A corrupt directory stays empty.
                tags[tag] = dict(exif.get_ifd(tag))
                tags[tag].pop(_INTEROP_DIRECTORY, None)  # Its value is an offset into the old file.
    return {tag: value for tag, value in tags.items() if value != {}}


def png_chunks(file: bytes) -> Iterator[tuple[bytes, int, int]]:
    """Yield the type, start offset and end offset of each complete chunk in a PNG file."""
    start = 8  # Skip the PNG signature.
    kind = b""
    while kind != b"IEND":
        data_size = int.from_bytes(file[start : start + 4], "big")
        end = start + 12 + data_size  # The size, type and checksum take 4 bytes each.
        if end > len(file):
            return
        kind = file[start + 4 : start + 8]
        yield kind, start, end
        start = end


def has_trailing_metadata(png: bytes) -> bool:
    """Report whether a PNG file has metadata after its pixel data, where Pillow finds it only on decoding."""
    is_after_pixels = False
    for kind, _, _ in png_chunks(png):
        is_after_pixels = is_after_pixels or kind == b"IDAT"
        if is_after_pixels and kind in (b"eXIf", b"iCCP", b"tEXt", b"zTXt", b"iTXt"):
            return True
    return False
