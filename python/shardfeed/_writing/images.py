"""Produce the encoded file to store for a Pillow image.

If the pixels are unchanged, the image's original file is stored, so no quality is lost. If only the metadata or
the orientation differs, the file gets new metadata and keeps its encoded pixels.

Any other image is re-encoded, and keeps its color profile and comment. As with Pillow's save(), inherited EXIF and
XMP data is dropped, because it describes the image before the change and may include a thumbnail of it.
"""

import io
import sys
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

from .._feed import image_info, originals
from .._feed.image_info import Info
from .._feed.lazy_images import pillow
from .._feed.originals import Original, Turning
from .._options.checks import integer
from . import image_files

if TYPE_CHECKING:
    from PIL.Image import Image

_DEFAULT_QUALITY = 90
_LOSSY_MODES = {"jpeg": ("L", "RGB"), "webp": ("RGB", "RGBA")}  # image modes that each lossy format supports
_PNG_MODES = ("1", "L", "LA", "P", "RGB", "RGBA", "I;16")
_TIFF_MODES = ("CMYK", "F", "I", "I;16B", "LAB", "PA")
_REUSABLE_FORMATS = ("JPEG", "MPO", "PNG", "WEBP")  # formats that are pickled as files rather than as pixels
_SCALARS = frozenset({int, float, bool, str, bytes, type(None)})
_MAX_MASK_VALUES = 64  # a grayscale image with at most this many distinct values is treated as a mask
_ERROR_LOCATION = "the image's file"


class Codec(NamedTuple):
    """An image file format and its quality setting, which is 0 for a lossless format."""

    name: str = "png"
    quality: int = 0


class ImageNotes(NamedTuple):
    """The column names seen and the image_format warnings produced while encoding a block of rows.

    Workers collect the warnings, and the process that called write() issues them.
    """

    columns: set[str]
    warnings: set[str]


class ImageFormat(NamedTuple):
    """The codecs for encoding new or modified images: a default, and per-column overrides."""

    default: Codec = Codec()
    columns: Mapping[str, Codec] = {}

    @classmethod
    def from_options(cls, name: object, quality: object) -> ImageFormat:
        """Build an ImageFormat from the image_format (`name`) and image_quality arguments of write().

        Each is either a single value or a dict keyed by column name.
        """
        names = _to_column_dict("image_format", name)
        qualities = _to_column_dict("image_quality", quality)
        codecs = {}
        for column in {None, *names, *qualities}:
            codecs[column] = _parse_codec(
                names.get(column, names.get(None)), qualities.get(column, qualities.get(None))
            )
        for column in qualities:
            if not any(codec.quality for key, codec in codecs.items() if column in (None, key)):
                subject = "image_quality" if column is None else f"image_quality[{column!r}]"
                raise ValueError(
                    f'{subject} has no effect on PNG, which is lossless. Omit it, or set image_format to "jpeg" or '
                    '"webp".'
                )
        return cls(codecs[None], {column: codec for column, codec in codecs.items() if column is not None})

    def plan(self) -> dict[str, str]:
        """Return the image settings to save with the job, so that resuming with different ones is rejected."""
        plan = (
            {"image_format": self.default.name, "image_quality": str(self.default.quality)}
            if self.default.quality
            else {}
        )
        for column, codec in sorted(self.columns.items()):
            if codec != self.default:
                plan[f"image_format and image_quality of column {column!r}"] = f"{codec.name} {codec.quality}"
        return plan

    def unknown_column_warnings(self, columns: Collection[str]) -> list[str]:
        """Return a warning for each column that has image settings but is not in `columns`."""
        unknown = [name for name in self.columns if name not in columns]
        return [
            f"Column {name!r} is specified in image_format or image_quality, but does not exist in the data."
            for name in unknown
        ]

    def to_bytes(self, column: str, image: Image, notes: ImageNotes | None = None) -> bytes:
        """Return the encoded bytes to store for `image`, reusing its original file if possible.

        Otherwise, the image is encoded with the codec for `column`. Any warnings are added to `notes`.
        """
        original = _find_original(image)
        if original is not None and (file := _reuse_original_file(image, original)):
            return file
        codec = self.columns.get(column, self.default)
        if codec.quality and image.mode == "L" and image.getcolors(_MAX_MASK_VALUES) is not None:
            if notes is not None:
                notes.warnings.add(
                    f"Column {column!r} contains grayscale images with few distinct values, such as masks. They are "
                    f"stored as PNG because {codec.name} compression would alter them. To avoid this warning, set the "
                    f"format per column, for example image_format={{'image': {codec.name!r}}}."
                )
            codec = Codec()
        return _encode_with_metadata(image, codec, original)


