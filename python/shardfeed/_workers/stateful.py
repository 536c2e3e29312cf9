"""Notice a transform that remembers rows, as one does to drop duplicates, to number rows, or to carry tokens to its next call.

A StateWatch keeps the first rows that the transform gets, with their seeds and results. If the objects that the transform
can reach have changed by then, a fork gives it the same rows again. A transform that only has a cache, or counts for
statistics, gives the same results. One that remembers rows gives others. A second fork must find the same differences,
or they are chance, like a UUID.

Code that numbers labels as they come gives the same results again, but they depend on the order of the rows. To see
that, a StateWatch keeps a fork from before the first call. There, the transform first gets the rows in reverse order.
"""

from __future__ import annotations

import dis
import operator
import re
import sys
import time
from array import array
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial
from types import BuiltinFunctionType, CellType, FunctionType
from typing import Any, NamedTuple, Optional
from zlib import crc32

import numpy

from .._hints import Sample, Transform
from .._states import States, get_states, set_states
from .._threads import owns_generators
from . import seeds
from .copying import copy_row
from .generators import is_own
from .pickled import digest
from .reach import _referents, functions_in, is_concurrent, names_in, reachable, variables_of
from .results import WriteTransforms
from .trial import Trial, end_at_errors, try_once

_CALLS = 16  # to keep, of those that return rows and of those that don't
_ROUNDS = 256  # of repeating them: a filter may drop only one row in thousands
_SECONDS = 0.03  # of CPU time, after which no more rounds begin. The first two always run.
_EMPTY_ROUNDS = 64  # a random filter that drops all rows for so many rounds doesn't do so by chance
_SLOW = 0.5  # seconds of CPU time. If the kept calls took longer, as when they load a model, the reverse order isn't tried.
_MOST_BYTES = 4 << 20  # of an array whose values are compared
_CLOCKS = frozenset({"time", "now", "utcnow", "today", "strftime"})  # code with these names may give both forks the same time, and the first call another
_STATELESS = (FunctionType, BuiltinFunctionType, CellType, tuple, frozenset, type, re.Pattern, WriteTransforms)
_CONTAINERS = (dict, list, set, deque, bytearray, array, numpy.ndarray, Iterator)
_ROWS = None  # the key of the number of rows in a summary

_Summary = dict[Optional[str], Any]  # the number of rows, and a list of checksums for each column
_Differences = dict[Optional[str], dict[int, object]]  # the values that differ from the first call's, by key of the summary and by call


class _Call(NamedTuple):
    """A call of the transform."""

    argument: Sample  # a copy
    states: States  # of the global generators before it
    sample_seed: int | None
    summary: _Summary  # of its result


class _Repeat(NamedTuple):
    """What a fork has found."""

    rounds: int
    differences: _Differences  # in the last round


