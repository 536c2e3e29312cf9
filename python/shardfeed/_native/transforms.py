"""Translate the leading transforms of a Compose into Go operations, and convert Go's result back."""

import inspect
import sys
from types import CodeType, FunctionType
from typing import Any

from .._base.hints import Array, Sample, Transform
from .._imaging import causes, originals, stock
from .._imaging.engine import File, Shape
from .._options.sequences import is_sequence
from . import metadata, operations
from .arguments import Refusal, parse_number
from .operations import BYTES, DROPPED, KEPT, PICTURE, UNKNOWN, ImageState, Op, Translated

_V1, _V2, _TORCH = "v1", "v2", "torch"
_TO_TENSORS = ("PILToTensor", "ToImage", "ToTensor")
_CONVERSIONS = (*_TO_TENSORS, "ToDtype", "ToPureTensor")

_libraries: dict[type, str] = {}


class Translation:
    """A flattened transform pipeline, with equivalent Go operations for as long a prefix as possible."""

    def __init__(
        self,
        transforms: list[Transform],
        ops: list[Op],
        states: list[ImageState],
        reason: str,
        input_shape: Shape | None,
    ) -> None:
        self.input_shape = input_shape  # None for files
        self.transforms = transforms  # all transforms, flattened up to the first untranslatable one
        self.ops = ops  # one Go operation per translated transform
        self.reason = reason  # why translation stopped, or "" if all transforms were translated
        self._states = states  # the image's state before each operation, and after the last
        self._info_visibility: dict[int, bool] = {}

    def admits(self, n: int, file: File) -> bool:
        """Return whether Go can run the first n transforms on file without visibly changing its Image.info.

        A later custom transform may read Image.info, and some operations keep or drop it depending on random
        choices.
        """
        return self._states[n].info != UNKNOWN or not self._is_info_visible(n) or not metadata.may_have_metadata(file)

    def value(self, n: int, array: Array, file: File | None) -> Sample:
        """Convert Go's output array to the Pillow image or tensor that the first n transforms would return.

        file supplies Image.info. It is a str path, the file's content, or None for no metadata, and admits(n,
        file) must be true. A Pillow image is a copy of array. A tensor shares its memory if array is writable.
        """
        state = self._states[n]
        if state.form != PICTURE:
            tensor = sys.modules["torch"].from_numpy(array if array.flags.writeable else array.copy())
            return tensor.as_subclass(sys.modules["torchvision.tv_tensors"].Image) if state.is_tv_image else tensor
        image = sys.modules["PIL.Image"].frombytes(
            "RGB" if state.channels == 3 else "L", (array.shape[1], array.shape[0]), array
        )
        if file is not None and state.info == KEPT and self._is_info_visible(n):
            image.info = metadata.info_of(file)
        return image

    def _is_info_visible(self, n: int) -> bool:
        if n not in self._info_visibility:
            self._info_visibility[n] = _may_read_info(self.transforms[n:])
        return self._info_visibility[n]


def translate(
    transform: Transform, keeps_info: bool = True, input_shape: Shape | None = None, is_tensor: bool = False
) -> Translation:
    """Translate as much of transform as possible into Go operations, based on its current attributes.

    transform may be None. If keeps_info is false, the input image may have lost its Image.info. input_shape is
    given if the input is an in-memory array, in which case only bit-exact operations are used. is_tensor means
    that files are decoded to uint8 tensors.
    """
    transforms = [] if transform is None else [transform]
    ops: list[Op] = []
    states = [ImageState(BYTES, info=DROPPED) if is_tensor else ImageState(info=KEPT if keeps_info else UNKNOWN)]
    if input_shape is not None:
        states = [
            ImageState(
                channels=input_shape.Channels,
                min_size=(input_shape.Height, input_shape.Width),
                info=DROPPED,
                must_be_exact=True,
            )
        ]
    reason = ""
    # Flatten only up to the first custom transform, which may modify the later ones for each sample.
    while len(ops) < len(transforms):
        each = transforms[len(ops)]
        if parts := _child_transforms(each):
            transforms[len(ops) : len(ops) + 1] = parts
            continue
        try:
            op, state = _translate_one(each, states[-1])
        except Refusal as refusal:
            reason = causes.add_prefix(f"{name_of(each)}: ", refusal.args[0])
            break
        ops.append(op)
        states.append(state)
    return Translation(transforms, ops, states, reason, input_shape)


