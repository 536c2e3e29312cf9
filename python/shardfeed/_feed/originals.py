"""Let an image remember the file that it was read from, so that write can store that file again.

A transform of write gets an image that hasn't opened its file. At the first access to an attribute, it reads the header and
becomes an ordinary image. Its pixels are decoded when they are needed. So a filter on other columns costs nothing for the
image, and one on its size decodes nothing.

An image has its Original in an attribute, which programs don't see. In a write, it also has it in its info, which Pillow copies
to each image that it derives from another. Either way the file is only a candidate: the pixels are compared, unless the image
has never had any.

An image is "bare" if it comes from a Dataset's row with an empty info, because Go has decoded it and sent no metadata.
An image is "untouched" if it was neither decoded nor edited. An "unchanged" one may have been decoded, but still equals
its file.
"""

from __future__ import annotations

import functools
import io
import sys
from collections.abc import Callable
from contextlib import suppress
from enum import Enum
from typing import TYPE_CHECKING, Any, NamedTuple

from .._base import lazy_pixels
from . import image_info
from .image_info import Info
from .lazy_images import pillow

if TYPE_CHECKING:
    from PIL.Image import Image
    from PIL.ImageFile import ImageFile

KEY = "shardfeed"  # the key of our _Entry in an image's info
# If the program itself has opened a file of one of these formats, write can store that file.
OPENED_FORMATS = ("JPEG", "MPO", "PNG", "WEBP", "GIF")

_LINK = "_shardfeed_file"  # the attribute with an image's _Link
_INHERITED = (
    "_shardfeed_info"  # the attribute with the info that an image without a file had when write first copied it
)
_ALL = "*"  # in a set of removed metadata, this stands for all of it
_GO_PIXELS = 1 << 20  # maxPixels in Go's package rows
_JPEG = ("JPEG", "MPO")
_TRANSPOSITIONS = {
    2: "FLIP_LEFT_RIGHT",
    3: "ROTATE_180",
    4: "FLIP_TOP_BOTTOM",
    5: "TRANSPOSE",
    6: "ROTATE_270",
    7: "TRANSVERSE",
    8: "ROTATE_90",
}
_SIDEWAYS = (5, 6, 7, 8)  # the EXIF orientations that swap width and height


class Turning(Enum):
    """Says whether an image is rotated upright, and which metadata decides that."""

    NEVER = 0  # as by Image.open
    AS_PILLOW = 1  # as by ImageOps.exif_transpose, which also looks at XMP
    AS_ROWS = 2  # as in a Dataset's rows, in which Go decodes small photos and reads only plain EXIF data


class Header(NamedTuple):
    """The facts about an image that are known without decoding it.

    mode, size and info describe the image that the program gets, after it is turned upright and converted.
    """

    format: str | None
    mode: str
    size: tuple[int, int]
    orientation: int  # the EXIF orientation that is applied; 1 changes nothing
    info: Info
    is_as_opened: bool  # whether the program gets the object that Image.open returns


def decoded(file: bytes | memoryview, where: str, rgb: bool) -> Image:
    """Return the upright image in a file. where names the file in errors."""
    image = _loaded(opened(file, where), where)
    orientation = image_info.orientation_of(image)
    info = image_info.upright(image.info, orientation)
    return _converted(image, orientation, "RGB" if rgb else image.mode, info)


def opened(file: bytes | memoryview, where: str) -> ImageFile:
    """Return the image in a file, of which only the header is read."""
    pil = pillow()
    try:
        image: ImageFile = pil.Image.open(io.BytesIO(file))
        if image.format == "EPS":  # Pillow would run it with Ghostscript
            raise pil.UnidentifiedImageError
    except pil.UnidentifiedImageError:
        raise OSError(f"{where}: The file is corrupt or is not in a supported image format.") from None
    except Exception as error:
        raise OSError(f"{where}: {error}") from error
    return image


