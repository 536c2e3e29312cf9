"""Decode the rows that the Go process sends. Go's side is cmd/shardfeed/internal/feed/rows.

A payload is one answer with the rows of a step. It has attachments, such as image files, then a pickle for each row,
and then the offsets of the pickles. The pickles have only plain values. Anything else, such as an image or a date, is a
persistent id: a tuple of a kind and its arguments. Most kinds name a function in _OBJECTS.

An image that is still encoded may have one of these kinds:

- "photo": Go has checked the file, so decoding it later will succeed. make_image gets its bytes.
- "unchecked": a JPEG file that may turn out to be damaged. make_image gets its start and end in the payload.
- "undecoded": the row gets an Undecoded in place of an image.
- "held": in a write, Go keeps the file, and the payload only refers to it.
"""

from __future__ import annotations

import io
import pickle
import sys
from array import array
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from itertools import repeat, zip_longest
from typing import Any, NamedTuple, NoReturn, Union
from zoneinfo import ZoneInfo

import numpy

from .._base.warning import warn
from .._batches.stored import StoredList
from .._options import images as image_options
from . import lazy_images, originals, stored_times
from .calls import error_of

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)

_Payload = Union[bytes, bytearray, memoryview]


class Undecoded(NamedTuple):
    """An image that has yet to be decoded and turned upright."""

    file: memoryview
    rgb: bool  # whether it is converted to RGB, or keeps its own mode
    has_info: bool  # whether the decoded image should have the file's metadata, as it does if Pillow decodes it


def decode(
    payload: bytearray, streams: bool = False, make_image: lazy_images.MakeImage = lazy_images.encoded_image
) -> Sequence[dict[str, Any]]:
    """Return the rows of a payload. Each is made when it is asked for, and owns its memory.

    A row with a bad value, such as a damaged image, raises OSError. streams says that the payload is for a step of data
    with Streams, whose transforms may have made rows of any type. make_image makes the images that are still encoded. It
    gets their bytes, or for an unchecked file, its start and end in the payload.
    """
    return (_StreamRows if streams else _Rows)(payload, _Unpickler, make_image)


def in_pieces(payload: bytearray, size: int) -> Iterator[tuple[Sequence[dict[str, Any]], int]]:
    """Split a payload into pieces that can be pickled for workers. For each row, yield its piece and its index there.

    A piece has at most size rows. A payload with images can't be split, so it stays one piece.
    """
    whole = _Rows(payload, _Unpickler)
    for first in range(0, len(whole), size):
        end = min(first + size, len(whole))
        if whole.has_attachments():  # the rows refer to them by their offsets
            yield from zip(repeat(whole), range(first, end))
        else:
            yield from zip(repeat(whole.piece(first, end)), range(end - first))


def each(payload: _Payload, make_image: lazy_images.MakeImage = lazy_images.encoded_image) -> Iterator[Any]:
    """Yield the rows of a payload in turn, or the exception of a bad row. This takes less time than decode."""
    rows = _Rows(payload, _Unpickler, make_image)
    load = rows.loader(0)
    for k in range(len(rows)):
        try:
            row = load()
        except Exception as error:
            row, load = error, rows.loader(k + 1)
        yield row


def all_good(payload: _Payload, make_image: lazy_images.MakeImage = lazy_images.encoded_image) -> list[Any] | None:
    """Return the rows of a payload, or None if one is bad. This takes less time than each."""
    rows = _Rows(payload, _Unpickler, make_image)
    load = rows.loader(0)
    try:
        return [load() for _ in range(len(rows))]
    except Exception:
        return None


def held(payload: bytearray, image: Callable[..., Any]) -> Sequence[dict[str, Any]]:
    """Return the rows of a write's payload. image is HeldFiles.image, which makes the images whose files Go still holds.

    If all rows are good, the result is a list. Otherwise it is a lazy sequence, in which only the bad rows raise
    errors.
    """
    rows = _HeldRows(payload, _HeldUnpickler)
    rows.held_image = image
    load = rows.loader(0)
    try:
        return [load() for _ in range(len(rows))]
    except Exception:
        return rows


def undecoded(payload: bytearray, column: str) -> list[Undecoded | None]:
    """Return each row's value in a column if it is an Undecoded, or else None. This decodes no image, and ignores bad rows."""
    values = [row and row[column] for row in _Rows(payload, _Skimmer)]
    return [value if isinstance(value, Undecoded) else None for value in values]


def unchecked(payload: bytearray) -> dict[tuple[int, int], tuple[memoryview, str, tuple[int, int]]]:
    """Return the bytes, mode and size of each image file that Go has neither decoded nor checked, by its start and end in the payload."""
    files = {}

    def note(span: tuple[int, int], mode: str, size: tuple[int, int]) -> None:
        files[span] = memoryview(payload)[span[0] : span[1]], mode, size

    list(_Rows(payload, _Skimmer, note))
    return files