def name_of(transform: Transform) -> str:
    """Return a display name for transform, qualified by its module unless it is a torch(vision) class."""
    named = transform if inspect.isroutine(transform) or isinstance(transform, type) else type(transform)
    if _defining_library(type(transform)):
        return str(named.__name__)
    return f"{getattr(named, '__module__', None) or 'builtins'}.{getattr(named, '__qualname__', type(named).__name__)}"


def _defining_library(cls: type) -> str:
    """Return which library defines cls: "v1" or "v2" for torchvision transforms, "torch", or "" if none."""
    if cls in _libraries:
        return _libraries[cls]
    module = cls.__module__
    if not module.startswith(("torchvision.transforms.", "torch.nn.modules.")) or not originals.is_original_class(cls):
        return ""
    _libraries[cls] = (
        _TORCH if module.startswith("torch.") else _V2 if module.startswith("torchvision.transforms.v2.") else _V1
    )
    return _libraries[cls]


def _is_stock(value: object, *names: str) -> bool:
    return type(value).__name__ in names and bool(_defining_library(type(value))) and not stock.patched(value)


def _list_transforms(transforms: Transform) -> list[Transform]:
    """Convert the transforms attribute of a Compose or RandomApply to a list.

    Return [] if it is a custom container whose iteration order cannot be trusted.
    """
    if (is_sequence(transforms) and _has_standard_iter(transforms)) or _is_stock(
        transforms, "ModuleList", "Sequential"
    ):
        return list(transforms)
    return []


def _has_standard_iter(items: Any) -> bool:
    """Return whether items uses a standard or OmegaConf __iter__. A user-defined one might shuffle."""
    return getattr(type(items).__iter__, "__module__", "builtins") in (
        "builtins",
        "collections.abc",
        "omegaconf.listconfig",
    )


def _child_transforms(transform: Transform) -> list[Transform]:
    """Return the children of a Compose, Sequential or trivial wrapper, or [] for any other transform."""
    if _is_stock(transform, "Compose"):
        return _list_transforms(transform.transforms)
    if _is_stock(transform, "Sequential"):
        return list(transform)
    inner = None if _defining_library(type(transform)) else _wrapped_transform(transform)
    return [inner] if inner is not None and _defining_library(type(inner)) else []


# Never called: _wrapped_transform compares a wrapper's __call__ with this function's bytecode.
def _wrapper_pattern(self: Any, image: Any) -> Any:
    return self.transforms(image)


def _wrapped_transform(wrapper: Transform) -> Transform:
    """Return the inner transform if wrapper's __call__ is just `return self.<attribute>(image)`, or None.

    The presets in torchvision's reference training scripts have this form.
    """
    cls = type(wrapper)
    call = inspect.getattr_static(cls, "__call__", None)
    if type(call) is not FunctionType or _bytecode_key(call.__code__) != _bytecode_key(_wrapper_pattern.__code__):
        return None
    (name,) = call.__code__.co_names
    # A property or __getattribute__ may run any code.
    if any(name in vars(base) or "__getattribute__" in vars(base) for base in cls.__mro__[:-1]):
        return None
    return getattr(wrapper, "__dict__", {}).get(name)


def _bytecode_key(code: CodeType) -> tuple[object, ...]:
    """Return a key that is equal for functions with the same bytecode, even if they use different names."""
    return code.co_code, code.co_argcount, code.co_kwonlyargcount, len(code.co_names)


def _flatten(transforms: list[Transform]) -> list[Transform]:
    flat = []
    for each in transforms:
        parts = _child_transforms(each)
        flat += _flatten(parts) if parts else [each]
    return flat