def _loaded(image: Image, where: str) -> Image:
    """Decode an opened image, and return it. Any failure becomes an OSError that begins with where, the file's name."""
    try:
        image.load()
    except Exception as error:  # Pillow's decoders raise many types
        raise OSError(f"{where}: {error}") from error
    return image


def _converted(image: Image, orientation: int, mode: str, info: Info) -> Image:
    """Return an image turned upright, with this info and mode. This may change the given image."""
    if orientation != 1:
        image = image.transpose(pillow().Image.Transpose[_TRANSPOSITIONS[orientation]])
    image.info = info
    return image if image.mode == mode else image.convert(mode)


class Original:
    """The file that an image was read from, and the way to decode it.

    It also supplies the pixels of its lazy images when they are first used. lazy_pixels calls that role a promise.
    """

    def __init__(
        self, file: bytes | Callable[[], bytes], where: str, rgb: bool, turning: Turning = Turning.AS_ROWS
    ) -> None:
        """file may be a function, which is called when the bytes are first needed. rgb says whether the image is converted to RGB."""
        self._file = file
        self._where = where
        self._rgb = rgb
        self.turning = turning
        self._header: Header | None = None
        self._decoded: Image | None = None  # never given to the user's code, which might change it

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
        """Return a new image, which hasn't opened the file."""
        image: Image = object.__new__(_unopened_class())
        object.__setattr__(image, _LINK, _Link(self))
        return image

    def header(self) -> Header:
        """Return the file's Header. This decodes the whole file only if metadata may follow the pixels."""
        if self._header is not None:
            return self._header
        image = opened(self.file, self._where)
        if not self._has_whole_header(image):
            _loaded(image, self._where)
        is_small = image.width * image.height <= _GO_PIXELS or image.format not in (*_JPEG, "PNG")
        is_from_go = self.turning is Turning.AS_ROWS and self._rgb and is_small
        orientation = 1
        if is_from_go:
            orientation = image_info.plain_orientation(image.info)
        elif self.turning is not Turning.NEVER:
            orientation = image_info.orientation_of(image)
        mode = "RGB" if self._rgb else image.mode
        info = dict(image.info) if self.turning is Turning.NEVER else image_info.as_given(image, orientation, mode)
        if mode != image.mode:
            info.pop("transparency", None)
        size = (image.height, image.width) if orientation in _SIDEWAYS else image.size
        self._header = Header(
            image.format, mode, size, orientation, info, orientation == 1 and mode == image.mode and not is_from_go
        )
        return self._header

    def _has_whole_header(self, image: Image) -> bool:
        """Report whether Image.open is known to have found all metadata, so that the file needn't be decoded for that."""
        return image.format in (*_JPEG, "WEBP") or (
            image.format == "PNG" and not image_info.has_late_metadata(self.file)
        )

    def opened(self) -> Image:
        """Return a new ordinary image, which is undecoded if possible."""
        header = self.header()
        image: Any
        if header.is_as_opened:
            image = opened(self.file, self._where)
            if not self._has_whole_header(image):
                _loaded(image, self._where)
            if header.format != "TIFF":  # a TIFF file's tags aren't in its info, so they must stay here
                image._exif = None
        elif lazy_pixels.knows_version() and header.mode not in ("P", "PA"):
            image = pillow().Image.Image()._new(self)
            lazy_pixels.make_lazy(image, self)
        else:
            image = self.decoded().copy()
        image.info = dict(header.info)
        return linked(image, self)

    @property
    def mode(self) -> str:
        return self.header().mode

    @property
    def size(self) -> tuple[int, int]:
        return self.header().size

    def decoded(self) -> Image:
        """Return the image as it was read. It must not be changed."""
        if self._decoded is None:
            header = self.header()
            image = _loaded(opened(self.file, self._where), self._where)
            self._decoded = _converted(image, header.orientation, header.mode, dict(header.info))
        return self._decoded

    def get(self) -> object:
        """Return a new core, which is Pillow's pixel buffer. lazy_pixels calls this when the pixels are first used."""
        return self.decoded().copy().im

    def has_pixels_of(self, image: Image, is_its_file: bool = False) -> bool:
        """Report whether an image still has the pixels of this file.

        An image of this file that was never decoded can't have changed, so it needs no comparison. is_its_file says
        that the program itself has opened the image from this file.
        """
        header = self.header()
        if (image.mode, image.size, image.info.get("transparency")) != (
            header.mode,
            header.size,
            header.info.get("transparency"),
        ):
            return False
        if (is_its_file or _linked_original(image) is self) and _is_undecoded(image):
            return True
        try:
            return are_equal(image, self.decoded())
        except OSError:  # the file can't be decoded, so the image's pixels come from elsewhere
            return False

    def changes_in(self, image: Image) -> Info:
        """Return the metadata in which an image differs from the file. An entry that the image has lost has the value None."""
        return image_info.changes(self.header().info, info_of(image))


