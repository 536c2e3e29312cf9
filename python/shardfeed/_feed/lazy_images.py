"""Keep the images in a Stream's rows encoded until user code needs their pixels.

A lazy image is a Pillow image that has a placeholder, called a promise, instead of pixels (see lazy_pixels). The
promise's get method supplies the pixels on first use. Here the promise is a Content, which holds a validated image file
and its crop. It keeps those bytes alive, so the image stays valid indefinitely.

If the Stream's transform does not touch an image, the image stays in this compact form while its row is buffered in the
reader process (the Go child process). When a worker builds the batch, it has Go decode the files into shared memory.
The main process then creates ordinary images from those pixels, so Pillow converts each image only once.
"""

import pickle
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from typing import Any, NoReturn

from .._base import lazy_pixels

MakeImage = Callable[[Any, str, tuple[int, int]], Any]  # Creates an image from its bytes, mode and size.


@dataclass(eq=False)
class Content:
    """The encoded file behind a lazy image, and its pixels once they are decoded.

    Copies of the image share one Content, so the file is decoded once. Each copy gets its own pixel buffer.
    """

    encoded: Any  # an image file, and how to crop it
    mode: str
    size: tuple[int, int]
    decode: Callable[[list[Content]], None]  # decodes several Contents, and sets the pixels of each
    pixels: Any = None

    def image(self) -> Any:
        """Return a regular Pillow image, decoding the file first if necessary."""
        if self.pixels is None:
            self.decode([self])
        return ordinary(self.pixels, self.mode, self.size)

    def get(self) -> object:
        """Return a new Pillow pixel buffer (Image.im). A lazy image calls this on first access to its pixels."""
        return self.image().im


@cache
def pillow() -> Any:
    """Import and return the PIL package, or raise an ImportError that explains how to install it."""
    try:
        import PIL.Image
        import PIL.ImageOps
    except ImportError as error:
        raise ImportError(
            "Pillow is required to read rows with images. Install it with `pip install pillow`, or omit the image "
            "columns."
        ) from error
    return PIL


def ordinary(pixels: Any, mode: str, size: tuple[int, int]) -> Any:
    """Create a regular (non-lazy) Pillow image from a copy of the raw pixel data."""
    return pillow().Image.frombytes(mode, size, pixels)


def encoded_image(data: object, mode: str, size: tuple[int, int]) -> NoReturn:
    """Act as the placeholder for an encoded image in a pickled row.

    This is normally never called, because rows.decode substitutes its make_image argument while unpickling.
    """
    raise RuntimeError(
        "Cannot decode an image in a Stream's row, because the row was unpickled without shardfeed's native image "
        "decoder. Set SHARDFEED_NATIVE=0 to decode images in Python instead."
    )


def make_lazy_image(content: Content) -> Any:
    """Return a Pillow image that decodes content when its pixels are first accessed.

    This relies on Pillow's internals, so with an unknown version of Pillow, the image is decoded immediately.
    """
    pillow()  # is_pillow_supported requires Pillow to be imported
    return lazy_pixels.new_image(content) if lazy_pixels.is_pillow_supported() else content.image()


def content_of(value: Any) -> Content | None:
    """Return the encoded data behind an unmodified, lazily decoded image, or None for any other value."""
    content = lazy_pixels.promise_of(value) if type(value).__module__ == "PIL.Image" else None
    if type(content) is not Content:
        return None
    if value.info != {} or value.palette is not None:  # user code has added metadata or a palette
        return None
    return content if (value.mode, value.size) == (content.mode, content.size) else None


def reduce_lazy_image(value: Any) -> Any:
    """Return the __reduce__ tuple for an unmodified lazy image, or NotImplemented for any other value."""
    content = content_of(value)
    if content is None:
        return NotImplemented
    if content.pixels is None:
        return encoded_image, (content.encoded, content.mode, content.size)
    return ordinary, (pickle.PickleBuffer(content.pixels), content.mode, content.size)
