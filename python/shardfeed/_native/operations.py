"""Translate an unmodified torchvision transform into an operation for the Go package augment."""

import sys
from collections.abc import Callable
from typing import Any, NamedTuple

from .._base.hints import Json, Transform
from .._imaging import originals
from .._imaging.engine import resizes_width_first, rounds_colors
from . import arguments
from .arguments import Refusal, parse_int, parse_range, parse_number, unsupported

PICTURE, BYTES, FLOATS = "picture", "bytes", "floats"
_FORM_NAMES = {PICTURE: "a Pillow image", BYTES: "a tensor of uint8", FLOATS: "a tensor of floats"}
# Whether a Pillow image still has its Image.info. UNKNOWN means that this depends on random choices or on the file.
KEPT, DROPPED, UNKNOWN = "kept", "dropped", "unknown"

_POLICY = (
    "Identity",
    "ShearX",
    "ShearY",
    "TranslateX",
    "TranslateY",
    "Rotate",
    "Brightness",
    "Color",
    "Contrast",
    "Sharpness",
    "Posterize",
    "Solarize",
    "AutoContrast",
    "Equalize",
)


class ImageState(NamedTuple):
    """The properties that an image is known to have at one point in a sequence of transforms."""

    form: str = PICTURE
    channels: int = 3
    is_tv_image: bool = False  # whether the image is a tv_tensors.Image
    min_size: tuple[int, int] = (1, 1)  # the smallest possible (height, width)
    info: str = KEPT
    must_be_exact: bool = False  # whether results must be bit-identical to Python's

    def with_info(self, info: str) -> ImageState:
        """Return the state after an operation whose effect on Image.info is KEPT, DROPPED or UNKNOWN.

        Metadata that was dropped earlier is never restored.
        """
        return self if info == KEPT or self.info == DROPPED else self._replace(info=info)


Op = Json
Translated = tuple[Op, ImageState]


def _resampling_fields(transform: Transform, v2: bool, state: ImageState) -> Op:
    """Return the interpolation fields shared by the Resize and RandomResizedCrop operations."""
    name = arguments.interpolation(transform.interpolation, v2, state.form == PICTURE)
    if state.form != PICTURE and name != "nearest" and transform.antialias is not True:
        raise unsupported("antialias", transform.antialias)
    return {"Interpolation": name, "WidthFirst": state.form == PICTURE and resizes_width_first(), "V2": v2}


def _fill(transform: Transform, v2: bool, state: ImageState, takes_colors: bool = True) -> list[int]:
    value = (
        sys.modules["torchvision.transforms.v2._utils"]._get_fill(transform._fill, _image_class(state))
        if v2
        else transform.fill
    )
    if not takes_colors and isinstance(value, (list, tuple)):
        raise unsupported("fill", value)
    return arguments.fill(value, state.channels, state.form == PICTURE)


def _image_class(state: ImageState) -> Any:
    if state.form == PICTURE:
        return sys.modules["PIL.Image"].Image
    return sys.modules["torchvision.tv_tensors"].Image if state.is_tv_image else sys.modules["torch"].Tensor


def accepts(transform: Transform, state: ImageState) -> bool:
    """Return whether a torchvision v2 transform applies to this image type, rather than passing it through."""
    cls = _image_class(state)
    is_pure_tensor = sys.modules["torchvision.transforms.v2._utils"].is_pure_tensor
    for accepted in transform._transformed_types:
        if accepted is is_pure_tensor:
            if state.form != PICTURE and not state.is_tv_image:
                return True
        elif issubclass(cls, accepted):
            return True
    return False


def _random_resized_crop(transform: Transform, v2: bool, state: ImageState) -> Translated:
    height, width = arguments.size("size", transform.size)
    op = {
        "Op": "RandomResizedCrop",
        "Height": height,
        "Width": width,
        "Scale": parse_range("scale", transform.scale),
        "Ratio": arguments.ratio(transform, v2),
        **_resampling_fields(transform, v2, state),
    }
    return op, state._replace(min_size=(height, width))


def _resize(transform: Transform, v2: bool, state: ImageState) -> Translated:
    sides = (
        [transform.size] if isinstance(transform.size, int) else arguments.parse_sequence("size", transform.size, 1, 2)
    )
    op: Op = {
        "Op": "Resize",
        "Shorter": 0,
        "MaxSize": 0,
        "Height": 0,
        "Width": 0,
        **_resampling_fields(transform, v2, state),
    }
    if len(sides) == 2:
        if transform.max_size is not None:
            raise unsupported("max_size", transform.max_size)
        op["Height"], op["Width"] = arguments.size("size", sides)
        return op, state._replace(min_size=(op["Height"], op["Width"]))
    shorter = op["Shorter"] = parse_int("size", sides[0], 1)
    if transform.max_size is None:
        return op, state._replace(min_size=(shorter, shorter))
    op["MaxSize"] = parse_int("max_size", transform.max_size, shorter + 1)
    return op, state._replace(min_size=(1, 1))


