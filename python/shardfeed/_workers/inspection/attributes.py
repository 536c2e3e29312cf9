"""Summarize the values that a user's objects hold, so that a later summary shows which of them have changed.

Long lists, dicts, arrays and DataFrames are only sampled, so the cost does not grow with the dataset. Values are
compared by content where possible: a transform that was replaced by an equal one has not changed. The contents of
arrays in shared memory are ignored, because changes there do reach the workers.
"""

import dis
import sys
from argparse import Namespace
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from enum import Enum
from functools import partial
from itertools import islice
from pathlib import PurePath
from types import FunctionType, MemberDescriptorType, MethodType, ModuleType, SimpleNamespace
from typing import Any, NamedTuple
from zlib import crc32

import numpy

from ..._base.stand_ins import StandIn, plain_type
from ..._batches.memory import is_dense
from ..._data.summary import dataset_name
from ..._data.wrappers import torch_class
from .reach import is_user_defined, module_origin

_MAX_VALUES = 3000
_MAX_ITEMS = 64  # a container up to this length is compared in full
_SAMPLED_ITEMS = 16  # for longer containers
_SAMPLED_NUMBERS = 4096  # for arrays and tensors
_SAMPLED_OBJECTS = 512  # for arrays of Python objects, such as a column of strings
_SCALARS = str, bytes, int, float, type(None), range, PurePath, numpy.generic


class Item(NamedTuple):
    """A path component for a container lookup. The component for an attribute is just the attribute's name."""

    key: object


Path = tuple[Any, ...]  # a root's name, followed by attribute names and Items


class Summary(NamedTuple):
    """Describes one value, without the values inside it."""

    kind: type
    content: object = None  # the same in every process, for equal values
    length: int | None = None  # a container's length
    identity: object = None  # for a value that was not compared in full; if this differs, the value may have changed
    is_shared_tensor: bool = False


class Change(NamedTuple):
    path: Path
    old: Summary | None  # None for a new attribute
    new: Summary

    @property
    def is_addition(self) -> bool:
        """Whether this change only adds data: it sets an attribute that was missing or None, or grows a container.

        Such a change is typical of a cache being filled.
        """
        if self.old is None or self.old.kind is type(None):
            return True
        return self.old.length is not None and (self.new.length or 0) > self.old.length

    @property
    def content_differs(self) -> bool:
        """Whether the old and new values differ in content, and not just in object identity."""
        return self.old is None or self.old._replace(identity=None) != self.new._replace(identity=None)

    def describe(self) -> str:
        """Return the path to the changed value as an expression, such as "dataset.transform.transforms[0].size"."""
        root, *steps = self.path
        return str(root) + "".join(f"[{step.key!r}]" if type(step) is Item else f".{step}" for step in steps)


class Attributes:
    """Summarizes the values that are reachable from named roots. Objects whose id is in `opaque` are not searched."""

    def __init__(self, roots: Mapping[str, object], opaque: Collection[int] = ()) -> None:
        self.summaries: dict[Path, Summary] = {}
        self._steps: dict[Path, Collection[object]] = {}  # the attribute names and keys of each visited value
        self.models: set[Path] = set()  # the torch modules that have parameters
        copying: set[Path] = set()  # the containers that return a new object for each read, whose id means nothing
        entered: dict[int, object] = {}  # keeps the values alive, so that their ids aren't reused
        waiting = deque[tuple[Path, Any]](((name,), value) for name, value in roots.items())
        while waiting and len(self.summaries) < _MAX_VALUES:
            path, value = waiting.popleft()
            if issubclass(type(value), _SCALARS):
                self.summaries[path] = Summary(type(value), _scalar_repr(value))
                continue
            if id(value) in opaque:
                self.summaries[path] = Summary(type(value), content=id(value))
                continue
            with suppress(Exception):  # a value that cannot be inspected is not watched
                summary, parts = _inspect(value, is_root=len(path) == 1)
                self.summaries[path] = summary._replace(identity=None) if is_within(path, copying) else summary
                if issubclass(type(value), (StandIn, *_table_classes("DataFrame"))):
                    copying.add(path)
                elif _is_model(value):
                    self.models.add(path)
                if id(value) not in entered:
                    entered[id(value)] = value
                    self._steps[path] = set(parts)
                    waiting += (((*path, step), part) for step, part in parts.items())
        self.functions = [value for value in entered.values() if type(value) is FunctionType]  # such as a collate_fn

    def classes(self, outside: Collection[Path] = ()) -> set[type]:
        """Return the types of all recorded values, excluding those at or below the attribute paths in `outside`."""
        return {summary.kind for path, summary in self.summaries.items() if not is_within(path, outside)}

    def changes_since(self, earlier: Attributes) -> Iterator[Change]:
        """Yield a Change for each value that differs from an earlier snapshot of the same objects, outermost first."""
        for path, summary in self.summaries.items():
            old = earlier.summaries.get(path)
            if old is None and earlier._lacks_attribute(path):
                yield Change(path, None, summary)
            elif old is not None and old != summary:
                # Pickling a tensor for a spawned worker moves it into shared memory.
                was_moved = summary.is_shared_tensor and not old.is_shared_tensor
                if not was_moved:
                    yield Change(path, old, summary)

    def _lacks_attribute(self, path: Path) -> bool:
        """Report whether the attribute at `path` is known to have been absent when this snapshot was taken.

        Return False if it may merely have been omitted because of the snapshot's size limits.
        """
        steps = self._steps.get(path[:-1])
        return steps is not None and type(path[-1]) is not Item and path[-1] not in steps


