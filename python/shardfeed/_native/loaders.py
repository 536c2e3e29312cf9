"""Recognize torchvision.io's decode_image and read_image, which return uint8 tensors, as ImageFolder loaders."""

import functools
import sys
from collections.abc import Callable
from typing import Any, NamedTuple

from .._base.hints import Sample
from .._base.memory_files import memory_file
from .._imaging import causes, originals

_MODULE = "torchvision.io.image"


class TensorLoader(NamedTuple):
    """An ImageFolder loader that decodes files to tensors, and that Go can replace for JPEG files."""

    function: Callable[[str], Sample]
    name: str
    keeps_gray: bool

    def load(self, content: bytes) -> Sample:
        """Write content to an in-memory file, and call the loader function on its path."""
        with open(memory_file("picture"), "wb") as file:
            file.write(content)
            file.seek(0)  # on macOS, opening the path copies the descriptor, with its offset
            return self.function(f"/dev/fd/{file.fileno()}")


def tensor_loader(loader: Any) -> TensorLoader | None:
    """Return a TensorLoader if loader is torchvision's decode_image or read_image, or else None.

    A functools.partial is also accepted if it only sets mode to RGB or UNCHANGED.
    """
    module = sys.modules.get(_MODULE)
    is_partial = type(loader) is functools.partial and not loader.args
    function, options = (loader.func, loader.keywords) if is_partial else (loader, {})
    if module is None or not options.keys() <= {"mode"}:
        return None
    name = next((name for name in ("decode_image", "read_image") if function is getattr(module, name, None)), None)
    mode = options.get("mode", "UNCHANGED")
    mode = mode.name if type(mode) is module.ImageReadMode else mode.upper() if type(mode) is str else None
    if name is None or mode not in ("RGB", "UNCHANGED"):
        return None
    return TensorLoader(loader, f"{name} with {options}", mode == "UNCHANGED")


def find_patch() -> str:
    """Describe a monkey patch in torchvision.io.image, or return "" if there is none."""
    module = sys.modules[_MODULE]
    names = originals.patched_functions(module) + originals.rebound(module)
    return causes.patched(f"{_MODULE}.{names[0]}", originals.lookup_attribute(module, names[0])) if names else ""
