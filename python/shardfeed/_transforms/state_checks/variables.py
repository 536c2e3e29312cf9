"""Compute fingerprints of a transform's variables, so that stateful.py can tell which of them change.

The variables are the globals, closure variables, defaults and attributes of the user's functions, the arguments of
their partials, and the attributes of the user's classes, objects and modules. The contents of containers are included.
The internals of library objects are not, so a tokenizer is free to fill its cache.

A "scan" computes all fingerprints, and takes a few microseconds per variable. It reads only the first items of each
container, unless it is a "deep" scan.
"""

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

from ..._workers.inspection.generators import is_non_global_generator
from ..._workers.inspection.reach import is_user_defined, reachable, reachable_names, referenced_names

_MAX_VALUES = 400  # the maximum number of objects that one scan visits
_FEW_ITEMS = 32  # the number of items per container that an ordinary scan reads
_SAMPLED_ITEMS = 2  # in a longer container, only this many items are scanned recursively
_DEEP_ITEMS = 1 << 15  # the total number of items that a deep scan reads
_ITEM_BYTES = 64  # reading this many bytes of an array costs as much as reading one item

_PLAIN = frozenset({int, float, complex, str, bytes, bool, type(None)})
_CONTAINERS = (dict, list, set, deque, tuple)
_RECORDS = (SimpleNamespace, Namespace, UserDict, UserList)  # library classes that contain only the user's data

_NamedValues = Iterable[tuple[str, Any]]  # names and values
# A fingerprint's key is (variable name, id of the owner or container, aspect). There are three aspects:
#   "value"  the variable itself, which changes on assignment
#   "start"  a container's (length, checksum of its first few items)
#   "deep"   a container's (length, checksum of many items), computed only in deep scans
_Key = tuple[str, int, str]
Fingerprints = dict[_Key, Any]


class Change(NamedTuple):
    """A change to one of a transform's variables, found by comparing its fingerprints from two scans."""

    key: _Key
    variable: str  # the variable's name
    added_items: int  # how much a container has grown; 0 unless the aspect is "start"
    was_none_or_bool: bool  # whether the variable's old value was None, True or False


def changes_between(before: Fingerprints, after: Fingerprints) -> list[Change]:
    """Return a Change for each fingerprint that differs between `before` and `after`. Unmatched keys are ignored."""
    changes = []
    for key, new in after.items():
        if key not in before or before[key] == new:
            continue
        old = before[key]
        variable, _, aspect = key
        added_items = 0
        if aspect == "start":
            (old_length, _), (new_length, _) = old, new
            added_items = new_length - old_length
        changes.append(Change(key, variable, added_items, was_none_or_bool=old is None or isinstance(old, bool)))
    return changes


def deep_fingerprints(scan: Fingerprints) -> Fingerprints:
    """Return the fingerprints in `scan` that only a deep scan computes: the checksums of large containers."""
    return {(name, owner, aspect): value for (name, owner, aspect), value in scan.items() if aspect == "deep"}


