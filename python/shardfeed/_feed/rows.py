"""Decode the rows sent by the reader process, the Go child process. Its encoder is cmd/shardfeed/internal/feed/rows.

A payload is one response with the rows of a batch. It contains attachments, such as image files, then one pickle per
row, and finally the offsets of the pickles and the row count. The pickles contain only plain values. Anything else,
such as an image or a date, is stored as a pickle persistent ID of the form (kind, *arguments). For most kinds, _OBJECTS
has the function that builds the object (see row_values.py). A bad row is one whose unpickling raises an error.

Four kinds stand for images that are still encoded. make_image is a callback that the caller supplies.

- "photo": a file that Go has validated, so decoding it later will succeed. make_image receives its bytes.
- "unchecked": a JPEG file that may be corrupt. make_image receives its byte range in the payload.
- "undecoded": a file that the caller will decode. The row contains an Undecoded tuple instead of an image.
- "held": during shardfeed.write, the file stays in the reader process until it is needed (see held.py).
"""

import io
import pickle
from collections.abc import Callable, Iterator, Sequence
from decimal import Decimal
from typing import Any, NamedTuple, NoReturn

from .._batches.late import LateName, UnreadableValue
from .._batches.stored import StoredList
from .._options import images as image_options
from . import lazy_images, originals, row_values, stored_times

# For these kinds of objects, the first argument is the byte range of an attachment, and is replaced with those bytes.
_WITH_ATTACHMENT = frozenset(
    {"photo", "pixels", "jpeg", "file", "rejected", "original", "remembered", "undecoded", "array"}
)

_Payload = bytes | bytearray | memoryview


class Undecoded(NamedTuple):
    """An image file that still has to be decoded and rotated upright."""

    file: memoryview
    convert_to_rgb: bool  # if false, the image keeps its own color mode
    has_info: bool  # whether the decoded image should have the file's metadata, as it does if Pillow decodes it


def decode(
    payload: bytearray, streams: bool = False, make_image: lazy_images.MakeImage = lazy_images.encoded_image
) -> Sequence[dict[str, Any]]:
    """Return the rows of a payload as a lazy sequence. Each row is decoded on access, and owns its memory.

    Accessing a bad row, such as one with a corrupt image, raises OSError. Set streams if the data includes Streams,
    whose transforms can produce rows of any type. make_image is described at the top of this module.
    """
    return (_StreamRows if streams else _Rows)(payload, _Unpickler, make_image)


def iter_rows(payload: _Payload, make_image: lazy_images.MakeImage = lazy_images.encoded_image) -> Iterator[Any]:
    """Yield each decoded row of payload, or the exception if a row fails to decode.

    This is faster than iterating over the result of decode().
    """
    rows = _Rows(payload, _Unpickler, make_image)
    load = rows.row_decoder(0)
    for k in range(len(rows)):
        try:
            row = load()
        except Exception as error:
            row = error
            load = rows.row_decoder(k + 1)  # The unpickler stopped mid-row, so start a new one at the next row.
        yield row


def try_decode_all(
    payload: _Payload, make_image: lazy_images.MakeImage = lazy_images.encoded_image
) -> list[Any] | None:
    """Decode all rows of payload, or return None if any row fails. This is faster than iter_rows()."""
    rows = _Rows(payload, _Unpickler, make_image)
    load = rows.row_decoder(0)
    try:
        return [load() for _ in range(len(rows))]
    except Exception:
        return None


def decode_held_rows(payload: bytearray, image: Callable[..., Any]) -> Sequence[dict[str, Any]]:
    """Return the rows of a payload for shardfeed.write. image is HeldFiles.image, which creates the "held" images.

    If all rows are good, the result is a list. Otherwise it is a lazy sequence, in which only the bad rows raise
    errors.
    """
    rows = _HeldRows(payload, _HeldUnpickler)
    rows.held_image = image
    load = rows.row_decoder(0)
    try:
        return [load() for _ in range(len(rows))]
    except Exception:
        return rows


def find_undecoded_images(payload: bytearray, column: str) -> list[Undecoded | None]:
    """Return each row's still-encoded image in the given column, or None for rows without one.

    No image is decoded, and unreadable rows do not raise an error.
    """
    rows = _Rows(payload, _EncodedImageUnpickler)  # this unpickler turns a bad row into None
    values = [row[column] if row else None for row in rows]
    return [value if isinstance(value, Undecoded) else None for value in values]


def find_unchecked_images(payload: bytearray) -> dict[tuple[int, int], tuple[memoryview, str, tuple[int, int]]]:
    """Return (bytes, mode, size) for each unvalidated JPEG in payload, keyed by its byte range."""
    files = {}

    def collect(span: tuple[int, int], mode: str, size: tuple[int, int]) -> None:
        files[span] = memoryview(payload)[span[0] : span[1]], mode, size

    list(
        _Rows(payload, _EncodedImageUnpickler, collect)
    )  # Unpickling the rows calls collect for each "unchecked" image.
    return files


