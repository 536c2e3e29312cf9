"""Remember the unit and exact value of each time in the rows of a write.

Python's times count microseconds, but a file may count seconds or nanoseconds. If a transform passes a whole column on,
Go copies it and nothing is lost. If it moves a time into or out of a dict, as in {"meta": {"at": row["at"]}}, Python
has to encode it. The encoder then looks the object up here by its id, and stores the original count and unit.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field


@dataclass
class _Noted:
    # Maps an id to the time, its count and its unit. Holding the time keeps its id from being reused.
    times: dict[int, tuple[object, int, int]] = field(default_factory=dict)
    finds: int = 0


_noted: ContextVar[_Noted | None] = ContextVar("noted", default=None)


@contextmanager
def remembering() -> Iterator[None]:
    """Remember the times that are noted, until the end of a step."""
    token = _noted.set(_Noted())
    try:
        yield
    finally:
        _noted.reset(token)


def note(time: object, count: int, unit: int) -> None:
    """Record that a time was stored as count units. unit is in nanoseconds. Microseconds need no record."""
    noted = _noted.get()
    if noted is not None and unit != 1000:
        noted.times[id(time)] = time, count, unit


def find(time: object) -> tuple[int, int] | None:
    """Return the count and the unit of a noted time, or None."""
    noted = _noted.get()
    if noted is None or id(time) not in noted.times:
        return None
    noted.finds += 1
    return noted.times[id(time)][1:]


def finds() -> int:
    """Return how often find has found a time in this step.

    The encoder compares this count before and after it encodes a column, and tells Go if some times have their source's
    unit.
    """
    noted = _noted.get()
    return 0 if noted is None else noted.finds
