"""Handlers that record calls to Pillow and torchvision functions instead of running them.

Each handler takes the Recording, followed by the parameters of the function that it intercepts. It returns
NotImplemented for all but the simplest arguments. The original function then runs, and raises its usual errors.
Other functions, such as rotate, ImageOps.fit, exif_transpose and most of torchvision, are built on the intercepted
ones, so they need no handler.

Cheap operations are recorded only if the image is already deferred. Expensive operations are also recorded for an
ordinary image, whose pixels are then copied.
"""

import enum
import functools
import importlib
import io
import math
import sys
from types import ModuleType, SimpleNamespace
from typing import TYPE_CHECKING, Any

import numpy

from .._base.lazy_pixels import has_core
from .._base.oldest import is_before
from .._imaging import causes, originals
from .._imaging.interception import Diversion, Handler
from . import images, jpeg, rounding
from .cost import area
from .recording import Recording, is_pending
from .specs import (
    BYTES_PER_PIXEL,
    ENHANCERS,
    MAX_MAGNITUDE,
    ImageOperation,
    ImageSpec,
    has_torchvision,
    is_supported_size,
    pillow,
)

if TYPE_CHECKING:
    from PIL.Image import Image

_FEWEST_PIXELS = 80 * 80  # below this, copying an already decoded image for Go does not pay off
_NUMBER_TYPES = frozenset({int, float, numpy.float64, numpy.int64})
_RESIZE_FILTERS = range(6)
_AFFINE_FILTERS = (0, 2, 3)
# torchvision has deprecated these decoders. If they are missing or patched, all other calls are still recorded.
_DECODERS = "torchvision.io.image"
_CODECS = "torchcodec.decoders._image_decoders"  # their replacements, which are optional in the same way
_NEAREST = 0
_BICUBIC = 3
_AXIS_SWAPPING_METHODS = (2, 4, 5, 6)  # the Image.transpose methods that swap width and height


