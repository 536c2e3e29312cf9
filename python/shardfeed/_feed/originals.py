"""Track the file that each Pillow image came from, so that shardfeed.write can store it without re-encoding.

An Original holds the bytes of such a file. An image refers to its Original through a private attribute (a _Link).
During a write, it also has an _Entry in its metadata dict, Image.info. Pillow copies that dict to derived images, such
as crops, so they can be traced too. A reference does not prove that the image still matches the file, so the pixels
are compared before the file is reused, unless the image was never decoded.

Images are loaded in stages. A transform receives an unopened image. The first attribute access reads the header, and
the pixels are decoded only when they are used. Filtering by image size therefore decodes nothing.

This module uses these terms for images:

- unopened: not even the header has been read.
- untouched: the image has been neither decoded nor edited.
- unchanged: the image may have been decoded, but its pixels and metadata still match the file.
- bare: the image is from a Dataset row and has an empty info, because Go decoded it and sent only the pixels.

The parameter `where` is always a description of the file for error messages.
"""

import functools
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

from .._base import lazy_pixels
from . import image_info
from .bare_info import ALL_METADATA, BareInfo
from .image_decoding import Header, orient_and_convert, load_pixels, open_with_metadata, read_header
from .image_decoding import Turning as Turning
from .image_decoding import are_equal as are_equal
from .image_decoding import open_image as open_image
from .image_decoding import read_source_file as read_source_file
from .image_decoding import round_trips as round_trips
from .image_info import Info
from .lazy_images import pillow

if TYPE_CHECKING:
    from PIL.Image import Image

KEY = "shardfeed"  # the key of our _Entry in an image's info
# shardfeed.write can also reuse the file of an image that user code opened, if it has one of these formats.
REUSABLE_FORMATS = ("JPEG", "MPO", "PNG", "WEBP", "GIF")

_LINK = "_shardfeed_file"  # the name of the image attribute that stores the _Link
# For an image without a known file, this attribute stores its info from when shardfeed.write first copied it.
_INHERITED = "_shardfeed_info"


class _Link(NamedTuple):
    """A reference from an image to its source file, stored in a private attribute of the image."""

    original: Original
    is_bare: bool = False  # whether Go has decoded the image, so that its info lacks the file's metadata
    removed: frozenset[str] = frozenset()  # for a bare image, the metadata keys to strip: see BareInfo


class _Entry(image_info.OwnText):
    """The entry in Image.info that refers to the Original. It is a str, so the info can be printed or serialized."""

    original: Original


