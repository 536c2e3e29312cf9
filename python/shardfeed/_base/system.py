"""Say which system this is, and what the package may use on it.

All of the package runs on any Unix system, with calls that macOS has too. That is the portable path. Linux has faster or surer
calls for a few things, and code that uses one asks is_linux first. With SHARDFEED_PORTABLE=1 the answer is no, so that Linux
can test the portable path. Go's twin is internal/platform/portable. Windows can't pass sockets and memory in these ways, so only
DataLoader runs there, on PyTorch's workers.
"""

from __future__ import annotations

import multiprocessing
import os
import sys
from contextlib import suppress

USE_WSL = "on Windows, install shardfeed in WSL, the Windows Subsystem for Linux (wsl --install)"

_ENOUGH_FILES = 4096


def is_unix() -> bool:
    """Report whether the Go process and our own workers can run."""
    return sys.platform != "win32"


def is_linux() -> bool:
    """Report whether to use the calls that only Linux has."""
    return sys.platform == "linux" and os.environ.get("SHARDFEED_PORTABLE") != "1"


def require_unix() -> None:
    """Raise NotImplementedError on Windows."""
    if not is_unix():
        raise NotImplementedError(
            "Loader, Dataset and Stream require Linux or macOS, as does write() with source files or a transform. "
            f"Use DataLoader instead or, {USE_WSL}."
        )


def default_start_method() -> str:
    """Return how workers start if the program doesn't choose."""
    return multiprocessing.get_all_start_methods()[0] if is_linux() else "spawn"


def spawn_by_default() -> None:
    """Give multiprocessing the default of macOS, on the portable path. The program can still choose another start method.

    Otherwise, the first lock that a library makes would settle the method as Linux's default.
    """
    if not is_linux():
        multiprocessing.context._default_context._default_context = multiprocessing.get_context("spawn")  # type: ignore[attr-defined]


def allow_more_files() -> None:
    """Raise the soft limit of open files on the portable path. macOS begins with 256, and each worker takes about 8."""
    if is_linux():
        return
    import resource

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = _ENOUGH_FILES if hard == resource.RLIM_INFINITY else min(_ENOUGH_FILES, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        with suppress(OSError, ValueError):  # the kernel has a lower limit of its own
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


spawn_by_default()