LOSSLESS = ImageFormat()


def _to_column_dict(option: str, value: object) -> dict[str | None, object]:
    """Normalize an option's value to a dict keyed by column name, where the key None means all columns."""
    if not isinstance(value, Mapping):
        return {} if value is None else {None: value}
    for column in value:
        if not isinstance(column, str):
            raise TypeError(f"The keys of {option} must be column names, but got {column!r}.")
    return dict(value)


def _parse_codec(name: object, quality: object) -> Codec:
    if name is not None and (not isinstance(name, str) or name.lower() not in ("png", "jpg", *_LOSSY_MODES)):
        raise ValueError(f'image_format must be "png", "jpeg" or "webp", but got {name!r}.')
    name = (name or "png").lower().replace("jpg", "jpeg")
    if name not in _LOSSY_MODES:
        return Codec()
    return Codec(name, _DEFAULT_QUALITY if quality is None else integer("image_quality", quality, 1, 100))


def _find_original(image: Image) -> Original | None:
    """Return the file that `image` was loaded from, or None if it is unknown or unreadable."""
    original = originals.original_of(image)
    if original is None and image.format in originals.REUSABLE_FORMATS and (file := originals.read_source_file(image)):
        original = Original(file, _ERROR_LOCATION, False, Turning.NEVER)
    with suppress(OSError):
        if original is not None and original.header():
            return original
    return None


def _reuse_original_file(image: Image, original: Original) -> bytes | None:
    """Return the bytes of the image's original file, updated with the image's current metadata.

    Return None if the file can't be reused because reading it back would not reproduce `image`.
    """
    has_same_pixels = original.matches_pixels(image, is_source_file=originals.original_of(image) is None)
    if not has_same_pixels or not image_files.is_readable(original.file):
        return None
    header = original.header()
    changes = original.metadata_changes(image)
    round_trips = originals.round_trips(original.file, header)
    if round_trips and not changes:
        return original.file
    if changes.keys() & {"exif", "xmp"} or not round_trips:
        changes = {
            **changes,
            **image_info.with_orientation({**image_info.extract_metadata(header.info), **changes}, header.orientation),
        }
    file = image_files.replace_metadata(original.file, changes)
    return file if file is not None and originals.round_trips(file, header) else None


def _encode_with_metadata(image: Image, codec: Codec, original: Original | None) -> bytes:
    """Encode an image with its metadata, falling back to PNG and then TIFF if `codec` can't store it."""
    info = originals.effective_info(image)
    inherited = originals.inherited_info(image) if original is None else original.header().info
    changed = image_info.changes(inherited, info)
    entries = {
        key: value
        for key, value in {"comment": info.get("comment"), "icc_profile": info.get("icc_profile"), **changed}.items()
        if value
    }
    if "icc_profile" not in changed and not image_info.profile_matches_mode(entries.get("icc_profile"), image.mode):
        del entries["icc_profile"]
    if entries.keys() & {"exif", "xmp"}:
        entries.update(image_info.with_orientation(entries, 1))
    profile = entries.pop("icc_profile", None) or b""
    if codec.name == "webp" and image.mode in _LOSSY_MODES["webp"]:
        entries.pop("comment", None)  # WebP has no comments
    for attempt in codec, Codec():
        file = encode_image(image, attempt, profile)
        if entries:
            file = image_files.replace_metadata(file, entries) or b""
        with suppress(OSError):  # Pillow rejects PNG files with a profile or text chunk larger than 1 MiB
            originals.open_image(file, _ERROR_LOCATION)
            return file
    file = _encode_tiff(image, profile, entries)
    originals.open_image(file, _ERROR_LOCATION)  # raises if the image exceeds Pillow's pixel limit
    return file