class Original:
    """The source file of an image, and the settings for decoding it.

    It also acts as the "promise" of a lazy image: the object that supplies the pixels on first use (see
    lazy_pixels).
    """

    def __init__(
        self, file: bytes | Callable[[], bytes], where: str, rgb: bool, turning: Turning = Turning.AS_ROWS
    ) -> None:
        """Wrap an image file, given as bytes or as a function that fetches the bytes on first use.

        rgb enables conversion to RGB. turning is the rule for rotating the image upright according to its
        metadata.
        """
        self._file = file
        self._where = where
        self._rgb = rgb
        self.turning = turning
        self._header: Header | None = None
        self._decoded: Image | None = None  # never exposed to user code, which might modify it

    def __reduce__(self) -> tuple[object, ...]:
        return Original, (self.file, self._where, self._rgb, self.turning)

    def __deepcopy__(self, memo: object) -> Original:
        return self

    @property
    def file(self) -> bytes:
        if callable(self._file):
            self._file = self._file()
        return self._file

    def image(self) -> Image:
        """Return a new Pillow image that does not open this file until one of its attributes is accessed."""
        image: Image = object.__new__(_unopened_class())
        object.__setattr__(image, _LINK, _Link(self))
        return image

    def header(self) -> Header:
        """Return the file's Header, which is read on first use."""
        if self._header is None:
            self._header = read_header(self.file, self._where, self._rgb, self.turning)
        return self._header

    def open_image(self) -> Image:
        """Open the file as a new Pillow image, deferring the decoding of its pixels if possible."""
        header = self.header()
        image: Any
        if header.can_use_directly:  # the result of Image.open needs no rotation or conversion
            image = open_with_metadata(self.file, self._where)
            # Clear Pillow's EXIF cache, so that it is rebuilt from the info that is set below. TIFF files keep the
            # cache, because their tags are not in the info.
            if header.format != "TIFF":
                image._exif = None
        elif lazy_pixels.is_pillow_supported() and header.mode not in ("P", "PA"):
            image = lazy_pixels.new_image(self)  # it calls self.get when its pixels are first used
        else:  # a palette image, or a Pillow version that lazy_pixels does not support
            image = self.decoded().copy()
        image.info = dict(header.info)
        return link_to_file(image, self)

    @property
    def mode(self) -> str:
        return self.header().mode

    @property
    def size(self) -> tuple[int, int]:
        return self.header().size

    def decoded(self) -> Image:
        """Return the cached decoded image. The caller must not modify it."""
        if self._decoded is None:
            header = self.header()
            image = load_pixels(open_image(self.file, self._where), self._where)
            self._decoded = orient_and_convert(image, header.orientation, header.mode, dict(header.info))
        return self._decoded

    def get(self) -> object:
        """Return a new Pillow pixel buffer (Image.im). A lazy image calls this on first access to its pixels."""
        return self.decoded().copy().im

    def matches_pixels(self, image: Image, is_source_file: bool = False) -> bool:
        """Report whether the pixels of image still match this file.

        The comparison is skipped for an image that came from this file and was never decoded. Pass
        is_source_file=True if user code opened the image from this file, in which case the image has no _Link to
        show that.
        """
        header = self.header()
        if image.mode != header.mode or image.size != header.size:
            return False
        if image.info.get("transparency") != header.info.get("transparency"):
            return False
        is_from_this_file = is_source_file or _linked_original(image) is self
        if is_from_this_file and _is_undecoded(image):
            return True
        try:
            return are_equal(image, self.decoded())
        except OSError:  # the file can't be decoded, so the image's pixels come from elsewhere
            return False

    def metadata_changes(self, image: Image) -> Info:
        """Return the metadata entries of image that differ from this file's. Removed entries map to None."""
        return image_info.changes(self.header().info, effective_info(image))


# Unopened images.