class _Rows(Sequence[dict[str, Any]]):
    """The rows of a payload. The payload ends with the offsets of their pickles, and their number."""

    def __init__(
        self,
        payload: _Payload,
        unpickler: type[_Unpickler],
        make_image: lazy_images.MakeImage = lazy_images.encoded_image,
    ) -> None:
        self._make_image = make_image
        self._payload = memoryview(payload)
        self._unpickler = unpickler
        self._rows = range(self._payload[-8:].cast("q")[0])
        self._offsets = self._payload[-8 * (len(self._rows) + 2) : -8].cast("q")

    def __reduce__(self) -> tuple[object, ...]:
        """Pickle the payload, so that the process that needs a row makes it."""
        return type(self), (self._payload.obj, self._unpickler, self._make_image)

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, index: int | slice) -> Any:
        if isinstance(index, slice):
            return [self[k] for k in self._rows[index]]
        k = self._rows[index]
        return self._reader(k, k + 1).load()

    def _reader(self, first: int, end: int) -> _Unpickler:
        """Return an unpickler for the rows from first up to end. If end is -1, it reads through the last row."""
        reader = self._unpickler(io.BytesIO(self._payload[self._offsets[first] : self._offsets[end]]))
        reader.payload = self._payload
        reader.make_image = self._make_image
        return reader

    def has_attachments(self) -> bool:
        """Report whether the payload has images before its pickles."""
        return self._offsets[0] > 0

    def piece(self, first: int, end: int) -> _Rows:
        """Return a copy of some rows. They must have no attachments."""
        offsets = self._offsets[first : end + 1]
        numbers = array("q", [*(offset - offsets[0] for offset in offsets), end - first])
        return _Rows(b"".join([self._payload[offsets[0] : offsets[-1]], numbers]), self._unpickler, self._make_image)

    def loader(self, first: int) -> Callable[[], Any]:
        """Return a function that makes the next row at each call, until one fails."""
        return self._reader(first, -1).load


class _HeldRows(_Rows):
    """The rows of a payload that may have left out its image files."""

    held_image: Callable[..., Any]

    def _reader(self, first: int, end: int) -> _Unpickler:
        reader = super()._reader(first, end)
        assert isinstance(reader, _HeldUnpickler)
        reader.held_image = self.held_image
        return reader


class _StreamRows(_Rows):
    """The rows of a payload with Streams. Its first bytes say for each row whether a transform has made it."""

    def __getitem__(self, index: int | slice) -> Any:
        if isinstance(index, slice) or not self._payload[self._rows[index]]:
            return super().__getitem__(index)
        k = self._rows[index]  # one of our own workers has pickled it
        row = _StreamUnpickler(io.BytesIO(self._payload[self._offsets[k] : self._offsets[k + 1]]))
        row.make_image = self._make_image
        return row.load()


class _StreamUnpickler(pickle.Unpickler):
    """Reads a row that the transform of a Stream has returned."""

    make_image: lazy_images.MakeImage

    def find_class(self, module: str, name: str) -> Any:
        loaded = super().find_class(module, name)
        return self.make_image if loaded is lazy_images.encoded_image else loaded


class _Unpickler(pickle.Unpickler):
    """Reads plain values, and the objects in _OBJECTS. It refuses all classes, so a row can't make Python import anything."""

    payload: memoryview
    make_image: lazy_images.MakeImage

    def find_class(self, module: str, name: str) -> NoReturn:
        raise pickle.UnpicklingError(f"Unpickling {module}.{name} is not allowed in a dataset row.")

    def persistent_load(self, pid: Any) -> Any:
        kind, first, *others = pid
        if kind == "photo":
            return self.make_image(self.payload[first[0] : first[1]], *others)
        if kind == "unchecked":
            return self.make_image(first, *others)
        if kind in ("pixels", "jpeg", "file", "original", "released", "remembered", "undecoded", "array"):
            first = self.payload[first[0] : first[1]]
        try:
            return _OBJECTS[kind](first, *others)
        except OverflowError:
            raise OSError(
                f"The {kind} value {first} is out of range for Python's datetime types. Use the columns option to omit "
                "this column."
            ) from None


class _HeldUnpickler(_Unpickler):
    """Reads the rows of a write."""

    held_image: Callable[..., Any]

    def persistent_load(self, pid: Any) -> Any:
        if pid[0] == "held":
            return self.held_image(*pid[1:])
        value = super().persistent_load(pid)
        if pid[0] in ("timestamp", "time", "duration"):
            stored_times.note(value, pid[1], pid[2])
        return value


class _Skimmer(_Unpickler):
    """Reads only the images that Go has left undecoded, and None in place of other objects."""

    def persistent_load(self, pid: Any) -> Any:
        return super().persistent_load(pid) if pid[0] in ("undecoded", "unchecked") else None