def attribute_names(path: Path) -> list[str]:
    """Return the attribute names in an access path. For dataset.items[0].size, return ["items", "size"]."""
    return [step for step in path[1:] if type(step) is not Item]


def is_within(path: Path, ancestors: Collection[Path]) -> bool:
    """Report whether `path` equals or is nested under any path in `ancestors`."""
    return bool(ancestors) and any(path[: end + 1] in ancestors for end in range(len(path)))


def _is_model(value: object) -> bool:
    module_class: Any = torch_class("Module", "torch.nn")
    return issubclass(type(value), module_class) and next(module_class.parameters(value), None) is not None


def _table_classes(name: str) -> tuple[type, ...]:
    """Return the pandas and Polars classes called `name`, such as "DataFrame", from whichever is already imported."""
    classes = (getattr(sys.modules.get(library), name, None) for library in ("pandas", "polars"))
    return tuple(filter(None, classes))


def _scalar_repr(value: Any) -> str:
    return repr(value[:256] if type(value) in (str, bytes) else value)


def _inspect(value: Any, is_root: bool) -> tuple[Summary, dict[Any, object]]:
    """Return a summary of `value` for change detection, and its child values keyed by attribute name or item key."""
    kind = plain_type(value)
    if issubclass(kind, (list, tuple, dict, set, frozenset, deque)):
        return _inspect_container(value, kind)
    if issubclass(kind, (numpy.ndarray, torch_class("Tensor", "torch"))):
        return _summarize_array(value), {}
    if issubclass(kind, _table_classes("DataFrame")):
        return _inspect_dataframe(value)
    if issubclass(kind, _table_classes("Series")):
        return _summarize_column(value), {}
    if issubclass(kind, (type, ModuleType, Enum)):
        return Summary(kind, repr(value)), {}
    if kind is FunctionType:
        return Summary(kind, (value.__qualname__, value.__code__.co_firstlineno)), _function_variables(value)
    if kind is MethodType:
        return Summary(kind), {Item("function"): value.__func__, Item("self"): value.__self__}
    if kind is partial:
        return Summary(kind), {Item("function"): value.func, Item("arguments"): value.args, **value.keywords}
    if kind.__module__.partition(".")[0] == "shardfeed":
        return Summary(kind, dataset_name(value), identity=id(value)), {}
    is_namespace = kind in (Namespace, SimpleNamespace)
    is_standard = module_origin(sys.modules.get(kind.__module__)) == "standard" and not is_namespace
    has_attributes = hasattr(value, "__dict__") or hasattr(kind, "__slots__")
    if is_standard or not has_attributes:  # such as a lock, a file or a random number generator
        return Summary(kind, identity=id(value)), {}
    attributes = _collect_attributes(value, with_private=is_root or is_user_defined(kind))
    has_only_private_state = bool(_own_attributes(value)) and not attributes
    return Summary(kind, identity=id(value) if has_only_private_state else None), attributes


