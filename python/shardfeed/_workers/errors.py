"""Send an exception from the user's code to the training process, with its type, traceback and row."""

from __future__ import annotations

import pickle
import traceback
from collections.abc import Iterator
from contextlib import suppress


class Failure(Exception):
    """Wraps an exception from the user's code. A Failure can be pickled even if the exception can't.

    where is a phrase such as "row 7". trace is the formatted traceback if the exception came from another process.
    """

    def __init__(self, error: BaseException, where: str, trace: str = "") -> None:
        super().__init__(f"{where}: {type(error).__name__}: {error}")
        self.error, self.where, self.trace = error, where, trace

    def __reduce__(self) -> tuple[object, ...]:
        """Pickle the exception as a whole, and also in pieces, which _rebuild uses if the whole cannot be restored."""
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
        error = self.error
        original_args = error.args
        note = self.note() + advice + (f" Worker traceback:\n{self.trace}" if self.trace else "")
        # First try to extend the message. An OSError builds it from strerror, and most other types from args.
        if isinstance(error, OSError) and error.strerror:
            error.strerror += f" (in {self.where})"
        else:
            error.args = (_Text(f"{error}\n{note}"),)
        with suppress(Exception):
            if note in str(error):
                return error
        # The message does not show the whole note, as with an OSError, so attach the note as the cause instead.
        error.args = original_args
        cause = RuntimeError(note)
        cause.__cause__ = error.__cause__
        error.__cause__ = cause
        return error


def _trace(error: BaseException) -> str:
    """Format an exception's traceback. Return "" for shardfeed's own errors about bad input, which need none."""
    modules = [frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_tb(error.__traceback__)]
    is_from_shardfeed = error.__cause__ is None and all(module.startswith("shardfeed.") for module in modules)
    if is_from_shardfeed and isinstance(error, (OSError, TypeError, ValueError)):
        return ""
    return "".join(traceback.format_exception(type(error), error, error.__traceback__))


class _Text(str):
    """Text that KeyError prints without quotes and escapes."""

    def __repr__(self) -> str:
        return str(self)


def _rebuild(
    whole: bytes, types: list[tuple[str, int]], text: str, attributes: dict[str, bytes], where: str, trace: str
) -> Failure:
    """Unpickle a Failure.

    whole is the pickled exception. If it can't be restored faithfully, build a substitute from its text and attributes.
    types lists the name and id of its class and of each base class, and the first that exists here is used.
    """
    with suppress(Exception):
        error = pickle.loads(whole)
        if str(error) == text:
            return Failure(error, where, trace)
    # Pickle fails for local classes, and for most constructors with arguments of their own.
    known = list(_subclasses(BaseException))
    for name, address in types:
        candidates = [kind for kind in known if _name(kind) == name]
        # Several classes may have this name. After a fork, the right one also has the same id, so try it first.
        candidates.sort(key=lambda kind: id(kind) != address)  # noqa: B023
        for kind in candidates:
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
    """Return a class's full name, which is the same in a spawned worker, where __main__ is called __mp_main__."""
    return f"{kind.__module__}.{kind.__qualname__}".replace("__mp_main__", "__main__")


def _dumps(value: object) -> bytes:
    """Pickle a value, or return b"" if that fails."""
    with suppress(Exception):
        return pickle.dumps(value)
    return b""
