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
        advice = f"unset SHARDFEED_COMMAND, or set it to a build of v{__version__} for this machine (`go build ./cmd/shardfeed`)"
    else:
        advice = "install shardfeed again, from a wheel for this machine or with `pip install ./python` in a clone"
    raise Misfit(f"the Python package is shardfeed v{__version__}, but its command {program} {problem}: {advice}")


def _ask(program: str) -> str:
    """Ask a program for its version. Return what is wrong with it, or ""."""
    try:
        answer = _run_version(program)
    except subprocess.TimeoutExpired:
        return f"doesn't answer --version within {_PATIENCE} s"
    except OSError as error:
        if error.errno == errno.ENOEXEC:
            return f"can't start ({error.strerror}), so it is damaged or for another kind of machine"
        return f"can't start ({error.strerror})"
    found = re.search(rb"^shardfeed v(\d[\w.+-]*)", answer.stdout, re.MULTILINE)
    if found is None:
        said = (answer.stdout or answer.stderr).decode(errors="replace").strip().partition("\n")[0]
        return f"is damaged or isn't shardfeed (--version prints {said[:200]!r}, with status {answer.returncode})"
    version = found[1].decode()
    return "" if version == __version__ else f"is v{version}"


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
