"""Create deferred images: lazy Pillow images (see lazy_pixels) that hold a spec instead of pixels."""

from typing import TYPE_CHECKING, Any

from .._base import lazy_pixels
from .recording import Deferred, Recording
from .request import Output
from .specs import Core, ImageSpec, Size, SourceImage, pillow

if TYPE_CHECKING:
    from PIL.Image import Image


class Pixels(Deferred):
    """A placeholder for a deferred image's core, which is Pillow's C object with the pixels."""

    def __init__(self, recording: Recording, spec: ImageSpec) -> None:
        super().__init__(recording)
        self.spec = spec
        self.source = spec.source
        self.mode = spec.mode
        self.size = spec.size
        # Whether tobytes was called. The next use computes and keeps the image, so that Go doesn't repeat the work.
        self.was_read = False

    def outputs(self) -> list[Output]:
        return [Output.from_spec(self.spec, self.recording.buffer)]

    def build_value(self, outputs: list[Output]) -> Core:
        return outputs[0].core()


class Canvas:
    """A placeholder for the pixels of a solid-color image from Image.new, which Pillow fills on demand.

    It lets another image be pasted on top without computing any pixels.
    """

    def __init__(self, mode: str, size: Size, fill: object, color: tuple[int, ...]) -> None:
        self.mode = mode
        self.size = size
        self.color = color  # the fill color as (red, green, blue)
        self._fill = fill

    def get(self) -> Core:
        """Create Pillow's C image object, filled with the canvas color."""
        return pillow().core.fill(self.mode, self.size, self._fill)


class DeferredBytes(Deferred):
    """The lazily computed result of calling Image.tobytes on a deferred image."""

    def __init__(self, recording: Recording, spec: ImageSpec) -> None:
        super().__init__(recording)
        self._spec = spec

    def outputs(self) -> list[Output]:
        width, height = self._spec.size
        return [Output(self._spec, "interleaved", b"", self.recording.buffer(len(self._spec.mode) * width * height))]

    def build_value(self, outputs: list[Output]) -> bytes:
        return outputs[0].buffer.array.tobytes()


class PixelAccess:
    """A lazy version of the pixel access object that Image.load returns.

    Most callers discard that object, so the image is computed only when a pixel is read or written.
    """

    def __init__(self, pixels: Pixels) -> None:
        self._pixels = pixels
        self._access: Any = None

    def __getitem__(self, xy: tuple[int, int]) -> object:
        return (self._access or self._open())[xy]

    def __setitem__(self, xy: tuple[int, int], color: object) -> None:
        (self._access or self._open())[xy] = color

    def _open(self) -> Any:
        self._pixels.recording.cost.stop_recording()  # a loop over the pixels is slower through this class
        self._access = self._pixels.get().pixel_access(0)
        return self._access


def pixels_of(image: Image) -> Pixels | None:
    """Return the Pixels placeholder of image, or None if image is not deferred or is already computed."""
    pixels = lazy_pixels.promise_of(image)
    return pixels if type(pixels) is Pixels and pixels.value is None else None


def new_image(recording: Recording, spec: ImageSpec, like: Any = None) -> Image:
    """Return a Pillow image whose pixels will be computed later from spec.

    It copies its info dictionary from the image like, if given.
    """
    recording.cost.add_image(spec, spec.size if like is None else like.size)
    image = lazy_pixels.new_image(Pixels(recording, spec), like)
    recording.track(image, pixels_of, lazy_pixels.make_ordinary)
    return image


def new_canvas(recording: Recording, canvas: Canvas) -> Image:
    """Return a solid-color Pillow image whose pixels are allocated only on first use."""
    image = lazy_pixels.new_image(canvas)
    recording.track(image, pixels_of, lazy_pixels.make_ordinary)
    return image


def canvas_of(image: Image) -> Canvas | None:
    """Return the Canvas placeholder of a solid-color image that is unused since Image.new, or else None."""
    canvas = lazy_pixels.promise_of(image)
    return canvas if type(canvas) is Canvas and (image.mode, image.size) == (canvas.mode, canvas.size) else None


def defer_canvas(recording: Recording, image: Image, spec: ImageSpec) -> None:
    """Turn a blank image from Image.new into a deferred image whose pixels are described by spec."""
    recording.cost.add_image(spec)
    _defer(image, Pixels(recording, spec))


def defer_file(recording: Recording, image: Image, file: bytes) -> Pixels:
    """Defer the decoding of an opened JPEG image, and return the placeholder for its pixels.

    file is the content of the JPEG file.
    """
    recording.reserve_source_bytes(len(file))
    recording.cost.add_file(image.size)
    pixels = Pixels(recording, ImageSpec(SourceImage(file, image.mode, image.size), (), image.mode, image.size))
    _defer(image, pixels)
    return pixels


def _defer(image: Image, pixels: Pixels) -> None:
    lazy_pixels.make_lazy(image, pixels)
    pixels.recording.track(image, pixels_of, lazy_pixels.make_ordinary)
