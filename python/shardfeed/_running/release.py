"""Identify this machine's Python version and build of shardfeed, which must be equal on every remote worker.

Pickles refer to shardfeed's functions by name, and many commits share a version number, so that number is not enough.
"""

import hashlib
import sys
from collections.abc import Iterator
from importlib import resources
from typing import TYPE_CHECKING

from .._version import __version__

if TYPE_CHECKING:
    from importlib.resources.abc import Traversable


def hash_sources(package: Traversable) -> str:
    """Return a short hash of a package's modules, which is the same however and wherever the package is installed."""
    digest = hashlib.sha256()
    for name, source in sorted(_read_modules(package, "")):
        if name != "_version":  # the version is compared separately
            digest.update(name.encode() + b"\0" + source.replace(b"\r\n", b"\n") + b"\0")
    return digest.hexdigest()[:12]


def _read_modules(folder: Traversable, prefix: str) -> Iterator[tuple[str, bytes]]:
    """Yield the name and source of each module below `folder`, skipping what cannot be imported, such as backups."""
    for entry in folder.iterdir():
        name = entry.name.removesuffix(".py")
        if not name.isidentifier() or name == "__pycache__":
            continue
        if entry.is_dir():
            yield from _read_modules(entry, f"{prefix}{name}.")
        elif entry.name.endswith(".py"):
            yield prefix + name, entry.read_bytes()


BUILD = f"shardfeed {__version__} (build {hash_sources(resources.files('shardfeed'))})"
RELEASE = f"Python {sys.version_info[0]}.{sys.version_info[1]} and {BUILD}"
