"""Temporarily intercept ("divert") calls to library functions, for one thread.

A function is diverted by replacing its __code__, so it remains the same object. This covers every name under which
it has been imported, and does not affect pickling or other patches. The new code calls a handler if the thread has
a recording, and the original code otherwise. The original code is restored when the last thread stops recording.
"""

import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from types import CodeType, FunctionType
from typing import Any

from .._base.forks import after_fork

# A handler takes the recording and the function's arguments. It returns the result, or NotImplemented to let the
# original function run.
Handler = Callable[..., object]


class _ThreadState(threading.local):
    recording: Any = None


thread = _ThreadState()
lock = threading.RLock()
_use_counts: dict[Diversion, int] = {}  # the number of threads using each diversion
dispatchers: dict[str, Callable[..., object]] = {}  # the replacement code looks up its dispatcher here
_original_codes: dict[int, CodeType] = {}  # original code objects, keyed by the id of their replacement


class Diversion:
    """Temporarily redirects calls of a function to a handler, by replacing the function's code object.

    The function must not have a closure. _frameworks.wrapping.wrap_in_place also replaces code, but permanently,
    and it changes the function's defaults too. A Diversion is switched on and off for each batch while other
    threads may be calling the function, so it must switch with a single assignment.

    If needs_recording is false, the handler receives the calls of all threads. Its first argument is then the original
    function, which it must call itself.
    """

    def __init__(self, function: FunctionType, handler: Handler, needs_recording: bool = True) -> None:
        self._function = function
        self._original_code = function.__code__
        self.original = FunctionType(
            self._original_code, function.__globals__, function.__name__, function.__defaults__
        )
        self.original.__kwdefaults__ = function.__kwdefaults__
        key = f"{function.__module__}.{function.__qualname__} {len(dispatchers)}"
        if needs_recording:
            dispatchers[key] = _make_dispatcher(self.original, handler)
        else:
            dispatchers[key] = partial(handler, self.original)
        self._forwarding_code = _make_forwarding_code(key, self._original_code.co_name)
        _original_codes[id(self._forwarding_code)] = self._original_code

    def can_divert(self) -> bool:
        """Return whether the function can be intercepted, meaning that nothing else has replaced its code."""
        return self._function.__code__ is self._original_code or self._function.__code__ is self._forwarding_code

    def begin(self) -> None:
        """Start intercepting calls by installing the replacement code in the function."""
        # A Diversion outlives an iteration, so the program may have changed the default arguments.
        self.original.__defaults__ = self._function.__defaults__
        self.original.__kwdefaults__ = self._function.__kwdefaults__
        vars(self._function)["__wrapped__"] = self.original  # inspect reads the signature and the source from it
        self._function.__code__ = self._forwarding_code

    def end(self) -> None:
        """Stop intercepting calls by restoring the function's original code."""
        if self._function.__code__ is self._forwarding_code:
            self._function.__code__ = self._original_code
        vars(self._function).pop("__wrapped__", None)


def undiverted_code(function: FunctionType) -> CodeType:
    """Return the code object of function, ignoring any temporary replacement by a Diversion."""
    code = function.__code__
    return _original_codes.get(id(code), code)


@contextmanager
def diverting(diversions: Sequence[Diversion]) -> Iterator[None]:
    """Intercept the functions in diversions for the duration of the with block.

    By default, their handlers run only in threads that have an active recording.
    """
    with lock:
        for diversion in diversions:
            _use_counts[diversion] = _use_counts.get(diversion, 0) + 1
            diversion.begin()
    try:
        yield
    finally:
        with lock:
            for diversion in diversions:
                _use_counts[diversion] -= 1
                if not _use_counts[diversion]:
                    diversion.end()


@contextmanager
def recording_into(recording: object) -> Iterator[None]:
    """Make recording this thread's active recording for the duration of the with block.

    If it is None, intercepted functions run normally.
    """
    before = thread.recording
    thread.recording = recording
    pid = os.getpid()
    try:
        yield
    finally:
        thread.recording = before if pid == os.getpid() else None


def _make_dispatcher(original: Callable[..., object], handler: Handler) -> Callable[..., object]:
    is_for_images = original.__name__ != "convert_to_tensors"  # transformers also calls it for audio

    def dispatch(*args: object, **kwargs: object) -> object:
        recording = thread.recording
        if recording is not None and recording.accepts_call(is_for_images):
            try:
                result = handler(recording, *args, **kwargs)
            except TypeError as error:
                assert error.__traceback__ is not None
                if error.__traceback__.tb_next is not None:  # otherwise, the handler's signature didn't match
                    raise
            else:
                if result is not NotImplemented:
                    return result
        return original(*args, **kwargs)

    return dispatch


def _make_forwarding_code(key: str, name: str) -> CodeType:
    """Return a code object that forwards its arguments to dispatchers[key], and works in any module.

    The code finds the dispatcher through an import rather than a constant, because another thread may run
    torch.compile on it, which fails on function constants.
    """

    def forward(*args: object, **kwargs: object) -> object:
        from shardfeed._imaging.interception import dispatchers

        return dispatchers["the key"](*args, **kwargs)

    constants = tuple(key if each == "the key" else each for each in forward.__code__.co_consts)
    return forward.__code__.replace(co_consts=constants, co_name=name)


@after_fork
def _after_fork() -> None:
    """Reset the lock and stop recording in a forked child, since the Go process belongs to the parent."""
    global lock
    lock = threading.RLock()
    thread.recording = None