class StateWatch:
    """Stands in for a transform, and tells whether it remembers rows. function calls it, and code is the user's own object."""

    def __init__(self, function: Transform, code: object, batched: bool = False) -> None:
        self._function, self._code, self._batched = function, code, batched
        self._before = _Contents(code)
        self._has_changed = False
        self._calls: list[_Call] = []
        self._calls_with_rows = 0  # calls that have returned rows
        self._compares_values = True  # or only the numbers of rows
        self._is_unseeded = False  # whether a call may have drawn numbers in a thread that can't seed
        self._seconds = 0.0
        self._unused_fork: Trial[bool] | None = None  # a fork from before the first call

    def call(self, argument: Sample) -> Sample:
        """Return the function's result. Seed the generators first."""
        if self._calls_with_rows >= _CALLS:
            return self._function(argument)
        kept, states, sample_seed = copy_row(argument), get_states(), seeds._current.get()
        if _shares_objects(kept, argument):  # which the function may change
            self._compares_values = False
        if not self._calls and self._unused_fork is None and may_remember(self._code) and not is_concurrent([self._code]):
            self._unused_fork = Trial(self._depends_on_order)
        began = time.process_time()
        result = self._function(argument)
        self._seconds += time.process_time() - began
        if not owns_generators() and get_states() != states:
            self._is_unseeded = True
        if not self._calls:  # a flag that alternates is back after an even number of rows
            self._look()
        summary = self._summary(result)
        is_seeded = states.torch is not None or "torch" not in sys.modules
        if is_seeded and (summary[_ROWS] or len(self._calls) - self._calls_with_rows < _CALLS):
            self._calls.append(_Call(kept, states, sample_seed, summary))
            self._calls_with_rows += bool(summary[_ROWS])
        return result

    def remembers(self) -> bool | None:
        """Report whether the function remembers rows. Return None if it has returned none so far."""
        if not self._calls_with_rows:
            return None
        try:
            return self._judge()
        finally:
            if self._unused_fork is not None:
                self._unused_fork.close()

    def _judge(self) -> bool:
        if not self._look() and not self._batched:  # a batch may have brought a count back to where it was
            return False
        first = None if is_concurrent([self._code]) else try_once(self._repeat, None)
        if first is None:
            return False
        if first.differences:
            second = try_once(self._confirm, first.rounds)
            if second is None:
                return False
            if _common(first.differences, second.differences):
                return True
        if self._unused_fork is None or not self._has_changed or self._seconds > _SLOW or not self._has_repeatable_values():
            return False
        return bool(self._unused_fork.call(self._calls))

    def _draws_freely(self) -> bool:
        """Report whether the function may draw other random numbers when it is called again, because we can't seed them."""
        return self._is_unseeded or any(map(is_own, _objects(self._code)))

    def _has_repeatable_values(self) -> bool:
        return self._compares_values and not self._draws_freely() and _CLOCKS.isdisjoint(names_in([self._code]))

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
        if self._draws_freely():
            for _ in range(_EMPTY_ROUNDS):
                if any(self._summary(self._again(call))[_ROWS] for call in self._calls):
                    return _Repeat(0, {})
            return _Repeat(_EMPTY_ROUNDS, {_ROWS: dict.fromkeys(range(len(self._calls)), 0)})
        compares_values = self._has_repeatable_values()
        end = time.process_time() + _SECONDS
        for done in range(1, (rounds or _ROUNDS) + 1):
            differences = {key: values for key, values in self._round(self._calls).items() if compares_values or key is _ROWS}
            if differences:
                return _Repeat(done, differences)
            if rounds is None and done >= 2 and time.process_time() > end:
                break
            self._shift()
        return _Repeat(0, {})

    def _confirm(self, rounds: int) -> _Repeat:
        end_at_errors()
        return self._repeat(rounds)

    def _depends_on_order(self, calls: list[_Call]) -> bool:
        """In the unused fork, report whether a column changes after the rows have come in reverse order, and only then."""
        after_reverse = partial(try_once, self._round_after_reverse, calls)
        first = after_reverse()
        if not first:
            return False
        unchanged = try_once(self._round, calls)
        return unchanged is not None and any(key not in unchanged for key in _common(first, after_reverse() or {}))

    def _round_after_reverse(self, calls: list[_Call]) -> _Differences:
        for call in reversed(calls):
            self._again(call._replace(argument=call.argument[::-1]) if self._batched else call)
        return self._round(calls)

    def _round(self, calls: list[_Call]) -> _Differences:
        """Make each call again."""
        differences: _Differences = {}
        for k, call in enumerate(calls):
            for key, value in self._summary(self._again(call)).items():
                if call.summary.get(key, value) != value:
                    differences.setdefault(key, {})[k] = value
        return differences

    def _again(self, call: _Call) -> Sample:
        set_states(call.states)
        seeds._current.replace(call.sample_seed)
        return self._function(copy_row(call.argument))

    def _shift(self) -> None:
        """Give the function one more row, so that a filter of every n-th row doesn't meet the same ones in each round."""
        call = self._calls[0]
        self._again(call._replace(argument=call.argument[:1]) if self._batched else call)

    def _summary(self, result: Sample) -> _Summary:
        """Return the number of rows in a result, and the checksums of the values in each column."""
        is_list = isinstance(result, list) or (self._batched and isinstance(result, tuple))
        rows = [row for row in (result if is_list else [result]) if row is not None]
        summary: _Summary = {_ROWS: len(rows)}
        for row in rows:
            columns = row.items() if isinstance(row, Mapping) else enumerate(row if isinstance(row, tuple) else [row])
            for name, value in columns:
                with suppress(Exception):  # it is for the caller to refuse a value
                    summary.setdefault(str(name), []).append(f"{value:.4g}" if isinstance(value, float) else digest(value))
        return summary


