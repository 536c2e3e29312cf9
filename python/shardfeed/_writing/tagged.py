"""Encode any value of a row as tagged JSON, which Go's package value describes and reads.

A tag is an object with one key that begins with $$. It stands for a value that JSON lacks: Decimal("1.50") becomes
{"$$decimal": ["1.50"]}, and the tuple (1, 2) becomes {"$$tuple": [1, 2]}.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from itertools import chain
from typing import Any

import numpy

from .._feed import stored_times
from .._feed.originals import is_image
from .._options.sequences import is_sequence
from .values import to_numpy

AS_THEY_ARE = frozenset({str, int, float, bool, type(None)})

_PREFIX = "$$"
_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_MICROSECOND = timedelta(microseconds=1)
_DAY = 86_400 * 10**9  # nanoseconds
_encode = json.JSONEncoder(ensure_ascii=False, check_circular=False, separators=(",", ":")).encode
_file_of: ContextVar[Callable[[Any], bytes]] = ContextVar("file_of")


@contextmanager
def images_by(file_of: Callable[[Any], bytes]) -> Iterator[None]:
    """Within the with block, use file_of to choose the file that is stored for an image."""
    token = _file_of.set(file_of)
    try:
        yield
    finally:
        _file_of.reset(token)


def image_file(image: Any) -> bytes:
    """Return the file to store for an image."""
    return _file_of.get()(image)


def dumps(plain: object) -> bytes:
    """Return the text for a result of to_plain."""
    return _encode(plain).encode()


def dumps_each(plains: Sequence[object]) -> list[bytes]:
    """Return the JSON for each result of to_plain.

    One call of the encoder is much faster than one per value. So this encodes a single list with a marker between the
    values, and splits the text at the markers.
    """
    border = tag("border")  # this can't occur in a value: to_plain never makes it, and quotes in strings are escaped
    items: list[object] = [border] * (2 * len(plains) - 1)
    items[::2] = plains
    return dumps(items)[1:-1].split(b",%s," % dumps(border)) if plains else []


def tag(name: str, *body: object) -> dict[str, object]:
    return {_PREFIX + name: body}


def is_object(value: Mapping[Any, Any]) -> bool:
    """Report whether a dict can be a plain JSON object: all its keys are strings, and none begins with $$."""
    try:
        return _PREFIX not in "".join(value) or not any(key.startswith(_PREFIX) for key in value)
    except TypeError:
        return False


def to_plain(value: Any) -> object:
    """Replace everything in a value that JSON lacks with tags. Raise TypeError for a type that has no tag."""
    if type(value) in AS_THEY_ARE:
        return value
    if isinstance(value, (list, tuple)):
        items = value if AS_THEY_ARE.issuperset(map(type, value)) else [to_plain(item) for item in value]
        return tag("tuple", *items) if isinstance(value, tuple) else items
    if type(value) is dict or isinstance(value, Mapping):
        if not is_object(value):
            return tag("dict", *(to_plain(part) for entry in value.items() for part in entry))
        if type(value) is dict and AS_THEY_ARE.issuperset(map(type, value.values())):
            return value
        return {key: to_plain(item) for key, item in value.items()}
    if isinstance(value, (bytes, bytearray, memoryview)):
        return tag("bytes", base64.b64encode(value).decode())
    if isinstance(value, (str, int, float)):
        return value
    if isinstance(value, Decimal):
        return tag("decimal", str(value))
    if isinstance(value, (date, time, timedelta)):
        return _time(value)
    if is_image(value):
        return tag("image", base64.b64encode(image_file(value)).decode())
    return to_plain(list(value)) if is_sequence(value) else _array(value)


def each_to_plain(values: Sequence[Any]) -> Sequence[Any]:
    """Return to_plain of each value."""
    if set(map(type, values)) == {list} and AS_THEY_ARE.issuperset(map(type, chain.from_iterable(values))):
        return values
    return list(map(to_plain, values))


def count_of(value: date | time | timedelta) -> int:
    """Return the days of a date since 1970, or the microseconds of another time."""
    if isinstance(value, datetime):
        return (
            (value if value.utcoffset() is not None else value.replace(tzinfo=timezone.utc)) - _EPOCH
        ) // _MICROSECOND
    if isinstance(value, date):
        return (value - _EPOCH.date()).days
    if isinstance(value, timedelta):
        return value // _MICROSECOND
    if value.tzinfo is not None:
        raise TypeError(
            "Cannot store a datetime.time that has a time zone. Remove the time zone with .replace(tzinfo=None), or "
            "use a datetime."
        )
    return ((value.hour * 60 + value.minute) * 60 + value.second) * 10**6 + value.microsecond


def _time(value: date | time | timedelta) -> dict[str, object]:
    """Return the tag for a time, with a count and the nanoseconds per unit.

    For example, timedelta(seconds=2) has 2000000 and 1000.
    """
    if value != value:  # noqa: PLR0124
        raise TypeError("Cannot store pandas.NaT. Use None instead.")
    count, unit = stored_times.find(value) or (count_of(value), 1000)
    # Only pandas' time types have nanoseconds.
    nanoseconds = getattr(value, "nanosecond", 0) or getattr(value, "nanoseconds", 0)
    if nanoseconds:
        count, unit = count * 1000 + nanoseconds, 1
    if isinstance(value, datetime):
        return tag("timestamp", count, unit, _zone(value))
    if isinstance(value, date):
        return tag("date", count, _DAY)
    return tag("time" if isinstance(value, time) else "duration", count, unit)


def _zone(moment: datetime) -> str:
    """Return the name of a time's zone, or else its offset. A naive time has neither."""
    if moment.tzinfo is timezone.utc:
        return "UTC"
    return getattr(moment.tzinfo, "key", None) or getattr(moment.tzinfo, "zone", None) or moment.strftime("%z")


def _array(value: Any) -> object:
    """Return the tag for a numeric array, or plain values for a scalar or an array of objects or text.

    Raise TypeError for anything else.
    """
    if hasattr(value, "dtype"):
        value = to_numpy(value)
    if isinstance(value, (numpy.ndarray, numpy.generic)) and getattr(value, "_mask", None) is None:
        array = numpy.asarray(value)
        if array.dtype.kind in "OU":
            return to_plain(array.tolist())
        if array.dtype.kind in "biuf" and array.dtype.itemsize <= 8:
            data = array.astype(array.dtype.newbyteorder("=")).tobytes()
            return tag("tensor", array.dtype.name, to_plain(data), *array.shape) if array.ndim else array.item()
    what = f"an array of {value.dtype}" if type(value) is numpy.ndarray else f"a value of type {type(value).__name__}"
    raise TypeError(f"Cannot store {what}. Convert it to an int, float, str, bytes, list or dict.")
