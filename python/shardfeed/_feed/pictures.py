"""Pass the photo of a Stream's row along as bytes, until the user's code needs its pixels.

A packed image has bytes in place of Pillow's pixels. In the Stream's transform, they are a photo: an
intact file, and how to crop it. The row keeps that small form while it waits in Go. The worker that
makes its batch has Go decode it, and passes the pixels on to the loop, which makes an ordinary image.

A packed image knows its size and mode. Any other use turns it into an ordinary image, in place.
It owns its bytes, so it stays valid for any time.
"""

from __future__ import annotations

import pickle
from collections.abc import Callable
from functools import cache
from typing import Any, NamedTuple, NoReturn

_CONTENT = "_packed"  # the key of a packed image's Content in its __dict__

Make = Callable[[Any, str, tuple[int, int]], Any]  # takes bytes, a mode and a size


class Content(NamedTuple):
    """What a packed image has."""

    data: Any
    mode: str
    size: tuple[int, int]
    decode: Make | None  # returns the pixels of a photo. None if data has the pixels.


@cache
def pillow() -> Any:
    """Return the package PIL."""
    try:
        import PIL.Image
        import PIL.ImageOps
    except ImportError as error:
        raise ImportError("rows with images need Pillow: pip install pillow, or choose other columns") from error
    return PIL


def ordinary(pixels: Any, mode: str, size: tuple[int, int]) -> Any:
    """Return an image of Pillow's own class."""
    return pillow().Image.frombytes(mode, size, pixels)


def photo(data: Any, mode: str, size: tuple[int, int]) -> NoReturn:
    """Stand for a photo in the pickle of a row. Its reader puts a decoder in this place."""
    raise RuntimeError("a Stream's row has an undecoded photo, and its reader has no decoder: set SHARDFEED_NATIVE=0")


def packed(content: Content) -> Any:
    """Return an image that becomes an ordinary one when it is used."""
    image = object.__new__(_packed_class())
    _attributes(image)[_CONTENT] = content
    return image


def reduced(value: Any) -> Any:
    """Return how to pickle a packed image for another of our processes, or NotImplemented for any other value."""
    content = _attributes(value).get(_CONTENT) if type(value).__module__ == __name__ else None
    if content is None:
        return NotImplemented
    data, mode, size, decode = content
    return (ordinary, (pickle.PickleBuffer(data), mode, size)) if decode is None else (photo, (data, mode, size))


def _attributes(image: Any) -> dict[str, Any]:
    attributes: dict[str, Any] = object.__getattribute__(image, "__dict__")
    return attributes


def _unpack(image: Any) -> None:
    attributes = _attributes(image)
    content = attributes.get(_CONTENT)
    if content is None:  # another thread has unpacked it
        return
    data, mode, size, decode = content
    made = ordinary(data if decode is None else decode(data, mode, size), mode, size)
    for name, value in vars(made).items():
        attributes.setdefault(name, value)  # of two threads, the first wins
    object.__setattr__(image, "__class__", type(made))
    attributes.pop(_CONTENT, None)


def _get(image: Any, name: str) -> Any:
    if name == "__class__":  # for isinstance, and for Pillow's comparison
        return pillow().Image.Image
    content = _attributes(image).get(_CONTENT)
    if content is not None and name in ("mode", "size", "width", "height"):
        _, mode, size, _ = content
        return {"mode": mode, "size": size, "width": size[0], "height": size[1]}[name]
    _unpack(image)
    return getattr(image, name)


def _set(image: Any, name: str, value: Any) -> None:
    _unpack(image)
    setattr(image, name, value)


@cache
def _packed_class() -> Any:
    return type("Image", (pillow().Image.Image,), {"__module__": __name__, "__getattribute__": _get, "__setattr__": _set})
