"""Encode arbitrary row values as tagged JSON, a format that the Go package `value` defines and reads.

A tag is an object with a single key that starts with $$. It represents a type that JSON lacks: Decimal("1.50")
becomes {"$$decimal": ["1.50"]}, and the tuple (1, 2) becomes {"$$tuple": [1, 2]}.
"""

import base64
import json
from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from itertools import chain
from typing import Any

import numpy

from .._feed import stored_times
from .._feed.originals import is_image
from .._options.sequences import is_sequence
from .values import to_numpy

JSON_SCALAR_TYPES = frozenset({str, int, float, bool, type(None)})

_PREFIX = "$$"
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)
_DAY = 86_400 * 10**9  # nanoseconds
_encode = json.JSONEncoder(ensure_ascii=False, check_circular=False, separators=(",", ":")).encode
# Converts an image to bytes. Set it before calling to_jsonable() on a value that may contain images.
image_encoder: ContextVar[Callable[[Any], bytes]] = ContextVar("file_of")


def dumps(value: object) -> bytes:
    """Serialize a value returned by to_jsonable() as UTF-8 JSON."""
    return _encode(value).encode()


def dumps_each(values: Sequence[object]) -> list[bytes]:
    """Serialize each of `values`, which come from to_jsonable(), as a separate JSON document.

    A single encoder call is much faster than one call per value, so this encodes one list with separators between
    the values, and then splits the output.
    """
    # The separator can't occur inside a value: to_jsonable never emits this tag, and quotes in strings are escaped.
    separator = tag("border")
    items: list[object] = [separator] * (2 * len(values) - 1)
    items[::2] = values
    return dumps(items)[1:-1].split(b",%s," % dumps(separator)) if values else []


def tag(name: str, *body: object) -> dict[str, object]:
    return {_PREFIX + name: body}


def is_object(value: Mapping[Any, Any]) -> bool:
    """Return whether a mapping can be a plain JSON object: all keys are strings and none starts with "$$"."""
    try:
        return _PREFIX not in "".join(value) or not any(key.startswith(_PREFIX) for key in value)
    except TypeError:
        return False


def to_jsonable(value: Any) -> object:
    """Make `value` JSON-serializable by replacing non-JSON types with tags such as {"$$tuple": [1, 2]}.

    Raise TypeError for an unsupported type.
    """
    if type(value) in JSON_SCALAR_TYPES:
        return value
    if isinstance(value, (list, tuple)):
        items = value if JSON_SCALAR_TYPES.issuperset(map(type, value)) else [to_jsonable(item) for item in value]
        return tag("tuple", *items) if isinstance(value, tuple) else items
    if type(value) is dict or isinstance(value, Mapping):
        if not is_object(value):
            return tag("dict", *(to_jsonable(part) for entry in value.items() for part in entry))
        if type(value) is dict and JSON_SCALAR_TYPES.issuperset(map(type, value.values())):
            return value
        return {key: to_jsonable(item) for key, item in value.items()}
    if isinstance(value, (bytes, bytearray, memoryview)):
        return tag("bytes", base64.b64encode(value).decode())
    if isinstance(value, (str, int, float)):
        return value
    if isinstance(value, Decimal):
        return tag("decimal", str(value))
    if isinstance(value, (date, time, timedelta)):
        return _encode_temporal(value)
    if is_image(value):
        return tag("image", base64.b64encode(image_encoder.get()(value)).decode())
    return to_jsonable(list(value)) if is_sequence(value) else _encode_array(value)


def to_jsonable_each(values: Sequence[Any]) -> Sequence[Any]:
    """Apply to_jsonable() to each value, with a fast path for lists of JSON scalars."""
    if set(map(type, values)) == {list} and JSON_SCALAR_TYPES.issuperset(map(type, chain.from_iterable(values))):
        return values
    return list(map(to_jsonable, values))


def count_of(value: date | time | timedelta) -> int:
    """Convert a date to days since the Unix epoch, or a datetime, time or timedelta to microseconds.

    A datetime is measured from the epoch (as UTC if it is naive), and a time from midnight.
    """
    if isinstance(value, datetime):
        return ((value if value.utcoffset() is not None else value.replace(tzinfo=UTC)) - _EPOCH) // _MICROSECOND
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


def _encode_temporal(value: date | time | timedelta) -> dict[str, object]:
    """Encode a date, time or duration as a JSON tag containing a tick count and the nanoseconds per tick.

    For example, timedelta(seconds=2) becomes {"$$duration": [2000000, 1000]}.
    """
    if value != value:  # noqa: PLR0124
        raise TypeError("Cannot store pandas.NaT. Use None instead.")
    count, unit = stored_times.find(value) or (count_of(value), 1000)
    # Only pandas' time types have nanoseconds.
    nanoseconds = getattr(value, "nanosecond", 0) or getattr(value, "nanoseconds", 0)
    if nanoseconds:
        count, unit = count * 1000 + nanoseconds, 1
    if isinstance(value, datetime):
        return tag("timestamp", count, unit, _zone_name(value))
    if isinstance(value, date):
        return tag("date", count, _DAY)
    return tag("time" if isinstance(value, time) else "duration", count, unit)


def _zone_name(moment: datetime) -> str:
    """Return a datetime's time zone name, falling back to its UTC offset. Return "" if it is naive."""
    if moment.tzinfo is UTC:
        return "UTC"
    return getattr(moment.tzinfo, "key", None) or getattr(moment.tzinfo, "zone", None) or moment.strftime("%z")


def _encode_array(value: Any) -> object:
    """Convert an array or tensor to a JSON-serializable value. Raise TypeError for unsupported types.

    A numeric array becomes a "$$tensor" tag, a scalar becomes a Python scalar, and an object or string array
    becomes a list.
    """
    if hasattr(value, "dtype"):
        value = to_numpy(value)
    if isinstance(value, (numpy.ndarray, numpy.generic)) and getattr(value, "_mask", None) is None:
        array = numpy.asarray(value)
        if array.dtype.kind in "OU":
            return to_jsonable(array.tolist())
        if array.dtype.kind in "biuf" and array.dtype.itemsize <= 8:
            data = array.astype(array.dtype.newbyteorder("=")).tobytes()
            return tag("tensor", array.dtype.name, to_jsonable(data), *array.shape) if array.ndim else array.item()
    description = (
        f"an array of {value.dtype}" if type(value) is numpy.ndarray else f"a value of type {type(value).__name__}"
    )
    raise TypeError(f"Cannot store {description}. Convert it to an int, float, str, bytes, list or dict.")
