"""Build the values in a row that are not plain Python values: tensors, times, nested structures and images.

The reader process (the Go child process) sends the arguments for these functions, and rows.py calls them while it
unpickles a row.
"""

import sys
from datetime import UTC, datetime, timedelta
from itertools import zip_longest
from typing import Any, NoReturn
from zoneinfo import ZoneInfo

import numpy

from .._base.warning import warn
from .._options import images as image_options
from . import image_decoding, lazy_images
from .calls import decode_failure

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def raise_error(message: str, lacks_library: bool = False) -> NoReturn:
    """Raise the error that the reader process sent in place of a value."""
    if lacks_library:
        # A missing library is not the row's fault. decode_failure marks the error so that skip_bad does not skip it.
        raise decode_failure({"kind": "data", "error": message})
    raise OSError(message)


def decode_tensor(dtype: str, data: bytes, *shape: int) -> Any:
    """Build a NumPy array from raw bytes.

    NumPy has no built-in bfloat16, so that dtype produces a torch tensor if torch is imported.
    """
    if dtype == "bfloat16":
        return image_options.bfloat16(decode_tensor("int16", data, *shape), "torch" in sys.modules)
    return numpy.frombuffer(data, dtype).reshape(shape).copy()


def decode_duration(count: int, unit_ns: int) -> timedelta:
    """Convert a number of time units, each unit_ns nanoseconds long, to a timedelta."""
    if count * unit_ns % 1000:
        warn(
            "Nanoseconds are truncated to microseconds when times are converted to Python objects. To keep full "
            "precision, read batches without a transform."
        )
    return timedelta(microseconds=count * unit_ns // 1000)


def decode_timestamp(count: int, unit_ns: int, zone: str = "") -> datetime:
    """Return the datetime that is count * unit_ns nanoseconds after the Unix epoch.

    zone is a time zone name, an offset such as "+01:00", or "" for a naive datetime.
    """
    moment = _EPOCH + decode_duration(count, unit_ns)
    if not zone:
        return moment.replace(tzinfo=None)
    if zone == "UTC":  # needs no time zone database
        return moment
    return moment.astimezone(datetime.strptime(zone, "%z").tzinfo if zone[0] in "+-" else ZoneInfo(zone))


def build_nested(*fields: tuple[Any, ...]) -> Any:
    """Build a nested value from flat columns.

    Each field is a path followed by a value, and "" in a path stands for a list. For example, the field ("turns", "",
    "role", ["user", "bot"]) gives {"turns": [{"role": "user"}, {"role": "bot"}]}.
    """
    container = None
    for *path, value in fields:
        container = _insert(container, path, value)
    return container


def _insert(container: Any, path: list[str], value: Any) -> Any:
    """Insert value at path in a nested container, creating the container if it is None. Return the result."""
    if not path:
        return value.item() if isinstance(value, numpy.generic) else value
    key, rest = path[0], path[1:]
    if key:
        container = container or {}
        container[key] = _insert(container.get(key), rest, value)
        return container
    # An empty key stands for a list: insert each item of value into the corresponding element.
    if value is None:  # the list is null, so there are no items
        return container
    return [_insert(element, rest, item) for element, item in zip_longest(container or (), value)]


def image_from_file(
    data: memoryview,
    where: str,
    rgb: bool,
    flip: bool,
    frame: tuple[int, int],
    box: tuple[int, int, int, int],
    size: tuple[int, int],
    shorter: int,
    interpolation: str,
) -> Any:
    """Decode an image file with Pillow, and then crop, resize and flip it.

    A valid TIFF file that Pillow cannot represent is returned as bytes, if it needs no change.

    Args:
        data: The bytes of the file.
        where: A description of the file for error messages.
        rgb: Whether to convert the image to RGB.
        flip: Whether to mirror the result horizontally.
        frame: The image size that box refers to. If the actual size differs, box is scaled to match.
        box: The region to crop.
        size: The output size, or (0, 0) to skip cropping and resizing.
        shorter: If nonzero, ignore box, resize the shorter side to this length, and take a center crop.
        interpolation: The name of a Pillow filter, or "" for the default.
    """
    pil = lazy_images.pillow()
    try:
        image = image_decoding.decode_image(data, where, rgb)
    except OSError:
        is_unchanged = not rgb and not flip and size == (0, 0)
        if is_unchanged and image_decoding.is_unsupported_tiff(data):
            return bytes(data)
        raise
    if size != (0, 0):
        if interpolation:
            resample = getattr(pil.Image, interpolation.upper())
        else:
            # Interpolating a segmentation mask would produce wrong class indices.
            may_be_mask = len(image.getbands()) == 1 or image.mode == "PA"
            resample = pil.Image.NEAREST if may_be_mask else pil.Image.BILINEAR

        frame_width, frame_height = frame
        if shorter:
            width, height = frame_width * shorter // min(frame), frame_height * shorter // min(frame)
            crop_width, crop_height = size
            left, top = round((width - crop_width) / 2), round((height - crop_height) / 2)
            image = image.resize([width, height], resample).crop((left, top, left + crop_width, top + crop_height))
        elif image.size == frame:
            image = image.crop(box).resize(size, resample)
        else:
            width, height = image.size
            left, top, right, bottom = box
            scaled_box = (
                left * width / frame_width,
                top * height / frame_height,
                right * width / frame_width,
                bottom * height / frame_height,
            )
            image = image.resize(size, resample, scaled_box)
    return pil.ImageOps.mirror(image) if flip else image


def decode_rejected_image(data: memoryview, where: str, *arguments: Any) -> object:
    """Decode a file that Go has rejected with Pillow, which supports more formats.

    A rejected JPEG or PNG file is corrupt, so it is decoded only if the program lets Pillow load truncated images.
    The arguments are those of image_from_file, followed by the mode of the result, whether that mode is only a
    default, and Go's error message. An image that the default mode cannot hold keeps its own.
    """
    _, *geometry, mode, is_default_mode, error = arguments
    loads_truncated = getattr(sys.modules.get("PIL.ImageFile"), "LOAD_TRUNCATED_IMAGES", False)
    if not loads_truncated and bytes(data[:4]).startswith((b"\xff\xd8", b"\x89PNG")):
        raise OSError(f"{where}: {error}")
    try:
        if image_decoding.is_unsupported_tiff(data) or image_decoding.open_image(data, where).mode[0] in "IF":
            if is_default_mode:
                return image_from_file(data, where, False, *geometry)
            raise OSError(f"Pillow cannot convert this image to {mode} without losing values.")
        image = image_from_file(data, where, mode == "RGB", *geometry).convert(mode)
    except OSError as pillow_error:
        raise OSError(f"{where}: {error}") from pillow_error
    image.info = {}  # like the images that Go decodes
    return image