def _encode_tiff(image: Image, profile: bytes, entries: Info) -> bytes:
    """Encode an image as TIFF, the fallback for modes and metadata that PNG does not support.

    An image with a "transparency" entry or with alpha in its palette is encoded as PNG without the metadata instead,
    because TIFF supports neither.
    """
    has_palette_alpha = image.mode == "P" and getattr(image.palette, "mode", "") == "RGBA"
    if has_palette_alpha or "transparency" in image.info:
        return encode_image(image, Codec(), b"")
    tags = image_info.read_exif({"exif": entries.get("exif")})
    for key, tag in ("xmp", 700), ("comment", 270):
        if entries.get(key):
            tags[tag] = image_info.as_bytes(entries[key])
    file = io.BytesIO()
    image.copy().save(file, "TIFF", icc_profile=profile, compression="raw", exif=tags.tobytes())
    return file.getvalue()


def encode_image(image: Image, codec: Codec, profile: bytes | None = None) -> bytes:
    """Encode an image with `codec`, or as PNG or TIFF if the codec does not support the image's mode.

    If `profile` is given, it replaces the image's ICC color profile.
    """
    if image.mode == "I" and _fits_16_bits(image):  # use PNG, since TIFF can't be decoded into batches
        image = pillow().Image.frombytes("I;16", image.size, image.tobytes("raw", "I;16B"), "raw", "I;16B")
    options = {} if profile is None else {"icc_profile": profile}
    file = io.BytesIO()
    if image.mode in _LOSSY_MODES.get(codec.name, ()) and "transparency" not in image.info:
        image.save(
            file,
            codec.name,
            quality=codec.quality,
            **(options or {"icc_profile": image.info.get("icc_profile") or b""}),
        )
    elif image.mode in _PNG_MODES:
        image.save(file, "PNG", **options)
    elif image.mode in _TIFF_MODES:
        image.copy().save(file, "TIFF", **options)  # copy() drops inherited TIFF tags, such as compression
    else:
        raise ValueError(
            f"Cannot encode an image with mode {image.mode}. Convert it with .convert('RGB'), or return "
            "numpy.asarray(image)."
        )
    return file.getvalue()


def _fits_16_bits(image: Any) -> bool:
    minimum, maximum = image.getextrema() or (0, 0)
    return bool(minimum >= 0 and maximum < 1 << 16)


def read_file_if_unmodified(image: Image) -> bytes | None:
    """Return the contents of the file from which user code opened `image` with Image.open.

    Return None if the pixels have been modified, or if the file is unavailable or is not a JPEG, PNG or WebP file.
    """
    file = (
        originals.read_source_file(image)
        if image.format in _REUSABLE_FORMATS and originals.KEY not in image.info
        else None
    )
    if not file:
        return None
    with pillow().Image.open(io.BytesIO(file)) as reopened:
        if (reopened.format, reopened.size, reopened.mode) != (image.format, image.size, image.mode):
            return None
        is_unread = bool(getattr(image, "tile", None)) and image.tell() == 0
        return file if is_unread or originals.are_equal(image, reopened) else None


def wrap_for_pickling(value: Any) -> Any:
    """Wrap the PIL images in `value` so that pickling preserves their original files.

    Pillow would pickle only the pixels, forcing the receiving process to re-encode the image. Dicts, lists and
    tuples are searched recursively.
    """
    kind = type(value)
    if kind in _SCALARS or "PIL.Image" not in sys.modules:
        return value
    if kind is dict:
        return {name: wrap_for_pickling(item) for name, item in value.items()}
    if kind is list or kind is tuple:
        return value if _SCALARS.issuperset(map(type, value)) else kind(map(wrap_for_pickling, value))
    if not isinstance(value, sys.modules["PIL.Image"].Image) or originals.untouched(value) is not None:
        return value
    link_state = originals.capture_link_state(value)
    file = read_file_if_unmodified(value)
    image = _CallOnUnpickle(_open, file, getattr(value, "filename", ""), value.info) if file else value
    return _CallOnUnpickle(originals.with_memory, image, *link_state)


class _CallOnUnpickle:
    """An object that becomes function(*arguments) when it is unpickled."""

    def __init__(self, function: object, *arguments: object) -> None:
        self._call = function, arguments

    def __reduce__(self) -> tuple[object, ...]:
        return self._call


def _open(file: bytes, filename: str, info: Info) -> Any:
    image = pillow().Image.open(io.BytesIO(file))
    image.filename = filename
    image.info = info
    return image
