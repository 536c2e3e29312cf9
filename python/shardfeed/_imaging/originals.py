"""Detect monkey patches by comparing the functions and imports of a module with its source file.

A patch may have been applied before this package was imported, and may copy the name of the function that it
replaces. So code objects are compared with those that the module's loader reads from the file.

That is slow in a newly forked process, which copies the memory page of every object that it touches. A Snapshot
lets the child reuse its parent's result.
"""

import dis
import functools
import importlib.util
import inspect
import itertools
import operator
import sys
from collections.abc import Iterator, Sequence
from types import BuiltinFunctionType, CodeType, FunctionType, ModuleType
from typing import Any

from .interception import undiverted_code

_LIBRARIES = frozenset(
    ("PIL", "numpy", "torch", "torchvision", "abc", "collections", "contextlib", "enum", "pathlib", "types", "typing")
)
_LIBRARIES |= sys.stdlib_module_names - {"unittest"}

# These functions compute the annotations of a module or class.
_ANNOTATORS = ("__annotate__", "__annotate_func__")


class Snapshot:
    """A snapshot of the attributes and function code of modules and classes, to detect later patches."""

    def __init__(self, owners: Sequence[type | ModuleType]) -> None:
        self._views = [vars(owner).values() for owner in owners]
        self._sizes = list(map(len, self._views))
        self._members = list(itertools.chain.from_iterable(self._views))
        self._functions = [function for function in map(_unwrap, self._members) if type(function) is FunctionType]
        self._codes = list(map(undiverted_code, self._functions))

    def is_unchanged(self) -> bool:
        """Return whether every attribute and code object is the same as when the snapshot was taken.

        Changes to ints are ignored, since Pillow stores the state of its plugins in an int.
        """
        members = list(itertools.chain.from_iterable(self._views))
        if list(map(len, self._views)) != self._sizes:
            return False
        changed = itertools.compress(zip(members, self._members), map(operator.is_not, members, self._members))
        if not all(type(now) is int and type(then) is int for now, then in changed):
            return False
        return all(map(operator.is_, map(undiverted_code, self._functions), self._codes))


@functools.cache
def _module_code(name: str) -> CodeType | None:
    try:
        code: CodeType | None = importlib.util.find_spec(name).loader.get_code(name)  # type: ignore[union-attr]
    except AttributeError, ImportError, OSError, SyntaxError, ValueError:
        return None
    return code


def preload_source(module: str) -> None:
    """Load and cache the code needed to check module for monkey patches, without importing it."""
    source_functions(module)
    _imports(module)
    for code in _nested_code(_module_code(module)):
        if not code.co_flags & inspect.CO_NEWLOCALS:
            source_functions(module, code.co_name)


def _nested_code(code: CodeType | None) -> list[CodeType]:
    return [each for each in code.co_consts if isinstance(each, CodeType)] if code else []


@functools.cache
def source_functions(module: str, cls: str = "") -> dict[str, list[CodeType]]:
    """Return, by name, the code of the functions defined in the source of a module or one of its classes."""
    body = _module_code(module)
    if cls:
        body = next((each for each in _nested_code(body) if each.co_name == cls), None)
    found: dict[str, list[CodeType]] = {}
    for code in _nested_code(body):
        # Class bodies don't have the CO_NEWLOCALS flag.
        if code.co_flags & inspect.CO_NEWLOCALS and code.co_name not in _ANNOTATORS:
            found.setdefault(code.co_name, []).append(code)
    return found


def is_original(value: Any, module: str, cls: str, name: str) -> bool:
    """Return whether value is the unpatched function that the source file defines as module.cls.name.

    Pass cls="" for a module-level function.
    """
    value = _unwrap(value)
    return type(value) is FunctionType and undiverted_code(value) in source_functions(module, cls).get(name, ())


def _unwrap(value: Any) -> Any:
    """Return the function behind a staticmethod, classmethod or property, or else value itself."""
    if type(value) in (staticmethod, classmethod):
        return value.__func__
    if type(value) is property:
        return value.fget
    return value.func if type(value) is functools.cached_property else value


def lookup_attribute(owner: object, path: str) -> Any:
    """Return the attribute of owner at the dotted path, or None if it doesn't exist."""
    for name in path.split("."):
        owner = getattr(owner, name, None)
    return owner


def patched_functions(owner: type | ModuleType) -> list[str]:
    """Return the names of the functions in a module or class that were monkey-patched or deleted."""
    module, cls = (owner.__module__, owner.__name__) if isinstance(owner, type) else (owner.__name__, "")
    members = vars(owner)
    names = []
    for name in source_functions(module, cls):
        is_private = bool(cls) and name.startswith("__") and not name.endswith("__")
        value = members.get(f"_{cls.lstrip('_')}{name}" if is_private else name)
        if name.isidentifier() and not is_original(value, module, cls, name):
            names.append(name)
    return names


