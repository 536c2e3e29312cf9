"""The public class Images, and helpers for the image options.

In this module, "fields" means an Images object translated to a dict for Go's pipeline.Images, which validates
combinations of settings. The "shorthand" options, such as image_size=224, abbreviate images=Images(size=224).
"""

import dataclasses
import importlib
import sys
from collections.abc import Mapping, Sequence
from enum import Enum
from typing import TYPE_CHECKING, Any, Literal, Protocol, get_args

import numpy

from .checks import integer
from .request import Request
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
    """Any object that converts to a NumPy array, such as a tensor or a table column."""

    def __array__(self) -> Any: ...


class _TorchType(Protocol):
    """A structural type that matches torch.dtype."""

    @property
    def is_floating_point(self) -> bool: ...


@dataclasses.dataclass(frozen=True)
class Images:
    """Specifies how images are decoded, cropped, resized and normalized.

    Pass it as Loader(images=...), or pass a dict that maps column names to Images objects.

    Args:
        size: The output (height, width), or one number for both. By default, images keep their size.
        crop: The region to resize: "center", "random" (as in RandomResizedCrop), or "whole".
        flip: Whether to flip each image horizontally with probability 0.5.
        resize: The length, such as 256, to which the shorter side is resized before the center crop.
        scale, ratio: The ranges for a random crop's fraction of the area and its aspect ratio (width / height).
        interpolation: "bilinear" (the default), "bicubic" or "nearest".
        mode: "rgb", "rgba", "gray", or "labels" for segmentation masks, which get the same crop and flip as their
            image. By default, batches are RGB, and a transform receives images in their original mode. A grayscale or
            palette column with a name such as "mask" is read as labels.
        layout: "hwc" (channels last) or "chw" (channels first).
        dtype: "uint8" (the default), "uint16", "float32", "float16" or "bfloat16". Floats range from 0 to 1.
            Labels default to int64, and images that are stored as arrays keep their dtype.
        mean, std: The values for normalizing floats: one number per channel, or one for all channels.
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
        _to_go_fields(self)  # Validate the settings.


# OmegaConf, which Hydra uses, converts dataclasses to config nodes and rejects the union types above. So replace the
# run-time annotations with Any. Type checkers, the constructor's signature and dataclasses.fields keep the real types.
# The constructor computes its annotations lazily from those of the class, so evaluate them first.
Images.__init__.__annotations__ = dict(Images.__init__.__annotations__)
Images.__annotations__ = dict.fromkeys(Images.__annotations__, Any)


def from_omegaconf(options: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the options with any OmegaConf nodes in the images option converted back to Images objects."""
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


def _to_go_fields(images: Images) -> dict[str, Any]:
    """Validate an Images object, and return it as fields of Go's pipeline.Images."""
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
        fields["Type"] = _dtype_name(images.dtype)
    for name in "crop", "interpolation", "mode":
        value = getattr(images, name)
        if value is not None and (name, value) != ("crop", "center"):
            fields[name.title()] = str(getattr(value, "name", value)).lower()  # torchvision and Pillow have enums
    for name in "scale", "ratio", "mean", "std":
        if getattr(images, name) is not None:
            fields[name.title()] = _finite_floats(name, getattr(images, name))
    return fields


def _dtype_name(dtype: object) -> str:
    name = str(getattr(dtype, "__name__", dtype)).removeprefix("torch.")
    if name not in _TYPES:
        raise ValueError(f"dtype must be one of {', '.join(_TYPES)}, but got {dtype!r}.")
    return name


def _finite_floats(name: str, given: ArrayLike) -> list[float]:
    try:
        values = numpy.asarray(given, float).ravel()
    except TypeError, ValueError:
        raise TypeError(f"{name} must contain only numbers, but got {given!r}.") from None
    if not numpy.isfinite(values).all():
        raise ValueError(f"{name} must contain only finite numbers, but got {given!r}.")
    return [float(value) for value in values]


def config(images: object) -> Request:
    """Validate the images option, and convert it to fields of Go's pipeline.Config."""
    if isinstance(images, Images):
        return {"Images": _to_go_fields(images)}
    if not isinstance(images, Mapping) or not all(isinstance(each, Images) for each in images.values()):
        raise TypeError(
            "images must be a shardfeed.Images object or a dict that maps column names to Images objects, but got "
            f"{images!r}."
        )
    return {"Images": {"Columns": {str(name): _to_go_fields(each) for name, each in images.items()}}}


