"""Preserve the unit and exact value of timestamps, times and durations during shardfeed.write.

Python's time types have microsecond resolution, but a file may store seconds or nanoseconds. If a transform
returns a column unchanged, the Go reader process copies it and nothing is lost. If the transform moves a time into
or out of a dict, as in {"meta": {"at": row["at"]}}, Python has to encode it.

So the decoder calls record() for each time value that it creates, with the count and unit from the file. The
encoder calls find() with the same object, and stores that original count and unit.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field

_MICROSECOND = 1000  # in nanoseconds


@dataclass
class _Registry:
    # Maps id(value) to (value, count, unit). The reference to the time value keeps its id from being reused.
    times: dict[int, tuple[object, int, int]] = field(default_factory=dict)
    hit_count: int = 0  # The number of successful calls to find().


_registry: ContextVar[_Registry | None] = ContextVar("noted", default=None)


@contextmanager
def track_units() -> Iterator[None]:
    """Track the on-disk units of time values for the duration of a with block, which covers one batch."""
    with _registry.set(_Registry()):
        yield


def record(time: object, count: int, unit: int) -> None:
    """Record that a time value was stored in the file as `count` ticks of `unit` nanoseconds each."""
    registry = _registry.get()
    if registry is not None and unit != _MICROSECOND:  # microseconds are Python's resolution, so they need no record
        registry.times[id(time)] = time, count, unit


def find(time: object) -> tuple[int, int] | None:
    """Return the (tick count, nanoseconds per tick) recorded for a time value, or None if there is none."""
    registry = _registry.get()
    if registry is None or id(time) not in registry.times:
        return None
    registry.hit_count += 1
    return registry.times[id(time)][1:]


def hit_count() -> int:
    """Return the number of successful calls to find() in the current track_units() block.

    The encoder compares this count before and after encoding a column, to learn whether any value kept its
    original unit.
    """
    registry = _registry.get()
    return 0 if registry is None else registry.hit_count