class _Link(NamedTuple):
    """Ties an image to its file."""

    original: Original
    is_bare: bool = False  # whether Go has decoded the image, so that its info lacks the file's metadata
    removed: frozenset[str] = frozenset()  # what the program has removed from a bare image, or has found it to lack


class _BareInfo(dict[Any, Any]):
    """The info of a bare image: one that Go has decoded, and that therefore shows none of its file's metadata.

    A program may call info.pop("exif", None), or see that there is no "exif", and conclude that the image is clean.
    This dict records such calls, so that write strips that metadata when it stores the original file.
    """

    removed: frozenset[str] = frozenset()

    def __reduce__(self) -> tuple[object, ...]:
        return dict, (dict(self),)

    def __contains__(self, key: object) -> bool:
        if key == "exif":
            self.removed |= {"exif"}
        return super().__contains__(key)

    def get(self, key: Any, default: Any = None) -> Any:
        return self[key] if key in self else default

    def pop(self, key: Any, *default: Any) -> Any:
        self.removed |= {key}
        return super().pop(key, *default)

    def clear(self) -> None:
        self.removed |= {_ALL}
        super().clear()


class _Entry(image_info.OwnText):
    """The entry in an image's info that refers to its Original. It is a str, since programs may print or store an info."""

    original: Original


class ReleasedEntry(image_info.OwnText):
    """Replaces _Entry when an unfinished write of v0.2.0 or v0.3.0 is resumed: see _writing/released/images.py."""

    def untouched(self, image: Image) -> Any:
        """Do the work of this module's function untouched, by the rules of those releases."""
        raise NotImplementedError