def _is_at_least(state: ImageState, height: int, width: int) -> bool:
    return state.min_size[0] >= height and state.min_size[1] >= width


def _center_crop(transform: Transform, v2: bool, state: ImageState) -> Translated:
    height, width = arguments.size("size", transform.size)
    info = KEPT if _is_at_least(state, height, width) else UNKNOWN  # before Pillow 13.1, padding drops most info
    return {"Op": "CenterCrop", "Height": height, "Width": width}, state.with_info(info)._replace(
        min_size=(height, width)
    )


def _random_crop(transform: Transform, v2: bool, state: ImageState) -> Translated:
    height, width = arguments.size("size", transform.size)
    padding = arguments.padding(transform.padding)
    if v2 and transform.padding is not None:
        left, right, top, bottom = arguments.parse_sequence("padding", transform.padding, 4)
        padding = [left, top, right, bottom]
    if transform.padding_mode not in ("constant", "edge", "reflect", "symmetric"):
        raise unsupported("padding_mode", transform.padding_mode)
    takes_colors = state.form == PICTURE or (v2 and transform.padding_mode == "constant")
    op = {
        "Op": "RandomCrop",
        "Height": height,
        "Width": width,
        "Padding": padding,
        "PadIfNeeded": bool(transform.pad_if_needed),
        "PaddingMode": transform.padding_mode,
        "Fill": _fill(transform, v2, state, takes_colors),
        "V2": v2,
    }
    may_pad = transform.padding is not None or (transform.pad_if_needed and not _is_at_least(state, height, width))
    info = UNKNOWN if may_pad else KEPT
    return op, state.with_info(info)._replace(min_size=(height, width))


def _flip(transform: Transform, v2: bool, state: ImageState) -> Translated:
    return {"Op": type(transform).__name__, "P": parse_number("p", transform.p), "V2": v2}, state


def _augmentation_policy(transform: Transform, v2: bool, state: ImageState) -> Translated:
    """Translate a RandAugment or TrivialAugmentWide transform into a Go operation."""
    cls = type(transform)
    if v2:
        space = transform._AUGMENTATION_SPACE
        magnitudes = [getattr(function, "__code__", None) for function, _ in space.values()]
        signed = [name for name, (_, is_signed) in space.items() if is_signed]
        is_stock = magnitudes == originals.source_functions(cls.__module__, cls.__name__).get("<lambda>")
        if not is_stock or tuple(space) != _POLICY or tuple(signed) != _POLICY[1:10]:
            raise Refusal(
                "the transform has a modified list of augmentations (_AUGMENTATION_SPACE), which the native transform "
                "does not support"
            )
    bins = parse_int("num_magnitude_bins", transform.num_magnitude_bins, 2)
    op = {
        "Op": cls.__name__,
        "Bins": bins,
        "Interpolation": arguments.interpolation(transform.interpolation, v2, state.form == PICTURE),
        "Fill": _fill(transform, v2, state),
        "RoundColors": rounds_colors(),
        "V2": v2,
    }
    if cls.__name__ == "RandAugment":
        op["Ops"] = parse_int("num_ops", transform.num_ops)
        op["Magnitude"] = parse_int("magnitude", transform.magnitude)
        if transform.magnitude >= bins:
            raise unsupported("magnitude", transform.magnitude)
    return op, state.with_info(UNKNOWN)


def _color_jitter(transform: Transform, v2: bool, state: ImageState) -> Translated:
    op: Op = {"Op": "ColorJitter", "RoundColors": rounds_colors(), "V2": v2}
    for name in ("brightness", "contrast", "saturation", "hue"):
        value = getattr(transform, name)
        op[name.title()] = None if value is None else parse_range(name, value)
    return op, state.with_info(DROPPED if op["Brightness"] or op["Contrast"] else UNKNOWN)


def _grayscale(transform: Transform, v2: bool, state: ImageState) -> Translated:
    channels = parse_int("num_output_channels", transform.num_output_channels)
    if channels not in (1, 3):
        raise unsupported("num_output_channels", channels)
    return {"Op": "Grayscale", "Channels": channels}, state.with_info(DROPPED if channels == 3 else UNKNOWN)._replace(
        channels=channels
    )


def _random_grayscale(transform: Transform, v2: bool, state: ImageState) -> Translated:
    return {"Op": "RandomGrayscale", "P": parse_number("p", transform.p), "V2": v2}, state.with_info(UNKNOWN)


def _gaussian_blur(transform: Transform, v2: bool, state: ImageState) -> Translated:
    if state.must_be_exact:
        raise Refusal("the native GaussianBlur is not bit-identical to torchvision (pixel values may differ by 1)")
    width, height = arguments.size("kernel_size", transform.kernel_size)
    op = {
        "Op": "GaussianBlur",
        "KernelWidth": width,
        "KernelHeight": height,
        "Sigma": parse_range("sigma", transform.sigma),
        "V2": v2,
    }
    return op, state.with_info(DROPPED)


def _random_solarize(transform: Transform, v2: bool, state: ImageState) -> Translated:
    return {
        "Op": "RandomSolarize",
        "Threshold": parse_number("threshold", transform.threshold),
        "P": parse_number("p", transform.p),
        "V2": v2,
    }, state


