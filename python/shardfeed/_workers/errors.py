"""Carry an exception of the user's code to the loop, with its type, traceback and row."""

from __future__ import annotations

import pickle
import traceback
from collections.abc import Iterator
from contextlib import suppress


class Failure(Exception):
    """An exception of the user's code, and where it happened. It can always be pickled."""

    def __init__(self, error: BaseException, where: str, trace: str = "") -> None:
        super().__init__(f"{where}: {type(error).__name__}: {error}")
        self.error, self.where, self.trace = error, where, trace

    def __reduce__(self) -> tuple[object, ...]:
        error = self.error
        trace = self.trace or _trace(error)
        types = [(_name(kind), id(kind)) for kind in type(error).__mro__]
        attributes = {name: _dumps(value) for name, value in vars(error).items()}
        return _rebuild, (_dumps(error), types, str(error), attributes, self.where, trace)

    def note(self) -> str:
        """Return a sentence that says where the error occurred."""
        note = f"The error occurred in {self.where}."
        # A debugger quits immediately in a worker, because the worker has no standard input.
        if self.trace and type(self.error).__name__ == "BdbQuit":
            note += " To use a debugger, set num_workers=0."
        return note

    def explained(self, advice: str = "") -> BaseException:
        """Return the user's exception, with the row, some advice and the worker's traceback in its message."""
        error, args = self.error, self.error.args
        note = self.note() + advice + (f" Worker traceback:\n{self.trace}" if self.trace else "")
        if isinstance(error, OSError) and error.strerror:
            error.strerror += f" (in {self.where})"
        else:
            error.args = (_Text(f"{error}\n{note}"),)
        with suppress(Exception):
            if note in str(error):
                return error
        error.args = args  # its message doesn't come from them
        cause = RuntimeError(note)
        cause.__cause__, error.__cause__ = error.__cause__, cause
        return error


def _trace(error: BaseException) -> str:
    """Return the traceback of an exception, or "" if it reports bad input and has passed only through this package."""
    modules = [frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_tb(error.__traceback__)]
    ours = error.__cause__ is None and all(module.startswith("shardfeed.") for module in modules)
    if ours and isinstance(error, (OSError, TypeError, ValueError)):
        return ""
    return "".join(traceback.format_exception(type(error), error, error.__traceback__))


class _Text(str):
    """Text that KeyError prints without quotes and escapes."""

    def __repr__(self) -> str:
        return str(self)


def _rebuild(
    whole: bytes, types: list[tuple[str, int]], text: str, attributes: dict[str, bytes], where: str, trace: str
) -> Failure:
    """Unpickle a Failure. If the exception doesn't survive pickling, make one of its class, or of the nearest base that is known here."""
    with suppress(Exception):
        error = pickle.loads(whole)
        if str(error) == text:
            return Failure(error, where, trace)
    # Pickle fails for local classes, and for most constructors with arguments of their own.
    known = list(_subclasses(BaseException))
    for name, address in types:
        for kind in sorted((k for k in known if _name(k) == name), key=lambda k: id(k) != address):  # noqa: B023
            with suppress(Exception):
                error = kind.__new__(kind)
                error.args = (_Text(text),)
                for attribute, value in attributes.items():
                    with suppress(Exception):
                        setattr(error, attribute, pickle.loads(value))
                return Failure(error, where, trace)
    return Failure(RuntimeError(text), where, trace)


def _subclasses(kind: type[BaseException]) -> Iterator[type[BaseException]]:
    yield kind
    for child in kind.__subclasses__():
        yield from _subclasses(child)


def _name(kind: type) -> str:
    return f"{kind.__module__}.{kind.__qualname__}".replace("__mp_main__", "__main__")


def _dumps(value: object) -> bytes:
    with suppress(Exception):
        return pickle.dumps(value)
    return b""
