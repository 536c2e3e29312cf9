"""The options for images. Go checks how they fit together: see pipeline.Images."""

from __future__ import annotations

import dataclasses
import importlib
import sys
from collections.abc import Mapping, Sequence
from enum import Enum
from typing import TYPE_CHECKING, Any, Literal, Protocol, get_args

import numpy

from .checks import integer
from .sequences import is_sequence

if TYPE_CHECKING:
    from numpy.typing import ArrayLike

SHORTHAND = ("image_size", "image_crop", "image_flip")

Crop = Literal["center", "random", "whole", "none"]
_Layout = Literal["hwc", "chw"]
_TypeName = Literal["uint8", "uint16", "float16", "bfloat16", "float32", "int16", "int32", "int64"]
_LAYOUTS = get_args(_Layout)
_TYPES = get_args(_TypeName)


class Array(Protocol):
    """An array, a tensor or a column of a table."""

    def __array__(self) -> Any: ...


class _TorchType(Protocol):
    """A torch.dtype."""

    @property
    def is_floating_point(self) -> bool: ...


@dataclasses.dataclass(frozen=True)
class Images:
    """Says what becomes of image files. Pass it, or a dict of them by column, as Loader(images=...).

    Args:
        size: The height and width, or one number for both. Without it, images keep their size.
        crop: The part that is resized: "center", "random" as in RandomResizedCrop, or "whole".
        flip: Flip half of the images horizontally.
        resize: Resize the shorter side to this length before the center crop, such as 256.
        scale, ratio: The limits of a random crop: its share of the area, and width / height.
        interpolation: "bilinear" (the default), "bicubic" or "nearest".
        mode: "rgb", "rgba", "gray", or "labels" for masks, which get the crop and flip of their
            photo. By default batches have RGB, and a transform gets images in their own mode.
        layout: "hwc" or "chw".
        dtype: "uint8" (the default), "uint16", "float32", "float16" or "bfloat16". Floats run from
            0 to 1. Labels are int64 by default, and arrays keep their type.
        mean, std: Normalize floats, with a number for each channel or one for all.
    """

    size: int | Sequence[int] | None = None
    crop: Crop = "center"
    flip: bool = False
    resize: int | None = None
    scale: Sequence[float] | None = None
    ratio: Sequence[float] | None = None
    interpolation: Literal["bilinear", "bicubic", "nearest"] | Enum | None = None
    mode: Literal["rgb", "rgba", "gray", "labels", "RGB", "RGBA"] | None = None
    layout: _Layout = "hwc"
    dtype: _TypeName | type[Any] | numpy.dtype[Any] | _TorchType | None = None
    mean: float | Sequence[float] | Array | None = None
    std: float | Sequence[float] | Array | None = None

    def __post_init__(self) -> None:
        _fields(self)


# OmegaConf turns each dataclass that Hydra puts into a dict into a config node, and rejects the unions above.
# Type checkers, the constructor's signature and dataclasses.fields don't use this attribute, so they keep the types.
Images.__annotations__ = dict.fromkeys(Images.__annotations__, Any)


