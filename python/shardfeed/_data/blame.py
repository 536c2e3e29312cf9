"""Decide whether an exception was caused by a bad row or by the environment.

skip_bad may only skip rows that are themselves at fault, such as a corrupt image. Environment errors, such as running
out of memory, a network outage, preemption or Ctrl-C, must be raised. They are recognized by their errno, class name,
message, HTTP status or traceback.
"""

import errno
import inspect
import os
import re
import signal
import sys
import traceback
from collections.abc import Iterator
from contextlib import suppress
from types import FrameType

from .._feed.calls import is_reader_error

_ENVIRONMENT_ERRNOS = {
    getattr(errno, name, errno.ENOMEM)  # Some names are not defined on every platform.
    for name in (
        "ENOMEM ENOBUFS EAGAIN EINTR EBUSY ECANCELED EMFILE ENFILE ENOLCK ENOSPC EDQUOT EROFS EIO EREMOTEIO ESTALE "
        "ENODEV ENXIO ETIMEDOUT EPIPE ENOTCONN ESHUTDOWN EADDRNOTAVAIL ECONNABORTED ECONNREFUSED ECONNRESET ENETDOWN "
        "ENETRESET ENETUNREACH EHOSTDOWN EHOSTUNREACH"
    ).split()
}

# Exception classes are matched by name, because library exceptions often do not derive from the built-in ones.
_ENVIRONMENT_CLASSES = re.compile(
    "MemoryError|OutOfMemory|ResourceExhausted|AcceleratorError|Time[dD]?[oO]ut|^timeout$|DeadlineExceeded|"
    "Connect(ion\\w*)?Error|NetworkError|^gaierror$|IncompleteRead|^ImportError$|UncompletedJob|BrokenExecutor|"
    "Cancell?ed|Interrupt|Exit$|^BdbQuit$"
)

# Exception class names that indicate an outage or invalid credentials, but only in the package under which they are
# listed. Subclasses match too.
_HTTPX_CLASSES = {"RemoteProtocolError", "ProxyError"}
_CLIENT_CLASSES = {
    "aiohttp": {"ClientPayloadError"},
    "azure": {"ServiceRequestError", "ServiceResponseError", "ClientAuthenticationError"},
    "botocore": {
        "HTTPClientError",
        "NoCredentialsError",
        "PartialCredentialsError",
        "CredentialRetrievalError",
        "MetadataRetrievalError",
        "NoAuthTokenError",
        "TokenRetrievalError",
        "SSOError",
        "LoginError",
    },
    "boto3": {"RetriesExceededError"},
    "s3transfer": {"RetriesExceededError"},
    "google": {"RefreshError", "TransportError", "DefaultCredentialsError", "RetryError"},
    "httpx": _HTTPX_CLASSES,
    "httpx2": _HTTPX_CLASSES,
    "requests": {"ChunkedEncodingError"},
    "ssl": {"SSLEOFError", "SSLZeroReturnError"},
    "urllib": {"ContentTooShortError"},
    "urllib3": {"ProtocolError", "ProxyError", "EmptyPoolError"},
}

# Error codes that object stores return with HTTP status 400 or 403. AccessDenied is excluded, because S3 also
# returns it for a missing object if the caller may not list the bucket.
_STORAGE_ERRORS = re.compile(
    r"\b(ExpiredToken(Exception)?|InvalidToken|TokenRefreshRequired|InvalidAccessKeyId|InvalidClientTokenId|"
    r"SignatureDoesNotMatch|AuthenticationFailed|RequestExpired|Request has expired|RequestTimeTooSkewed|"
    r"RequestTimeout|Throttling(Exception)?)\b"
)

# Matches object store failures that pyarrow raises as a plain OSError. A HEAD response has no body, so an expired
# token shows up only as HTTP status 400.
_ARROW_MESSAGES = re.compile(
    r"AWS Error (NETWORK_CONNECTION|SERVICE_UNAVAILABLE|INTERNAL_FAILURE|SLOW_DOWN|THROTTLING|REQUEST_TIME|"
    r"REQUEST_EXPIRED|INVALID_ACCESS_KEY_ID|INVALID_CLIENT_TOKEN_ID|SIGNATURE_DOES_NOT_MATCH)|"
    rf"\(HTTP status 400\) during Head|AWS Error .*{_STORAGE_ERRORS.pattern}|"
    r"google::cloud::Status\((UNAVAILABLE|DEADLINE_EXCEEDED|RESOURCE_EXHAUSTED|INTERNAL|UNAUTHENTICATED)"
)

