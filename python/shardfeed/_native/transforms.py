"""Turn the leading stock transforms of a Compose into operations for Go, and Go's result into the next one's input."""

from __future__ import annotations

import inspect
import sys
from types import CodeType, FunctionType
from typing import Any

from .._base.hints import Array, Sample, Transform
from .._imaging import causes, originals, stock
from .._imaging.engine import File, Shape
from .._options.sequences import is_sequence
from . import metadata, operations
from .arguments import Refusal, number
from .operations import BYTES, DROPPED, KEPT, PICTURE, UNKNOWN, ImageState, Op, Translated

_V1, _V2, _TORCH = "v1", "v2", "torch"
_TO_TENSORS = ("PILToTensor", "ToImage", "ToTensor")
_CONVERSIONS = (*_TO_TENSORS, "ToDtype", "ToPureTensor")

_libraries: dict[type, str] = {}


class Translation:
    """A transform as a flat list of transforms, with Go's operations for the leading ones."""

    def __init__(
        self,
        transforms: list[Transform],
        ops: list[Op],
        states: list[ImageState],
        reason: str,
        input_shape: Shape | None,
    ) -> None:
        self.input_shape = input_shape  # None for files
        self.transforms = transforms  # all of them, flattened up to the first without an op
        self.ops = ops  # one for each of the leading transforms that are proven stock
        self.reason = reason  # names the first transform without an op, and says why; "" if there is none
        self._states = states  # before each op, and after the last
        self._shows_info: dict[int, bool] = {}

    def admits(self, n: int, file: File) -> bool:
        """Report whether value, after n transforms, can give the next one the metadata of this file that Python would.

        An unknown transform may read the info of a Pillow image. Some ops keep it or drop it, depending on their draws.
        """
        return self._states[n].info != UNKNOWN or not self._info_is_seen(n) or not metadata.may_have_metadata(file)

    def value(self, n: int, array: Array, file: File | None) -> Sample:
        """Return what Python would have after the first n transforms, given Go's result.

        file is a path that isn't bytes, bytes with the file's content, or None for no info. It must be admitted.
        A Pillow image is a copy. A tensor shares the memory of a writable array.
        """
        state = self._states[n]
        if state.form != PICTURE:
            tensor = sys.modules["torch"].from_numpy(array if array.flags.writeable else array.copy())
            return tensor.as_subclass(sys.modules["torchvision.tv_tensors"].Image) if state.wrapped else tensor
        image = sys.modules["PIL.Image"].frombytes(
            "RGB" if state.channels == 3 else "L", (array.shape[1], array.shape[0]), array
        )
        if file is not None and state.info == KEPT and self._info_is_seen(n):
            image.info = metadata.info_of(file)
        return image

    def _info_is_seen(self, n: int) -> bool:
        if n not in self._shows_info:
            self._shows_info[n] = _may_read_info(self.transforms[n:])
        return self._shows_info[n]


def translate(
    transform: Transform, keeps_info: bool = True, input_shape: Shape | None = None, is_tensor: bool = False
) -> Translation:
    """Translate a transform in its current state.

    None means no transforms. Unless keeps_info is set, the input may lack its file's info.

    input_shape is given if the input is an array. Then only operations with exactly Python's bits are used.
    is_tensor means that a file is decoded to a tensor of uint8.
    """
    transforms = [] if transform is None else [transform]
    ops: list[Op] = []
    states = [ImageState(BYTES, info=DROPPED) if is_tensor else ImageState(info=KEPT if keeps_info else UNKNOWN)]
    if input_shape is not None:
        states = [
            ImageState(
                channels=input_shape.Channels, least=(input_shape.Height, input_shape.Width), info=DROPPED, exact=True
            )
        ]
    reason = ""
    # Flatten only up to the program's first own transform, which may change the later ones for each sample.
    while len(ops) < len(transforms):
        each = transforms[len(ops)]
        if parts := _parts(each):
            transforms[len(ops) : len(ops) + 1] = parts
            continue
        try:
            op, state = _translate_one(each, states[-1])
        except Refusal as refusal:
            reason = causes.prefixed(f"{name_of(each)}: ", refusal.args[0])
            break
        ops.append(op)
        states.append(state)
    return Translation(transforms, ops, states, reason, input_shape)


def name_of(transform: Transform) -> str:
    """Return the name of a transform's class, or of a function. torchvision's own need no module."""
    named = transform if inspect.isroutine(transform) or isinstance(transform, type) else type(transform)
    if _library(type(transform)):
        return str(named.__name__)
    return f"{getattr(named, '__module__', None) or 'builtins'}.{getattr(named, '__qualname__', type(named).__name__)}"


def _library(cls: type) -> str:
    """Return the library whose source defines a class, or ""."""
    if cls in _libraries:
        return _libraries[cls]
    module = cls.__module__
    if not module.startswith(("torchvision.transforms.", "torch.nn.modules.")) or not originals.is_defined(cls):
        return ""
    _libraries[cls] = (
        _TORCH if module.startswith("torch.") else _V2 if module.startswith("torchvision.transforms.v2.") else _V1
    )
    return _libraries[cls]


def _is_stock(value: object, *names: str) -> bool:
    return type(value).__name__ in names and bool(_library(type(value))) and not stock.patched(value)


