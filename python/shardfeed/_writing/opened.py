"""Send the images that a program has opened to another process as their files. Pillow would pickle only the pixels."""

from __future__ import annotations

import io
import sys
from typing import Any

from .._feed.lazy_images import pillow
from .images import opened_file

_SCALARS = frozenset({int, float, bool, str, bytes, type(None)})


def for_pickle(value: Any) -> Any:
    """Return a value whose pickle gives this one, with the files of the images in its dicts, lists and tuples."""
    kind = type(value)
    if kind in _SCALARS or "PIL.Image" not in sys.modules:
        return value
    if kind is dict:
        return {name: for_pickle(item) for name, item in value.items()}
    if kind is list or kind is tuple:
        return value if _SCALARS.issuperset(map(type, value)) else kind(map(for_pickle, value))
    if isinstance(value, sys.modules["PIL.Image"].Image) and (file := opened_file(value)):
        return _File(file, getattr(value, "filename", ""), value.info)
    return value


class _File:
    """Is unpickled as an image."""

    def __init__(self, *arguments: Any) -> None:
        self._arguments = arguments

    def __reduce__(self) -> tuple[Any, ...]:
        return _open, self._arguments


def _open(file: bytes, filename: str, info: dict[Any, Any]) -> Any:
    image = pillow().Image.open(io.BytesIO(file))
    image.filename, image.info = filename, info
    return image
