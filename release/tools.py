"""Helpers for running commands and installing the tools that a release needs."""

import hashlib
import os
import subprocess
import sys
from pathlib import Path

# Prefixes of environment variables that are not passed to subprocesses. They could make a check run the clone's
# code, or make the artifacts depend on the caller's environment.
_IGNORED_ENV = ("PYTHONPATH", "PYTHONHOME", "PYTHONOPTIMIZE", "SHARDFEED_", "GOOS", "GOARCH", "GOEXPERIMENT")
_FIXED_ENV = {
    "GOFLAGS": "-trimpath -buildvcs=false",
    "GOAMD64": "v1",
    "GOARM64": "v8.0",
    "GOWORK": "off",
    "PYTHONNOUSERSITE": "1",
    "PIP_DISABLE_PIP_VERSION_CHECK": "1",
}


class Failure(Exception):
    """Raised when the release cannot be built or fails a check."""


def log_progress(text: str) -> None:
    """Print a progress message to stderr."""
    print(f"--- {text}", file=sys.stderr, flush=True)


def run(*command: str | Path, cwd: Path | None = None, env: dict[str, str] | None = None) -> str:
    """Run a command with env added to its environment, and return its stdout. Raise Failure if it fails."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(_IGNORED_ENV)}
    done = subprocess.run(
        command, cwd=cwd, env={**inherited, **_FIXED_ENV, **(env or {})}, capture_output=True, errors="replace"
    )
    if done.returncode != 0:
        raise Failure(
            f"`{' '.join(map(str, command))}` exited with status {done.returncode}:\n{done.stdout}{done.stderr}"
        )
    return done.stdout


def sha256(file: Path) -> str:
    """Return the SHA-256 checksum of a file, in hexadecimal."""
    return hashlib.sha256(file.read_bytes()).hexdigest()


def create_conda_env(prefix: Path, *arguments: str) -> None:
    """Create a conda environment at prefix with packages from conda-forge. arguments are passed to micromamba."""
    run(
        "micromamba",
        "create",
        "--yes",
        "--quiet",
        "--override-channels",
        "--channel",
        "conda-forge",
        "--prefix",
        prefix,
        *arguments,
    )


def new_venv(python: Path, folder: Path, *arguments: str | Path, inherits: bool = False) -> Path:
    """Create a virtual environment, install packages in it with the latest pip, and return its interpreter.

    If inherits is true, the environment can also import the base interpreter's packages.
    """
    run(python, "-m", "venv", *(["--system-site-packages"] if inherits else []), folder)
    interpreter = folder / "bin" / "python"
    # The pip that comes with Python may accept packages that later versions reject.
    run(interpreter, "-m", "pip", "install", "--no-compile", "--upgrade", "pip")
    run(interpreter, "-m", "pip", "install", "--no-compile", *arguments)
    return interpreter
