"""Send an exception from the user's code to the training process, with its type, traceback and row."""

import pickle
import traceback
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from ..._data.blame import message_of


class Failure(Exception):
    """Wraps an exception from the user's code. A Failure can be pickled even if the exception can't.

    where is a phrase such as "row 7". trace is the formatted traceback if the exception came from another process.
    """

    def __init__(self, error: BaseException, where: str, trace: str = "") -> None:
        super().__init__(f"{where}: {type(error).__name__}: {message_of(error)}")
        self.error, self.where, self.trace = error, where, trace

    def __reduce__(self) -> tuple[object, ...]:
        """Replace the exception with a _PickledError, which can always be pickled and unpickled."""
        error = self.error
        trace = self.trace or _format_traceback(error)
        classes = [(_qualified_name(kind), id(kind)) for kind in type(error).__mro__]
        attributes = {name: _try_pickle(value) for name, value in vars(error).items()}
        return _rebuild, (_PickledError(_try_pickle(error), classes, message_of(error), attributes), self.where, trace)

    def note(self) -> str:
        """Return a sentence that says where the error occurred."""
        note = f"The error occurred in {self.where}."
        # A debugger quits immediately in a worker, because the worker has no standard input.
        if self.trace and type(self.error).__name__ == "BdbQuit":
            note += " To use a debugger, set num_workers=0."
        return note

    def to_exception(self, advice: str = "") -> BaseException:
        """Return the original exception, annotated with where it occurred, `advice` and the worker's traceback."""
        error = self.error
        original_args = error.args
        note = self.note() + advice + (f" Worker traceback:\n{self.trace}" if self.trace else "")
        # Most exceptions build their message from args, so put the note there. An OSError builds it from strerror,
        # which gets only the location.
        with suppress(Exception):  # these attributes may be read-only, as in PyAV's errors and frozen dataclasses
            if isinstance(error, OSError) and error.strerror:
                error.strerror += f" (in {self.where})"
            else:
                error.args = (_Text(f"{message_of(error)}\n{note}"),)
                if message_contains(error, note):
                    return error
                error.args = original_args
        # The message lacks the note, because this is an OSError or has a custom __str__. Attach the note as the cause.
        cause = RuntimeError(note)
        cause.__cause__ = error.__cause__
        BaseException.__setattr__(error, "__cause__", cause)  # bypasses the __setattr__ of a frozen class
        return error


def message_contains(error: BaseException, text: str) -> bool:
    """Report whether str(error) succeeds and contains text. A custom __str__ may fail with unexpected args."""
    with suppress(Exception):
        return text in str(error)
    return False


def _format_traceback(error: BaseException) -> str:
    """Format an exception's traceback. Return "" for shardfeed's own input errors, where the message is enough."""
    modules = [frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_tb(error.__traceback__)]
    is_from_shardfeed = error.__cause__ is None and all(module.startswith("shardfeed.") for module in modules)
    if is_from_shardfeed and isinstance(error, (OSError, TypeError, ValueError)):
        return ""
    trace = "".join(traceback.format_exception(type(error), error, error.__traceback__))
    message = message_of(error)
    return trace if message_contains(error, message) else f"{trace}{message}\n"


class _Text(str):
    """Text that KeyError prints without quotes and escapes."""

    def __repr__(self) -> str:
        return str(self)


class _PickledError(NamedTuple):
    """An exception as a pickle, and also in pieces.

    The pieces are needed because pickle fails for local classes, and for most constructors with arguments of their own.
    """

    whole: bytes
    classes: list[tuple[str, int]]  # the name and id of its class, and then of each base class
    text: str
    attributes: dict[str, bytes]  # each one pickled separately

    def restore(self) -> BaseException:
        """Unpickle the exception. If that fails, rebuild it using the closest class available in this process."""
        with suppress(Exception):  # if an attempt fails, try the next one
            error: BaseException = pickle.loads(self.whole)
            if message_of(error) == self.text:  # unpickling calls the constructor again, which may garble the message
                return error
        for kind in self._candidate_classes():
            with suppress(Exception):
                return self._reconstruct(kind)
        return RuntimeError(self.text)

    def _candidate_classes(self) -> Iterator[type[BaseException]]:
        """Yield the loaded exception classes whose names match the original class or its bases, best match first."""
        known = list(_subclasses(BaseException))
        for name, class_id in self.classes:
            # Several classes may have this name. After a fork, the right one also has the same id.
            with_name = [kind for kind in known if _qualified_name(kind) == name]
            yield from (kind for kind in with_name if id(kind) == class_id)
            yield from (kind for kind in with_name if id(kind) != class_id)

    def _reconstruct(self, kind: type[BaseException]) -> BaseException:
        """Create an exception of class `kind` from the saved message and attributes, without calling __init__."""
        error = kind.__new__(kind)
        error.args = (_Text(self.text),)
        for name, value in self.attributes.items():
            if hasattr(kind, "__getattr__"):  # it may need the attribute, as urllib's HTTPError needs its file
                vars(error)[name] = None
            with suppress(Exception):  # omit an attribute that can't be restored
                setattr(error, name, pickle.loads(value))
        str(error)  # raises if the class's __str__ needs an attribute that couldn't be restored
        return error


def _rebuild(pickled: _PickledError, where: str, trace: str) -> Failure:
    return Failure(pickled.restore(), where, trace)


def _subclasses(kind: type[BaseException]) -> Iterator[type[BaseException]]:
    yield kind
    for child in kind.__subclasses__():
        yield from _subclasses(child)


def _qualified_name(kind: type) -> str:
    """Return a class's fully qualified name, normalizing a spawned worker's __mp_main__ module to __main__."""
    return f"{kind.__module__}.{kind.__qualname__}".replace("__mp_main__", "__main__")


def _try_pickle(value: object) -> bytes:
    """Pickle a value, or return b"" if that fails."""
    with suppress(Exception):
        return pickle.dumps(value)
    return b""
