"""Notice a transform that remembers rows, as one does to drop duplicates, to number rows, or to carry tokens to its next call.

A StateWatch never calls the transform. It looks at the transform's own variables before and after the real calls, and
reports one that has changed twice. A variable that changes once is set-up, such as a tokenizer that the first call loads.
If a container gains an item for several of the rows between two looks, as in a batched call, that counts as twice.

The transform's own variables are the globals, outer variables, defaults and attributes of the user's functions, the
arguments of their partials, and the attributes of the user's classes, objects and modules. A container that one of them
holds counts as part of it. What an object of a library holds doesn't count, so a tokenizer may fill its cache.

A look takes some microseconds for each variable, and reads only the start of a container. The first looks come after
each call. Later ones come after a batch, and so rarely that they cost under a microsecond for each row. Batches 1, 2, 4,
8 and so on get a deep look, which reads more of large containers.
"""

from __future__ import annotations

import itertools
import operator
import sys
from argparse import Namespace
from array import array
from collections import UserDict, UserList, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from types import (
    BuiltinMethodType,
    FunctionType,
    GeneratorType,
    MemberDescriptorType,
    MethodWrapperType,
    ModuleType,
    SimpleNamespace,
)
from typing import Any, NamedTuple
from zlib import crc32

import numpy

from .._workers.generators import is_own
from .._workers.reach import is_users, names_in, names_of, reachable

_MOST_VALUES = 400  # that one look visits
_CLOSE_MARKS = 3000  # that the looks after single calls take in all
_ROWS_PER_MARK = 32  # later, a look that takes n marks comes after 32 n rows
_FEW_ITEMS = 32  # of each container, in an ordinary look
_SAMPLED_ITEMS = 2  # of a longer container, whose variables and items are read too
_DEEP_ITEMS = 1 << 15  # of all containers, in a deep look
_MOST_GAIN = 256  # items between two looks. A container that gains more may have been loaded.
_ITEM_BYTES = 64  # of an array, which cost as much as an item

_PLAIN = frozenset({int, float, complex, str, bytes, bool, type(None)})
_CONTAINERS = (dict, list, set, deque, tuple)
_RECORDS = (SimpleNamespace, Namespace, UserDict, UserList)  # they hold only what the user has put there

_Variables = Iterable[tuple[str, Any]]  # names and values
_Marks = dict[
    tuple[str, int, str], Any
]  # by the name of a variable, the id of its owner or container, and what was read


class Finding(NamedTuple):
    """Whether a transform remembers rows. max joins the findings of several workers, so an earlier field overrules a later one."""

    is_certain: bool = False  # a variable has changed twice
    is_cleared: bool = False  # the calls have shown nothing but set-up
    variable: str = (
        ""  # that has changed twice, or else a container or number that the only call has changed, which may be set-up
    )

    def warning(self, transform: str) -> str:
        """Return the first sentences of a warning. The caller adds what to do."""
        subject = transform[:1].upper() + transform[1:]
        return (
            f"{subject} is stateful: calling it modifies the variable {self.variable!r}. This is only a problem if "
            "the output depends on that variable, for example when deduplicating or numbering rows."
        )