def from_omegaconf(options: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the options with Images objects in place of the config nodes that OmegaConf has made of them."""
    omegaconf = sys.modules.get("omegaconf")
    images = options.get("images")
    if omegaconf is None or not isinstance(images, Mapping):
        return options

    def restore(value: object) -> object:
        return omegaconf.OmegaConf.to_object(value) if isinstance(value, omegaconf.DictConfig) else value

    images = restore(images)
    if isinstance(images, Mapping):
        images = {column: restore(each) for column, each in images.items()}
    return {**options, "images": images}


def _fields(images: Images) -> dict[str, Any]:
    """Return the fields of Go's pipeline.Images."""
    if images.layout not in _LAYOUTS:
        raise ValueError(f'layout must be "hwc" or "chw", but got {images.layout!r}.')
    if images.flip not in (False, True):
        raise ValueError(f"flip must be True (flip half of the images) or False, but got {images.flip!r}.")
    fields: dict[str, Any] = {"Flip": bool(images.flip), "Planar": images.layout == "chw"}
    if images.size is not None:
        sides = images.size if is_sequence(images.size) and len(images.size) == 2 else [images.size] * 2
        fields["Height"], fields["Width"] = (integer("size", side, 1, 1 << 14) for side in sides)
    if images.resize is not None:
        fields["Resize"] = integer("resize", images.resize, 1)
    if images.dtype is not None:
        fields["Type"] = _type(images.dtype)
    for name in "crop", "interpolation", "mode":
        value = getattr(images, name)
        if value is not None and (name, value) != ("crop", "center"):
            fields[name.title()] = str(getattr(value, "name", value)).lower()  # torchvision and Pillow have enums
    for name in "scale", "ratio", "mean", "std":
        if getattr(images, name) is not None:
            fields[name.title()] = _numbers(name, getattr(images, name))
    return fields


def _type(dtype: object) -> str:
    name = str(getattr(dtype, "__name__", dtype)).removeprefix("torch.")
    if name not in _TYPES:
        raise ValueError(f"dtype must be one of {', '.join(_TYPES)}, but got {dtype!r}.")
    return name


def _numbers(name: str, given: ArrayLike) -> list[float]:
    try:
        values = numpy.asarray(given, float).ravel()
    except (TypeError, ValueError):
        raise TypeError(f"{name} must contain only numbers, but got {given!r}.") from None
    if not numpy.isfinite(values).all():
        raise ValueError(f"{name} must contain only finite numbers, but got {given!r}.")
    return [float(value) for value in values]


def config(images: object) -> dict[str, object]:
    """Return the fields of Go's pipeline.Config for the option images."""
    if isinstance(images, Images):
        return {"Images": _fields(images)}
    if not isinstance(images, Mapping) or not all(isinstance(each, Images) for each in images.values()):
        raise TypeError(
            "images must be a shardfeed.Images object or a dict that maps column names to Images objects, but got "
            f"{images!r}."
        )
    return {"Images": {"Columns": {str(name): _fields(each) for name, each in images.items()}}}


def check_shorthand(options: Mapping[str, object]) -> None:
    """Refuse two settings for the same columns."""
    for name in SHORTHAND:
        if options.get(name) and isinstance(options.get("images"), Images):
            raise ValueError(
                f"The images option cannot be combined with {name}. Remove {name} and use "
                f"Images({name.removeprefix('image_')}=...) instead."
            )


def of(options: Mapping[str, Any], column: str) -> dict[str, Any]:
    """Return the fields that the option images sets for a column."""
    images = options.get("images")
    own = images.get(column) if isinstance(images, Mapping) else images
    return {} if own is None else _fields(own)


def is_random(options: Mapping[str, Any]) -> bool:
    """Report whether the pixels depend on the epoch."""
    images = options.get("images") or {}
    each = map(_fields, images.values() if isinstance(images, Mapping) else [images])
    return (
        any(f["Flip"] or f.get("Crop") == "random" for f in each)
        or bool(options.get("image_flip"))
        or options.get("image_crop") == "random"
    )


def check_code(
    options: Mapping[str, Any], columns: Sequence[Mapping[str, Any]], transform: object, has_code: bool, tensors: bool
) -> None:
    """Refuse options that don't suit the user's code, or the library of the arrays."""
    images = options.get("images")
    for name in (
        images
        if isinstance(images, Mapping)
        else [column["name"] for column in columns if column["kind"] in ("image", "value")]
    ):
        fields = of(options, name)
        transformed = (
            not {name, name.split(".")[0]}.isdisjoint(transform)
            if isinstance(transform, Mapping)
            else transform is not None
        )
        if transformed and ("Mean" in fields or "Std" in fields):
            raise ValueError(
                f"mean and std cannot be combined with a transform on column {name!r}, because normalization would run "
                "first. Normalize at the end of the transform, or pass a dict of per-column transforms that omits this "
                "column."
            )
        if fields.get("Type") == "bfloat16" and not tensors:
            if has_code:
                raise ValueError(
                    'dtype="bfloat16" requires PyTorch tensors when a transform or collate_rows is used. Pass '
                    'as_="torch", or use a different dtype.'
                )
            bfloat16(numpy.zeros(0, "int16"), tensors)


def allows_rgb_image(fields: Mapping[str, object]) -> bool:
    """Report whether a row may have a PIL image in the mode RGB, in a column with these fields."""
    return fields.get("Mode", "rgb") == "rgb" and fields.get("Type", "uint8") == "uint8" and not fields.get("Planar")


def pixel_shape(fields: Mapping[str, Any], size: Sequence[int]) -> tuple[int, ...]:
    """Return the shape of an image with this height and width."""
    channels = {"labels": (), "gray": (1,), "rgba": (4,)}.get(fields.get("Mode", ""), (3,))
    return (*channels, *size) if fields.get("Planar") else (*size, *channels)


def bfloat16(bits: Any, tensors: bool) -> Any:
    """View an array or a tensor of int16 as bfloat16, or each in a list."""
    if isinstance(bits, list):
        return [bfloat16(each, tensors) for each in bits]
    name = "torch" if tensors else "ml_dtypes"
    try:
        library = importlib.import_module(name)
    except ImportError as error:
        raise ImportError(f'NumPy has no built-in bfloat16 type. Install {name}, or use "float16" instead.') from error
    return (library.as_tensor(bits) if tensors else bits).view(library.bfloat16)


def array(data: memoryview, dtype: str, shape: tuple[int, ...]) -> Any:
    """Return a copy of the pixels of a row."""
    values = numpy.frombuffer(data, "int16" if dtype == "bfloat16" else dtype).reshape(shape).copy()
    return bfloat16(values, True) if dtype == "bfloat16" else values
