"""Parse the attributes of torchvision transforms as torchvision would, or raise Refusal if in doubt."""

import math
import sys
from typing import Any

import numpy

from .._base.hints import Transform
from .._options.sequences import is_sequence

_NUMBERS = (int, float, numpy.floating, numpy.integer)
_FILTERS = {0: "nearest", 2: "bilinear", 3: "bicubic"}  # keyed by Pillow's resampling constants

_logarithms: dict[tuple[float, float], list[float]] = {}  # torch's logarithms of each aspect ratio range


class Refusal(Exception):
    """Raised when a transform or Dataset can't be run in Go. The message explains why."""


def unsupported(name: str, value: object) -> Refusal:
    """Return the exception to raise when the transform argument name has an unsupported value."""
    return Refusal(f"{name}={value!r} is not supported")


def parse_number(name: str, value: object) -> float:
    """Return the argument value as a float. Raise Refusal unless it is a finite number."""
    if not isinstance(value, _NUMBERS) or not math.isfinite(value):
        raise unsupported(name, value)
    return float(value)


def parse_int(name: str, value: object, minimum: int = 0) -> int:
    """Return the argument value if it is an int in the range [minimum, 2**31), or else raise Refusal."""
    if type(value) is not int or not minimum <= value < 2**31:
        raise unsupported(name, value)
    return value


def parse_sequence(name: str, value: object, *lengths: int) -> list[Any]:
    """Return the argument value as a list. Raise Refusal unless it is a sequence of an allowed length."""
    if not is_sequence(value) or len(value) not in lengths:
        raise unsupported(name, value)
    return list(value)


def parse_list_or_tuple(name: str, value: object, *lengths: int) -> list[Any]:
    """Return the argument value as a list. Raise Refusal unless it is a list or tuple of an allowed length.

    Use this for arguments for which torchvision rejects other sequence types.
    """
    if not isinstance(value, (list, tuple)):
        raise unsupported(name, value)
    return parse_sequence(name, value, *lengths)


def parse_range(name: str, value: object) -> list[float]:
    """Parse the argument value as a [low, high] range. Raise Refusal if it is not a valid range."""
    low, high = parse_sequence(name, value, 2)
    if parse_number(name, low) > parse_number(name, high):
        raise unsupported(name, value)
    return [float(low), float(high)]


def ratio(transform: Transform, v2: bool) -> list[float]:
    """Return the [low, high] aspect ratio range of a RandomResizedCrop or RandomErasing transform."""
    low, high = parse_range("ratio", transform.ratio)
    # With numpy scalars, torch would compute the logarithm in a different dtype.
    if low <= 0 or not all(type(each) in (int, float) for each in transform.ratio):
        raise unsupported("ratio", transform.ratio)
    if v2:  # v2 transforms precompute the logarithms in __init__
        torch = sys.modules["torch"]
        if (low, high) not in _logarithms:
            _logarithms[low, high] = torch.log(torch.tensor([low, high], dtype=torch.float32, device="cpu")).tolist()
        if transform._log_ratio.tolist() != _logarithms[low, high]:
            raise Refusal(
                "the transform's ratio attribute was modified after construction, which the native transform does not "
                "support"
            )
    return [low, high]


def size(name: str, value: object) -> tuple[int, int]:
    """Parse the argument value as a pair of positive integers, or raise Refusal."""
    first, second = parse_sequence(name, value, 2)
    return parse_int(name, first, 1), parse_int(name, second, 1)


def interpolation(value: Any, v2: bool, is_pil_image: bool) -> str:
    """Convert a torchvision interpolation argument to "nearest", "bilinear" or "bicubic".

    Raise Refusal for any other mode. v2 is whether the transform is from torchvision.transforms.v2.
    """
    name = None
    if type(value) is sys.modules["torchvision.transforms.functional"].InterpolationMode:
        name = value.value
    elif isinstance(value, int):
        name = _FILTERS.get(value)
    elif v2 and type(value) is str:
        name = value
    if name == "nearest-exact" and is_pil_image:
        return "nearest"  # Pillow has only one nearest-neighbor filter
    if name not in _FILTERS.values():
        raise unsupported("interpolation", value)
    return str(name)


def fill(value: object, channels: int, is_pil_image: bool) -> list[int]:
    """Convert a torchvision fill argument to [red, green, blue]. Raise Refusal if it is unsupported."""
    if value is None:
        return [0, 0, 0]
    parts = [value] if isinstance(value, (int, float)) else parse_list_or_tuple("fill", value, 1, channels)
    levels = [parse_number("fill", part) for part in parts]
    # For Pillow images, fractional values are truncated.
    if not all(0 <= level <= 255 and (is_pil_image or level.is_integer()) for level in levels):
        raise unsupported("fill", value)
    return [int(level) for level in levels] * (3 // len(levels))


def padding(value: object) -> list[int]:
    """Convert a torchvision padding argument to [left, top, right, bottom]."""
    if value is None:
        return [0, 0, 0, 0]
    parts = [value] if isinstance(value, int) else parse_list_or_tuple("padding", value, 1, 2, 4)
    return [parse_int("padding", part) for part in parts] * (4 // len(parts))


def parse_per_channel(name: str, value: object, channels: int) -> list[float]:
    """Broadcast value (a number, sequence, array or tensor) to a list with one float per channel."""
    parts = _to_python(value)
    if isinstance(parts, _NUMBERS):
        parts = [parts]
    numbers = [parse_number(name, _to_python(part)) for part in parse_sequence(name, parts, 1, channels)]
    return numbers * (channels // len(numbers))


def _to_python(value: Any) -> Any:
    if type(value) is numpy.ndarray or (type(value) is sys.modules["torch"].Tensor and not value.requires_grad):
        return value.tolist()
    return value
