"""Detect the operating system, and decide which of its features to use.

The whole package runs on any Unix system, including macOS. The code that does so is called the portable path. Linux has
faster or more reliable system calls for a few things, and code that uses them checks is_linux first. Setting
SHARDFEED_PORTABLE=1 makes is_linux return False, so that the portable path can be tested on Linux. The equivalent Go
package is internal/platform/portable.

Windows can't share sockets and memory in the same way. So it has no reader process, and DataLoader uses PyTorch's
workers there. All messages about these limits are in this module.
"""

import multiprocessing
import os
import signal
import subprocess
import sys
from contextlib import suppress
from typing import NoReturn

_TARGET_FILE_LIMIT = 4096
_OOM_SCORE_FILE = "/proc/self/oom_score_adj"
_MAX_OOM_SCORE = 1000


def is_unix() -> bool:
    """Report whether this is a Unix system, which the reader process and shardfeed's workers require."""
    return sys.platform != "win32"


def is_linux() -> bool:
    """Report whether Linux-specific system calls should be used."""
    return sys.platform == "linux" and os.environ.get("SHARDFEED_PORTABLE") != "1"


def windows_obstacle(subject: str = "it") -> str:
    """Return a clause that says why a feature is unavailable on Windows, or "" on other systems."""
    if is_unix():
        return ""
    return f"{subject} requires Linux, macOS or WSL, the Windows Subsystem for Linux (wsl --install)"


def require_unix() -> None:
    """Raise NotImplementedError on Windows. Call this before any work that needs the reader process."""
    if obstacle := windows_obstacle("shardfeed's reader process"):
        raise NotImplementedError(
            f"Loader, Dataset, Stream and some uses of write() are not available on Windows, because {obstacle}. "
            "Install shardfeed in WSL, or load your data with shardfeed.DataLoader."
        )


def is_same_program(first: str, second: str) -> bool:
    """Report whether two paths name the same executable. On Windows, pip's scripts omit ".exe" from sys.argv[0]."""
    paths = [os.path.normcase(os.path.realpath(path)) for path in (first, second)]
    if not is_unix():
        paths = [path.removesuffix(".exe") for path in paths]
    return paths[0] == paths[1]


def replace_process(program: str, argv: list[str]) -> NoReturn:
    """Run a program in place of this process. On Windows, wait for it instead, and exit with its status.

    There, os.execv would return to the shell immediately, with status 0.
    """
    if is_unix():
        os.execv(program, argv)
    signal.signal(signal.SIGINT, lambda *_: None)  # the program gets Ctrl-C too
    status = subprocess.call(argv, executable=program)
    sys.exit(status - 2**32 if status >= 2**31 else status)  # older Pythons accept only a signed 32-bit status


def spawn_by_default() -> None:
    """Make spawn the default start method on the portable path, as on macOS. The program can still override it.

    Otherwise, when the portable path runs on Linux, creating any multiprocessing lock would select Linux's default.
    """
    if not is_linux():
        multiprocessing.context._default_context._default_context = multiprocessing.get_context("spawn")  # type: ignore[attr-defined]


def allow_more_files() -> None:
    """Raise the soft limit on open files on the portable path. macOS allows 256, and each worker uses about 8."""
    if is_linux():
        return
    import resource

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = _TARGET_FILE_LIMIT if hard == resource.RLIM_INFINITY else min(_TARGET_FILE_LIMIT, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        with suppress(OSError, ValueError):  # the kernel may enforce a lower limit
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def raise_oom_score() -> None:
    """Make this process the first choice of Linux's out-of-memory (OOM) killer, if the system allows that."""
    if is_linux():
        with suppress(OSError), open(_OOM_SCORE_FILE, "w") as file:
            file.write(str(_MAX_OOM_SCORE))


spawn_by_default()
