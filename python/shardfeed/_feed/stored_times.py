"""Remember how the times in a write's rows were stored.

Python's times count microseconds. A transform may move one into a dict or out of one, where it is no copy of a whole column's value.
It is then recognized by its identity, and keeps its unit and its nanoseconds.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field


@dataclass
class _Noted:
    times: dict[int, tuple[object, int, int]] = field(default_factory=dict)  # by id; it keeps the times alive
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
    """Note a time that was made of a count, whose unit has so many nanoseconds."""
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
    """Return how often find has found a time in this step."""
    noted = _noted.get()
    return 0 if noted is None else noted.finds