def _error(message: str, lacks_library: bool = False) -> NoReturn:
    """Raise the error that Go has sent in place of a value. lacks_library says that a missing library caused it, and not the data."""
    if lacks_library:
        raise error_of({"kind": "data", "error": message})  # an error of the reader, which is no bad row
    raise OSError(message)


def _tensor(dtype: str, data: bytes, *shape: int) -> Any:
    """Return an array. numpy lacks bfloat16, so that type comes as a tensor if the program uses torch."""
    if dtype == "bfloat16":
        return image_options.bfloat16(_tensor("int16", data, *shape), "torch" in sys.modules)
    return numpy.frombuffer(data, dtype).reshape(shape).copy()


def _duration(count: int, nanoseconds: int) -> timedelta:
    """Return a duration of count units. nanoseconds is the length of one unit, so _duration(5, 10**9) is five seconds."""
    if count * nanoseconds % 1000:
        warn(
            "Nanoseconds are truncated to microseconds when times are converted to Python objects. To keep full "
            "precision, read batches without a transform."
        )
    return timedelta(microseconds=count * nanoseconds // 1000)


def _timestamp(count: int, nanoseconds: int, zone: str = "") -> datetime:
    """Return the time count units after the start of 1970. zone is a name, an offset such as "+01:00", or "" for a naive time."""
    moment = _EPOCH + _duration(count, nanoseconds)
    if not zone:
        return moment.replace(tzinfo=None)
    if zone == "UTC":  # needs no time zone database
        return moment
    return moment.astimezone(datetime.strptime(zone, "%z").tzinfo if zone[0] in "+-" else ZoneInfo(zone))


def _struct(*fields: tuple[Any, ...]) -> Any:
    """Build a nested value from flat columns.

    Each field is a path followed by a value, and "" in a path stands for a list. For example, the field ("turns", "",
    "role", ["user", "bot"]) gives {"turns": [{"role": "user"}, {"role": "bot"}]}.
    """
    whole = None
    for *path, value in fields:
        whole = _with(whole, path, value)
    return whole


def _with(whole: Any, path: list[str], value: Any) -> Any:
    """Put a value at a path in a nested value, and return the nested value. whole is None at first."""
    if not path:
        return value.item() if isinstance(value, numpy.generic) else value
    if path[0]:
        whole = whole or {}
        whole[path[0]] = _with(whole.get(path[0]), path[1:], value)
        return whole
    return whole if value is None else [_with(old, path[1:], item) for old, item in zip_longest(whole or (), value)]


def _file(
    data: memoryview,
    where: str,
    rgb: bool,
    flip: bool,
    frame: tuple[int, int],
    box: tuple[int, int, int, int],
    size: tuple[int, int],
    shorter: int,
    interpolation: str,
) -> object:
    """Decode an image. Unless size is zero, crop it to box, which is given for an image of the size frame, and resize that.

    If shorter is set, resize the shorter side to it instead, and take a center crop.
    """
    pil = lazy_images.pillow()
    image = originals.decoded(data, where, rgb)
    if size != (0, 0):
        # An image with one channel may be a mask, in which interpolation would invent class numbers.
        resample = pil.Image.NEAREST if len(image.getbands()) == 1 or image.mode == "PA" else pil.Image.BILINEAR
        resample = getattr(pil.Image, interpolation.upper()) if interpolation else resample
        if shorter:
            scaled = [side * shorter // min(frame) for side in frame]
            left, top = (round((whole - part) / 2) for whole, part in zip(scaled, size))
            image = image.resize(scaled, resample).crop((left, top, left + size[0], top + size[1]))
        elif image.size == frame:
            image = image.crop(box).resize(size, resample)
        else:
            x0, y0, x1, y1 = (at * image.size[i % 2] / frame[i % 2] for i, at in enumerate(box))
            image = image.resize(size, resample, (x0, y0, x1, y1))
    return pil.ImageOps.mirror(image) if flip else image


def add_object(kind: str, make: Callable[..., Any]) -> None:
    """Register the function that makes one more kind of object, so that this module needn't import it."""
    _OBJECTS[kind] = make


_OBJECTS: dict[str, Callable[..., Any]] = {
    "error": _error,
    "pixels": lazy_images.ordinary,
    "array": image_options.array,
    "file": _file,
    "jpeg": originals.in_place_of_go,
    "original": originals.image_of,
    "remembered": originals.remembering,
    "undecoded": Undecoded,
    "tensor": _tensor,
    "list": lambda stored, values: StoredList(values, stored),
    "struct": _struct,
    "decimal": Decimal,
    "integer": int,
    "timestamp": _timestamp,
    "date": lambda count, unit: _timestamp(count, unit).date(),
    "time": lambda count, unit: _timestamp(count, unit).time(),
    "duration": _duration,
}