def _require_form(state: ImageState, *forms: str) -> None:
    if state.form not in forms:
        raise Refusal(f"the native transform does not support {_FORM_NAMES[state.form]} as input")


def _to_tensor(transform: Transform, v2: bool, state: ImageState) -> Translated:
    _require_form(state, PICTURE)
    return {"Op": "ToFloats", "Multiply": False}, state._replace(form=FLOATS, info=DROPPED)


def _pil_to_tensor(transform: Transform, v2: bool, state: ImageState) -> Translated:
    _require_form(state, PICTURE)
    return {"Op": "ToBytes"}, state._replace(form=BYTES, info=DROPPED)


def _to_image(transform: Transform, v2: bool, state: ImageState) -> Translated:
    op, state = _pil_to_tensor(transform, v2, state) if state.form == PICTURE else _identity(transform, v2, state)
    return op, state._replace(is_tv_image=True)


def _to_pure_tensor(transform: Transform, v2: bool, state: ImageState) -> Translated:
    return {"Op": "Identity"}, state._replace(is_tv_image=False)


def _dtype_conversion(dtype: object, scale: object, v2: bool, state: ImageState) -> Translated:
    _require_form(state, BYTES, FLOATS)
    torch = sys.modules["torch"]
    if dtype is (torch.uint8 if state.form == BYTES else torch.float32):
        return {"Op": "Identity"}, state
    if dtype is not torch.float32:
        raise unsupported("dtype", dtype)
    if not scale:
        raise unsupported("scale", scale)
    return {"Op": "ToFloats", "Multiply": v2}, state._replace(form=FLOATS)


def _convert_image_dtype(transform: Transform, v2: bool, state: ImageState) -> Translated:
    return _dtype_conversion(transform.dtype, True, v2, state)


def _to_dtype(transform: Transform, v2: bool, state: ImageState) -> Translated:
    dtype = transform.dtype
    if type(dtype) is dict:
        dtype = dtype.get(_image_class(state), dtype.get("others"))
    return _dtype_conversion(dtype, transform.scale, v2, state)


def _normalize(transform: Transform, v2: bool, state: ImageState) -> Translated:
    _require_form(state, FLOATS)
    mean = arguments.parse_per_channel("mean", transform.mean, state.channels)
    std = arguments.parse_per_channel("std", transform.std, state.channels)
    if 0 in std:
        raise unsupported("std", transform.std)
    return {"Op": "Normalize", "Mean": mean, "Std": std}, state._replace(is_tv_image=state.is_tv_image and v2)


def _random_erasing(transform: Transform, v2: bool, state: ImageState) -> Translated:
    _require_form(state, BYTES, FLOATS)
    value = transform.value
    is_noise = value is None if v2 else isinstance(value, str)
    if is_noise and sys.modules["torch"].backends.cpu.get_cpu_capability() not in ("AVX2", "AVX512"):
        raise Refusal("native noise generation requires AVX2 to match PyTorch exactly")
    if not v2 and isinstance(value, (int, float)):
        value = [value]
    values = (
        []
        if is_noise
        else [parse_number("value", part) for part in arguments.parse_sequence("value", value, 1, state.channels)]
    )
    op = {
        "Op": "RandomErasing",
        "P": parse_number("p", transform.p),
        "Scale": parse_range("scale", transform.scale),
        "Ratio": arguments.ratio(transform, v2),
        "Value": values,
        "Noise": is_noise,
        "V2": v2,
    }
    return op, state


def _rgb(transform: Transform, v2: bool, state: ImageState) -> Translated:
    if state.channels != 3:
        raise Refusal("the native transform does not support single-channel input")
    return _identity(transform, v2, state)


def _identity(transform: Transform, v2: bool, state: ImageState) -> Translated:
    return {"Op": "Identity"}, state


# Keyed by the name of the transform class, in torchvision v1 or v2.
TRANSLATORS: dict[str, Callable[[Transform, bool, ImageState], Translated]] = {
    "CenterCrop": _center_crop,
    "ColorJitter": _color_jitter,
    "ConvertImageDtype": _convert_image_dtype,
    "GaussianBlur": _gaussian_blur,
    "Grayscale": _grayscale,
    "Identity": _identity,
    "Normalize": _normalize,
    "PILToTensor": _pil_to_tensor,
    "RGB": _rgb,
    "RandAugment": _augmentation_policy,
    "RandomCrop": _random_crop,
    "RandomErasing": _random_erasing,
    "RandomGrayscale": _random_grayscale,
    "RandomHorizontalFlip": _flip,
    "RandomResizedCrop": _random_resized_crop,
    "RandomSolarize": _random_solarize,
    "RandomVerticalFlip": _flip,
    "Resize": _resize,
    "ToDtype": _to_dtype,
    "ToImage": _to_image,
    "ToPureTensor": _to_pure_tensor,
    "ToTensor": _to_tensor,
    "TrivialAugmentWide": _augmentation_policy,
}
