"""Find the objects that are reachable from the user's code, without running that code.

The checks for unseeded random number generators and stateful transforms inspect these objects. Here, `roots` is a list
of starting points, such as a Dataset and a transform.
"""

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

from ..._data.source import Source
from ..._data.wrappers import leaf_datasets
from ..._imaging.causes import package_of
from ..outputs.results import WriteTransforms

_MAX_OBJECTS = 5000
_MAX_ITEMS = 64  # items to visit per container; longer containers usually hold data rather than code
_SHARED_QUEUES = frozenset({"multiprocessing.queues.Queue", "multiprocessing.queues.SimpleQueue"})
_PLAIN = (str, bytes, int, float, bool, type(None), ModuleType)  # the search skips values of these types
# Joining with "" adds a trailing slash.
_STDLIB_DIRECTORY = os.path.join(sysconfig.get_path("stdlib"), "")
_SHARDFEED_DIRECTORY = os.path.join(os.path.dirname(os.path.dirname(os.path.dirname(__file__))), "")


@lru_cache(maxsize=1024)
def origin(file: str) -> str:
    """Classify a source file as "standard" (the standard library), "package" (an installed package) or "user"."""
    if package_of(file) or file.startswith(_SHARDFEED_DIRECTORY):
        return "package"
    return "standard" if file.startswith((_STDLIB_DIRECTORY, "<frozen")) else "user"


def module_origin(module: ModuleType | None) -> str:
    """Classify a module as "standard" (the standard library), "package" (an installed package) or "user"."""
    if getattr(module, "__name__", "") in sys.builtin_module_names:
        return "standard"
    return origin(getattr(module, "__file__", None) or "")


def is_user_defined(value: Any) -> bool:
    """Report whether `value` is defined in user code rather than in a library. An instance is judged by its class."""
    kind = type(value)
    if kind is MethodType:
        return is_user_defined(value.__func__)
    if kind is FunctionType:
        return origin(value.__code__.co_filename) == "user"
    if kind is GeneratorType:
        return origin(value.gi_code.co_filename) == "user"
    if issubclass(kind, ModuleType):
        return module_origin(value) == "user"
    cls = value if issubclass(kind, type) else kind
    name = str(cls.__module__)
    # A class from __main__ is always the user's. Checking that module's file would fail in a worker of a cluster, such
    # as Dask, where __main__ is the cluster's own program.
    if name == "__main__":
        return True
    return module_origin(sys.modules.get(name)) == "user"


def has_custom_dataset(data: object) -> bool:
    """Report whether `data` is a user-defined Dataset, or wraps one in a Subset or ConcatDataset."""
    return any(map(is_user_defined, {type(part) for part in leaf_datasets(data)}))


def user_code_roots(source: Source) -> list[object]:
    """Return the objects of a Loader that may contain user code: its Dataset, transform and collator."""
    return [source.data, source.transform, source.collator]


def reachable(roots: Iterable[object], limit: int = _MAX_OBJECTS) -> Iterator[Any]:
    """Yield the given objects and everything that they refer to, breadth first, up to `limit` objects."""
    waiting = deque(roots)
    seen: dict[int, object] = {}  # keeps the objects alive, so that their ids aren't reused
    while waiting and len(seen) < limit:
        value = waiting.popleft()
        if type(value) not in _PLAIN and id(value) not in seen:
            seen[id(value)] = value
            yield value
            waiting.extend(_referents(value))


def reachable_names(roots: Iterable[object]) -> Iterator[str]:
    """Yield the global and attribute names used by the user-defined functions that are reachable from `roots`."""
    for value in reachable(roots):
        if type(value) is FunctionType and is_user_defined(value):
            yield from referenced_names(value.__code__)


def has_shared_queue(roots: Iterable[object]) -> bool:
    """Report whether a multiprocessing queue, such as a process pool's, is reachable from the objects in `roots`."""
    # Collect each class once. The key is its id, because hashing a class could run the user's metaclass.
    kinds = {id(base): base for value in reachable(roots) for base in type(value).__mro__}
    return any(f"{kind.__module__}.{kind.__name__}" in _SHARED_QUEUES for kind in kinds.values())


def _referents(value: Any) -> Iterable[object]:
    """Return the children of `value` in the object graph search. For a large container, return only the first items."""
    kind = type(value)  # isinstance could run user code by reading __class__
    if kind is FunctionType:
        return [value.__closure__, value.__defaults__, value.__kwdefaults__, *_referenced_globals(value)]
    if issubclass(kind, type):
        return [member for base in value.__mro__ if is_user_defined(base) for member in vars(base).values()]
    if kind is dict:
        return itertools.islice(value.values(), 4 * _MAX_ITEMS)  # a higher limit, since it may be a __dict__
    if kind in (list, tuple, set, frozenset, deque):
        return itertools.islice(value, _MAX_ITEMS)
    if kind is WriteTransforms:  # our wrapper around the functions that the user passed to write()
        return list(value.functions)
    if issubclass(kind, ModuleType) or str(kind.__module__).startswith("shardfeed."):
        return ()
    return gc.get_referents(value)[: 4 * _MAX_ITEMS]


def _referenced_globals(function: FunctionType) -> list[object]:
    """Return the globals that a user-defined function refers to, including those accessed as module.name."""
    if not is_user_defined(function):  # following the code of libraries would never end
        return []
    names = list(referenced_names(function.__code__))
    values = [function.__globals__.get(name) for name in names]
    # The code does not say which name belongs to which module, so look up every name in every module.
    namespaces = [vars(value) for value in values if type(value) is ModuleType]
    return values + [namespace.get(name) for namespace in namespaces for name in names]


def referenced_names(code: CodeType) -> Iterator[str]:
    """Yield the global and attribute names used by a code object, including its nested functions."""
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from referenced_names(constant)