def _translate_one(transform: Transform, state: ImageState) -> Translated:
    cls = type(transform)
    library, name = _defining_library(cls), cls.__name__
    if not library:
        base = next((base for base in cls.__mro__ if _defining_library(base) in (_V1, _V2)), None)
        raise Refusal(
            f"the transform is a subclass of {base.__name__}" if base else "the transform is not from torchvision"
        )
    if patch := stock.patched(transform):
        raise Refusal(patch)
    # A Compose that reaches this point is empty.
    is_empty_compose = name == "Compose" and library == _V1 and type(transform.transforms) is list
    if name == "Identity" or is_empty_compose:
        return {"Op": "Identity"}, state
    translator = _COMPOSITE_TRANSLATORS.get(name) or operations.TRANSLATORS.get(name)
    if translator is None or library == _TORCH:
        raise Refusal("the transform has no native implementation")
    if library == _V1 and state.is_tv_image and name != "Normalize":
        raise Refusal(
            "torchvision v1 transforms are not supported natively on a tv_tensors.Image, because their output type "
            "can vary"
        )
    try:
        if library == _V2 and not operations.accepts(transform, state):
            if name not in _CONVERSIONS:
                raise Refusal(
                    "the transform has a modified list of input types (_transformed_types), which the native "
                    "transform does not support"
                )
            return {"Op": "Identity"}, state
        return translator(transform, library == _V2, state)
    except (AttributeError, KeyError, OverflowError, TypeError, ValueError) as error:
        raise Refusal(f"the transform has missing or invalid attributes ({error})") from error


def _random_apply(transform: Transform, v2: bool, state: ImageState) -> Translated:
    members = _list_transforms(transform.transforms)
    if not members:
        raise Refusal("the list of nested transforms is empty or invalid")
    ops, after = _translate_all(_flatten(members), state)
    if (after.form, after.channels, after.is_tv_image) != (state.form, state.channels, state.is_tv_image):
        raise Refusal(
            "a randomly applied transform that changes the image's type or channels is not supported natively"
        )
    min_size = (min(state.min_size[0], after.min_size[0]), min(state.min_size[1], after.min_size[1]))
    state = state.with_info(KEPT if after.info == state.info else UNKNOWN)._replace(min_size=min_size)
    return {"Op": "RandomApply", "P": parse_number("p", transform.p), "Then": ops, "V2": v2}, state


def _translate_preset(preset: Transform, v2: bool, state: ImageState) -> Translated:
    """Translate torchvision's ImageClassification preset, from weights.transforms(), into a Go operation."""
    v1 = sys.modules["torchvision.transforms"]
    parts = [
        v1.Resize(preset.resize_size, preset.interpolation, antialias=preset.antialias),
        v1.CenterCrop(preset.crop_size),
        v1.PILToTensor(),
        v1.ConvertImageDtype(sys.modules["torch"].float32),
        v1.Normalize(preset.mean, preset.std),
    ]
    ops, state = _translate_all(parts, state)
    return {"Op": "Compose", "Then": ops}, state


_COMPOSITE_TRANSLATORS = {"RandomApply": _random_apply, "ImageClassification": _translate_preset}


def _translate_all(transforms: list[Transform], state: ImageState) -> tuple[list[Op], ImageState]:
    """Translate all transforms, and return their Go operations and the final image state.

    Raise Refusal if any of them is unsupported.
    """
    ops = []
    for each in transforms:
        try:
            op, state = _translate_one(each, state)
        except Refusal as refusal:
            raise Refusal(causes.add_prefix(f"{name_of(each)}: ", refusal.args[0])) from None
        ops.append(op)
    return ops, state


def _may_read_info(transforms: list[Transform]) -> bool:
    """Return whether user code could see the input image's Image.info, during or after transforms."""
    for each in transforms:
        if not _ignores_info(each):
            return True
        if type(each).__name__ in _TO_TENSORS:
            return False
    return True


def _ignores_info(transform: Transform) -> bool:
    """Return whether transform runs only torchvision code, which never reads a Pillow image's metadata."""
    name = type(transform).__name__
    if _defining_library(type(transform)) not in (_V1, _V2) or name == "Lambda" or stock.patched(transform):
        return False
    if not hasattr(transform, "transforms"):
        return True
    members = _list_transforms(transform.transforms)
    return bool(members) and all(map(_ignores_info, members))
