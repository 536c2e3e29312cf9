"""Tell the exceptions of a bad row from those of the machine, the network, the scheduler and the user."""

from __future__ import annotations

import errno
import inspect
import re
import signal
import sys
import traceback
from collections.abc import Iterator
from types import FrameType

from .._feed.calls import is_of_reader

_ERRNOS = {
    getattr(errno, name, errno.ENOMEM)  # not every system has all
    for name in (
        "ENOMEM ENOBUFS EAGAIN EINTR EBUSY ECANCELED EMFILE ENFILE ENOLCK ENOSPC EDQUOT EROFS EIO EREMOTEIO ESTALE ENODEV ENXIO "
        "ETIMEDOUT EPIPE ENOTCONN ESHUTDOWN EADDRNOTAVAIL ECONNABORTED ECONNREFUSED ECONNRESET ENETDOWN ENETRESET ENETUNREACH "
        "EHOSTDOWN EHOSTUNREACH"
    ).split()
}

# Libraries have classes of their own, which needn't derive from Python's. This matches the name of a class or of a base.
_CLASSES = re.compile(
    "MemoryError|OutOfMemory|ResourceExhausted|AcceleratorError|Time[dD]?[oO]ut|^timeout$|DeadlineExceeded|Connect(ion\\w*)?Error|"
    "NetworkError|^gaierror$|IncompleteRead|^ImportError$|UncompletedJob|BrokenExecutor|Cancell?ed|Interrupt|Exit$|^BdbQuit$"
)

# Extensions report much as a plain RuntimeError or OSError.
_TEXTS = re.compile(
    "out of memory|(can't|cannot|failed to|unable to) allocate|insufficient memory|not enough memory|bad_alloc|can't start new thread|"
    "resource temporarily unavailable|too many open files|no space left on device|input/output error|stale (nfs )?file handle|"
    "CUDA error|initialize CUDA|Numpy is not available|database( table)? is locked|disk is full|disk I/O error",
    re.IGNORECASE,
)

_ALARM = getattr(signal, "SIGALRM", None)  # Windows has none
_KILLED = -9  # the status of a program that SIGKILL has ended, as it does if memory runs out
_OF_SERVERS = (408, 429, 500, 502, 503, 504)  # statuses of HTTP


def is_bad_row(error: BaseException) -> bool:
    """Report whether skip_bad covers an exception that came while a row was read or transformed.

    It doesn't if the exception, or one that has led to it, says nothing about the row. Another run would read that row
    well, so skipping it would lose it, and a resume would give other rows.
    """
    return not any(_is_of_surroundings(each) for each in _with_causes(error))


def as_exception(error: BaseException) -> Exception:
    """Return what the user's code has raised as an Exception. Raise it again if it is meant to end the program or the task.

    Other instances of BaseException, such as a panic in a Rust extension, are errors like any other.
    """
    if isinstance(error, Exception):
        return error
    if _is_of_surroundings(error):
        raise error
    wrapped = RuntimeError(f"{type(error).__name__}: {error}")
    wrapped.__cause__ = error
    return wrapped


def is_from_signal(error: BaseException) -> bool:
    """Report whether a signal handler has raised an exception. Python calls one with a number and the interrupted frame.

    SIGALRM doesn't count: with that, programs give up a row that takes too long.
    """
    for frame, _ in traceback.walk_tb(error.__traceback__):
        if frame.f_code.co_argcount < 2 and not frame.f_code.co_flags & inspect.CO_VARARGS:
            continue
        names, rest, _, variables = inspect.getargvalues(frame)
        values = [variables.get(name) for name in names]
        if rest is not None and type(variables.get(rest)) is tuple:
            values.extend(variables[rest])
        if any(
            type(first) is int and first != _ALARM and type(second) is FrameType
            for first, second in zip(values, values[1:])
        ):
            return True
    return False


def _is_of_surroundings(error: BaseException) -> bool:
    if is_of_reader(error) or _has_class_of_machine(error) or vars(error).get("returncode") == _KILLED:
        return True
    if isinstance(error, OSError) and error.errno in _ERRNOS:
        return True
    return _has_status_of_server(error) or _has_text_of_machine(error) or is_from_signal(error)


def _has_class_of_machine(error: BaseException) -> bool:
    """Report whether the name of an exception's class blames the machine. A ValueError or LookupError never does, whatever its name."""
    return not isinstance(error, (ValueError, LookupError)) and any(
        _CLASSES.search(kind.__name__) for kind in type(error).__mro__
    )


def _has_status_of_server(error: BaseException) -> bool:
    """Report whether an exception of urllib, aiohttp, requests, httpx or botocore has an HTTP status that blames the server."""
    attributes = vars(error)
    response = attributes.get("response")
    if isinstance(response, dict):
        return response.get("ResponseMetadata", {}).get("HTTPStatusCode") in _OF_SERVERS
    status = getattr(response, "status_code", None) or attributes.get(
        "code" if isinstance(error, OSError) else "status"
    )
    return isinstance(status, int) and status in _OF_SERVERS


def _has_text_of_machine(error: BaseException) -> bool:
    """Report whether the message of a vague exception blames the machine. Others may quote the row, so their text doesn't count."""
    is_vague = isinstance(error, RuntimeError) or (isinstance(error, OSError) and error.errno is None)
    if is_vague or type(error).__module__ in ("cv2", "sqlite3") or not isinstance(error, Exception):
        return _TEXTS.search(str(error)) is not None
    return False


def _with_causes(error: BaseException) -> Iterator[BaseException]:
    """Yield an exception, and all that have led to it."""
    found = [error]
    for each in found:
        yield each
        causes = [each.__cause__]
        if type(each).__name__.endswith("ExceptionGroup"):
            causes.extend(getattr(each, "exceptions", ()))
        if _has_led_to(each.__context__, each):
            causes.append(each.__context__)
        found.extend(
            cause for cause in causes if isinstance(cause, BaseException) and not any(cause is known for known in found)
        )


def _has_led_to(context: BaseException | None, error: BaseException) -> bool:
    """Report whether the __context__ of an exception has caused it. It may only be an exception that was being handled meanwhile."""
    if context is None or context.__traceback__ is None:
        return context is not None
    handler = context.__traceback__.tb_frame
    if any(
        frame is handler for frame, _ in traceback.walk_stack(sys._getframe())
    ):  # the whole loop runs in that handler
        return False
    if isinstance(context, ImportError):  # the handler may have fallen back on another library, which has met a bad row
        return [frame for frame, _ in traceback.walk_tb(error.__traceback__)][-1:] == [handler]
    return True
