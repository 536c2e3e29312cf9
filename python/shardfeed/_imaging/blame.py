"""Tell whether the program or a library has made a change that keeps work in Python.

A program's own patch is its choice, and appears only in the statistics. But nobody expects that an upgrade, or the import of
some library, makes a run slower. So such a reason is a LibraryObstacle, for which the NativeRunner warns.
"""

from __future__ import annotations

import os
import platform
import re
import sys
from types import FunctionType, MethodType, ModuleType
from typing import Any

from .interception import own_code

_CHECKED = ("PIL", "torchvision", "torch")  # the libraries whose work Go takes over


class LibraryObstacle(str):
    """A reason against Go that names a library or its version."""


def patched(name: str, value: object) -> str:
    """Say that a function, class or module of a checked library isn't the expected one. value is what has its name now.

    A new version of the library may have removed it, or given it a decorator of its own or of the standard library.
    """
    file = _file_of(value)
    is_standard = file.startswith((os.path.dirname(os.__file__), "<frozen")) and not package_of(file) and "unittest" not in file
    is_own = any(file.startswith(folder) for library in _CHECKED for folder in _folders_of(library))
    if value is None or is_own or (is_standard and hasattr(value, "__wrapped__")):
        return unknown(f"the code of {name}", *_CHECKED)
    return by(value, f"{name} is patched")


def by(value: object, reason: str) -> str:
    """Return a reason whose cause is a function or class. If that is from an installed package, name the package."""
    package = package_of(_file_of(value))
    return LibraryObstacle(f"{reason}, because of {_with_version(package)}") if package else reason


def unknown(what: str, *libraries: str) -> LibraryObstacle:
    """Say that something in these libraries, or in this Python, isn't as in the versions that shardfeed knows."""
    versions = [_with_version(library) for library in libraries if library in sys.modules]
    return LibraryObstacle(f"shardfeed doesn't know {what} with {', '.join(versions)} on Python {platform.python_version()}")


def package_of(file: str) -> str:
    """Return the name of the installed package that a file belongs to, or ""."""
    found = re.search(r".*[/\\](?:site|dist)-packages[/\\]([^/\\.]+)", file)
    return found[1] if found else ""


def _folders_of(library: str) -> list[str]:
    return [os.path.join(folder, "") for folder in getattr(sys.modules.get(library), "__path__", ())]


def _with_version(library: str) -> str:
    version = getattr(sys.modules.get(library), "__version__", "")
    return f"{'Pillow' if library == 'PIL' else library} {version}".rstrip()


def _file_of(value: Any) -> str:
    """Return the file that has the code of a function, module, class or other object, or ""."""
    if type(value) in (staticmethod, classmethod, MethodType):
        value = value.__func__
    elif type(value) is property:
        value = value.fget
    if type(value) is FunctionType:
        return own_code(value).co_filename
    cls = value if isinstance(value, type) else type(value)
    module = value if isinstance(value, ModuleType) else sys.modules.get(cls.__module__)
    return getattr(module, "__file__", None) or ""