def rebound(module: ModuleType, only_packages: bool = False) -> list[str]:
    """Return the names that module imported and that were later rebound, such as F in torchvision.

    With only_packages, check only imports of the form `import PIL.Image`, whose target can be replaced without
    changing the module's globals.
    """
    members = vars(module)
    imports = _package_imports(module.__name__) if only_packages else _imports(module.__name__)
    return [name for name, path in imports if name in members and not _is_imported_from(members[name], name, path)]


def _is_imported_from(value: object, name: str, path: str) -> bool:
    """Return whether value, the global called name, is still the object imported from the dotted path.

    Apart from modules, only objects imported from torch packages are checked. All others are assumed to be
    unchanged.
    """
    if type(value).__name__ == "lazy_import":  # since Python 3.15, an import may be delayed until first use
        return True
    if sys.modules.get(path) is not None:
        if path.startswith(f"{name}."):  # import PIL.Image binds PIL, and code reaches the module through that
            if value is not sys.modules.get(name):
                return False
            value = lookup_attribute(value, path.partition(".")[2])
        if path.startswith(("PIL.", "torchvision.")) and (type(value) is not ModuleType or value.__name__ != path):
            return False  # a replacement, even if it is also in sys.modules
        return value is sys.modules[path]
    source, _, attribute = path.rpartition(".")
    if not source.startswith("torch") or value is getattr(sys.modules.get(source), attribute, value):
        return True
    # If another part of torch has been patched since, the module still has the original.
    return not source.startswith("torchvision.transforms.") and getattr(value, "__name__", None) == attribute


@functools.cache
def _imports(module: str) -> list[tuple[str, str]]:
    """Return the globals bound by a module's import statements, each with the dotted path that it imports."""
    found = []
    operands: list[Any] = [None, None]  # the last two values loaded: an import's level and fromlist
    source = path = ""
    for instruction in _import_instructions(_module_code(module)):
        if instruction.opname == "IMPORT_NAME":
            level, names = operands
            package = importlib.util.find_spec(module).parent  # type: ignore[union-attr]
            path = importlib.util.resolve_name("." * level + instruction.argval, package)
            source = path if names else ""
        elif instruction.opname == "IMPORT_FROM" and source:
            path = f"{source}.{instruction.argval}"
        elif instruction.opname.startswith("STORE_") and path:
            found.append((instruction.argval, path))
            path = ""
        elif instruction.opname.startswith("LOAD_"):  # this also marks the end of a star import
            operands = [operands[1], instruction.argval]
            path = ""
    return found


@functools.cache
def _package_imports(module: str) -> list[tuple[str, str]]:
    return [(name, path) for name, path in _imports(module) if path.startswith(f"{name}.")]


def _import_instructions(code: CodeType | None) -> Iterator[dis.Instruction]:
    """Yield a module's bytecode instructions through its last import. Decoding them all would be slow."""
    if code is None:
        return
    last = 2 * max(code.co_code[::2].rfind(dis.opmap[name]) for name in ("IMPORT_NAME", "IMPORT_FROM"))
    for instruction in dis.get_instructions(code):
        yield instruction
        if instruction.offset > last and instruction.opname.startswith("STORE_"):
            return


def added_overrides(cls: type) -> list[str]:
    """Return the names of properties and overriding methods that were added to cls after its definition."""
    defined = source_functions(cls.__module__, cls.__name__)
    names = []
    for name, value in vars(cls).items():
        if name in defined or name in ("__dict__", "__weakref__", *_ANNOTATORS) or isinstance(value, type):
            continue
        is_method = callable(value) or hasattr(value, "__get__")
        if hasattr(value, "__set__") or (is_method and any(name in vars(base) for base in cls.__mro__[1:])):
            names.append(name)
    return names


def is_from_library(value: object) -> bool:
    """Return whether a callable is an unmodified function, class or type hint of a library that torchvision uses."""
    if isinstance(value, BuiltinFunctionType):
        return True
    if type(value) is FunctionType:
        module = value.__globals__.get("__name__", "")
        return module.partition(".")[0] in _LIBRARIES and is_original(value, module, "", undiverted_code(value).co_name)
    if isinstance(value, type):
        return value.__module__.partition(".")[0] in _LIBRARIES or value.__module__ == "builtins"
    return type(value).__module__ in ("typing", "types", "collections.abc")


def is_original_class(cls: type) -> bool:
    """Return whether a class is the one defined in its module's source, rather than a subclass that replaced it."""
    body = _module_code(cls.__module__)
    if not any(code.co_name == cls.__qualname__ for code in _nested_code(body)):
        return False
    return not any(
        (base.__module__, base.__qualname__) == (cls.__module__, cls.__qualname__) for base in cls.__mro__[1:]
    )
