"""Check that a Go program has the version of this package. Their protocols change between versions."""

from __future__ import annotations

import errno
import functools
import os
import re
import subprocess

from ._base.forks import starting_child
from ._version import __version__

_PATIENCE = 60  # seconds, for an answer to --version


class Misfit(OSError):
    """The program isn't the command shardfeed of this version."""


def check(program: str) -> None:
    """Raise Misfit unless the program is shardfeed of this version, and runs on this machine."""
    about = os.stat(program)
    _check(program, (about.st_ino, about.st_size, about.st_ctime_ns))


@functools.lru_cache(maxsize=8)
def _check(program: str, state: tuple[int, ...]) -> None:
    """Ask a program that fits only once in each process. state changes if its file is replaced."""
    problem = _ask(program)
    if not problem:
        return
    if os.environ.get("SHARDFEED_COMMAND"):
        advice = (
            f"Unset SHARDFEED_COMMAND, or set it to a v{__version__} executable built for this machine "
            "(`go build ./cmd/shardfeed`)."
        )
    else:
        advice = "Reinstall shardfeed from a wheel for this platform, or run `pip install ./python` in a git clone."
    raise Misfit(f"The shardfeed v{__version__} Python package cannot use the executable {program}. {problem} {advice}")


def _ask(program: str) -> str:
    """Ask a program for its version. Return what is wrong with it, or ""."""
    try:
        answer = _run_version(program)
    except subprocess.TimeoutExpired:
        return f"The executable did not respond to --version within {_PATIENCE} seconds."
    except OSError as error:
        if error.errno == errno.ENOEXEC:
            return f"The executable is corrupt or was built for a different platform ({error.strerror})."
        return f"The executable failed to start ({error.strerror})."
    found = re.search(rb"^shardfeed v(\d[\w.+-]*)", answer.stdout, re.MULTILINE)
    if found is None:
        said = (answer.stdout or answer.stderr).decode(errors="replace").strip().partition("\n")[0]
        return (
            f"The executable is corrupt or is not shardfeed: --version printed {said[:200]!r} "
            f"and exited with status {answer.returncode}."
        )
    version = found[1].decode()
    return "" if version == __version__ else f"The executable has a different version, v{version}."


def _run_version(program: str) -> subprocess.CompletedProcess[bytes]:
    """Run a program with --version. Forks wait only while it starts, and not for its answer."""
    # With the variable, the script that pip installs would start to check itself.
    env = {name: value for name, value in os.environ.items() if name != "SHARDFEED_COMMAND"}
    with starting_child:
        process = subprocess.Popen(
            [program, "--version"], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=env
        )
    with process:
        try:
            stdout, stderr = process.communicate(timeout=_PATIENCE)
        except BaseException:
            process.kill()
            raise
    return subprocess.CompletedProcess(process.args, process.returncode, stdout, stderr)
