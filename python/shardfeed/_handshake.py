"""Check that the Go executable has the same version as this package, since their protocol changes between versions."""

import errno
import functools
import os
import re
import subprocess

from ._base.forks import starting_child
from ._version import __version__

_TIMEOUT = 60  # seconds to wait for the output of --version


class Misfit(OSError):
    """The executable is not a working shardfeed command of this package's version."""


def check(program: str) -> None:
    """Raise Misfit unless `program` is a working shardfeed executable with the same version as this package."""
    stat = os.stat(program)
    _check(program, (stat.st_ino, stat.st_size, stat.st_ctime_ns))


@functools.lru_cache(maxsize=8)
def _check(program: str, file_identity: tuple[int, ...]) -> None:
    """Check the program. A success is cached until file_identity changes, which happens if the file is replaced."""
    problem = _find_problem(program)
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


def _find_problem(program: str) -> str:
    """Check the program's version. Return a sentence that describes the problem, or "" if there is none."""
    try:
        answer = _run_version(program)
    except subprocess.TimeoutExpired:
        return f"The executable did not respond to --version within {_TIMEOUT} seconds."
    except OSError as error:
        if error.errno == errno.ENOEXEC:
            return f"The executable is corrupt or was built for a different platform ({error.strerror})."
        return f"The executable failed to start ({error.strerror})."
    found = re.search(rb"^shardfeed v(\d[\w.+-]*)", answer.stdout, re.MULTILINE)
    if found is None:
        output = (answer.stdout or answer.stderr).decode(errors="replace").strip().partition("\n")[0]
        return (
            f"The executable is corrupt or is not shardfeed: --version printed {output[:200]!r} "
            f"and exited with status {answer.returncode}."
        )
    version = found[1].decode()
    return "" if version == __version__ else f"The executable has a different version, v{version}."


def _run_version(program: str) -> subprocess.CompletedProcess[bytes]:
    """Run the program with --version. Forks are blocked only while it starts, not while it runs."""
    # If the program is pip's wrapper script, SHARDFEED_COMMAND would make it check itself recursively.
    env = {name: value for name, value in os.environ.items() if name != "SHARDFEED_COMMAND"}
    with starting_child:
        process = subprocess.Popen(
            [program, "--version"], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=env
        )
    with process:
        try:
            stdout, stderr = process.communicate(timeout=_TIMEOUT)
        except BaseException:
            process.kill()
            raise
    return subprocess.CompletedProcess(process.args, process.returncode, stdout, stderr)
