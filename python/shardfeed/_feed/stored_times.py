"""Preserve the unit and exact value of timestamps, times and durations during shardfeed.write.

Python's time types have microsecond resolution, but a file may store seconds or nanoseconds. If a transform
returns a column unchanged, the Go reader process copies it and nothing is lost. If the transform moves a time into
or out of a dict, as in {"meta": {"at": row["at"]}}, Python has to encode it.

So the decoder calls record() for each time value that it creates, with the count and unit from the file. The
encoder calls find() with the same object, and stores that original count and unit.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field

_MICROSECOND = 1000  # in nanoseconds


@dataclass
class _Noted:
    # Maps id(value) to (value, count, unit). The reference to the time value keeps its id from being reused.
    times: dict[int, tuple[object, int, int]] = field(default_factory=dict)
    finds: int = 0  # The number of successful calls to find().


_noted: ContextVar[_Noted | None] = ContextVar("noted", default=None)


@contextmanager
def remembering() -> Iterator[None]:
    """Track the on-disk units of time values for the duration of a with block, which covers one batch."""
    token = _noted.set(_Noted())
    try:
        yield
    finally:
        _noted.reset(token)


def note(time: object, count: int, unit: int) -> None:
    """Record that a time value was stored in the file as `count` ticks of `unit` nanoseconds each."""
    noted = _noted.get()
    if noted is not None and unit != _MICROSECOND:  # microseconds are Python's resolution, so they need no record
        noted.times[id(time)] = time, count, unit


def find(time: object) -> tuple[int, int] | None:
    """Return the (tick count, nanoseconds per tick) recorded for a time value, or None if there is none."""
    noted = _noted.get()
    if noted is None or id(time) not in noted.times:
        return None
    noted.finds += 1
    return noted.times[id(time)][1:]


def finds() -> int:
    """Return the number of successful calls to find() in the current track_units() block.

    The encoder compares this count before and after encoding a column, to learn whether any value kept its
    original unit.
    """
    noted = _noted.get()
    return 0 if noted is None else noted.finds
