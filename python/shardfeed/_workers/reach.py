"""Find the objects that the user's code can use, without running it."""

from __future__ import annotations

import gc
import itertools
import os
import sys
import sysconfig
from collections import deque
from collections.abc import Iterable, Iterator
from functools import lru_cache
from types import CodeType, FunctionType, GeneratorType, MethodType, ModuleType
from typing import Any

from .._data.source import Source
from .._data.wrappers import parts_of
from .._imaging.causes import package_of
from .results import WriteTransforms

_MOST_OBJECTS = 5000
_MOST_ITEMS = 64  # of a container. A longer one holds data, and no code.
_SHARED_QUEUES = frozenset({"multiprocessing.queues.Queue", "multiprocessing.queues.SimpleQueue"})
_PLAIN = (str, bytes, int, float, bool, type(None), ModuleType)
_STANDARD = os.path.join(sysconfig.get_path("stdlib"), "")
_OWN = os.path.join(os.path.dirname(os.path.dirname(__file__)), "")


@lru_cache(maxsize=1024)
def origin(file: str) -> str:
    """Say where a file is from: "standard" for the standard library, "package" for an installed package, or "user"."""
    if package_of(file) or file.startswith(_OWN):
        return "package"
    return "standard" if file.startswith((_STANDARD, "<frozen")) else "user"


def origin_of(module: ModuleType | None) -> str:
    """Say where a module is from, as origin does."""
    if getattr(module, "__name__", "") in sys.builtin_module_names:
        return "standard"
    return origin(getattr(module, "__file__", None) or "")


def is_users(value: Any) -> bool:
    """Report whether a function, method, generator, module or class is the user's own. For another object, its class decides."""
    kind = type(value)
    if kind is MethodType:
        return is_users(value.__func__)
    if kind in (FunctionType, GeneratorType):
        return origin((value.__code__ if kind is FunctionType else value.gi_code).co_filename) == "user"
    if issubclass(kind, ModuleType):
        return origin_of(value) == "user"
    name = str((value if issubclass(kind, type) else kind).__module__)
    return (
        name == "__main__" or origin_of(sys.modules.get(name)) == "user"
    )  # an executor's worker has another __main__ than the driver


def has_custom_dataset(data: object) -> bool:
    """Report whether the user has written the class of a Dataset, or of one within its Subsets and ConcatDatasets."""
    return any(map(is_users, {type(part) for part in parts_of(data)}))


def code_of(source: Source) -> list[object]:
    """Return the Dataset, transform and collator of a Loader."""
    return [source.data, source.transform, source.collator]


def reachable(code: Iterable[object], limit: int = _MOST_OBJECTS) -> Iterator[Any]:
    """Yield some objects of the user's, and the objects that they refer to, breadth first and within limits."""
    waiting = deque(code)
    seen: dict[int, object] = {}  # it keeps the objects, so that their ids stay theirs
    while waiting and len(seen) < limit:
        value = waiting.popleft()
        if type(value) not in _PLAIN and id(value) not in seen:
            seen[id(value)] = value
            yield value
            waiting.extend(_referents(value))


def names_in(code: Iterable[object]) -> Iterator[str]:
    """Yield the names of globals and attributes in those functions of the user's that reachable finds."""
    for value in reachable(code):
        if type(value) is FunctionType and is_users(value):
            yield from names_of(value.__code__)


def has_shared_queue(code: Iterable[object]) -> bool:
    """Report whether code can reach a queue of multiprocessing, such as that of a process pool."""
    kinds = {id(base): base for value in reachable(code) for base in type(value).__mro__}
    return any(f"{kind.__module__}.{kind.__name__}" in _SHARED_QUEUES for kind in kinds.values())


def _referents(value: Any) -> Iterable[object]:
    kind = type(value)  # isinstance would ask the object for its __class__
    if kind is FunctionType:
        return [value.__closure__, value.__defaults__, value.__kwdefaults__, *_globals_of(value)]
    if issubclass(kind, type):
        return [member for base in value.__mro__ if is_users(base) for member in vars(base).values()]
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
    if not is_users(function):  # following the code of libraries would never end
        return []
    names = list(names_of(function.__code__))
    values = [function.__globals__.get(name) for name in names]
    modules = [vars(value) for value in values if type(value) is ModuleType]
    return values + [module.get(name) for module in modules for name in names]


def names_of(code: CodeType) -> Iterator[str]:
    """Yield the names of the globals and attributes in some code, and in its inner functions."""
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from names_of(constant)