class VariableScanner:
    """Fingerprints a transform's variables, without running any user code or keeping any rows alive."""

    def __init__(self, transform: object) -> None:
        self._names_in_code = set(reachable_names([transform]))
        # The owners are the objects from which a scan starts: partials, and the user's functions, classes and objects.
        # A library object such as Compose may contain some, so search through everything that is reachable.
        owners = [value for value in reachable([transform]) if type(value) is partial or is_user_defined(value)]
        owners.sort(key=lambda owner: not callable(owner))  # if there are too many, prefer code to data
        self._owners = owners[: _MAX_VALUES // 4]  # reserves the rest of _MAX_VALUES for the owners' variables

    def fingerprints(self, is_deep: bool) -> Fingerprints:
        """Return a cheap fingerprint of each variable that the transform can reach, searching breadth first.

        If `is_deep` is true, checksum many items of each large container instead of only the first few.
        """
        fingerprints: Fingerprints = {}
        waiting = deque(("", owner) for owner in self._owners)  # (name of the variable, its value)
        seen: dict[int, object] = {}  # keeps the values alive, so that their ids aren't reused
        deep_budget = _DEEP_ITEMS if is_deep else 0  # the number of items that may still be read for "deep"
        while waiting and len(seen) < _MAX_VALUES:
            name, value = waiting.popleft()
            with suppress(Exception):  # an unusual object must never make training fail
                if type(value) in _PLAIN or id(value) in seen:
                    continue
                seen[id(value)] = value
                for inner_name, inner_value in self._list_variables(value, name):
                    fingerprints[inner_name, id(value), "value"] = _fingerprint(inner_value)
                    waiting.append((inner_name, inner_value))

                # If the value is a container, fingerprint its items too.
                if (contents := _summarize_contents(value, _FEW_ITEMS)) is None:
                    continue
                name = name or type(value).__name__  # an owner has no variable name
                fingerprints[name, id(value), "start"] = contents.length, contents.checksum
                # Descend into all items of a short container, but only a few of a long one. For a dict, `objects` has
                # the keys and then the values, so sample from the end to get values.
                children = contents.objects[-_SAMPLED_ITEMS:] if contents.length > _FEW_ITEMS else contents.objects
                waiting.extend((name, item) for item in children)

                # In a deep scan, read a long container again, with more items.
                deep_items = min(contents.length, deep_budget // 2)  # leave half for the remaining containers
                if deep_items > _FEW_ITEMS and (deep := _summarize_contents(value, deep_items)):
                    fingerprints[name, id(value), "deep"] = deep.length, deep.checksum
                    deep_budget -= deep_items
        return fingerprints

    def _list_variables(self, value: Any, name: str) -> _NamedValues:
        """Return (name, value) pairs for the state that `value` holds, such as its attributes or closure variables.

        `name` is the name of the variable that refers to `value`. The internals of library objects are omitted.
        """
        kind = type(value)
        if kind is partial:
            return _partial_arguments(value) if is_user_defined(value.func) else ()
        if kind in (BuiltinMethodType, MethodWrapperType):  # such as seen.add
            return [(name, value.__self__)]
        if kind in _CONTAINERS:
            return ()
        if kind in _RECORDS:
            return _qualify_names(name, vars(value))
        if not is_user_defined(value):
            return ()
        if kind is FunctionType:
            return _function_variables(value)
        if kind is GeneratorType:
            return _qualify_names(value.__name__, value.gi_frame.f_locals) if value.gi_frame else ()
        if issubclass(kind, ModuleType):
            return _qualify_names(value.__name__, self._filter_referenced(vars(value)))
        if issubclass(kind, type):
            return [
                variable
                for base in value.__mro__
                if is_user_defined(base)
                for variable in _qualify_names(base.__name__, vars(base))
            ]
        # The usual case is an instance of one of the user's classes.
        attributes = _instance_attributes(value)
        # The library may change its own attributes, so watch only those that the user names.
        if _has_library_base(kind):
            attributes = self._filter_referenced(attributes)
        return _qualify_names(kind.__name__, attributes)

    def _filter_referenced(self, variables: Mapping[str, Any]) -> dict[str, Any]:
        """Return the variables whose names occur in the user's code."""
        return {name: value for name, value in list(variables.items()) if name in self._names_in_code}


def _qualify_names(owner: str, variables: Mapping[str, Any]) -> _NamedValues:
    """Return `variables` as ("owner.name", value) pairs, omitting names that start with two underscores."""
    return [(f"{owner}.{name}", value) for name, value in list(variables.items()) if not str(name).startswith("__")]


def _function_variables(function: FunctionType) -> Iterator[tuple[str, Any]]:
    """Yield a function's closure variables, the globals and modules it uses, its defaults and its attributes."""
    code = function.__code__
    for name, cell in zip(code.co_freevars, function.__closure__ or ()):
        with suppress(ValueError):  # the variable has no value yet
            yield name, cell.cell_contents
    for name in referenced_names(code):
        if name in function.__globals__:
            yield name, function.__globals__[name]
        elif name in sys.modules and is_user_defined(sys.modules[name]):  # the function imports it
            yield name, sys.modules[name]
    # Default values belong to the last parameters, so pair them up from the end.
    yield from zip(reversed(code.co_varnames[: code.co_argcount]), reversed(function.__defaults__ or ()))
    yield from (function.__kwdefaults__ or {}).items()
    yield from _qualify_names(function.__name__, vars(function))


def _partial_arguments(call: partial[Any]) -> _NamedValues:
    """Return the bound arguments of a partial, named after the function's parameters where those are known."""
    names = call.func.__code__.co_varnames if type(call.func) is FunctionType else ()
    numbered = (f"argument {number} of partial" for number in itertools.count(len(names)))
    return [*zip(itertools.chain(names, numbered), call.args), *call.keywords.items()]


def _instance_attributes(value: object) -> dict[str, Any]:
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


def _has_library_base(cls: type) -> bool:
    """Report whether a class inherits from a library class, such as a tokenizer, that may set its own attributes.

    A base class is assumed to set attributes if it has an __init__ written in Python.
    """
    return any(
        type(vars(base).get("__init__")) is FunctionType and not is_user_defined(base) and base not in _RECORDS
        for base in cls.__mro__
    )


class _Contents(NamedTuple):
    """The length and first items of a container. For an iterator, length is 0 and checksum reflects its position."""

    length: int
    checksum: int = 0
    objects: Sequence[object] = ()  # the items to scan recursively; empty if all are numbers or text


def _summarize_contents(value: Any, max_items: int) -> _Contents | None:
    """Return the length of a container or array, and a checksum of its start. `max_items` limits how much is read.

    For a built-in iterator, the checksum reflects its position. Return None for any other value.
    """
    kind = type(value)
    if issubclass(kind, _CONTAINERS):
        # Use the built-in type's methods, because a subclass may override them with user code.
        base: Any = next(base for base in _CONTAINERS if issubclass(kind, base))
        items = list(itertools.islice(base.__iter__(value), max_items))
        if base is dict:
            items += itertools.islice(dict.values(value), max_items)
        if _PLAIN.issuperset(map(type, items)):
            return _Contents(base.__len__(value), hash(tuple(items)))
        return _Contents(base.__len__(value), hash(tuple(map(_fingerprint, items))), items)
    if kind in (bytearray, array):
        return _Contents(len(value), crc32(value[: max_items * _ITEM_BYTES]))
    if kind is numpy.ndarray and _is_private_array(value):  # a shared array may be changed by another process
        return _Contents(value.size, crc32(value.flat[: max_items * _ITEM_BYTES // value.itemsize].tobytes()))
    if kind is itertools.count:
        return _Contents(0, hash(repr(value)))
    if kind.__module__ == "builtins" and hasattr(kind, "__length_hint__"):  # such as iter(range(n))
        return _Contents(0, operator.length_hint(value))
    return None


def _is_private_array(values: numpy.ndarray[Any, Any]) -> bool:
    """Report whether an array is writable by this process alone, unlike one in shared memory or a mapped file."""
    owner = values if values.base is None else values.base
    owns_memory = type(owner) is numpy.ndarray and owner.base is None
    return owns_memory and values.flags.writeable and values.itemsize > 0  # the caller divides by itemsize


def _fingerprint(value: Any) -> object:
    """Return a fingerprint that changes when a variable is assigned a different value."""
    if value is None or type(value) is bool:
        return value
    if type(value) in _PLAIN or issubclass(type(value), numpy.number):
        return hash(value)
    is_random_generator = type(value) not in _CONTAINERS and is_non_global_generator(value)
    if is_random_generator:  # a separate warning covers these, so give them all the same fingerprint as None
        return None
    return id(value)