def check_shorthand(options: Mapping[str, object]) -> None:
    """Raise ValueError if a shorthand option is combined with an Images object that applies to all columns."""
    for name in SHORTHAND:
        if options.get(name) and isinstance(options.get("images"), Images):
            raise ValueError(
                f"The images option cannot be combined with {name}. Remove {name} and use "
                f"Images({name.removeprefix('image_')}=...) instead."
            )


def column_fields(options: Mapping[str, Any], column: str) -> dict[str, Any]:
    """Return the image settings for a column, as fields of Go's pipeline.Images, or {} if it has none."""
    images = options.get("images")
    settings = images.get(column) if isinstance(images, Mapping) else images
    return {} if settings is None else _to_go_fields(settings)


def is_random(options: Mapping[str, Any]) -> bool:
    """Report whether the options enable random crops or flips."""
    images = options.get("images") or {}
    for settings in images.values() if isinstance(images, Mapping) else [images]:
        fields = _to_go_fields(settings)
        if fields["Flip"] or fields.get("Crop") == "random":
            return True
    return bool(options.get("image_flip")) or options.get("image_crop") == "random"


def check_compatibility(
    options: Mapping[str, Any], columns: Sequence[Mapping[str, Any]], transform: object, has_code: bool, tensors: bool
) -> None:
    """Reject image options that conflict with the user's transform or with the output type.

    has_code says whether rows pass through Python code. tensors says whether the output is torch instead of NumPy.
    """
    images = options.get("images")
    if isinstance(images, Mapping):
        names = list(images)
    else:
        names = [column["name"] for column in columns if column["kind"] in ("image", "value")]
    for name in names:
        fields = column_fields(options, name)
        if isinstance(transform, Mapping):
            top_level_name = name.split(".")[0]
            transformed = name in transform or top_level_name in transform
        else:
            transformed = transform is not None
        if transformed and ("Mean" in fields or "Std" in fields):
            raise ValueError(
                f"mean and std cannot be combined with a transform on column {name!r}, because the transform would "
                "receive normalized images. Remove mean and std, and normalize at the end of the transform. To "
                "transform only the other columns, pass transform={column: function}."
            )
        if fields.get("Type") == "bfloat16" and not tensors:
            if has_code:
                raise ValueError(
                    'dtype="bfloat16" requires PyTorch tensors when a transform or collate_rows is used. Pass '
                    'as_="torch", or use a different dtype.'
                )
            bfloat16(numpy.zeros(0, "int16"), tensors)  # Fail early if ml_dtypes is not installed.


def allows_rgb_image(fields: Mapping[str, object]) -> bool:
    """Report whether a column with these image settings can yield RGB Pillow images."""
    return fields.get("Mode", "rgb") == "rgb" and fields.get("Type", "uint8") == "uint8" and not fields.get("Planar")


def pixel_shape(fields: Mapping[str, Any], size: Sequence[int]) -> tuple[int, ...]:
    """Return the array shape of an image with the given settings. size is (height, width)."""
    channels = {"labels": (), "gray": (1,), "rgba": (4,)}.get(fields.get("Mode", ""), (3,))
    return (*channels, *size) if fields.get("Planar") else (*size, *channels)


def bfloat16(bits: Any, tensors: bool) -> Any:
    """Reinterpret int16 data as bfloat16. bits is an array, a tensor, or a list of them."""
    if isinstance(bits, list):
        return [bfloat16(each, tensors) for each in bits]
    name = "torch" if tensors else "ml_dtypes"
    try:
        library = importlib.import_module(name)
    except ImportError as error:
        raise ImportError(f"NumPy has no built-in bfloat16 type. Install {name} to read bfloat16 data.") from error
    return (library.as_tensor(bits) if tensors else bits).view(library.bfloat16)


def array(data: memoryview, dtype: str, shape: tuple[int, ...]) -> Any:
    """Copy raw pixel data into a NumPy array, or into a torch tensor if dtype is bfloat16."""
    values = numpy.frombuffer(data, "int16" if dtype == "bfloat16" else dtype).reshape(shape).copy()
    return bfloat16(values, True) if dtype == "bfloat16" else values
