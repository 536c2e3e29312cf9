"""Hash the user's data and code in bounded time, to notice that they have changed."""

from __future__ import annotations

import functools
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from hashlib import blake2b
from itertools import islice
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any

_SAMPLE = 4096  # items of a long list or array
_BUDGET = 200_000  # values


def of_data(value: Any) -> str:
    """Hash numbers, text, arrays and their containers. Equal data has the same hash in every process."""
    return _Walk(False).hash(value)


def of_code(value: Any) -> str:
    """Also hash objects, functions and the variables they use. The hash may change though they do the same."""
    return _Walk(True).hash(value)


def spread(length: int, most: int = _SAMPLE) -> list[int]:
    """Return evenly spaced indices, with the first and the last."""
    return list(range(length)) if length <= most else [k * (length - 1) // (most - 1) for k in range(most)]


class _Walk:
    def __init__(self, objects: bool) -> None:
        self._objects, self._sum = objects, blake2b(digest_size=8)
        self._seen: dict[int, Any] = {}

    def hash(self, root: Any) -> str:
        queue = [root]
        for value in queue:  # breadth first, so that one large value doesn't hide the others
            with suppress(Exception):  # such as a tensor that numpy can't hold: its type has to do
                queue += islice(self._visit(value), _BUDGET - len(queue))
        return self._sum.hexdigest()

    def _add(self, *values: Any) -> None:
        self._sum.update(ascii(values).encode())

    def _visit(self, value: Any) -> Iterable[Any]:
        """Hash what a value has itself, and return the values in it."""
        self._add(type(value).__qualname__)
        if isinstance(value, (str, bytes)):
            self._add(len(value), value[:_SAMPLE])
        elif value is None or isinstance(value, (int, float)):
            self._add(value)
        elif isinstance(value, (list, tuple, range)):
            self._add(len(value))
            return (value[k] for k in spread(len(value)))
        elif isinstance(value, dict):
            return (part for item in islice(value.items(), _SAMPLE) for part in item)
        elif isinstance(value, (set, frozenset)):
            return [sorted(value)]
        elif hasattr(type(value), "dtype") and hasattr(type(value), "shape"):
            return self._array(value)
        elif self._objects and id(value) not in self._seen:
            self._seen[id(value)] = value
            return self._object(value)
        return ()

    def _array(self, value: Any) -> Iterable[Any]:
        self._add(str(value.dtype), tuple(value.shape))
        if hasattr(value, "detach"):
            value = value.detach().numpy()
        elif hasattr(value, "to_numpy"):
            value = value.to_numpy()
        sample = value.flat[:: value.size // _SAMPLE + 1]
        if sample.dtype.kind in "OT":
            return list(sample)
        self._sum.update(sample.tobytes())
        return ()

    def _object(self, value: Any) -> Iterable[Any]:
        if isinstance(value, (ModuleType, type)):
            return [value.__name__]
        if isinstance(value, CodeType):
            return [value.co_code, value.co_names, value.co_consts]
        if isinstance(value, FunctionType):
            used = [value.__globals__.get(name) for name in _names(value.__code__)]
            cells = [cell.cell_contents for cell in value.__closure__ or ()]
            return [value.__code__, value.__defaults__, value.__kwdefaults__, *used, *cells]
        if isinstance(value, MethodType):
            return [value.__func__, value.__self__]
        if isinstance(value, functools.partial):
            return [value.func, value.args, value.keywords]
        if not isinstance(getattr(value, "__dict__", None), Mapping) or not vars(value):
            self._add(re.sub("0x[0-9a-f]+", "", repr(value)))
        methods = [getattr(type(value), name, None) for name in ("__call__", "__getitem__", "__iter__", "forward")]
        return [getattr(value, "__dict__", None), *(method for method in methods if isinstance(method, FunctionType))]


def _names(code: CodeType) -> list[str]:
    return [*code.co_names, *(name for inner in code.co_consts if isinstance(inner, CodeType) for name in _names(inner))]
