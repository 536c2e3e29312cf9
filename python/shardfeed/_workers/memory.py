"""Notice a transform that remembers rows, as one does to drop duplicates, to number rows, or to carry tokens to its next call.

A Watch keeps the first rows that the transform gets, with their seeds and results. If the objects that the transform can
reach have changed by then, a fork gives it the same rows again. A cache or a count for statistics leads to the same
results, and a memory to others. A second fork must find those other results too, or they are chance, like a UUID.
"""

from __future__ import annotations

import dis
import operator
import re
import sys
import time
from array import array
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from types import BuiltinFunctionType, CellType, FunctionType
from typing import Any, NamedTuple
from zlib import crc32

import numpy

from .._states import get_states, set_states
from .copying import copy_row
from .generators import is_own
from .pickled import digest
from .reach import _referents, names_in, reachable
from .trial import end_at_errors, try_once

_CALLS = 16  # to keep, of those that return rows and of those that don't
_ROUNDS = 256  # of repeating them: a filter may drop only one row in thousands
_SECONDS = 0.03  # of CPU time, after which no round begins but the first two
_MOST_BYTES = 4 << 20  # of an array whose values are compared
_CLOCKS = frozenset({"time", "now", "utcnow", "today", "strftime"})  # two forks may see the same time, and the first call another
_STATELESS = (FunctionType, BuiltinFunctionType, CellType, tuple, frozenset, type, re.Pattern)
_ROWS = "rows"  # the key of their number in a summary


class _Call(NamedTuple):
    """A call of the transform."""

    argument: Any  # a copy
    seed: Callable[[], None]
    summary: dict[Any, Any]  # of its result


class _Repeat(NamedTuple):
    """What a fork has found."""

    rounds: int
    differences: dict[Any, Any]  # the values of the last round that aren't the first ones, by call and key of its summary


class Watch:
    """Calls a function in place of its user, and tells whether it remembers rows. code is what the user has given."""

    def __init__(self, function: Callable[[Any], Any], code: Any, batched: bool = False) -> None:
        self._function, self._code, self._batched = function, code, batched
        self._before = _Contents(code)
        self._has_changed = False
        self._calls: list[_Call] = []
        self._fruitful = 0  # calls that have returned rows
        self._compares_values = True  # or only the numbers of rows

    def call(self, argument: Any, seed: Callable[[], None]) -> Any:
        """Seed the generators, and return the function's result."""
        seed()
        if self._fruitful >= _CALLS:
            return self._function(argument)
        kept, had_torch = copy_row(argument), "torch" in sys.modules
        if _shares_objects(kept, argument):  # which the function may change
            self._compares_values = False
        result = self._function(argument)
        if not self._calls:  # a flag that alternates is back after an even number of rows
            self._look()
        summary = self._summary(result)
        is_seeded = had_torch or "torch" not in sys.modules
        if is_seeded and (summary[_ROWS] or len(self._calls) - self._fruitful < _CALLS):
            self._calls.append(_Call(kept, seed, summary))
            self._fruitful += bool(summary[_ROWS])
        return result

    def remembers(self) -> bool | None:
        """Report whether the function remembers rows. Return None if it has returned none so far."""
        if not self._fruitful:
            return None
        if not self._look() and not self._batched:  # a batch may have brought a count back to where it was
            return False
        first = try_once(self._repeat, None)
        if first is None or not first.differences:
            return False
        second = try_once(self._confirm, first.rounds)
        return second is not None and any(item in second.differences.items() for item in first.differences.items())

    def _look(self) -> bool:
        """Report whether the objects of the code have been seen to change."""
        self._has_changed = self._has_changed or self._before.differs_from(_Contents(self._code))
        return self._has_changed

    def _repeat(self, rounds: int | None) -> _Repeat:
        """Repeat the calls until a result differs, or for so many rounds."""
        if not self._has_changed:
            self._shift()
            if not self._look():
                return _Repeat(0, {})
        has_generator = any(map(is_own, _objects(self._code)))  # which gives other values too, and has its own warning
        compares_values = self._compares_values and not has_generator and _CLOCKS.isdisjoint(names_in([self._code]))
        end = time.process_time() + _SECONDS
        for done in range(1, (rounds or _ROUNDS) + 1):
            summaries = [self._summary(self._again(call)) for call in self._calls]
            if has_generator and any(summary[_ROWS] for summary in summaries):
                break
            differences = {
                (k, key): value
                for k, (call, summary) in enumerate(zip(self._calls, summaries))
                for key, value in summary.items()
                if call.summary.get(key, value) != value and (compares_values or key == _ROWS)
            }
            if differences:
                return _Repeat(done, differences)
            if rounds is None and done >= 2 and time.process_time() > end:
                break
            self._shift()
        return _Repeat(0, {})

    def _confirm(self, rounds: int) -> _Repeat:
        end_at_errors()
        return self._repeat(rounds)

    def _again(self, call: _Call) -> Any:
        call.seed()
        return self._function(copy_row(call.argument))

    def _shift(self) -> None:
        """Give the function one more row, so that a filter of every n-th row doesn't meet the same ones in each round."""
        call = self._calls[0]
        self._again(call._replace(argument=call.argument[:1]) if self._batched else call)

    def _summary(self, result: Any) -> dict[Any, Any]:
        """Return the number of rows in a result, and a checksum of each value."""
        is_list = isinstance(result, list) or (self._batched and isinstance(result, tuple))
        rows = [row for row in (result if is_list else [result]) if row is not None]
        summary: dict[Any, Any] = {_ROWS: len(rows)}
        for k, row in enumerate(rows):
            columns = row.items() if isinstance(row, Mapping) else enumerate(row if isinstance(row, tuple) else [row])
            for name, value in columns:
                with suppress(Exception):  # it is for the caller to refuse a value
                    summary[k, str(name)] = f"{value:.4g}" if isinstance(value, float) else digest(value)
        return summary


