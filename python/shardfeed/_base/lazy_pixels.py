"""Let a Pillow image get its pixels when they are first needed.

Pillow stores an image's pixels in a C object, the "core", which is an attribute of the image. A lazy image doesn't have
that attribute. It has a "promise" instead: an object whose get method returns the core.

When code accesses the missing attribute, Python falls back to the class, where we have installed the descriptor
_MissingCore to call the promise. This covers every use of the pixels, and the image keeps its ordinary class.
"""

import functools
import sys
from typing import TYPE_CHECKING, Any, Protocol

from .oldest import OLDEST, is_before

if TYPE_CHECKING:
    from PIL.Image import Image

_NEWEST_PILLOW = 13  # the newest major version that has been tested
_PROMISE = "_shardfeed_pixels"  # the name of the attribute in which a lazy image stores its promise


class Promise(Protocol):
    """A placeholder that computes a lazy image's pixel data on demand."""

    def get(self) -> object:
        """Return the image's core, the C object in which Pillow stores the pixels."""


class SizedPromise(Promise, Protocol):
    """A Promise that knows the image's mode and size without computing its pixels."""

    @property
    def mode(self) -> str: ...

    @property
    def size(self) -> tuple[int, int]: ...


class _CoreStandIn:
    """Takes the place of a core while Pillow creates an image for it.

    Any attribute that isn't defined here comes from the real core. So if a later Pillow reads another one, the image is
    computed early, but it is still correct.
    """

    readonly = 0  # a promise returns a core that owns its memory

    def __init__(self, promise: SizedPromise) -> None:
        self.mode = promise.mode
        self.size = promise.size
        self.promise = promise
        self.core: object = None

    def __getattr__(self, name: str) -> Any:
        if self.core is None:
            self.core = self.promise.get()
        return getattr(self.core, name)


class _MissingCore:
    """A descriptor that computes a lazy image's core on first access."""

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
    """Install _MissingCore in Pillow's Image class, and return the core's attribute name ("_im" since Pillow 11)."""
    cls = sys.modules["PIL.Image"].Image
    name = "_im" if "im" in vars(cls) else "im"
    setattr(cls, name, _MissingCore())
    return name


def unsupported_version_reason() -> str:
    """Return the reason why lazy images don't support the imported Pillow version, or "" if they do."""
    if is_before("PIL", OLDEST["PIL"]) or not is_before("PIL", (_NEWEST_PILLOW + 1,)):
        return f"Pillow version {getattr(sys.modules['PIL'], '__version__', '?')} is not supported by shardfeed"
    return ""


@functools.cache
def is_pillow_supported() -> bool:
    """Report whether lazy images support the installed Pillow version. Pillow must already be imported."""
    return not unsupported_version_reason()


def new_image(promise: SizedPromise, like: Any = None) -> Image:
    """Return a new image whose pixels come from promise. It copies the info of the image like, if given."""
    stand_in = _CoreStandIn(promise)
    image: Image = (sys.modules["PIL.Image"].Image() if like is None else like)._new(stand_in)
    if stand_in.core is None:
        make_lazy(image, promise)
    else:
        vars(image)[_core_name()] = stand_in.core
    return image


def make_lazy(image: Image, promise: Promise) -> None:
    """Make an image lazy, discarding its core or its previous promise."""
    members = vars(image)
    members.pop(_core_name(), None)
    members[_PROMISE] = promise


def make_ordinary(image: object) -> None:
    """Compute the core of a lazy image now, and remove its promise."""
    getattr(image, _core_name())
    vars(image).pop(_PROMISE, None)


def promise_of(image: object) -> Any:
    """Return the promise of a lazy image, or None for any other value."""
    members = getattr(image, "__dict__", {})
    promise = members.get(_PROMISE)
    return None if promise is None or _core_name() in members else promise


def has_core(image: Image) -> bool:
    """Report whether an image has a core or a promise, unlike one that was opened but never loaded or closed."""
    return _PROMISE in vars(image) or vars(image).get(_core_name()) is not None