def _inspect_container(value: Any, kind: type) -> tuple[Summary, dict[Any, object]]:
    length = len(value)
    is_short = length <= _MAX_ITEMS
    items: Iterable[tuple[object, object]] = ()
    if issubclass(kind, dict):
        items = islice(value.items(), _MAX_ITEMS if is_short else _SAMPLED_ITEMS)
    elif issubclass(kind, (list, tuple)):
        # A subclass may be a Dataset, whose __getitem__ must not run.
        base: Any = next((each for each in (list, tuple) if isinstance(value, each)), type(value))
        indices = range(0, base.__len__(value), 1 if is_short else length // _SAMPLED_ITEMS)
        items = ((index, base.__getitem__(value, index)) for index in indices)
    parts = {Item(key): item for key, item in items}
    is_compared_in_full = len(parts) == length and not isinstance(value, StandIn)
    return Summary(kind, length=length, identity=None if is_compared_in_full else id(value)), parts


def _inspect_dataframe(frame: Any) -> tuple[Summary, dict[Any, object]]:
    """Return a DataFrame's summary and its columns. For a wide DataFrame, include only the first and last columns."""
    names = list(frame.columns)
    numbers = list(range(len(names)))
    del numbers[_MAX_ITEMS // 2 : -_MAX_ITEMS // 2]  # labels are usually at either end
    is_pandas = hasattr(frame, "iloc")
    columns = {Item(names[each]): frame.iloc[:, each] if is_pandas else frame.to_series(each) for each in numbers}
    # A new column may only record results, so the names are not part of the content.
    return Summary(type(frame), length=len(frame), identity=(id(frame), repr(names))), columns


def _summarize_column(column: Any) -> Summary:
    step = len(column) // _SAMPLED_NUMBERS + 1
    sample = column.iloc[::step] if hasattr(column, "iloc") else column.gather_every(step)
    return Summary(type(column), (len(column), _checksum(sample.to_numpy())), identity=id(column))


def _checksum(array: Any) -> int:
    """Return a checksum of evenly spaced elements of a NumPy array."""
    if not array.dtype.hasobject:
        return crc32(array.flat[:: array.size // _SAMPLED_NUMBERS + 1].tobytes())
    cells = array.flat[:: array.size // _SAMPLED_OBJECTS + 1]
    return crc32(ascii([_cell_reprs(cell) for cell in cells]).encode())


def _cell_reprs(cell: Any) -> list[str]:
    """Return the reprs of the first few scalars in `cell`, which is one element of a NumPy object array."""
    if type(cell) is numpy.ndarray:
        cell = cell.flat[:_SAMPLED_ITEMS].tolist()
    items = cell[:_SAMPLED_ITEMS] if type(cell) in (list, tuple) else [cell]
    return [_scalar_repr(item) for item in items if issubclass(type(item), _SCALARS)]


def _summarize_array(value: Any) -> Summary:
    """Summarize an array or tensor for change detection. Model parameters and GPU tensors are not checksummed."""
    is_tensor = not isinstance(value, numpy.ndarray)
    if is_tensor:
        is_private = is_dense(value) and not value.is_shared()
    elif value.dtype.hasobject:  # never in shared memory, but _checksum cannot read objects in a structured dtype
        is_private = value.dtype == object
    else:
        owner = value.base if isinstance(value.base, numpy.ndarray) else value
        is_private = owner.base is None
    if not is_private:
        is_shared_tensor = is_tensor and is_dense(value)
        return Summary(type(value), tuple(value.shape), identity=id(value), is_shared_tensor=is_shared_tensor)
    array = value.numpy() if is_tensor else value
    is_sampled = array.size >= _SAMPLED_NUMBERS or array.dtype.hasobject
    identity = (id(value), getattr(value, "_version", 0)) if is_sampled else None  # torch counts in-place changes
    return Summary(type(value), (array.shape, _checksum(array)), identity=identity)


def _collect_attributes(value: object, with_private: bool) -> dict[str, object]:
    """Return an object's instance attributes, plus the class-level constants of its user-defined classes."""
    attributes = {
        name: constant
        for base in filter(is_user_defined, reversed(type(value).__mro__))
        for name, constant in vars(base).items()
        if not name.startswith(("__", "_abc")) and not hasattr(type(constant), "__get__")
    }
    attributes.update(_own_attributes(value))
    module_class: Any = torch_class("Module", "torch.nn")
    if isinstance(value, module_class):
        # A collator may hold the model. Its mode, parameters and buffers change all the time.
        attributes.update(vars(value)["_modules"])
        for name in vars(module_class()):
            attributes.pop(name, None)
    return {name: each for name, each in attributes.items() if with_private or not name.startswith("_")}


def _own_attributes(value: object) -> dict[str, object]:
    """Return the contents of an object's __dict__ and __slots__."""
    slotted = [base for base in type(value).__mro__ if "__slots__" in vars(base)]
    slots = [name for base in slotted for name, member in vars(base).items() if type(member) is MemberDescriptorType]
    return {**getattr(value, "__dict__", {}), **{name: getattr(value, name, None) for name in slots}}


def _function_variables(function: FunctionType) -> dict[str, object]:
    """Return a function's closure variables and defaults by name. For user code, include the globals it reads."""
    code = function.__code__
    variables = dict(zip(reversed(code.co_varnames[: code.co_argcount]), reversed(function.__defaults__ or ())))
    for name, cell in zip(code.co_freevars, function.__closure__ or ()):
        with suppress(ValueError):  # the variable has no value yet
            variables[name] = cell.cell_contents
    if is_user_defined(function):
        names = (each.argval for each in dis.get_instructions(code) if each.opname == "LOAD_GLOBAL")
        variables.update({name: function.__globals__.get(name) for name in names})
    return variables
