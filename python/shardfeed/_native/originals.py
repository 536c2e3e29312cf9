"""Tell whether the functions of a module or class are those in its source file.

A patch may be older than this package, and may copy the name of what it replaces. So we compare code objects with
those that the module's loader reads from the file.
"""

from __future__ import annotations

import functools
import inspect
import sys
from types import BuiltinFunctionType, CodeType, FunctionType
from typing import Any

_LIBRARIES = frozenset(("PIL", "numpy", "torch", "torchvision", "abc", "collections", "contextlib", "enum", "pathlib", "types", "typing"))
_LIBRARIES |= getattr(sys, "stdlib_module_names", frozenset()) - {"unittest"}


@functools.cache
def _module_code(name: str) -> CodeType | None:
    try:
        code: CodeType | None = sys.modules[name].__spec__.loader.get_code(name)  # type: ignore[union-attr]
    except (AttributeError, ImportError, KeyError, OSError, SyntaxError):
        return None
    return code


def _nested(code: CodeType | None) -> list[CodeType]:
    return [each for each in code.co_consts if isinstance(each, CodeType)] if code else []


@functools.cache
def functions(module: str, cls: str = "") -> dict[str, list[CodeType]]:
    """Return the code of the functions that the source of a module, or of one of its classes, defines under each name."""
    body = _module_code(module)
    if cls:
        body = next((each for each in _nested(body) if each.co_name == cls), None)
    found: dict[str, list[CodeType]] = {}
    for code in _nested(body):
        if code.co_flags & inspect.CO_NEWLOCALS:  # which the body of a class doesn't have
            found.setdefault(code.co_name, []).append(code)
    return found


def is_original(value: Any, module: str, cls: str, name: str) -> bool:
    """Report whether value is the function that the source defines under that name. cls is "" for the module's own."""
    if type(value) in (staticmethod, classmethod):
        value = value.__func__
    elif type(value) is property:
        value = value.fget
    elif type(value) is functools.cached_property:
        value = value.func
    return type(value) is FunctionType and value.__code__ in functions(module, cls).get(name, ())


def replaced(owner: Any) -> list[str]:
    """Return the names of the functions of a module or class that differ from its source, or are gone."""
    module, cls = (owner.__module__, owner.__name__) if isinstance(owner, type) else (owner.__name__, "")
    members = vars(owner)
    names = []
    for name in functions(module, cls):
        is_private = bool(cls) and name.startswith("__") and not name.endswith("__")
        member = members.get(f"_{cls.lstrip('_')}{name}" if is_private else name)
        if name.isidentifier() and not is_original(member, module, cls, name):
            names.append(name)
    return names


def overridden(cls: type) -> list[str]:
    """Return the names of the methods that were added to a class in place of inherited ones, and of added properties."""
    own = functions(cls.__module__, cls.__name__)
    names = []
    for name, value in vars(cls).items():
        if name in own or name in ("__dict__", "__weakref__") or isinstance(value, type):
            continue
        is_method = callable(value) or hasattr(value, "__get__")
        if hasattr(value, "__set__") or (is_method and any(name in vars(base) for base in cls.__mro__[1:])):
            names.append(name)
    return names


def is_from_library(value: Any) -> bool:
    """Report whether a callable is an unchanged function, a class or a type hint of the libraries that torchvision uses."""
    if isinstance(value, BuiltinFunctionType):
        return True
    if type(value) is FunctionType:
        module = value.__globals__.get("__name__", "")
        return module.partition(".")[0] in _LIBRARIES and is_original(value, module, "", value.__code__.co_name)
    if isinstance(value, type):
        return value.__module__.partition(".")[0] in _LIBRARIES or value.__module__ == "builtins"
    return type(value).__module__ in ("typing", "types", "collections.abc")


def is_defined(cls: type) -> bool:
    """Report whether a class is the one that its module's source defines, and not a subclass that has taken its name."""
    body = _module_code(cls.__module__)
    if not any(code.co_name == cls.__qualname__ for code in _nested(body)):
        return False
    return not any((base.__module__, base.__qualname__) == (cls.__module__, cls.__qualname__) for base in cls.__mro__[1:])
