"""Describe a machine's libraries, sources and results, to warn if a Dask worker differs from the training machine."""

import functools
import hashlib
import io
import os
import pickle
import sys
from contextlib import suppress
from pathlib import Path

import torch

from ..reading.reader_spec import Result
from .messages import Fingerprint
from .pickling import ResultPickler

_STANDARD_LIBRARY = os.path.dirname(os.__file__)


def environment() -> dict[str, str]:
    """Return this machine's CPU instruction set, imported library versions, and hashes of the user's source files."""
    found = {"the CPU's instruction set": torch.backends.cpu.get_cpu_capability()}
    for name, module in sys.modules.copy().items():
        if name.startswith(("__", "shardfeed.")):
            continue
        with suppress(Exception):  # sys.modules may contain any object
            variables = object.__getattribute__(module, "__dict__")  # does not trigger a lazy import
            if "." not in name and isinstance(variables.get("__version__"), str):
                found[f"the version of {name}"] = str(variables["__version__"])
            file = variables["__file__"]
            is_installed = "-packages" in file or file.startswith(_STANDARD_LIBRARY)
            if file.endswith(".py") and not is_installed:
                found[f"the hash of the source of {name}"] = _hash_file(file)
    return found


@functools.cache
def _hash_file(file: str) -> str:
    """Return a short hash of a source file. It is cached, because later edits do not affect the imported module."""
    return hashlib.sha256(Path(file).read_bytes()).hexdigest()[:8]


def make_fingerprint(result: Result) -> Fingerprint:
    """Return this machine's environment and a hash of the batch in `result`, for comparison with another machine."""
    digest = None
    if result.failure is None:
        with suppress(Exception):  # a batch may be any object
            digest = _digest(result.batch)
    return Fingerprint(environment(), digest)


def _digest(batch: object) -> str:
    file = io.BytesIO()
    buffers: list[pickle.PickleBuffer] = []
    pickler = ResultPickler(file, 5, buffer_callback=buffers.append)
    pickler.fast = True  # ignores which objects are identical
    pickler.dump(batch)
    digest = hashlib.sha256(file.getvalue())
    for buffer in buffers:
        digest.update(buffer.raw())
    return digest.hexdigest()


def mismatch_warning(worker_name: str, remote: Fingerprint, local: Fingerprint) -> str:
    """Return a warning that lists how a Dask worker differs from the training machine, or "" if they match."""
    differences = [
        f"{name} is {value} instead of {local.environment[name]}"
        for name, value in sorted(remote.environment.items())
        if local.environment.get(name, value) != value
    ]
    if local.digest is not None and remote.digest != local.digest:
        differences.append("a batch that both machines built has different values")
    if not differences:
        return ""
    return (
        f"The Dask worker {worker_name} differs from the training machine: {'; '.join(differences)}. Its batches may "
        "not match those of local workers. Use the same libraries, files and kind of CPU on both machines, and check "
        "whether the Dataset depends on environment variables or on global variables that the program sets."
    )
