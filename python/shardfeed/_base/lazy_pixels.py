"""Let a Pillow image get its pixels when they are first needed.

Pillow keeps the pixels in a C object, the core, which is an attribute of the image. A lazy image lacks that attribute, and has
a promise in its place: an object whose method get returns the core. So Python asks the class for the attribute, where
_MissingCore calls get. All code that needs pixels goes this way, and the image has its ordinary class all the time.
"""

from __future__ import annotations

import functools
import sys
from typing import TYPE_CHECKING, Any, Protocol

from .oldest import OLDEST, is_before

if TYPE_CHECKING:
    from PIL.Image import Image

_NEWEST_PILLOW = 13  # that the tests have run with
_PROMISE = "_shardfeed_pixels"  # the attribute of a lazy image


class Promise(Protocol):
    """What a lazy image has in place of its core."""

    def get(self) -> object:
        """Return the core."""


class _MissingCore:
    """The core of images that have none of their own."""

    def __get__(self, image: Image | None, cls: type | None = None) -> object:
        if image is None:
            return self
        members = vars(image)
        if (promise := members.get(_PROMISE)) is not None:
            members.setdefault(_core_name(), promise.get())
            members.pop(_PROMISE, None)
        if _core_name() not in members:
            raise AttributeError(f"{type(image).__name__!r} object has no attribute {_core_name()!r}")
        return members[_core_name()]


@functools.cache
def _core_name() -> str:
    """Add _MissingCore to Pillow's class, and return its name there. Since Pillow 11, im is a property."""
    cls = sys.modules["PIL.Image"].Image
    name = "_im" if "im" in vars(cls) else "im"
    setattr(cls, name, _MissingCore())
    return name


def unknown_version() -> str:
    """Say why no image may be lazy with the Pillow that is imported, or return ""."""
    if is_before("PIL", OLDEST["PIL"]) or not is_before("PIL", (_NEWEST_PILLOW + 1,)):
        return f"Pillow version {getattr(sys.modules['PIL'], '__version__', '?')} is not supported by shardfeed"
    return ""


@functools.cache
def knows_version() -> bool:
    """Report whether images may be lazy. Pillow must be imported."""
    return not unknown_version()


def make_lazy(image: Image, promise: Promise) -> None:
    """Replace the core of an image, or its promise, by a promise."""
    members = vars(image)
    members.pop(_core_name(), None)
    members[_PROMISE] = promise


def make_ordinary(image: object) -> None:
    """Give an image its core, if it is lazy."""
    getattr(image, _core_name())
    vars(image).pop(_PROMISE, None)


def promise_of(image: object) -> Any:
    """Return the promise of a lazy image, or None for any other value."""
    members = getattr(image, "__dict__", {})
    promise = members.get(_PROMISE)
    return None if promise is None or _core_name() in members else promise


def has_core(image: Image) -> bool:
    """Report whether an image has been loaded, or closed."""
    return _PROMISE in vars(image) or vars(image).get(_core_name()) is not None
