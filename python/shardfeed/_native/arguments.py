"""Read the attributes of stock transforms as torchvision would. Each function refuses what it isn't sure of."""

from __future__ import annotations

import math
import sys
from typing import Any

import numpy

from .._base.hints import Transform
from .._options.sequences import is_sequence

_NUMBERS = (int, float, numpy.floating, numpy.integer)
_FILTERS = {0: "nearest", 2: "bilinear", 3: "bicubic"}  # by Pillow's constants

_logarithms: dict[tuple[float, float], list[float]] = {}  # of ratios, as torch computes them


class Refusal(Exception):
    """Says why a transform can't run in Go."""


def unsupported(name: str, value: object) -> Refusal:
    """Return the refusal of an argument."""
    return Refusal(f"{name}={value!r} is not supported")


def number(name: str, value: object) -> float:
    """Return a finite number."""
    if not isinstance(value, _NUMBERS) or not math.isfinite(value):
        raise unsupported(name, value)
    return float(value)


def integer(name: str, value: object, least: int = 0) -> int:
    """Return an integer that is at least least, and fits into 31 bits."""
    if type(value) is not int or not least <= value < 2**31:
        raise unsupported(name, value)
    return value


def sequence(name: str, value: object, *lengths: int) -> list[Any]:
    """Return the items of a sequence that has one of the lengths."""
    if not is_sequence(value) or len(value) not in lengths:
        raise unsupported(name, value)
    return list(value)


def strict_list(name: str, value: object, *lengths: int) -> list[Any]:
    """Like sequence, for an argument where torchvision raises an error for anything but a list or a tuple."""
    if not isinstance(value, (list, tuple)):
        raise unsupported(name, value)
    return sequence(name, value, *lengths)


def interval(name: str, value: object) -> list[float]:
    """Return a minimum and a maximum."""
    low, high = sequence(name, value, 2)
    if number(name, low) > number(name, high):
        raise unsupported(name, value)
    return [float(low), float(high)]


def ratio(transform: Transform, v2: bool) -> list[float]:
    """Return the range of aspect ratios of a crop or an erased box."""
    low, high = interval("ratio", transform.ratio)
    # numpy's numbers would make torch take the logarithm in another dtype.
    if low <= 0 or not all(type(each) in (int, float) for each in transform.ratio):
        raise unsupported("ratio", transform.ratio)
    if v2:  # which has kept the logarithms since __init__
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
    """Return two positive integers."""
    first, second = sequence(name, value, 2)
    return integer(name, first, 1), integer(name, second, 1)


def interpolation(value: Any, v2: bool, is_picture: bool) -> str:
    """Return "nearest", "bilinear" or "bicubic"."""
    name = None
    if type(value) is sys.modules["torchvision.transforms.functional"].InterpolationMode:
        name = value.value
    elif isinstance(value, int):
        name = _FILTERS.get(value)
    elif v2 and type(value) is str:
        name = value
    if name == "nearest-exact" and is_picture:
        return "nearest"  # Pillow has only one
    if name not in _FILTERS.values():
        raise unsupported("interpolation", value)
    return str(name)


def fill(value: object, channels: int, is_picture: bool) -> list[int]:
    """Return red, green and blue."""
    if value is None:
        return [0, 0, 0]
    parts = [value] if isinstance(value, (int, float)) else strict_list("fill", value, 1, channels)
    levels = [number("fill", part) for part in parts]
    # Pillow's images get the whole part.
    if not all(0 <= level <= 255 and (is_picture or level.is_integer()) for level in levels):
        raise unsupported("fill", value)
    return [int(level) for level in levels] * (3 // len(levels))


def padding(value: object) -> list[int]:
    """Return left, top, right and bottom."""
    if value is None:
        return [0, 0, 0, 0]
    parts = [value] if isinstance(value, int) else strict_list("padding", value, 1, 2, 4)
    return [integer("padding", part) for part in parts] * (4 // len(parts))


def per_channel(name: str, value: object, channels: int) -> list[float]:
    """Return a number for each channel, from numbers, arrays or tensors."""
    parts = _plain(value)
    if isinstance(parts, _NUMBERS):
        parts = [parts]
    numbers = [number(name, _plain(part)) for part in sequence(name, parts, 1, channels)]
    return numbers * (channels // len(numbers))


def _plain(value: Any) -> Any:
    if type(value) is numpy.ndarray or (type(value) is sys.modules["torch"].Tensor and not value.requires_grad):
        return value.tolist()
    return value
