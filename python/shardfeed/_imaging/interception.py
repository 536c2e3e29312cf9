"""Divert the calls of a library's functions, for one thread and for a short time.

A function is diverted by replacing its code, so it stays the same object. That reaches all names under which programs
have imported it, and pickles and other patches don't notice. The new code calls a handler if the thread has a
recording, and otherwise the old code. When the last thread has ended its recording, all functions get their old code
back.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from types import CodeType, FunctionType
from typing import Any

from .._base.forks import after_fork

# It takes the recording and the function's arguments. It returns the result, or NotImplemented to let the function run.
Handler = Callable[..., object]


class _Thread(threading.local):
    recording: Any = None


thread = _Thread()
lock = threading.RLock()
_users: dict[Diversion, int] = {}  # how many threads need each
dispatchers: dict[str, Callable[..., object]] = {}  # which the new code calls, by a key that it has as a constant
_replaced: dict[int, CodeType] = {}  # the old code, by the id of the new


class Diversion:
    """A function without a closure, and its handler.

    _frameworks.wrapping.wrap_in_place also replaces code, but permanently, and it changes the function's defaults too.
    A Diversion begins and ends with each batch while other threads may call the function, so it must switch with a
    single assignment.
    """

    def __init__(self, function: FunctionType, handler: Handler) -> None:
        self._function = function
        self._old = function.__code__
        self.original = FunctionType(self._old, function.__globals__, function.__name__, function.__defaults__)
        self.original.__kwdefaults__ = function.__kwdefaults__
        key = f"{function.__module__}.{function.__qualname__} {len(dispatchers)}"
        dispatchers[key] = _dispatcher(self.original, handler)
        self._new = _code_that_calls(key, self._old.co_name)
        _replaced[id(self._new)] = self._old

    def is_possible(self) -> bool:
        """Report whether nobody else has replaced the function's code."""
        return self._function.__code__ is self._old or self._function.__code__ is self._new

    def begin(self) -> None:
        """Give the function the new code."""
        vars(self._function)["__wrapped__"] = self.original  # inspect reads the signature and the source from it
        self._function.__code__ = self._new

    def end(self) -> None:
        """Give the function its old code."""
        if self._function.__code__ is self._new:
            self._function.__code__ = self._old
        vars(self._function).pop("__wrapped__", None)


def own_code(function: FunctionType) -> CodeType:
    """Return the code that a function has when it isn't diverted."""
    code = function.__code__
    return _replaced.get(id(code), code)


@contextmanager
def diverting(diversions: Sequence[Diversion]) -> Iterator[None]:
    """Divert some functions. Their handlers run only in threads that have a recording."""
    with lock:
        for diversion in diversions:
            _users[diversion] = _users.get(diversion, 0) + 1
            diversion.begin()
    try:
        yield
    finally:
        with lock:
            for diversion in diversions:
                _users[diversion] -= 1
                if not _users[diversion]:
                    diversion.end()


@contextmanager
def recording_into(recording: object) -> Iterator[None]:
    """Give this thread a recording. With None, diverted functions run as usual."""
    before = thread.recording
    thread.recording = recording
    pid = os.getpid()
    try:
        yield
    finally:
        thread.recording = before if pid == os.getpid() else None


def _dispatcher(original: Callable[..., object], handler: Handler) -> Callable[..., object]:
    is_for_images = original.__name__ != "convert_to_tensors"  # transformers calls that for sounds too

    def dispatch(*args: object, **kwargs: object) -> object:
        recording = thread.recording
        if recording is not None and recording.accepts_call(is_for_images):
            try:
                result = handler(recording, *args, **kwargs)
            except TypeError as error:
                assert error.__traceback__ is not None
                if error.__traceback__.tb_next is not None:  # otherwise the arguments don't fit the handler
                    raise
            else:
                if result is not NotImplemented:
                    return result
        return original(*args, **kwargs)

    return dispatch


def _code_that_calls(key: str, name: str) -> CodeType:
    """Return code that calls a dispatcher, and that works with the globals of any module.

    Another thread may run torch.compile on the code. That follows an import, but fails if a constant is a function.
    """

    def forward(*args: object, **kwargs: object) -> object:
        from shardfeed._imaging.interception import dispatchers

        return dispatchers["the key"](*args, **kwargs)

    constants = tuple(key if each == "the key" else each for each in forward.__code__.co_consts)
    return forward.__code__.replace(co_consts=constants, co_name=name)


@after_fork
def _after_fork() -> None:
    """End the recording, whose Go process and memory are the parent's."""
    global lock
    lock = threading.RLock()
    thread.recording = None
