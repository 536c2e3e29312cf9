"""Find the code that an image processor's method can call, to check that none of it is user code.

The search starts at the method, and resolves each name in its code against the processor's methods and the
module's functions. It stays within the image processing modules. A name may refer to something else at run time,
so the result is an overestimate.
"""

import functools
import sys
from collections.abc import Iterator
from types import CodeType, FunctionType, GetSetDescriptorType
from typing import Any

from .._workers.inspection.reach import referenced_names

_TRUSTED_PACKAGES = (sys.stdlib_module_names | {"transformers", "huggingface_hub", "numpy", "PIL"}) - {"unittest"}
# These modules pass other libraries only arrays that they created themselves.
_SHARED_STEPS = ("transformers.image_transforms", "transformers.image_utils")


def names_used(cls: type, method: FunctionType) -> set[str] | None:
    """Return the global and attribute names used by method and by the image code that it can call.

    Names used in transformers' shared helper modules (_SHARED_STEPS) are excluded. Return None if method can reach
    user code.
    """
    members: dict[str, list[object]] = {}
    for base in cls.__mro__[:-1]:
        for name, member in vars(base).items():
            members.setdefault(name, []).append(member)
    used: set[str] = set()
    seen: set[int] = set()
    to_visit: list[Any] = [method]
    while to_visit:
        function = to_visit.pop()
        function = function.__func__ if type(function) in (staticmethod, classmethod) else function
        function = function.fget if type(function) is property else function
        if not callable(function) and hasattr(function, "__get__") and not isinstance(function, GetSetDescriptorType):
            return None  # a descriptor such as partialmethod could run arbitrary code
        if id(function) in seen or not callable(function):
            continue
        seen.add(id(function))
        module = (
            function.__globals__.get("__name__")
            if type(function) is FunctionType
            else getattr(function, "__module__", None)
        )
        if isinstance(function, functools.partial) or str(module).partition(".")[0] not in _TRUSTED_PACKAGES:
            return None
        to_visit.append(getattr(function, "__wrapped__", None))
        if type(function) is FunctionType and ".image_" in str(module):
            names = _names_in_code(function.__code__)
            used |= set() if module in _SHARED_STEPS else names
            to_visit.extend(_resolve_names(names, members, function.__globals__))
    return used


def _resolve_names(
    names: frozenset[str], members: dict[str, list[object]], module: dict[str, object]
) -> Iterator[object]:
    """Yield every class member and module global that one of names could refer to."""
    for name in members.keys() & names:
        yield from members[name]
    for name in module.keys() & names:
        yield module[name]


@functools.lru_cache(1024)
def _names_in_code(code: CodeType) -> frozenset[str]:
    return frozenset(referenced_names(code))