def resuming_seed(seed: Callable[[], None]) -> Callable[[], None]:
    """Return a seed for Watch.call that keeps what a Dataset has drawn since it was seeded."""
    states = get_states()

    def resume() -> None:
        seed()
        set_states(states)

    return resume


def may_remember(code: Any) -> bool:
    """Report whether code can reach an object that can change, or assigns to a variable that outlasts its call."""
    objects = _objects(code)
    if any(type(value) not in _STATELESS for value in objects):
        return True
    return any(_assigns(value) for value in objects if type(value) is FunctionType)


def _assigns(function: FunctionType) -> bool:
    outer = function.__code__.co_freevars
    steps = dis.get_instructions(function)
    return any(step.opname in ("STORE_GLOBAL", "STORE_ATTR") or (step.opname == "STORE_DEREF" and step.argval in outer) for step in steps)


def _objects(code: Any) -> list[Any]:
    """Return the objects that code can reach, also through the attributes of functions."""
    objects = list(reachable([code]))
    return [*objects, *reachable(vars(value) for value in objects if type(value) is FunctionType and vars(value))]


class _Contents:
    """What the objects of some code hold now. It takes milliseconds, since it looks only at the start of a container."""

    def __init__(self, code: Any) -> None:
        objects = _objects(code)
        self._parts = [part for value in objects for part in _referents(value)]
        self._measures = [_measure(value) for value in objects]

    def differs_from(self, other: _Contents) -> bool:
        """Report whether an object may have changed."""
        if self._measures != other._measures or len(self._parts) != len(other._parts):
            return True
        return any(map(operator.is_not, self._parts, other._parts))


def _measure(value: Any) -> Any:
    """Return what changes with an object, other than its parts. If that is hidden, the result equals no other."""
    kind = type(value)
    for container in dict, list, set, deque:
        if issubclass(kind, container):
            return container.__len__(value)
    if kind in (bytearray, array) or (kind is numpy.ndarray and value.flags.writeable and value.dtype.kind in "biuf"):
        return crc32(bytes(memoryview(value))) if memoryview(value).nbytes <= _MOST_BYTES else object()
    is_like_a_set = hasattr(kind, "add") and hasattr(kind, "__contains__") and not hasattr(kind, "shape")  # such as a Bloom filter
    return object() if is_like_a_set or hasattr(kind, "__next__") else None


def _shares_objects(copied: Any, value: Any) -> bool:
    """Report whether copy_row has left an object that can change in both rows."""
    if isinstance(value, dict):
        return any(_shares_objects(copied[name], item) for name, item in value.items())
    if isinstance(value, (list, tuple)):
        return any(map(_shares_objects, copied[:_CALLS], value[:_CALLS]))
    return copied is value and not (value is None or isinstance(value, (str, bytes, int, float, numpy.generic)))