class _Rows(Sequence[dict[str, Any]]):
    """A lazy sequence of the rows in a payload."""

    def __init__(
        self,
        payload: _Payload,
        unpickler_type: type[_Unpickler],
        make_image: lazy_images.MakeImage = lazy_images.encoded_image,
    ) -> None:
        self._make_image = make_image
        self._payload = memoryview(payload)
        self._unpickler_type = unpickler_type
        # The payload ends with these int64 values: count + 1 pickle offsets, and then count itself.
        count = self._payload[-8:].cast("q")[0]
        self._rows = range(count)
        self._offsets = self._payload[-8 * (count + 2) : -8].cast("q")

    def __reduce__(self) -> tuple[object, ...]:
        """Pickle the raw payload, so that rows are decoded only in the process that uses them."""
        return type(self), (self._payload.obj, self._unpickler_type, self._make_image)

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, index: int | slice) -> Any:
        if isinstance(index, slice):
            return [self[k] for k in self._rows[index]]
        k = self._rows[index]
        return self._open_unpickler(k, k + 1).load()

    def _open_unpickler(self, first: int, end: int) -> _Unpickler:
        """Return an unpickler for rows [first, end). If end is -1, it reads through the last row."""
        unpickler = self._unpickler_type(io.BytesIO(self._payload[self._offsets[first] : self._offsets[end]]))
        unpickler.payload = self._payload
        unpickler.make_image = self._make_image
        return unpickler

    def row_decoder(self, first: int) -> Callable[[], Any]:
        """Return a function that decodes the next row on each call, starting at row index `first`.

        The function must not be called again after it raises an error.
        """
        return self._open_unpickler(first, -1).load


class _HeldRows(_Rows):
    """The rows of a payload whose image files may still be held by the reader process."""

    held_image: Callable[..., Any]

    def _open_unpickler(self, first: int, end: int) -> _Unpickler:
        unpickler = super()._open_unpickler(first, end)
        assert isinstance(unpickler, _HeldUnpickler)
        unpickler.held_image = self.held_image
        return unpickler


class _StreamRows(_Rows):
    """The rows of a payload from data that includes Streams.

    The payload starts with one flag byte per row. A nonzero flag marks the output of a transform. One of our own
    workers pickled such a row, so it may contain arbitrary classes.
    """

    def __getitem__(self, index: int | slice) -> Any:
        if isinstance(index, slice):
            return super().__getitem__(index)
        k = self._rows[index]
        is_from_transform = self._payload[k]
        if not is_from_transform:
            return super().__getitem__(index)
        unpickler = _StreamUnpickler(io.BytesIO(self._payload[self._offsets[k] : self._offsets[k + 1]]))
        unpickler.make_image = self._make_image
        return unpickler.load()


class _StreamUnpickler(pickle.Unpickler):
    """Reads a row that the transform of a Stream has returned."""

    make_image: lazy_images.MakeImage

    def find_class(self, module: str, name: str) -> Any:
        """Resolve a pickled global, replacing the encoded_image placeholder with self.make_image."""
        loaded = super().find_class(module, name)
        return self.make_image if loaded is lazy_images.encoded_image else loaded


class _Unpickler(pickle.Unpickler):
    """Reads plain values and the objects in _OBJECTS. It rejects all classes, so a row cannot trigger an import."""

    payload: memoryview
    make_image: lazy_images.MakeImage

    def find_class(self, module: str, name: str) -> NoReturn:
        raise pickle.UnpicklingError(
            f"Internal error: a row from the reader process refers to {module}.{name}, but rows may contain only plain "
            "values."
        )

    def persistent_load(self, pid: Any) -> Any:
        kind, argument, *extra_arguments = pid
        if kind in _WITH_ATTACHMENT:
            start, end = argument
            argument = self.payload[start:end]
        if kind in ("photo", "unchecked"):
            return self.make_image(argument, *extra_arguments)
        try:
            return _OBJECTS[kind](argument, *extra_arguments)
        except OverflowError:  # a date, time or duration is too large
            raise OSError(
                f"The {kind} value {argument} is out of range for Python's datetime types. Use the columns option to "
                "omit this column."
            ) from None


class _HeldUnpickler(_Unpickler):
    """Reads rows for shardfeed.write. It also handles "held" images, and records the stored units of times."""

    held_image: Callable[..., Any]

    def persistent_load(self, pid: Any) -> Any:
        kind = pid[0]
        if kind == "held":
            return self.held_image(*pid[1:])
        value = super().persistent_load(pid)
        if kind in ("timestamp", "time", "duration"):
            stored_times.record(value, count=pid[1], unit=pid[2])
        return value


class _EncodedImageUnpickler(_Unpickler):
    """Extracts only "undecoded" and "unchecked" images. All other persistent IDs become None."""

    def persistent_load(self, pid: Any) -> Any:
        return super().persistent_load(pid) if pid[0] in ("undecoded", "unchecked") else None


_OBJECTS: dict[str, Callable[..., Any]] = {
    "error": row_values.raise_error,
    "late name": LateName,
    "unreadable": UnreadableValue,
    "pixels": lazy_images.ordinary,
    "array": image_options.array,
    "file": row_values.image_from_file,
    "rejected": row_values.decode_rejected_image,
    "jpeg": originals.decode_jpeg_fallback,
    "original": originals.image_of,
    "remembered": originals.link_decoded_image,
    "undecoded": Undecoded,
    "tensor": row_values.decode_tensor,
    "list": lambda stored, values: StoredList(values, stored),
    "struct": row_values.build_nested,
    "decimal": Decimal,
    "integer": int,
    "timestamp": row_values.decode_timestamp,
    "date": lambda count, unit: row_values.decode_timestamp(count, unit).date(),
    "time": lambda count, unit: row_values.decode_timestamp(count, unit).time(),
    "duration": row_values.decode_duration,
}