# Extracts the HTTP status from an error message from pyarrow or from urllib3's Retry, which requests also uses.
_STATUS_IN_MESSAGE = re.compile(r"AWS Error \w+ \(HTTP status (\d+)\)|too many (\d+) error responses")

# C extensions often raise a plain RuntimeError or OSError, which can only be recognized by its message.
_ENVIRONMENT_MESSAGES = re.compile(
    "out of memory|(can't|cannot|failed to|unable to) allocate|insufficient memory|not enough memory|bad_alloc|"
    "can't start new thread|resource temporarily unavailable|too many open files|no space left on device|"
    "input/output error|stale (nfs )?file handle|refreshed credentials are still expired|"
    "CUDA error|initialize CUDA|Numpy is not available|database( table)? is locked|disk is full|disk I/O error",
    re.IGNORECASE,
)

_ALARM = getattr(signal, "SIGALRM", None)  # Windows has no SIGALRM.
_SIGKILL_RETURN_CODE = (
    -9
)  # The return code of a subprocess that received SIGKILL, typically from the out-of-memory killer.
_ENVIRONMENT_STATUSES = (401, 407, 408, 429, 500, *range(502, 600))  # 501 means that the request is not supported.

_PYAV_UNNAMED_FILE = "<none>"  # PyAV's file name for an object such as a BytesIO.
_PLAYLIST_PREFIXES = (b"#EXTM3U", b"ffconcat", b"<?xml", b"<MPD")  # These files make FFmpeg read other files or URLs.
_READ_BYTES = 1 << 20


class ProgramError(RuntimeError):
    """Reports a mistake in the user's code that has nothing to do with the row being read, so no row is skipped."""


def is_bad_row(error: BaseException) -> bool:
    """Report whether skip_bad may skip a row that raised this exception while it was read or transformed.

    The result is False if the exception or any of its causes is an environment error. The row would be readable in
    another run, so skipping it would lose valid data and make resuming nondeterministic.
    """
    if is_wrong_thread(error):
        return False
    return not any(isinstance(each, ProgramError) or _is_environment_error(each) for each in _exception_chain(error))


def is_wrong_thread(error: BaseException) -> bool:
    """Report whether an exception was caused by using a SQLite connection outside the thread that opened it."""
    from_sqlite = (each for each in _exception_chain(error) if type(each).__module__ == "sqlite3")
    return any("created in a thread" in str(each) for each in from_sqlite)


def as_exception(error: BaseException) -> Exception:
    """Convert a BaseException from user code, such as a Rust extension's panic, to an ordinary Exception.

    Exceptions that are meant to stop the program or task, such as KeyboardInterrupt, are re-raised instead.
    """
    if isinstance(error, Exception):
        return error
    if _is_environment_error(error):
        raise error
    wrapped = RuntimeError(f"{type(error).__name__}: {message_of(error)}")
    wrapped.__cause__ = error
    return wrapped


def message_of(error: BaseException) -> str:
    """Return str(error), or the exception's class and arguments if its __str__ method fails."""
    for describe in str, repr:
        with suppress(Exception):
            return describe(error)
    return type(error).__name__


def is_from_signal(error: BaseException) -> bool:
    """Report whether an exception was raised by a signal handler.

    A handler is recognized in the traceback by two consecutive arguments: a signal number and a frame. SIGALRM is
    excluded, because programs use it to time out a slow row.
    """
    for frame, _ in traceback.walk_tb(error.__traceback__):
        accepts_two_arguments = frame.f_code.co_argcount >= 2 or frame.f_code.co_flags & inspect.CO_VARARGS
        if not accepts_two_arguments:
            continue
        names, varargs_name, _, variables = inspect.getargvalues(frame)
        arguments = [variables.get(name) for name in names]
        if varargs_name is not None and type(variables.get(varargs_name)) is tuple:
            arguments.extend(variables[varargs_name])
        for first, second in zip(arguments, arguments[1:]):
            is_handler = type(first) is int and type(second) is FrameType
            if is_handler and first != _ALARM:
                return True
    return False


def _is_environment_error(error: BaseException) -> bool:
    """Report whether error indicates a system failure, such as a network outage, rather than bad data.

    Chained exceptions are not examined.
    """
    if is_reader_error(error) or _has_environment_class(error):
        return True
    if vars(error).get("returncode") == _SIGKILL_RETURN_CODE:
        return True
    if isinstance(error, OSError) and error.errno in _ENVIRONMENT_ERRNOS:
        return not _is_truncated_media(error)
    return _has_environment_response(error) or _has_environment_message(error) or is_from_signal(error)