class StateWatch:
    """Watches the variables of a transform. in_loop says that it runs in the program's process, which may change them between batches."""

    def __init__(self, transform: object, in_loop: bool) -> None:
        self.finding = Finding()
        self._transform, self._in_loop = transform, in_loop
        self._variables = _OwnVariables(None)
        self._marks: _Marks = {}
        self._changed: set[object] = set()  # the keys of the marks that have changed once
        self._batches = self._calls = 0
        self._rows = 0  # since the last batch that was watched
        self._unseen = 0  # rows that the calls have got since the last look
        self._marks_left = _CLOSE_MARKS
        self._is_watching = self._is_deep = False  # in this batch

    def begin_batch(self, rows: int) -> None:
        """Decide whether to watch a batch, and look at the variables before it."""
        self._batches += 1
        self._rows += rows
        self._is_deep = self._batches & (self._batches - 1) == 0
        is_due = self._is_deep or self._marks_left > 0 or self._rows >= _ROWS_PER_MARK * len(self._marks)
        self._is_watching = is_due and not self.finding.is_certain
        if not self._is_watching:
            return
        self._rows = 0
        if self._batches == 1:
            self._variables = _OwnVariables(self._transform)
        if self._in_loop or self._batches == 1:
            self._marks, self._unseen = self._variables.marks(self._is_deep), 0

    def after_call(self, rows: int = 1) -> None:
        """Count a call of the transform that got so many rows, and look at the variables if that is due."""
        self._calls += 1
        self._unseen += rows
        if self._is_watching and self._marks_left > 0:
            self._look(self._calls == 1)

    def end_batch(self) -> Finding:
        """Look at the variables after a batch, and return what all calls have shown."""
        if self._is_watching and self._calls:
            self._look(self._is_deep)
        return self.finding

    def _look(self, is_deep: bool) -> None:
        before, now = self._marks, self._variables.marks(is_deep)
        most_gain, self._unseen = min(self._unseen, _MOST_GAIN), 0
        self._marks_left -= len(now) + 4  # a look takes time even if there are no variables
        changed = [key for key, mark in now.items() if before.get(key, mark) != mark]
        again = [
            key
            for key in changed
            if key in self._changed or (key[2] == "start" and 1 < now[key][0] - before[key][0] <= most_gain)
        ]
        suspects = [key for key in changed if not isinstance(before[key], (bool, type(None)))]
        if again:
            self.finding = Finding(is_certain=True, variable=again[0][0])
            self._is_watching = False
        elif self._calls == 1 and suspects:
            self.finding = Finding(variable=suspects[0][0])
        elif self._calls > 1 or not self.finding.variable:
            self.finding = Finding(is_cleared=True)
        self._changed.update(changed)
        self._marks = now if is_deep else {**{key: mark for key, mark in before.items() if key[2] == "deep"}, **now}


