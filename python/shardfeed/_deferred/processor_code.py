"""Find the code that a method of an image processor can run, to tell whether all of it is the library's own.

The search begins with the method, and follows each name in its code to the processor's methods and to the module's
functions. It stays within the modules that work on images. A name may have other meanings, so it finds more than what
runs.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Iterator
from types import CodeType, FunctionType, GetSetDescriptorType
from typing import Any

_PACKAGES = frozenset({"transformers", "huggingface_hub", "numpy", "PIL", *getattr(sys, "stdlib_module_names", ())}) - {
    "unittest"
}
# These modules pass other libraries only arrays that they created themselves.
_SHARED_STEPS = ("transformers.image_transforms", "transformers.image_utils")


def names_used(cls: type, method: FunctionType) -> set[str] | None:
    """Return the names used by the code that a method can reach, excluding the shared steps.

    Return None if the method can reach user code.
    """
    members: dict[str, list[object]] = {}
    for base in cls.__mro__[:-1]:
        for name, member in vars(base).items():
            members.setdefault(name, []).append(member)
    used: set[str] = set()
    seen: set[int] = set()
    waiting: list[Any] = [method]
    while waiting:
        function = waiting.pop()
        function = function.__func__ if type(function) in (staticmethod, classmethod) else function
        function = function.fget if type(function) is property else function
        if not callable(function) and hasattr(function, "__get__") and not isinstance(function, GetSetDescriptorType):
            return None  # such as a partialmethod, which may stand for any code
        if id(function) in seen or not callable(function):
            continue
        seen.add(id(function))
        module = (
            function.__globals__.get("__name__")
            if type(function) is FunctionType
            else getattr(function, "__module__", None)
        )
        if isinstance(function, functools.partial) or str(module).partition(".")[0] not in _PACKAGES:
            return None
        waiting.append(getattr(function, "__wrapped__", None))
        if type(function) is FunctionType and ".image_" in str(module):
            names = _names(function.__code__)
            used |= set() if module in _SHARED_STEPS else names
            waiting.extend(_meanings(names, members, function.__globals__))
    return used


def _meanings(names: frozenset[str], members: dict[str, list[object]], module: dict[str, object]) -> Iterator[object]:
    for name in members.keys() & names:
        yield from members[name]
    for name in module.keys() & names:
        yield module[name]


@functools.lru_cache(1024)
def _names(code: CodeType) -> frozenset[str]:
    return frozenset(code.co_names).union(*(_names(each) for each in code.co_consts if isinstance(each, CodeType)))