def _load_spec(recording: Recording, image: Image, work: int | None = 0) -> ImageSpec | None:
    """Load image and return its ImageSpec, or None if the next operation should run in Pillow.

    work is the number of pixels that the operation reads or writes: 0 for a cheap operation, or None for the whole
    image. An already decoded image must be copied, so it is accepted only if there is enough work to justify the
    copy.
    """
    cls: Any = type(image)
    # The cache of _is_pillow_class must not keep a pending tensor's class alive, or the batch would end with a
    # search for leftover tensors.
    if not issubclass(cls, pillow().Image) or not _is_pillow_class(cls) or recording.cost.is_hopeless():
        return None
    pixels = images.pixels_of(image)
    if pixels is None:
        image.load()
        pixels = images.pixels_of(image)
    if pixels is not None:
        spec = pixels.spec
        is_same = (image.mode, image.size) == (spec.mode, spec.size) and image.palette is None
        return spec if is_same and pixels.recording is recording and spec.can_extend() else None
    if work == 0 or image.mode not in BYTES_PER_PIXEL or image.palette is not None:
        return None
    core = image.im
    work = work or area(image.size)
    is_worth_copying = (
        work >= max(_FEWEST_PIXELS, area(image.size) // 2)
        and is_supported_size(image.size)
        and (core.mode, core.size) == (image.mode, image.size)
    )
    return recording.spec_from_pixels(core) if is_worth_copying and recording.can_defer() else None


def _has_mismatched_op(recording: Recording, spec: ImageSpec) -> bool:
    """Return whether spec contains an operation for which Go and the installed Pillow differ.

    If so, the reason is saved in recording.refused.
    """
    if not recording.mismatched_ops:
        return False
    name = next((name for name in map(rounding.name_of, spec.operations) if name in recording.mismatched_ops), "")
    if name:
        recording.refused = rounding.reason(name)
    return bool(name)


def _defer_result(recording: Recording, spec: ImageSpec, like: Image | None = None) -> object:
    """Return a deferred image for spec, or NotImplemented if Go's pixels would differ from Pillow's.

    The new image copies its info dictionary from like, if given.
    """
    return NotImplemented if _has_mismatched_op(recording, spec) else images.new_image(recording, spec, like)


@functools.cache
def _is_pillow_class(cls: Any) -> bool:
    return cls.__module__.startswith("PIL.") and originals.is_original_class(cls)


def _parse_int(value: object) -> int | None:
    return value if type(value) is int else int(value) if isinstance(value, (numpy.integer, enum.IntEnum)) else None


def _parse_ints(values: Any, count: int) -> tuple[Any, ...] | None:
    """Convert a list or tuple of count integers to a tuple, or return None if invalid or out of range."""
    if type(values) not in (tuple, list) or len(values) != count:
        return None
    numbers: tuple[Any, ...] = tuple(map(_parse_int, values))
    return None if None in numbers or max(map(abs, numbers)) > MAX_MAGNITUDE else numbers


def _parse_size(value: object) -> tuple[Any, ...] | None:
    """Convert value to a (width, height) tuple, or return None if it is invalid or too large."""
    size = _parse_ints(value, 2)
    return size if size is not None and is_supported_size(size) else None


def _parse_floats(values: Any, count: int) -> tuple[float, ...] | None:
    """Convert a list or tuple of count numbers to floats.

    Return None if values has the wrong type or length, or if a number is NaN or its magnitude exceeds
    MAX_MAGNITUDE.
    """
    if type(values) not in (tuple, list) or len(values) != count:
        return None
    for value in values:
        if type(value) not in _NUMBER_TYPES or not -MAX_MAGNITUDE <= value <= MAX_MAGNITUDE:
            return None
    return tuple(map(float, values))


def _parse_color(fill: Any, mode: str) -> tuple[int, ...] | None:
    """Convert a Pillow fill color for the given image mode to (red, green, blue), or None if unsupported."""
    if fill is None or (type(fill) is int and fill == 0):
        return 0, 0, 0
    if type(fill) is int and mode == "L":
        fill = (fill,) * 3
    elif type(fill) is not tuple or len(fill) != 3 or mode != "RGB":
        return None
    return fill if all(type(value) is int and 0 <= value <= 255 for value in fill) else None


def _load(recording: Recording, self: Image) -> object:
    pixels = images.pixels_of(self)
    return NotImplemented if pixels is None or self.palette is not None else images.PixelAccess(pixels)


def _load_file(recording: Recording, self: Any) -> object:
    """Handle ImageFile.load by reading a JPEG file's bytes and deferring the decoding.

    The image's other attributes are updated as if it had been loaded.
    """
    # Since Pillow 13.1, a WebP image is already decoded here. It continues below, so that the statistics name its file.
    if has_core(self) and self.format != "WEBP":
        return _load(recording, self)
    mode, size = self.mode, self.size
    is_jpeg = (
        type(self) is getattr(sys.modules.get("PIL.JpegImagePlugin"), "JpegImageFile", None)
        and isinstance(self.fp, io.IOBase)
        and not self.decoderconfig
    )
    whole_tiles = ([("jpeg", extents, 0, (mode, ""))] for extents in (None, (0, 0, *size)))  # None since Pillow 13.1
    is_plain_jpeg = is_jpeg and mode in BYTES_PER_PIXEL and self.tile in whole_tiles
    if not is_plain_jpeg or not is_supported_size(size):
        recording.refused = (
            f"{getattr(self, 'filename', '') or 'a file'} is not a plain JPEG file, so Pillow decoded it"
        )
        return NotImplemented
    if self.fp.closed or recording.cost.is_hopeless() or not recording.can_defer_file(size):
        return NotImplemented
    if rounding.DECODING in recording.mismatched_ops:
        recording.refused = rounding.reason(rounding.DECODING)
        return NotImplemented
    if jpeg.has_trailer(self.fp):
        recording.refused = f"{self.filename or 'a JPEG file'} has other data after the image, so Pillow decoded it"
        return NotImplemented
    self.fp.seek(0)
    file = self.fp.read()
    # The caller may continue reading from the file.
    if not self._exclusive_fp and len(file) > self.decodermaxblock and not file.endswith(jpeg.END):
        return NotImplemented
    if not self._exclusive_fp and not _can_read(self, len(file)):
        return NotImplemented
    if type(file) is not bytes or not jpeg.will_load(file, mode, size):
        if self._exclusive_fp and type(file) is bytes:  # let Pillow decode the bytes already read
            self.fp.close()
            self.fp = io.BytesIO(file)
        recording.refused = (
            f"{self.filename or 'a JPEG file'} is progressive, non-standard or corrupt, so Pillow decoded it"
        )
        return NotImplemented
    self.map = None
    self.tile = []
    self.readonly = 0
    if self._exclusive_fp and self._close_exclusive_fp_after_loading:
        self.fp.close()
    self.fp = None
    return images.PixelAccess(images.defer_file(recording, self, file))


def _can_read(image: Any, size: int) -> bool:
    """Return whether Pillow would read size bytes from the file object that the caller passed to Image.open.

    Since version 13.1, it asks the file descriptor for the length. That fails for a member of a tar file, and is too
    short for a gzip file.
    """
    if type(image.fp) is io.BytesIO or not hasattr(image, "_get_fp_length"):
        return True
    try:
        return bool(image._get_fp_length() >= size)
    except Exception:
        return False


def _tobytes(recording: Recording, self: Image, *args: object, **kwargs: object) -> object:
    """Handle Image.tobytes, which numpy also calls to convert an image to an array.

    Go produces the bytes directly, which is faster than creating a Pillow image first.
    """
    pixels = images.pixels_of(self)
    # A raw mode such as RGBX exposes the fourth byte of each pixel, which Go doesn't compute.
    if pixels is not None and (args or kwargs):
        recording.replay(pixels, "PIL.Image.tobytes")
        return NotImplemented
    spec = None if pixels is None or pixels.was_read else _load_spec(recording, self)
    if pixels is None or spec is None:
        return NotImplemented
    pixels.was_read = True
    return images.DeferredBytes(recording, spec).get()


def _copy(recording: Recording, self: Image) -> object:
    spec = _load_spec(recording, self)
    return NotImplemented if spec is None else _defer_result(recording, spec, self)


def _convert(recording: Recording, self: Image, mode: object = None) -> object:
    if type(mode) is not str or mode not in BYTES_PER_PIXEL:
        return NotImplemented
    spec = _load_spec(recording, self)
    if spec is None or "transparency" in self.info:
        return NotImplemented
    return _defer_result(recording, _convert_mode(spec, mode), self)


def _convert_mode(spec: ImageSpec, mode: str) -> ImageSpec:
    return spec if mode == spec.mode else spec.then(ImageOperation("gray" if mode == "L" else "rgb"), mode=mode)


def _round_box(image: Image, box: Any) -> tuple[int, ...] | None:
    """Return the corners at which Pillow would crop image, or None if it rejects the four numbers in box.

    Pillow's own code rounds them, because its versions differ in how they round halves, and in the types they accept.
    """
    if set(map(type, box)) == {int}:
        return tuple(box)
    core = SimpleNamespace(crop=lambda corners: corners[:2])
    try:  # the boxes are empty, so that Pillow doesn't warn about their size
        return tuple(v for x, y in (box[:2], box[2:]) for v in pillow().Image._crop(image, core, (x, y, x, y)))
    except Exception:
        return None


def _crop(recording: Recording, self: Image, box: object = None) -> object:
    corners = None if _parse_floats(box, 4) is None else _round_box(self, box)
    if corners is None:
        return NotImplemented
    left, top, right, bottom = corners
    size = right - left, bottom - top
    spec = _load_spec(recording, self) if is_supported_size(size) else None
    if spec is None:
        return NotImplemented
    return _defer_result(recording, spec.then(ImageOperation("crop", (left, top, right, bottom)), size), self)


def _resize(
    recording: Recording, self: Image, size: Any, resample: Any = None, box: object = None, reducing_gap: object = None
) -> object:
    size = _parse_size(size)
    resample = _BICUBIC if resample is None else _parse_int(resample)
    if resample not in _RESIZE_FILTERS or reducing_gap is not None:
        return NotImplemented
    if size is None or size == self.size:
        return NotImplemented
    region = () if box is None else _parse_floats(box, 4) if type(box) is tuple else None
    if region is None:
        return NotImplemented
    if region and not _contains_box(self, region):
        return NotImplemented
    pixels_read = (
        0
        if resample == _NEAREST
        else int((region[2] - region[0]) * (region[3] - region[1]))
        if region
        else area(self.size)
    )
    spec = _load_spec(recording, self, work=max(pixels_read, area(size)))
    if spec is None:
        return NotImplemented
    return _defer_result(recording, spec.then(ImageOperation("resize", (*size, resample, *region)), size), self)


def _contains_box(image: Image, box: tuple[float, ...]) -> bool:
    """Return whether box lies within image, and is at least one pixel wide and high."""
    left, top, right, bottom = box
    return 0 <= left <= right - 1 <= image.width - 1 and 0 <= top <= bottom - 1 <= image.height - 1


def _transpose(recording: Recording, self: Image, method: Any) -> object:
    method = _parse_int(method)
    spec = _load_spec(recording, self) if method in range(7) else None
    if spec is None:
        return NotImplemented
    width, height = spec.size
    size = (height, width) if method in _AXIS_SWAPPING_METHODS else spec.size
    return _defer_result(recording, spec.then(ImageOperation("transpose", (method,)), size), self)


def _transform(
    recording: Recording,
    self: Image,
    size: Any,
    method: object,
    data: object = None,
    resample: object = 0,
    fill: object = 1,
    fillcolor: object = None,
) -> object:
    size = _parse_size(size) if type(size) is tuple else None
    matrix = _parse_floats(data, 6)
    resample = _parse_int(resample)
    color = _parse_color(fillcolor, self.mode)
    if size is None or matrix is None or color is None:
        return NotImplemented
    is_affine = _parse_int(method) == 0
    if not is_affine or resample not in _AFFINE_FILTERS:
        return NotImplemented
    mode = self.mode
    # Pillow copies image.info before loading the image, and loading may add entries.
    unloaded = self._new(pillow().core.new("L", (1, 1)))
    spec = _load_spec(recording, self, work=area(size))
    if spec is None or spec.mode != mode:
        return NotImplemented
    return _defer_result(
        recording, spec.then(ImageOperation("affine", (*size, *matrix, resample, *color)), size), unloaded
    )


def _point(recording: Recording, self: Image, lut: Any, mode: object = None) -> object:
    spec = _load_spec(recording, self) if mode is None and not isinstance(lut, pillow().ImagePointHandler) else None
    if spec is None:
        return NotImplemented
    bands = len(spec.mode)
    if callable(lut):  # the function must be called only once per value
        return self.point([lut(level) for level in range(256)] * bands)
    if type(lut) is not list or len(lut) != 256 * bands:
        return NotImplemented
    kinds = set(map(type, lut))
    if kinds != {int}:
        if not kinds <= {int, float} or not all(map(math.isfinite, lut)):
            return NotImplemented
        lut = list(map(round, lut))
    try:
        table = bytes(lut) * (3 // bands)
    except ValueError:  # a value is outside 0-255, and Pillow would clip it
        return NotImplemented
    return _defer_result(recording, spec.then(ImageOperation("point", table=table)), self)


def _filter(recording: Recording, self: Image, filter: Any) -> object:
    if (
        type(filter) is not pillow("ImageFilter").GaussianBlur
        or vars(filter).keys() != {"radius"}
        or type(filter.radius) not in (int, float)
    ):
        return NotImplemented
    spec = _load_spec(recording, self, work=None) if 0 < filter.radius <= 1000 else None
    if spec is None:
        return NotImplemented
    return _defer_result(recording, spec.then(ImageOperation("gaussian_blur", (filter.radius, filter.radius))), self)


def _enhancer_handler(op: str) -> Handler:
    """Return a handler for the __init__ of the ImageEnhance class that implements op.

    __init__ creates the "degenerate" image (the result for factor 0), which enhance() later blends with the input.
    """

    def initialize(recording: Recording, self: Any, image: Image) -> object:
        spec = _load_spec(recording, image) if images.pixels_of(image) is not None else None
        if spec is None or "transparency" in image.info:
            return NotImplemented
        if op == "color" and spec.mode == "L":
            return NotImplemented
        degenerate = spec.then(ImageOperation(op, (0.0,)))
        if _has_mismatched_op(recording, degenerate):
            return NotImplemented
        self.image = image
        if op == "color":
            self.intermediate_mode = "L"
        keeps_info = op in ("color", "sharpness")
        self.degenerate = images.new_image(recording, degenerate, image if keeps_info else None)
        return None

    return initialize


def _blend(recording: Recording, im1: Image, im2: Image, alpha: object) -> object:
    """Record an Image.blend call made by an ImageEnhance class, and return NotImplemented for any other.

    im2 is the image being enhanced, and im1 must be the same image enhanced with factor 0.
    """
    factor = _parse_floats((alpha,), 1)
    if factor is None or images.pixels_of(im1) is None or images.pixels_of(im2) is None:
        return NotImplemented
    degenerate, spec = _load_spec(recording, im1), _load_spec(recording, im2)
    op = degenerate.operations[-1].op if degenerate is not None and degenerate.operations else ""
    if spec is None or op not in ENHANCERS or degenerate != spec.then(ImageOperation(op, (0.0,))):
        return NotImplemented
    return _defer_result(recording, spec.then(ImageOperation(op, factor)), im1)


def _histogram_handler(op: str) -> Handler:
    def handle(recording: Recording, image: Image) -> object:
        spec = _load_spec(recording, image)
        return NotImplemented if spec is None else _defer_result(recording, spec.then(ImageOperation(op)), image)

    return handle


def _expand(recording: Recording, image: Image, border: Any = 0, fill: object = 0) -> object:
    if type(border) is int:
        border = (border, border)
    sides = _parse_ints(border * 2 if len(border) == 2 else border, 4) if type(border) is tuple else None
    if sides is None or min(sides) < 0:
        return NotImplemented
    if fill is None:
        return NotImplemented
    if images.pixels_of(image) is None or "transparency" in image.info:
        return NotImplemented
    size = sides[0] + image.width + sides[2], sides[1] + image.height + sides[3]
    color = _parse_color(fill, image.mode)
    spec = _load_spec(recording, image)
    if spec is None or color is None or not is_supported_size(size):
        return NotImplemented
    padded = spec.then(ImageOperation("pad", (*sides, *color)), size)
    return _defer_result(recording, padded, None if is_before("PIL", (13, 1)) else image)  # 13.1 copies the info


def _new(recording: Recording, mode: object, size: Any, color: object = 0) -> object:
    if type(mode) is not str or mode not in BYTES_PER_PIXEL:
        return NotImplemented
    size = _parse_size(size)
    if size is None or area(size) < _FEWEST_PIXELS:
        return NotImplemented
    fill = pillow("ImageColor").getcolor(color, mode) if type(color) is str else color
    rgb = None if fill is None else _parse_color(fill, mode)
    if rgb is None or recording.cost.is_hopeless() or not recording.can_defer():
        return NotImplemented
    return images.new_canvas(recording, images.Canvas(mode, size, fill, rgb))


def _paste(recording: Recording, self: Image, im: Any, box: Any = None, mask: object = None) -> object:
    """Handle Image.paste of a deferred image onto a solid-color background.

    The call is recorded as a crop of any overhang, followed by padding with the background color.
    """
    box = (0, 0) if box is None else box
    corners = _parse_ints(box, len(box)) if type(box) is tuple and len(box) in (2, 4) else None
    if corners is None or mask is not None:
        return NotImplemented
    if images.canvas_of(self) is None or self.palette is not None:
        return NotImplemented
    spec = _load_spec(recording, im)
    canvas = images.canvas_of(self)
    if spec is None or canvas is None or "transparency" in im.info:
        return NotImplemented
    x, y = corners[:2]
    width, height = spec.size
    left, top, right, bottom = max(x, 0), max(y, 0), min(x + width, self.width), min(y + height, self.height)
    if corners[2:] not in ((), (x + width, y + height)) or left >= right or top >= bottom:
        return NotImplemented
    spec = _convert_mode(spec, canvas.mode)
    if _has_mismatched_op(recording, spec):
        return NotImplemented
    visible = right - left, bottom - top
    if visible != spec.size:
        spec = spec.then(ImageOperation("crop", (left - x, top - y, right - x, bottom - y)), visible)
    if visible != canvas.size:
        spec = spec.then(
            ImageOperation("pad", (left, top, self.width - right, self.height - bottom, *canvas.color)), canvas.size
        )
    images.defer_canvas(recording, self, spec)
    return None


def _adjust_hue(recording: Recording, img: Image, hue_factor: object) -> object:
    if type(hue_factor) is not float or not -0.5 <= hue_factor <= 0.5:
        return NotImplemented
    if getattr(img, "mode", None) != "RGB":
        return NotImplemented
    spec = _load_spec(recording, img, work=None)
    if spec is None or spec.mode != "RGB":
        return NotImplemented
    return _defer_result(recording, spec.then(ImageOperation("hue", (int(hue_factor * 255) % 256,))))


def _to_grayscale(recording: Recording, img: Image, num_output_channels: object) -> object:
    spec = _load_spec(recording, img) if type(num_output_channels) is int and num_output_channels == 3 else None
    if spec is None or "transparency" in img.info:
        return NotImplemented
    return _defer_result(recording, _convert_mode(_convert_mode(spec, "L"), "RGB"))


def spec_to_convert(recording: Recording, image: Image) -> ImageSpec | None:
    """Return the ImageSpec of an image that is about to be converted to a tensor.

    Return None if the conversion should not be deferred.
    """
    try:
        spec = _load_spec(recording, image, work=None)
    # This happens after Image.verify, for example. Let the library raise the error: it loads the image through
    # numpy, which may change the exception type.
    except AttributeError:
        return None
    if spec is None or min(spec.size) < 2:  # strides follow different rules for a single row or column
        return None
    recording.cost.add_tensor(spec.size)
    return spec


def _to_tensor_handler(name: str) -> Handler:
    def convert(recording: Recording, pic: Image) -> object:
        spec = spec_to_convert(recording, pic)
        if spec is None:
            return NotImplemented
        return _tensors_module().from_spec(
            recording, spec, _diversion("torchvision.transforms.functional", name).original
        )

    return convert


def _normalize(recording: Recording, tensor: object, mean: object, std: object, inplace: object = False) -> object:
    if not is_pending(tensor):
        return NotImplemented
    return _tensors_module().record_normalize(
        _diversion("torchvision.transforms.functional", "normalize").original, tensor, mean, std, inplace
    )


def _decoder_handler(module: str, name: str) -> Handler:
    def decode(recording: Recording, input: object, *args: object, **kwargs: object) -> object:
        from . import decoding

        return decoding.decode(recording, _diversion(module, name).original, input, *args, **kwargs)

    return decode


def _new_parameter(recording: Recording, cls: type, data: object = None, requires_grad: object = True) -> object:
    """Compute a pending tensor before nn.Parameter receives it, since Parameter checks its exact type."""
    if is_pending(data):
        _tensors_module().make_ordinary(data, "torch.nn.Parameter")
    return NotImplemented


@functools.cache
def _tensors_module() -> ModuleType:
    from . import tensors

    return tensors


_HANDLERS: dict[str, dict[str, Handler]] = {
    "PIL.Image": {
        "Image.convert": _convert,
        "Image.copy": _copy,
        "Image.crop": _crop,
        "Image.filter": _filter,
        "Image.load": _load,
        "Image.paste": _paste,
        "Image.point": _point,
        "Image.resize": _resize,
        "Image.tobytes": _tobytes,
        "Image.transform": _transform,
        "Image.transpose": _transpose,
        "blend": _blend,
        "new": _new,
    },
    "PIL.ImageFile": {"ImageFile.load": _load_file},
    "PIL.ImageEnhance": {f"{name}.__init__": _enhancer_handler(op) for op, name in ENHANCERS.items()},
    "PIL.ImageOps": {
        "autocontrast": _histogram_handler("autocontrast"),
        "equalize": _histogram_handler("equalize"),
        "expand": _expand,
    },
    "torch.nn.parameter": {"Parameter.__new__": _new_parameter},
    _CODECS: {"decode_jpeg": _decoder_handler(_CODECS, "decode_jpeg")},  # torchcodec's decode_image calls this too
    _DECODERS: {name: _decoder_handler(_DECODERS, name) for name in ("decode_image", "decode_jpeg")},
    "torchvision.transforms._functional_pil": {"adjust_hue": _adjust_hue, "to_grayscale": _to_grayscale},
    "torchvision.transforms.functional": {
        "normalize": _normalize,
        "pil_to_tensor": _to_tensor_handler("pil_to_tensor"),
        "to_tensor": _to_tensor_handler("to_tensor"),
    },
}
# A model may call these too, and replacing their code would make torch.compile recompile it. Pending tensors work
# without them.
_ONLY_IN_WORKERS = frozenset({"normalize"})


def diversions(in_worker: bool) -> tuple[list[Diversion], str]:
    """Return a Diversion (call interceptor) for each unpatched library function that has a handler.

    The second result is a message naming a required function that is patched or missing, or "" if there is none.
    """
    possible, obstacle = [], ""
    for module, path in _functions_to_divert(has_torchvision()):
        if path in _ONLY_IN_WORKERS and not in_worker:
            continue
        try:
            diversion = _diversion(module, path)
        except LookupError:
            diversion = None
        if diversion is not None and diversion.can_divert():
            possible.append(diversion)
        elif module not in (_CODECS, _DECODERS):
            obstacle = obstacle or causes.patched(
                f"{module}.{path}", originals.lookup_attribute(sys.modules.get(module), path)
            )
    return possible, obstacle


@functools.cache
def _functions_to_divert(with_torchvision: bool) -> list[tuple[str, str]]:
    """Import the required Pillow modules, and return (module, path) for each function to intercept."""
    for module in ("ImageColor", "ImageEnhance", "ImageFile", "ImageFilter", "ImageOps"):
        importlib.import_module(f"PIL.{module}")
    return [
        (module, path)
        for module in _HANDLERS
        if with_torchvision or module.startswith("PIL.")
        for path in _HANDLERS[module]
    ]


def _diversion(module: str, path: str) -> Diversion:
    return diversion_to(_HANDLERS[module][path], module, path)


@functools.cache
def diversion_to(handler: Handler, module: str, path: str) -> Diversion:
    """Return the cached Diversion that redirects calls of the function module.path to handler.

    Raise LookupError if the function is patched or missing.
    """
    cls, _, name = path.rpartition(".")
    function = originals.lookup_attribute(sys.modules.get(module), path)
    if not originals.is_original(function, module, cls, name) or function.__closure__:
        raise LookupError(path)
    return Diversion(function, handler)