class _OwnVariables:
    """Reads the variables of a transform. It runs none of the user's code, and keeps no row alive."""

    def __init__(self, transform: object) -> None:
        self._names = set(names_in([transform]))
        # A library's object may hold the user's, as a Compose does.
        owners = [value for value in reachable([transform]) if type(value) is partial or is_users(value)]
        self._owners = sorted(owners, key=lambda owner: not callable(owner))[
            : _MOST_VALUES // 4
        ]  # code comes before data

    def marks(self, is_deep: bool) -> _Marks:
        """Return values that change when the variables do."""
        marks: _Marks = {}
        waiting = deque(("", owner) for owner in self._owners)
        seen: dict[int, object] = {}  # it keeps the values, so that their ids stay theirs
        items_left = _DEEP_ITEMS if is_deep else 0
        while waiting and len(seen) < _MOST_VALUES:
            name, value = waiting.popleft()
            with suppress(Exception):  # no object is so unusual that the run should fail
                if type(value) in _PLAIN or id(value) in seen:
                    continue
                seen[id(value)] = value
                for variable, held in self._variables_of(value, name):
                    marks[variable, id(value), "value"] = _mark(held)
                    waiting.append((variable, held))
                if (contents := _contents(value, _FEW_ITEMS)) is None:
                    continue
                name = name or type(value).__name__
                marks[name, id(value), "start"] = contents[:2]
                waiting.extend(
                    (name, item) for item in contents.objects[-_SAMPLED_ITEMS if contents.length > _FEW_ITEMS else 0 :]
                )
                most = min(contents.length, items_left // 2)
                if most > _FEW_ITEMS and (deep := _contents(value, most)):
                    marks[name, id(value), "deep"] = deep[:2]
                    items_left -= most
        return marks

    def _variables_of(self, value: Any, name: str) -> _Variables:
        """Return the variables that a value owns. name is that of the variable that holds it."""
        kind = type(value)
        if kind is partial:
            return _arguments_of(value) if is_users(value.func) else ()
        if kind in (BuiltinMethodType, MethodWrapperType):  # such as seen.add
            return [(name, value.__self__)]
        if kind in _CONTAINERS:
            return ()
        if kind in _RECORDS:
            return _prefixed(name, vars(value))
        if not is_users(value):
            return ()
        if kind is FunctionType:
            return _variables_of_function(value)
        if kind is GeneratorType:
            return _prefixed(value.__name__, value.gi_frame.f_locals) if value.gi_frame else ()
        if issubclass(kind, ModuleType):
            return _prefixed(value.__name__, self._named(vars(value)))
        if issubclass(kind, type):
            return [
                variable
                for base in value.__mro__
                if is_users(base)
                for variable in _prefixed(base.__name__, vars(base))
            ]
        attributes = _attributes_of(value)
        return _prefixed(kind.__name__, self._named(attributes) if _extends_library(kind) else attributes)

    def _named(self, variables: Mapping[str, Any]) -> dict[str, Any]:
        """Return the variables whose names occur in the user's code."""
        return {name: value for name, value in list(variables.items()) if name in self._names}


def _prefixed(owner: str, variables: Mapping[str, Any]) -> _Variables:
    return [(f"{owner}.{name}", value) for name, value in list(variables.items()) if not str(name).startswith("__")]


def _variables_of_function(function: FunctionType) -> Iterator[tuple[str, Any]]:
    code = function.__code__
    for name, cell in zip(code.co_freevars, function.__closure__ or ()):
        with suppress(ValueError):  # the variable has no value yet
            yield name, cell.cell_contents
    for name in names_of(code):
        if name in function.__globals__:
            yield name, function.__globals__[name]
        elif name in sys.modules and is_users(sys.modules[name]):  # the function imports it
            yield name, sys.modules[name]
    yield from zip(reversed(code.co_varnames[: code.co_argcount]), reversed(function.__defaults__ or ()))
    yield from (function.__kwdefaults__ or {}).items()
    yield from _prefixed(function.__name__, vars(function))


def _arguments_of(call: partial[Any]) -> _Variables:
    names = call.func.__code__.co_varnames if type(call.func) is FunctionType else ()
    numbered = (f"argument {number} of partial" for number in itertools.count(len(names)))
    return [*zip(itertools.chain(names, numbered), call.args), *call.keywords.items()]


def _attributes_of(value: object) -> dict[str, Any]:
    attributes: dict[str, Any] = {}
    with suppress(AttributeError):  # it has only slots
        attributes.update(object.__getattribute__(value, "__dict__"))
    for base in type(value).__mro__:
        for name, slot in vars(base).items() if "__slots__" in vars(base) else ():
            if type(slot) is MemberDescriptorType:
                with suppress(AttributeError):  # it has no value yet
                    attributes[name] = slot.__get__(value)
    return attributes


def _extends_library(kind: type) -> bool:
    """Report whether a library's base class, such as that of a tokenizer, gives the objects of a class attributes of its own."""
    return any(
        type(vars(base).get("__init__")) is FunctionType and not is_users(base) and base not in _RECORDS
        for base in kind.__mro__
    )


class _Contents(NamedTuple):
    """The size of a container or the position of a counter, and its first items."""

    length: int
    checksum: int = 0
    objects: Sequence[object] = ()  # the items, unless all are numbers or text


def _contents(value: Any, most: int) -> _Contents | None:
    """Read at most so many items of a container, an array or a counter. Return None for any other value."""
    kind = type(value)
    if issubclass(kind, _CONTAINERS):
        base: Any = next(
            base for base in _CONTAINERS if issubclass(kind, base)
        )  # a subclass may have methods of the user's
        items = list(itertools.islice(base.__iter__(value), most))
        if base is dict:
            items += itertools.islice(dict.values(value), most)
        if _PLAIN.issuperset(map(type, items)):
            return _Contents(base.__len__(value), hash(tuple(items)))
        return _Contents(base.__len__(value), hash(tuple(map(_mark, items))), items)
    if kind in (bytearray, array):
        return _Contents(len(value), crc32(value[: most * _ITEM_BYTES]))
    if kind is numpy.ndarray and _is_private(value):
        return _Contents(value.size, crc32(value.flat[: most * _ITEM_BYTES // value.itemsize].tobytes()))
    if kind is itertools.count:
        return _Contents(0, hash(repr(value)))
    if kind.__module__ == "builtins" and hasattr(kind, "__length_hint__"):  # such as iter(range(n))
        return _Contents(0, operator.length_hint(value))
    return None


def _is_private(values: numpy.ndarray[Any, Any]) -> bool:
    """Report whether an array has values that only this process can change, unlike one in shared memory or in a file."""
    owner = values if values.base is None else values.base
    return type(owner) is numpy.ndarray and owner.base is None and values.flags.writeable and values.itemsize > 0


def _mark(value: Any) -> object:
    """Return something that changes if a variable gets another value. Random generators have a warning of their own."""
    if value is None or type(value) is bool:
        return value
    if type(value) in _PLAIN or issubclass(type(value), numpy.number):
        return hash(value)
    return id(value) if type(value) in _CONTAINERS or not is_own(value) else None