class _Unopened:
    """The methods of a lazily opened image. Any attribute access turns the object into a regular image."""

    def __getattribute__(self, name: str) -> Any:
        if name == "__class__":  # isinstance and == read this, and should not open the file.
            return sys.modules["PIL.Image"].Image
        if name == "__reduce_ex__":
            original = original_if_unopened(self)
            return lambda protocol: (Original.image, (original,))
        return getattr(_open_in_place(self), name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(_open_in_place(self), name, value)

    def __delattr__(self, name: str) -> None:
        delattr(_open_in_place(self), name)

    def __eq__(self, other: object) -> bool:
        return _open_in_place(self) == _open_in_place(other)


@functools.cache
def _unopened_class() -> type:
    """Return the Image subclass for lazily opened images. It is built on demand, as Pillow is optional."""
    methods = {name: member for name, member in vars(_Unopened).items() if callable(member)}
    return type("Image", (pillow().Image.Image,), methods)


def original_if_unopened(value: object) -> Original | None:
    """Return the source file of a lazy image that has not been opened yet, or None for any other value."""
    if type(value).__getattribute__ is not _Unopened.__getattribute__:
        return None
    link: _Link = object.__getattribute__(value, _LINK)
    return link.original


def _open_in_place(value: object) -> object:
    """Turn a not-yet-opened lazy image into a regular Pillow image, in place. Other values pass through."""
    original = original_if_unopened(value)
    if original is not None:
        image = original.open_image()
        object.__setattr__(value, "__dict__", vars(image))
        object.__setattr__(value, "__class__", type(image))
    return value


# Creating images that are linked to their files.


def image_of(file: bytes | memoryview | Callable[[], bytes], where: str, rgb: bool, is_checked: bool = False) -> Image:
    """Return a lazily opened image for shardfeed.write.

    If is_checked is true, the file is decoded immediately, so that a corrupt file raises OSError here.
    """
    original = Original(file if callable(file) else bytes(file), where, rgb)
    if is_checked:
        original.decoded()
    return original.image()


def decode_jpeg_fallback(file: memoryview, where: str) -> Image:
    """Decode a JPEG file with Pillow, as a fallback for when the reader process lacks libjpeg-turbo.

    Like the Go decoder, return RGB pixels and no metadata.
    """
    image = Original(bytes(file), where, True).decoded().copy()
    image.info = {}
    return image


def open_like_huggingface(file: bytes, where: str) -> Image:
    """Return a lazily opened image that is decoded the same way as in the Hugging Face datasets library."""
    return Original(file, where, False, Turning.AS_PILLOW).image()


def link_decoded_image(file: memoryview, rgb: bool, image: Image) -> Image:
    """Link a decoded image from a Dataset row to its source file, and return the image.

    Unlike link_to_file, this adds no _Entry to the info, so derived images cannot be traced to the file.
    """
    vars(image)[_LINK] = _Link(Original(bytes(file), "the image's file", rgb), is_bare=not image.info)
    if not image.info:
        image.info = BareInfo()
    return image


def link_to_file(image: Image, original: Original) -> Image:
    """Record original as the source file of image and of any images derived from it. Return image."""
    vars(image)[_LINK] = _Link(original)
    entry = image.info[KEY] = _Entry("original")
    entry.original = original
    return image


# Preserving the links and the user's metadata edits when images are copied.


def capture_link_state(image: Image) -> tuple[Info | None, dict[str, Any]]:
    """Capture the state that a copy of image needs for shardfeed.write to store the same file for it.

    Return (info, attributes), which with_memory applies to the copy. info is None unless the EXIF data was edited.
    attributes are the private attributes that link the image to its file.
    """
    info = image_info.info_with_exif_edits(image)
    edited = None if info == image.info else info
    link = vars(image).get(_LINK)
    if link is None and _has_reusable_buffer(image):
        file = read_source_file(image)
        link = _Link(Original(file, "the image's file", False, Turning.NEVER)) if file else None
    if link is None:
        return edited, {_INHERITED: inherited_info(image)}
    return edited, {_LINK: link._replace(removed=_removed_keys(image, link))}


def _has_reusable_buffer(image: Image) -> bool:
    """Report whether image is still undecoded and backed by an in-memory file that can be stored as is."""
    is_in_memory = getattr(image, "fp", None) is not None and not getattr(image, "filename", "")
    return is_in_memory and image.format in REUSABLE_FORMATS and not lazy_pixels.has_core(image)


def with_memory(image: Image, info: Info | None, attributes: dict[str, Any]) -> Image:
    """Restore the edited metadata and the source file link on a copied image, and return the image.

    info and attributes are the results of capture_link_state.
    """
    if info is not None:
        image_info.replace_info(image, info)
    vars(image).update(attributes)
    if _LINK in attributes and attributes[_LINK].is_bare:
        image.info = BareInfo(image.info)
    return image


def inherited_info(image: Image) -> Info:
    """Return the metadata that image had when it was first copied, or else its current metadata.

    The earlier metadata is only recorded for images without a known source file.
    """
    inherited: Info | None = vars(image).get(_INHERITED)
    return dict(image.info) if inherited is None else inherited


def _removed_keys(image: Image, link: _Link) -> frozenset[str]:
    """Return the metadata keys to strip from the source file of an image that was decoded without metadata.

    These are the keys that user code tried to remove. "exif" also counts if the code only looked for it, because
    the empty info made the image seem free of EXIF data.
    """
    if not link.is_bare:
        return frozenset()
    # If user code replaced the whole info dict, all metadata counts as removed.
    removed = link.removed | (image.info.removed if type(image.info) is BareInfo else {ALL_METADATA})
    called_getexif = getattr(image, "_exif", None) is not None
    return removed | {"exif"} if called_getexif else removed


def effective_info(image: Image) -> Info:
    """Return a copy of image.info that includes the user's EXIF edits.

    If Go decoded the image without its metadata, add the source file's metadata, except for keys that the user
    removed.
    """
    info = image_info.info_with_exif_edits(image)
    link = vars(image).get(_LINK)
    if link is None or not link.is_bare:
        return info
    removed = _removed_keys(image, link)
    from_file = {} if ALL_METADATA in removed else dict(link.original.header().info)
    for name in removed:
        from_file = image_info.without_entry(from_file, name)
    return {**from_file, **info}


def prepare(value: object) -> None:
    """Prepare all images in a row that came from Python code, before the row is passed to a transform.

    Bare images get their file's metadata back. Other images are linked to their file now, because Pillow drops its
    reference to the file when it loads the pixels.
    """
    # Do not search long token lists: a list that starts and ends with a number is assumed to contain no images.
    if isinstance(value, (list, tuple)) and value:
        looks_numeric = isinstance(value[0], (int, float)) and isinstance(value[-1], (int, float))
        if looks_numeric:
            return
    if isinstance(value, (dict, list, tuple)):
        for item in value.values() if isinstance(value, dict) else value:
            prepare(item)
    elif is_image(value) and original_if_unopened(value) is None:
        image: Any = value
        # Apply to the image itself the attributes that a copy would get: _LINK, or _INHERITED if it has no known file.
        _, attributes = capture_link_state(image)
        link = attributes.get(_LINK)
        if link is not None and link.is_bare:
            image.info = effective_info(image)
            link_to_file(image, link.original)  # the new link is not bare
        else:
            vars(image).update(attributes)


# Finding an image's file, and checking whether the image still matches it.


def is_image(value: object) -> bool:
    return isinstance(value, getattr(sys.modules.get("PIL.Image"), "Image", ()))


def is_image_type(cls: type) -> bool:
    """Report whether cls is a Pillow image class. Unlike is_image, this accesses no instance attributes."""
    if cls is dict:  # a shortcut for the most common type
        return False
    return issubclass(cls, getattr(sys.modules.get("PIL.Image"), "Image", ()))


def _linked_original(image: Image) -> Original | None:
    """Return the source file that image was directly read from, or None for a derived image such as a crop."""
    link: _Link | None = vars(image).get(_LINK)
    return None if link is None else link.original


def original_of(image: Image) -> Original | None:
    """Return the source file of image, or of the image it was derived from. Return None if it is unknown."""
    original = original_if_unopened(image) or _linked_original(image)
    if original is not None:
        return original
    entry = image.info.get(KEY)
    return entry.original if isinstance(entry, _Entry) else None


def _is_undecoded(image: Image) -> bool:
    """Report whether image is still undecoded and would decode to the unmodified first frame of its file."""
    if type(lazy_pixels.promise_of(image)) is Original:
        return True
    if lazy_pixels.has_core(image) or image.tell() != 0:
        return False
    # An image can change without being decoded in two ways: Image.draft selects a different size or mode, or user
    # code edits the palette (mode P).
    is_drafted = bool(getattr(image, "decoderconfig", ()))
    return not is_drafted and image.mode != "P"


def untouched(image: Image) -> Original | None:
    """Return the source file of an image that was neither decoded nor edited, or None otherwise.

    Original.image then creates an equal image, so the caller can copy the image without decoding it.
    """
    original = original_if_unopened(image)
    if original is not None:
        return original
    entry = getattr(image, "info", {}).get(KEY)
    if not isinstance(entry, _Entry):
        return None
    is_derived = _linked_original(image) is not entry.original
    if is_derived or not _is_undecoded(image):
        return None
    initial_info = {**entry.original.header().info, KEY: entry}
    return entry.original if image_info.info_with_exif_edits(image) == initial_info else None


def original_if_unchanged(value: Any) -> Original | None:
    """Return the source file of an image whose pixels and metadata are unmodified, or None otherwise."""
    original = original_if_unopened(value)
    if original is not None or not is_image(value):
        return original
    original = original_of(value)
    if original is None:
        return None
    is_modified = not original.matches_pixels(value) or bool(original.metadata_changes(value))
    if is_modified:
        return None
    header = original.header()
    if original.turning is Turning.AS_PILLOW and not round_trips(original.file, header):
        return None  # Reading the stored file would give a different mode or orientation than the transform saw.
    return original