def _members(transforms: Transform) -> list[Transform]:
    """Return the transforms in a Compose or RandomApply, or nothing if only Python can list them."""
    if (is_sequence(transforms) and _has_plain_order(transforms)) or _is_stock(transforms, "ModuleList", "Sequential"):
        return list(transforms)
    return []


def _has_plain_order(items: Any) -> bool:
    """Report whether a sequence has the __iter__ of Python or OmegaConf. One of the user's might shuffle."""
    return getattr(type(items).__iter__, "__module__", "builtins") in (
        "builtins",
        "collections.abc",
        "omegaconf.listconfig",
    )


def _parts(transform: Transform) -> list[Transform]:
    """Return the transforms that a transform only calls in turn, or nothing if it does more."""
    if _is_stock(transform, "Compose"):
        return _members(transform.transforms)
    if _is_stock(transform, "Sequential"):
        return list(transform)
    inner = None if _library(type(transform)) else _wrapped_transform(transform)
    return [inner] if inner is not None and _library(type(inner)) else []


def _wrapper_pattern(self: Any, image: Any) -> Any:
    return self.transforms(image)


def _wrapped_transform(wrapper: Transform) -> Transform:
    """Return wrapper.name if its __call__ is no more than `return self.name(image)`, and else None.

    The presets of torchvision's training scripts are such wrappers.
    """
    cls = type(wrapper)
    call = inspect.getattr_static(cls, "__call__", None)
    if type(call) is not FunctionType or _behavior(call.__code__) != _behavior(_wrapper_pattern.__code__):
        return None
    (name,) = call.__code__.co_names
    # A property or __getattribute__ may run any code.
    if any(name in vars(base) or "__getattribute__" in vars(base) for base in cls.__mro__[:-1]):
        return None
    return getattr(wrapper, "__dict__", {}).get(name)


def _behavior(code: CodeType) -> tuple[object, ...]:
    """Return what a function does, apart from its names."""
    return code.co_code, code.co_argcount, code.co_kwonlyargcount, len(code.co_names)


def _flatten(transforms: list[Transform]) -> list[Transform]:
    flat = []
    for each in transforms:
        parts = _parts(each)
        flat += _flatten(parts) if parts else [each]
    return flat


def _translate_one(transform: Transform, state: ImageState) -> Translated:
    cls = type(transform)
    library, name = _library(cls), cls.__name__
    if not library:
        base = next((base for base in cls.__mro__ if _library(base) in (_V1, _V2)), None)
        raise Refusal(
            f"the transform is a subclass of {base.__name__}" if base else "the transform is not from torchvision"
        )
    if patch := stock.patched(transform):
        raise Refusal(patch)
    # A Compose that reaches this point is empty.
    if name == "Identity" or (name == "Compose" and library == _V1 and type(transform.transforms) is list):
        return {"Op": "Identity"}, state
    translator = _OF_SEVERAL.get(name) or operations.TRANSLATORS.get(name)
    if translator is None or library == _TORCH:
        raise Refusal("the transform has no native implementation")
    if library == _V1 and state.wrapped and name != "Normalize":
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
    members = _members(transform.transforms)
    if not members:
        raise Refusal("the list of nested transforms is empty or invalid")
    ops, after = _translate_all(_flatten(members), state)
    if (after.form, after.channels, after.wrapped) != (state.form, state.channels, state.wrapped):
        raise Refusal(
            "a randomly applied transform that changes the image's type or channels is not supported natively"
        )
    least = (min(state.least[0], after.least[0]), min(state.least[1], after.least[1]))
    state = state.with_info(KEPT if after.info == state.info else UNKNOWN)._replace(least=least)
    return {"Op": "RandomApply", "P": number("p", transform.p), "Then": ops, "V2": v2}, state


def _preset(preset: Transform, v2: bool, state: ImageState) -> Translated:
    """Translate what weights.transforms() returns for torchvision's classifiers."""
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


_OF_SEVERAL = {"RandomApply": _random_apply, "ImageClassification": _preset}


def _translate_all(transforms: list[Transform], state: ImageState) -> tuple[list[Op], ImageState]:
    """Translate the parts of a transform, or raise the Refusal of one."""
    ops = []
    for each in transforms:
        try:
            op, state = _translate_one(each, state)
        except Refusal as refusal:
            raise Refusal(causes.prefixed(f"{name_of(each)}: ", refusal.args[0])) from None
        ops.append(op)
    return ops, state


def _may_read_info(transforms: list[Transform]) -> bool:
    """Report whether code other than torchvision's gets to see the Pillow image that these transforms are given."""
    for each in transforms:
        if not _ignores_info(each):
            return True
        if type(each).__name__ in _TO_TENSORS:
            return False
    return True


def _ignores_info(transform: Transform) -> bool:
    """Report whether a transform runs only torchvision's code, which never reads the info."""
    name = type(transform).__name__
    if _library(type(transform)) not in (_V1, _V2) or name == "Lambda" or stock.patched(transform):
        return False
    if not hasattr(transform, "transforms"):
        return True
    members = _members(transform.transforms)
    return bool(members) and all(map(_ignores_info, members))
