"""Detect a stateful transform, such as one that drops duplicates, numbers rows, or carries tokens to its next call.

StateWatch never calls the transform. It scans the transform's variables before and after the real calls, and reports a
variable that has changed twice. A single change is treated as initialization, such as loading a tokenizer on the first
call. A container that gains several items between two scans, but at most one per row, counts as having changed twice.
For example, a set that gains 50 items during 64 rows is growing with the rows. One that gains 50,000 has been loaded.

The scanned variables are the globals, closure variables, defaults and attributes of the user's functions, the arguments
of their partials, and the attributes of the user's classes, objects and modules. The contents of containers are
included. The internals of library objects are not, so a tokenizer is free to fill its cache.

A scan computes a cheap fingerprint of each variable, and reads only the first items of each container. It takes a few
microseconds per variable. At first we scan after every call. Later we scan only after some batches, so that the cost
stays below a microsecond per row. Batches 1, 2, 4, 8 and so on get a "deep" scan, which reads more of large containers.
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

from .._workers.generators import is_non_global_generator
from .._workers.reach import is_users, names_in, names_of, reachable

_MAX_VALUES = 400  # the maximum number of objects that one scan visits
_PER_CALL_BUDGET = 3000  # scanning after every call stops once this many fingerprints have been computed
_ROWS_PER_FINGERPRINT = 32  # after that, a scan that computes n fingerprints runs once per 32 * n rows
_FEW_ITEMS = 32  # the number of items per container that an ordinary scan reads
_SAMPLED_ITEMS = 2  # in a longer container, only this many items are scanned recursively
_DEEP_ITEMS = 1 << 15  # the total number of items that a deep scan reads
_MAX_GROWTH = 256  # a container that gains more items than this between scans may just have been initialized
_ITEM_BYTES = 64  # reading this many bytes of an array costs as much as reading one item

_PLAIN = frozenset({int, float, complex, str, bytes, bool, type(None)})
_CONTAINERS = (dict, list, set, deque, tuple)
_RECORDS = (SimpleNamespace, Namespace, UserDict, UserList)  # library classes that contain only the user's data

_Variables = Iterable[tuple[str, Any]]  # names and values
# A fingerprint's key is (variable name, id of the owner or container, aspect). There are three aspects:
#   "value"  the variable itself, which changes on assignment
#   "start"  a container's (length, checksum of its first few items)
#   "deep"   a container's (length, checksum of many items), computed only in deep scans
_Key = tuple[str, int, str]
_Fingerprints = dict[_Key, Any]


class Finding(NamedTuple):
    """Whether a transform is stateful. The possible findings, from weakest to strongest, are:

        Finding()                                  the transform has not been called
        Finding(variable="seen")                   the only call so far has changed this variable, the "suspect"
        Finding(is_cleared=True)                   any changes so far look like initialization
        Finding(is_certain=True, variable="seen")  this variable has changed twice

    Findings from several workers are combined with max, so field order matters.
    """

    is_certain: bool = False
    is_cleared: bool = False
    variable: str = ""

    def warning(self, transform: str) -> str:
        """Return the first sentences of a warning. The caller adds what to do."""
        subject = transform[:1].upper() + transform[1:]
        # Released programs silence this warning by matching "remembers earlier rows", so those words must stay.
        return (
            f"{subject} is stateful: calling it modifies the variable {self.variable!r}. It therefore "
            "remembers earlier rows. This is only a problem if "
            "the output depends on that variable, for example when deduplicating or numbering rows."
        )


class StateWatch:
    """Watches the variables of a transform.

    A batch is "watched" if it is chosen for scanning. It is scanned at its end, and at first also after each call.

    in_loop is true in the training process, where other code may change the same variables between batches.
    """

    def __init__(self, transform: object, in_loop: bool) -> None:
        self.finding = Finding()
        self._transform, self._in_loop = transform, in_loop
        self._variables = _OwnVariables(None)  # empty until the first batch
        self._fingerprints: _Fingerprints = {}
        self._changed_once: set[object] = set()  # the keys of the fingerprints that have changed once
        self._batches = self._calls = 0
        self._rows_since_watched_batch = 0  # decides when the next batch is watched
        self._rows_since_scan = 0  # compared with a container's growth, to see whether it grows with the rows
        self._per_call_budget = _PER_CALL_BUDGET
        self._is_watching = False  # whether the current batch is watched
        self._is_deep = False  # whether the current batch gets a deep scan

    def begin_batch(self, rows: int) -> None:
        """Decide whether to watch (scan) the next batch, which has this many rows.

        For each batch, call begin_batch, then after_call after each call of the transform, and finally end_batch.
        """
        self._batches += 1
        self._rows_since_watched_batch += rows
        # Until the transform is known to be stateful, there are three reasons to watch a batch: it gets a deep scan,
        # we are still scanning after every call, or enough rows have passed to justify the cost of another scan.
        self._is_deep = self._batches & (self._batches - 1) == 0  # batches 1, 2, 4, 8 and so on
        scans_every_call = self._per_call_budget > 0
        has_enough_rows = self._rows_since_watched_batch >= _ROWS_PER_FINGERPRINT * len(self._fingerprints)
        is_due = self._is_deep or scans_every_call or has_enough_rows
        self._is_watching = is_due and not self.finding.is_certain
        if not self._is_watching:
            return
        self._rows_since_watched_batch = 0
        if self._batches == 1:
            self._variables = _OwnVariables(self._transform)
        # Each scan is compared with a baseline, normally the previous scan. Take a fresh baseline if there is none yet,
        # or if the training loop shares this process and may have changed the variables itself.
        if self._in_loop or self._batches == 1:
            self._fingerprints = self._variables.fingerprints(self._is_deep)
            self._rows_since_scan = 0

    def after_call(self, rows: int = 1) -> None:
        """Record a call of the transform on this many rows. The earliest calls are each followed by a scan."""
        self._calls += 1
        self._rows_since_scan += rows
        if self._is_watching and self._per_call_budget > 0:
            # The first call often initializes variables. Scan deeply after it, to record all those changes at once.
            self._scan(is_deep=self._calls == 1)

    def end_batch(self) -> Finding:
        """Scan the variables if this batch is being watched, and return the finding for all calls so far."""
        if self._is_watching and self._calls:
            self._scan(self._is_deep)
        return self.finding

    def _scan(self, is_deep: bool) -> None:
        """Compare the variables with the previous scan, and update the finding."""
        before = self._fingerprints
        now = self._variables.fingerprints(is_deep)
        max_growth = min(self._rows_since_scan, _MAX_GROWTH)
        self._rows_since_scan = 0
        self._per_call_budget -= len(now) + 4  # a scan has a fixed cost, even if there are no variables

        # A key that the previous scan did not have counts as unchanged.
        changed = [key for key, fingerprint in now.items() if before.get(key, fingerprint) != fingerprint]
        changed_twice = []
        suspects = []
        for key in changed:
            name, _, aspect = key
            added_items = 0
            if aspect == "start":
                old_length, _ = before[key]
                new_length, _ = now[key]
                added_items = new_length - old_length
            grows_with_rows = 1 < added_items <= max_growth
            if key in self._changed_once or grows_with_rows:
                changed_twice.append(name)
            # A changed variable is a suspect, unless it was None or a bool. Those usually change during initialization,
            # as in `if tokenizer is None: tokenizer = load()`.
            if not isinstance(before[key], (bool, type(None))):
                suspects.append(name)

        if changed_twice:
            self.finding = Finding(is_certain=True, variable=changed_twice[0])
            self._is_watching = False
        elif self._calls == 1 and suspects:
            # One call cannot distinguish state from initialization, so only name a suspect.
            self.finding = Finding(variable=suspects[0])
        elif self._calls > 1 or not self.finding.variable:
            # Nothing has changed twice, so clear the transform. The condition excludes one case: if end_batch rescans
            # after just one call, that call's suspect must remain.
            self.finding = Finding(is_cleared=True)
        self._changed_once.update(changed)
        if not is_deep:  # keep the results of the last deep scan for the next one
            for key, fingerprint in before.items():
                _, _, aspect = key
                if aspect == "deep":
                    now[key] = fingerprint
        self._fingerprints = now


class _OwnVariables:
    """Reads the variables of a transform. It runs none of the user's code, and keeps no row alive."""

    def __init__(self, transform: object) -> None:
        self._names = set(names_in([transform]))
        # A library object such as Compose may contain user objects, so search through everything that is reachable.
        owners = [value for value in reachable([transform]) if type(value) is partial or is_users(value)]
        owners.sort(key=lambda owner: not callable(owner))  # if there are too many, prefer code to data
        self._owners = owners[: _MAX_VALUES // 4]

    def fingerprints(self, is_deep: bool) -> _Fingerprints:
        """Scan the variables breadth first, and return their fingerprints."""
        fingerprints: _Fingerprints = {}
        waiting = deque(("", owner) for owner in self._owners)  # (name of the variable, its value)
        seen: dict[int, object] = {}  # keeps the values alive, so that their ids aren't reused
        items_left = _DEEP_ITEMS if is_deep else 0
        while waiting and len(seen) < _MAX_VALUES:
            name, value = waiting.popleft()
            with suppress(Exception):  # an unusual object must never make training fail
                if type(value) in _PLAIN or id(value) in seen:
                    continue
                seen[id(value)] = value
                for variable, held in self._variables_of(value, name):
                    fingerprints[variable, id(value), "value"] = _fingerprint(held)
                    waiting.append((variable, held))

                # If the value is a container, fingerprint its items too.
                if (contents := _contents(value, _FEW_ITEMS)) is None:
                    continue
                name = name or type(value).__name__
                fingerprints[name, id(value), "start"] = contents.length, contents.checksum
                # Descend into only a few items of a long container. Take the last ones read, because a dict's
                # contents list its keys first and then its values.
                children = contents.objects[-_SAMPLED_ITEMS:] if contents.length > _FEW_ITEMS else contents.objects
                waiting.extend((name, item) for item in children)
                deep_items = min(contents.length, items_left // 2)  # leave half for the remaining containers
                if deep_items > _FEW_ITEMS and (deep := _contents(value, deep_items)):
                    fingerprints[name, id(value), "deep"] = deep.length, deep.checksum
                    items_left -= deep_items
        return fingerprints

    def _variables_of(self, value: Any, name: str) -> _Variables:
        """Return the variables inside a value. name is the variable through which the value was reached."""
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
            return _prefixed(value.__name__, self._mentioned_in_code(vars(value)))
        if issubclass(kind, type):
            return [
                variable
                for base in value.__mro__
                if is_users(base)
                for variable in _prefixed(base.__name__, vars(base))
            ]
        # The usual case is an instance of one of the user's classes.
        attributes = _attributes_of(value)
        # A library base class may change its own attributes, so then watch only those that the user's code mentions.
        return _prefixed(kind.__name__, self._mentioned_in_code(attributes) if _extends_library(kind) else attributes)

    def _mentioned_in_code(self, variables: Mapping[str, Any]) -> dict[str, Any]:
        """Return the variables whose names occur in the user's code."""
        return {name: value for name, value in list(variables.items()) if name in self._names}


def _prefixed(owner: str, variables: Mapping[str, Any]) -> _Variables:
    """Return the variables under names of the form "owner.name", omitting those that start with two underscores."""
    return [(f"{owner}.{name}", value) for name, value in list(variables.items()) if not str(name).startswith("__")]


def _variables_of_function(function: FunctionType) -> Iterator[tuple[str, Any]]:
    """Yield a function's closure variables, the globals and modules it uses, its defaults and its attributes."""
    code = function.__code__
    for name, cell in zip(code.co_freevars, function.__closure__ or ()):
        with suppress(ValueError):  # the variable has no value yet
            yield name, cell.cell_contents
    for name in names_of(code):
        if name in function.__globals__:
            yield name, function.__globals__[name]
        elif name in sys.modules and is_users(sys.modules[name]):  # the function imports it
            yield name, sys.modules[name]
    # Default values belong to the last parameters, so pair them up from the end.
    yield from zip(reversed(code.co_varnames[: code.co_argcount]), reversed(function.__defaults__ or ()))
    yield from (function.__kwdefaults__ or {}).items()
    yield from _prefixed(function.__name__, vars(function))


def _arguments_of(call: partial[Any]) -> _Variables:
    """Return the bound arguments of a partial, named after the function's parameters where those are known."""
    names = call.func.__code__.co_varnames if type(call.func) is FunctionType else ()
    numbered = (f"argument {number} of partial" for number in itertools.count(len(names)))
    return [*zip(itertools.chain(names, numbered), call.args), *call.keywords.items()]


def _attributes_of(value: object) -> dict[str, Any]:
    """Return an object's attributes from __dict__ and __slots__, without running any of its own code."""
    attributes: dict[str, Any] = {}
    with suppress(AttributeError):  # it has only slots
        attributes.update(object.__getattribute__(value, "__dict__"))
    for base in type(value).__mro__:
        if "__slots__" not in vars(base):
            continue
        for name, slot in vars(base).items():
            if type(slot) is MemberDescriptorType:
                with suppress(AttributeError):  # it has no value yet
                    attributes[name] = slot.__get__(value)
    return attributes


def _extends_library(kind: type) -> bool:
    """Report whether a class inherits from a library class, such as a tokenizer, that may set its own attributes."""
    return any(
        type(vars(base).get("__init__")) is FunctionType and not is_users(base) and base not in _RECORDS
        for base in kind.__mro__
    )


class _Contents(NamedTuple):
    """The length and first items of a container. A counter has length 0, and its checksum reflects its position."""

    length: int
    checksum: int = 0
    objects: Sequence[object] = ()  # the items, unless all are numbers or text


def _contents(value: Any, most: int) -> _Contents | None:
    """Read up to `most` items of a container, an array or a counter. Return None for any other value."""
    kind = type(value)
    if issubclass(kind, _CONTAINERS):
        # Use the built-in type's methods, because a subclass may override them with user code.
        base: Any = next(base for base in _CONTAINERS if issubclass(kind, base))
        items = list(itertools.islice(base.__iter__(value), most))
        if base is dict:
            items += itertools.islice(dict.values(value), most)
        if _PLAIN.issuperset(map(type, items)):
            return _Contents(base.__len__(value), hash(tuple(items)))
        return _Contents(base.__len__(value), hash(tuple(map(_fingerprint, items))), items)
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
    """Report whether an array is writable by this process alone, unlike one in shared memory or a mapped file."""
    owner = values if values.base is None else values.base
    owns_memory = type(owner) is numpy.ndarray and owner.base is None
    return owns_memory and values.flags.writeable and values.itemsize > 0


def _fingerprint(value: Any) -> object:
    """Return a fingerprint that changes when a variable is assigned a different value."""
    if value is None or type(value) is bool:
        return value
    if type(value) in _PLAIN or issubclass(type(value), numpy.number):
        return hash(value)
    is_random_generator = type(value) not in _CONTAINERS and is_non_global_generator(value)
    return None if is_random_generator else id(value)  # generators have their own warning