def _common(first: _Differences, second: _Differences) -> list[str | None]:
    """Return the keys for which two forks have found the same. Single values may agree by chance, so all must."""
    return [key for key, values in first.items() if second.get(key) == values]


def may_remember(code: object) -> bool:
    """Report whether code can reach an object that can change, or assigns to a variable that outlasts its call."""
    objects = _objects(code)
    if any(type(value) not in _STATELESS for value in objects):
        return True
    return any(_assigns(value) for value in objects if type(value) is FunctionType)


def has_own_state(code: object) -> bool:
    """Report whether a function of the user's names a container or assigns to a lasting variable. Unlike may_remember, it trusts libraries."""
    return any(_assigns(each) or any(issubclass(type(value), _CONTAINERS) for value in variables_of(each)) for each in functions_in([code]))


def _assigns(function: FunctionType) -> bool:
    outer = function.__code__.co_freevars
    instructions = dis.get_instructions(function)
    return any(instruction.opname in ("STORE_GLOBAL", "STORE_ATTR") or (instruction.opname == "STORE_DEREF" and instruction.argval in outer) for instruction in instructions)


def _objects(code: object) -> list[Any]:
    """Return the objects that code can reach, also through the attributes of functions."""
    objects = list(reachable([code]))
    return [*objects, *reachable(vars(value) for value in objects if type(value) is FunctionType and vars(value))]


class _Contents:
    """A shallow picture of the objects that some code can reach. It takes milliseconds, since it looks only at the start of a container."""

    def __init__(self, code: object) -> None:
        objects = _objects(code)
        self._parts = [part for value in objects for part in _referents(value)]
        self._measures = [_measure(value) for value in objects]

    def differs_from(self, other: _Contents) -> bool:
        """Report whether an object may have changed."""
        if self._measures != other._measures or len(self._parts) != len(other._parts):
            return True
        return any(map(operator.is_not, self._parts, other._parts))


def _measure(value: Any) -> object:
    """Return an object's length or checksum, which shows changes that its parts don't. If those can't be seen, return a unique object."""
    kind = type(value)
    for container in dict, list, set, deque:
        if issubclass(kind, container):
            return container.__len__(value)
    if kind in (bytearray, array) or (kind is numpy.ndarray and value.flags.writeable and value.dtype.kind in "biuf"):
        return crc32(bytes(memoryview(value))) if memoryview(value).nbytes <= _MOST_BYTES else object()
    is_like_a_set = hasattr(kind, "add") and hasattr(kind, "__contains__") and not hasattr(kind, "shape")  # such as a Bloom filter
    return object() if is_like_a_set or hasattr(kind, "__next__") else None


def _shares_objects(copied: Sample, value: Sample) -> bool:
    """Report whether copy_row has left an object that can change in both rows."""
    if isinstance(value, dict):
        return any(_shares_objects(copied[name], item) for name, item in value.items())
    if isinstance(value, (list, tuple)):
        return any(map(_shares_objects, copied[:_CALLS], value[:_CALLS]))
    return copied is value and not (value is None or isinstance(value, (str, bytes, int, float, numpy.generic)))
