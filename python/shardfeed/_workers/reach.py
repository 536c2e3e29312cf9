"""Find the objects that the user's code can use, without running it."""

from __future__ import annotations

import gc
import itertools
import os
import re
import sys
import sysconfig
from collections import deque
from collections.abc import Iterable, Iterator
from types import CodeType, FunctionType, ModuleType
from typing import Any

from .._data.source import Source
from .results import WriteTransforms

_MOST_OBJECTS = 5000
_MOST_ITEMS = 64  # of a container. A longer one holds data, and no code.
# The classes whose objects hand work to other threads or processes.
_CONCURRENT = frozenset({
    "concurrent.futures._base.Executor", "threading.Thread", "multiprocessing.pool.Pool", "multiprocessing.queues.Queue",
    "multiprocessing.queues.SimpleQueue", "multiprocessing.managers.BaseManager", "multiprocessing.managers.BaseProxy",
})
_PLAIN = (str, bytes, int, float, bool, type(None), ModuleType)
_STANDARD = os.path.join(sysconfig.get_path("stdlib"), "")
_OWN = os.path.join(os.path.dirname(os.path.dirname(__file__)), "")


def origin(file: str) -> str:
    """Say where a file is from: "standard" for the standard library, "package" for an installed package, or "user"."""
    if re.search(r"[/\\](site|dist)-packages[/\\]", file) or file.startswith(_OWN):
        return "package"
    return "standard" if file.startswith((_STANDARD, "<frozen")) else "user"


def origin_of(module: ModuleType | None) -> str:
    """Say where a module is from, as origin does."""
    if getattr(module, "__name__", "") in sys.builtin_module_names:
        return "standard"
    return origin(getattr(module, "__file__", None) or "")


def code_of(source: Source) -> list[object]:
    """Return the Dataset, transform and collator of a Loader."""
    return [source.data, source.transform, source.collator]


def reachable(code: Iterable[object]) -> Iterator[Any]:
    """Yield some objects of the user's, and the objects that they refer to, breadth first and within limits."""
    waiting = deque(code)
    seen: dict[int, object] = {}  # it keeps the objects, so that their ids stay theirs
    while waiting and len(seen) < _MOST_OBJECTS:
        value = waiting.popleft()
        if type(value) not in _PLAIN and id(value) not in seen:
            seen[id(value)] = value
            yield value
            waiting.extend(_referents(value))


def names_in(code: Iterable[object]) -> Iterator[str]:
    """Yield the names of globals and attributes in those functions of the user's that reachable finds."""
    for function in functions_in(code):
        yield from _names(function.__code__)


def functions_in(code: Iterable[object]) -> list[FunctionType]:
    """Return the functions of the user's that reachable finds."""
    return [value for value in reachable(code) if type(value) is FunctionType and origin(value.__code__.co_filename) == "user"]


def variables_of(function: FunctionType) -> list[object]:
    """Return the values of the globals, outer variables and defaults of a function of the user's."""
    return [*_globals_of(function), *gc.get_referents(*function.__closure__ or (), function.__defaults__, function.__kwdefaults__)]


def is_concurrent(code: Iterable[object]) -> bool:
    """Report whether code can reach an executor, a thread, or a pool, queue or manager of multiprocessing."""
    kinds = {id(base): base for value in reachable(code) for base in type(value).__mro__}
    return any(f"{kind.__module__}.{kind.__name__}" in _CONCURRENT for kind in kinds.values())


def _referents(value: Any) -> Iterable[object]:
    kind = type(value)  # isinstance would ask the object for its __class__
    if kind is FunctionType:
        return [value.__closure__, value.__defaults__, value.__kwdefaults__, *_globals_of(value)]
    if issubclass(kind, type):
        return [member for base in value.__mro__ if origin_of(sys.modules.get(base.__module__)) == "user" for member in vars(base).values()]
    if kind is dict:
        return itertools.islice(value.values(), 4 * _MOST_ITEMS)  # it may be an object's attributes
    if kind in (list, tuple, set, frozenset, deque):
        return itertools.islice(value, _MOST_ITEMS)
    if kind is WriteTransforms:
        return list(value.functions)
    if issubclass(kind, ModuleType) or str(kind.__module__).startswith("shardfeed."):
        return ()
    return gc.get_referents(value)[: 4 * _MOST_ITEMS]


def _globals_of(function: FunctionType) -> list[object]:
    """Return the globals that a function of the user's names, also those of the modules that it names."""
    if origin(function.__code__.co_filename) != "user":  # following the code of libraries would never end
        return []
    names = list(_names(function.__code__))
    values = [function.__globals__.get(name) for name in names]
    modules = [vars(value) for value in values if type(value) is ModuleType]
    return values + [module.get(name) for module in modules for name in names]


def _names(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names(constant)