def _is_truncated_media(error: BaseException) -> bool:
    """Report whether error is an EIO from PyAV that storage did not cause.

    FFmpeg also returns EIO if a file ends too early, as in a Matroska header. Reading the file tells the two apart.
    """
    if _package_of(type(error)) != "av" or getattr(error, "errno", None) != errno.EIO:
        return False
    path = getattr(error, "filename", None)
    if path == _PYAV_UNNAMED_FILE:
        return True  # If reading a file object fails, PyAV raises that object's exception instead.
    if not isinstance(path, str) or not os.path.isfile(path):
        return False
    try:
        with open(path, "rb") as file:
            if file.read(_READ_BYTES).startswith(_PLAYLIST_PREFIXES):
                return False
            while file.read(_READ_BYTES):
                pass
    except OSError:
        return False
    return True


def _has_environment_class(error: BaseException) -> bool:
    """Report whether the name of error's class or of a base class indicates a system or network failure."""
    if isinstance(error, (ValueError, LookupError)):
        return False
    return any(
        _ENVIRONMENT_CLASSES.search(kind.__name__) or kind.__name__ in _CLIENT_CLASSES.get(_package_of(kind), ())
        for kind in type(error).__mro__
    )


def _package_of(kind: type) -> str:
    return str(kind.__module__).partition(".")[0]


def _has_environment_response(error: BaseException) -> bool:
    """Report whether the HTTP response attached to error indicates an outage or invalid credentials."""
    attributes = vars(error)
    response = attributes.get("response")
    if isinstance(response, dict):
        status = response.get("ResponseMetadata", {}).get("HTTPStatusCode")
        if status == 400 and attributes.get("operation_name") == "HeadObject":
            return True  # A HEAD response has no body, so this is the only sign of an expired token.
        details = response.get("Error")
        text = str(details.get("Code")) if isinstance(details, dict) else ""
    else:
        status = getattr(response, "status_code", None) or _http_status_attribute(error)
        body = getattr(response, "_content", None)  # The public attribute might read from the network.
        text = body[:1024].decode("latin-1") if isinstance(body, bytes) else ""
    if not isinstance(status, int):
        return False
    if status in (400, 403):
        return _STORAGE_ERRORS.search(text) is not None
    return status in _ENVIRONMENT_STATUSES


def _http_status_attribute(error: BaseException) -> object:
    """Return the exception's `code` or `status` attribute, where client libraries store the HTTP status."""
    if _package_of(type(error)) in ("gcsfs", "google"):
        return getattr(error, "code", None)
    return vars(error).get("code" if isinstance(error, OSError) else "status")


def _has_environment_message(error: BaseException) -> bool:
    """Report whether the exception's message indicates an environment error.

    Only generic exception types are checked, because the messages of other types may quote the row's contents.
    """
    lacks_errno = isinstance(error, OSError) and error.errno is None
    has_generic_type = isinstance(error, RuntimeError) or _package_of(type(error)) in ("cv2", "sqlite3", "urllib3")
    if lacks_errno or has_generic_type or not isinstance(error, Exception):
        message = message_of(error)
        if any(map(_is_truncated_media, _exception_chain(error))):  # The message may quote that cause.
            message = message.replace(os.strerror(errno.EIO), "")
        status = _STATUS_IN_MESSAGE.search(message)
        if status and int(status[1] or status[2]) in _ENVIRONMENT_STATUSES:
            return True
        return bool(_ENVIRONMENT_MESSAGES.search(message) or _ARROW_MESSAGES.search(message))
    return False


def _exception_chain(error: BaseException) -> Iterator[BaseException]:
    """Yield an exception and all of its direct and indirect causes, each once."""
    found = [error]
    for each in found:
        yield each
        causes = [each.__cause__]
        if type(each).__name__.endswith("ExceptionGroup"):
            causes.extend(getattr(each, "exceptions", ()))
        if _is_cause(each.__context__, each):
            causes.append(each.__context__)
        found.extend(
            cause for cause in causes if isinstance(cause, BaseException) and not any(cause is known for known in found)
        )


def _is_cause(context: BaseException | None, error: BaseException) -> bool:
    """Report whether context, which is error.__context__, actually caused error.

    It may instead be an unrelated exception that was being handled when error was raised.
    """
    if context is None:
        return False
    if context.__traceback__ is None:
        return True
    handler = context.__traceback__.tb_frame  # The frame whose except block caught context.
    if any(frame is handler for frame, _ in traceback.walk_stack(sys._getframe())):
        return False  # The whole training loop is running inside that except block.
    if isinstance(context, ImportError):
        # The except block may have fallen back to a different library, which then failed on a bad row.
        # So the ImportError is the cause only if the except block itself raised the error.
        frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
        return bool(frames) and frames[-1] is handler
    return True