class _Unopened:
    """An image that hasn't opened its file. It has no attribute but its _Link."""

    def __getattribute__(self, name: str) -> Any:
        if name == "__class__":  # which isinstance and == ask for
            return sys.modules["PIL.Image"].Image
        if name == "__reduce_ex__":
            original = unopened(self)
            return lambda protocol: (Original.image, (original,))
        return getattr(_open(self), name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(_open(self), name, value)

    def __delattr__(self, name: str) -> None:
        delattr(_open(self), name)

    def __eq__(self, other: object) -> bool:
        return _open(self) == _open(other)


@functools.cache
def _unopened_class() -> type:
    """Return a subclass of Pillow's Image with the methods of _Unopened. It is made on demand, since Pillow is optional."""
    return type(
        "Image", (pillow().Image.Image,), {name: member for name, member in vars(_Unopened).items() if callable(member)}
    )


def unopened(value: object) -> Original | None:
    """Return the Original of an image that hasn't opened its file, or None for any other value."""
    if type(value).__getattribute__ is not _Unopened.__getattribute__:
        return None
    link: _Link = object.__getattribute__(value, _LINK)
    return link.original


def _open(value: object) -> object:
    """Turn an image that hasn't opened its file into an ordinary one."""
    original = unopened(value)
    if original is not None:
        image = original.opened()
        object.__setattr__(value, "__dict__", vars(image))
        object.__setattr__(value, "__class__", type(image))
    return value


def image_of(file: bytes | memoryview | Callable[[], bytes], where: str, rgb: bool, is_checked: bool = False) -> Image:
    """Return the image of a row for write. With is_checked, a damaged file raises OSError now."""
    original = Original(file if callable(file) else bytes(file), where, rgb)
    if is_checked:
        original.decoded()
    return original.image()


def in_place_of_go(file: memoryview, where: str) -> Image:
    """Return the image that Go would have decoded if it had libjpeg-turbo: the pixels of a JPEG file, without its metadata."""
    image = Original(bytes(file), where, True).decoded().copy()
    image.info = {}
    return image


def as_in_datasets(file: bytes, where: str) -> Image:
    """Return the image that the library datasets would decode."""
    return Original(file, where, False, Turning.AS_PILLOW).image()


def remembering(file: memoryview, rgb: bool, image: Image) -> Image:
    """Let the decoded image of a Dataset's row remember its file."""
    vars(image)[_LINK] = _Link(Original(bytes(file), "the image's file", rgb), not image.info)
    if not image.info:
        image.info = _BareInfo()
    return image


def linked(image: Image, original: Original) -> Image:
    """Let an image, and all that Pillow derives from it, remember a file."""
    vars(image)[_LINK] = _Link(original)
    entry = image.info[KEY] = _Entry("original")
    entry.original = original
    return image


def prepare(value: object) -> None:
    """Prepare the images in a row of Python's for a transform: they show their files' metadata, and keep their files if they are loaded.

    A list that begins and ends with a number is taken to have no images, so long lists of tokens aren't searched.
    """
    if (
        isinstance(value, (list, tuple))
        and value
        and isinstance(value[0], (int, float))
        and isinstance(value[-1], (int, float))
    ):
        return
    if isinstance(value, (dict, list, tuple)):
        for item in value.values() if isinstance(value, dict) else value:
            prepare(item)
    elif is_image(value) and unopened(value) is None:
        image: Any = value
        _, attributes = memory_of(image)
        link = attributes.get(_LINK)
        if link is not None and link.is_bare:
            image.info = info_of(image)
            linked(image, link.original)
        else:
            vars(image).update(attributes)


def memory_of(image: Image) -> tuple[Info | None, dict[str, Any]]:
    """Return the state that a copy of an image needs, so that write stores the same file for the copy.

    The first result is the image's info if its EXIF data was edited, or else None. The second has the attributes that
    link the image to its file. with_memory applies both to the copy.
    """
    if isinstance(image.info.get(KEY), ReleasedEntry):
        return None, {}
    info = image_info.with_edits(image)
    edited = None if info == image.info else info
    members = vars(image)
    link = members.get(_LINK)
    is_in_memory = getattr(image, "fp", None) is not None and not getattr(image, "filename", "")
    if link is None and is_in_memory and image.format in OPENED_FORMATS and not lazy_pixels.has_core(image):
        file = read_again(image)
        link = _Link(Original(file, "the image's file", False, Turning.NEVER)) if file else None
    if link is None:
        return edited, {_INHERITED: inherited_by(image)}
    return edited, {_LINK: link._replace(removed=_removed(image, link))}


def with_memory(image: Image, info: Info | None, attributes: dict[str, Any]) -> Image:
    """Give an image the result of memory_of."""
    if info is not None:
        image.info = info
    vars(image).update(attributes)
    if _LINK in attributes and attributes[_LINK].is_bare:
        image.info = _BareInfo(image.info)
    return image


def inherited_by(image: Image) -> Info:
    """Return the info that an image of an unknown file had before the program changed it, as far as that is known."""
    inherited: Info | None = vars(image).get(_INHERITED)
    return dict(image.info) if inherited is None else inherited


def _removed(image: Image, link: _Link) -> frozenset[str]:
    """Return the names of the metadata that the program believes a bare image to lack: see _BareInfo."""
    if not link.is_bare:
        return frozenset()
    removed = link.removed | (image.info.removed if type(image.info) is _BareInfo else {_ALL})
    return removed | {"exif"} if getattr(image, "_exif", None) is not None else removed


def info_of(image: Image) -> Info:
    """Return an image's info with the program's edits. For a bare image, add the file's metadata that wasn't removed."""
    info = image_info.with_edits(image)
    link = vars(image).get(_LINK)
    if link is None or not link.is_bare:
        return info
    removed = _removed(image, link)
    unseen = {} if _ALL in removed else dict(link.original.header().info)
    for name in removed:
        unseen = image_info.without(unseen, name)
    return {**unseen, **info}


def is_image(value: object) -> bool:
    return isinstance(value, getattr(sys.modules.get("PIL.Image"), "Image", ()))


def is_image_type(kind: type) -> bool:
    """Report whether a type is a Pillow image. Unlike is_image, this reads no attribute of an unopened image."""
    return kind is not dict and issubclass(kind, getattr(sys.modules.get("PIL.Image"), "Image", ()))


def _linked_original(image: Image) -> Original | None:
    """Return the file of this very image. Unlike original_of, return None for a derived image, such as a crop."""
    link: _Link | None = vars(image).get(_LINK)
    return None if link is None else link.original


def original_of(image: Image) -> Original | None:
    """Return the file that an image, or one that it is derived from, was read from."""
    original = unopened(image) or _linked_original(image)
    if original is not None:
        return original
    entry = image.info.get(KEY)
    return entry.original if isinstance(entry, _Entry) else None


def _is_undecoded(image: Image) -> bool:
    """Report whether an image has never had pixels, and would get those of its file's first frame.

    Two cases don't count, since the image can change without being decoded: Image.draft has set the decoder to another
    size or mode, or the image has a palette (mode P), which the program may have edited.
    """
    if type(lazy_pixels.promise_of(image)) is Original:
        return True
    is_drafted = bool(getattr(image, "decoderconfig", ()))
    return not lazy_pixels.has_core(image) and image.tell() == 0 and not is_drafted and image.mode != "P"


def untouched(image: Image) -> Any:
    """Return the Original of an image that was neither decoded nor edited, or else None.

    Original.image then makes an equal image, so the caller can copy it without decoding it.
    """
    original = unopened(image)
    if original is not None:
        return original
    entry = getattr(image, "info", {}).get(KEY)
    if isinstance(entry, ReleasedEntry):
        return entry.untouched(image)
    if not isinstance(entry, _Entry) or _linked_original(image) is not entry.original or not _is_undecoded(image):
        return None
    return entry.original if image_info.with_edits(image) == {**entry.original.header().info, KEY: entry} else None


def unchanged(value: Any) -> Original | None:
    """Return the Original of an image whose pixels and metadata are still as the row gave them, or None for any other value."""
    original = unopened(value)
    if original is not None or not is_image(value):
        return original
    original = original_of(value)
    if original is None or not original.has_pixels_of(value) or original.changes_in(value):
        return None
    header = original.header()
    if original.turning is Turning.AS_PILLOW and not reads_back(original.file, header):
        return None  # the transform has seen another mode or orientation than a copy would have
    return original


def _as_in_rows(file: bytes) -> Header:
    """Return the Header that a Dataset would give a stored file. It converts only JPEG files, which begin with FF D8, to RGB."""
    return Original(file, "the image's file", file.startswith(b"\xff\xd8")).header()


def reads_back(file: bytes, header: Header) -> bool:
    """Report whether a Dataset gives the image of a stored file this mode, size and orientation."""
    try:
        stored = _as_in_rows(file)
    except OSError:
        return False
    return (stored.mode, stored.size, stored.orientation) == (header.mode, header.size, header.orientation)


def read_again(image: Any) -> bytes | None:
    """Return the file that the image was opened from, if it is still there."""
    stream = getattr(image, "fp", None)
    with suppress(OSError, ValueError):  # closed, or moved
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
    """Report whether two images look the same."""
    if (image.mode, image.size) != (other.mode, other.size) or image.tobytes() != other.tobytes():
        return False
    if image.mode in ("P", "PA") and image.getpalette("RGBA") != other.getpalette("RGBA"):
        return False
    return bool(image.info.get("transparency") == other.info.get("transparency"))
