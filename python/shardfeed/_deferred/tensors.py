"""Pending tensors: torchvision's tensors of deferred images.

A pending tensor is an ImageSpec and a LookupTable. It has a shape, and no memory. Operations that treat all pixels alike give another
table, and torch.stack gives a pending stack. Any other operation computes it first, and turns it into an ordinary tensor in
place. C++ code that bypasses Python's hook gets the values through the dispatcher, or when it asks for the tensor's device.
If it asks for the memory first, it gets an error. tensor_classes.py has the class of a pending tensor, and tensor_values.py its values.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

import torch
from torch.overrides import resolve_name
from torch.utils._pytree import tree_map

from .._imaging import interception
from .._imaging.causes import package_of
from .._imaging.interception import thread
from . import tensor_classes
from .recording import Recording
from .specs import ImageSpec
from .tables import first_table
from .tensor_values import CPU, ImageValues, StackValues, Values, inference_mode

if TYPE_CHECKING:
    from PIL.Image import Image

_NO_MEMORY = "shardfeed hasn't computed this tensor yet, and C++ code asks for its memory: set SHARDFEED_NATIVE=0"
_CAN_DEFER = hasattr(torch._C, "_swap_tensor_impl") and hasattr(torch._C, "_set_storage_access_error_msg")  # since PyTorch 2.3

_Function = Callable[..., Any]  # a function of torch, or a method of Tensor
_Tensor: Any = torch.Tensor
_without_subclass_hooks: Any = torch._C.DisableTorchFunctionSubclass
_without_dispatch: Any = torch._C._DisableTorchDispatch  # type: ignore[attr-defined, unused-ignore]
_METADATA_CALLS = frozenset({
    *(getattr(_Tensor, name).__get__ for name in "is_nested is_quantized is_sparse layout requires_grad".split()),
    *(getattr(_Tensor, name) for name in "__len__ dim is_contiguous is_floating_point ndimension numel size stride".split()),
    torch.is_floating_point,
})
# These round each value once, so the result doesn't depend on the value's position in a vector. Conversions take no tensors.
_CONVERSIONS = frozenset(getattr(_Tensor, name) for name in "bfloat16 clone contiguous double float half long to".split())
_ARITHMETIC = frozenset(getattr(_Tensor, name) for name in "__rsub__ add clamp div mul sub".split())
_IN_PLACE = frozenset(getattr(_Tensor, name) for name in "__idiv__ add_ clamp_ div_ mul_ sub_".split())


def _metadata(name: str) -> Any:
    """Return a property that is answered without torch, whose hooks take some microseconds."""

    def get(tensor: Any) -> object:
        values = tensor._shardfeed_values
        return getattr(super(PendingTensor, tensor) if values is None else values, name)

    return property(get)


class PendingTensor(torch.Tensor):
    """The hooks of a tensor without memory. _shardfeed_ordinary is the class that it will have once it is computed.

    If _shardfeed_values is None, the tensor has memory already: it is a stray, or C++ code has needed its values.
    """

    _shardfeed_values: Any = None
    _shardfeed_ordinary: Any = torch.Tensor

    device = _metadata("device")
    dtype = _metadata("dtype")
    is_cpu = _metadata("is_cpu")
    is_cuda = _metadata("is_cuda")
    ndim = _metadata("ndim")
    shape = _metadata("shape")

    @property
    def __class__(self) -> Any:
        return self._shardfeed_ordinary

    @__class__.setter
    def __class__(self, cls: Any) -> None:
        make_ordinary(self, "torch.Tensor.__class__")
        self.__class__ = cls

    @classmethod
    def __torch_function__(cls, function: _Function, types: object, args: Sequence[Any] = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        if function in _METADATA_CALLS:
            with _without_subclass_hooks():
                return function(*args, **kwargs)
        result = _record(function, args, kwargs)
        if result is not NotImplemented:
            return result
        _compute_all([args, kwargs], function)
        return function(*args, **kwargs)

    @classmethod
    def __torch_dispatch__(cls, function: Any, types: object, args: Sequence[Any] = (), kwargs: Any = None) -> Any:  # type: ignore[override, unused-ignore]
        if function is torch.ops.prim.device.default:
            # tv_tensors.Image calls torch.as_tensor, which asks for the device and not for the memory.
            if sys._getframe(1).f_globals.get("__name__") != "torchvision.tv_tensors._tv_tensor":
                _give_memory(args[0], "C++ code")
            return CPU
        if torch.Tag.inplace_view in function.tags and isinstance(args[0], PendingTensor):  # it changes the C++ tensor itself
            tree_map(lambda value: _give_memory(value, str(function)), (args, kwargs))
            with _without_subclass_hooks(), _without_dispatch():
                return function(*args, **kwargs or {})

        def ordinary(value: Any) -> Any:
            return _value_of(value, str(function)) if isinstance(value, PendingTensor) else value

        return function(*tree_map(ordinary, args), **tree_map(ordinary, kwargs or {}))

    def as_subclass(self, cls: Any) -> Any:
        """Return a tensor with the same memory. torch has no hook for this method."""
        ordinary = getattr(cls, "_shardfeed_ordinary", cls)
        values = values_of(self)
        if values is not None and values.recording is thread.recording and ordinary in (torch.Tensor, _tv_image()):
            return _pending(values, ordinary)
        make_ordinary(self, "torch.Tensor.as_subclass")
        return self.as_subclass(ordinary)


def of_image(recording: Recording, spec: ImageSpec, convert: Callable[[Image], torch.Tensor]) -> Any:
    """Return the tensor that torchvision's function convert makes of an image."""
    table = first_table(convert, spec.mode, torch.get_default_dtype())
    values = ImageValues(recording, spec, table)
    return _pending(values, torch.Tensor) if _may_be_pending() else values.get("the conversion to a tensor")


def _may_be_pending() -> bool:
    """Report whether tensors may be pending. A program's own subclass of Tensor couldn't be made from one."""
    return _CAN_DEFER and all(map(_is_of_library, torch.Tensor.__subclasses__()))


def _is_of_library(cls: type) -> bool:
    file = getattr(sys.modules.get(cls.__module__), "__file__", None) or ""
    return cls.__module__.startswith(("torch.", "torchvision.", __name__)) or bool(package_of(file))


def _before_compiling(*details: object) -> None:
    """End this thread's recording for good, since torch.compile can't trace pending tensors."""
    if (recording := thread.recording) is not None:
        recording.finish()
        recording.lasting_obstacle = "the Dataset or its collator runs torch.compile"
        thread.recording = None


if hasattr(sys.modules.get("torch._dynamo"), "on_compile_start"):  # torchvision imports it
    sys.modules["torch._dynamo"].on_compile_start(_before_compiling)


def _tv_image() -> Any:
    return getattr(sys.modules.get("torchvision.tv_tensors"), "Image", None)


def _pending(values: Values, ordinary: type) -> Any:
    cls = tensor_classes.pending_class(PendingTensor, ordinary)
    tensor = _Tensor._make_wrapper_subclass(cls, values.shape, values.strides, dtype=values.dtype, device=CPU, dispatch_device=True)
    torch._C._set_storage_access_error_msg(tensor, _NO_MEMORY)  # type: ignore[attr-defined, unused-ignore]
    tensor._shardfeed_values = values
    values.recording.watch(tensor, values_of, make_ordinary)
    values.recording.settle_strays = _settle_strays
    return tensor


def _settle_strays(recording: Recording) -> None:
    if tensor_classes.settle_strays(make_ordinary):
        recording.cost.give_up()


def values_of(tensor: object) -> Values | None:
    """Return the values of a tensor that is pending, or None."""
    values: Values | None = tensor._shardfeed_values if isinstance(tensor, PendingTensor) else None
    return values if values is not None and values.value is None else None


def _image_of(tensor: object) -> ImageValues | None:
    values = values_of(tensor)
    return values if type(values) is ImageValues and values.recording is thread.recording else None


def _record(function: _Function, args: Sequence[Any], kwargs: dict[str, Any]) -> object:
    """Return the result of a call without computing any pixels, or NotImplemented."""
    if function is torch.stack:
        return _stack(*args, **kwargs)
    image = _changeable_image(args[0]) if args else None
    if image is None:
        return NotImplemented
    if function is _Tensor.requires_grad_:  # tv_tensors.Image calls it
        return args[0] if args[1:] == (False,) else NotImplemented
    if function in _CONVERSIONS:
        fits = all(map(_is_option, [*args[1:], *kwargs.values()]))
    else:
        fits = (function in _ARITHMETIC or function in _IN_PLACE) and not kwargs and _are_operands(function, args[1:], image.shape[0])
    if not fits:
        return NotImplemented
    return _apply(function, args[0], args[1:], kwargs, in_place=function in _IN_PLACE)


def normalized(function: _Function, tensor: Any, mean: object, std: object, in_place: Any) -> object:
    """Record torchvision's normalize at once. Its operations would be recorded one by one too, but that takes longer."""
    image = _changeable_image(tensor)
    if image is None or type(in_place) is not bool or not _is_by_channel(mean) or not _is_by_channel(std):
        return NotImplemented
    return _apply(function, tensor, (mean, std, in_place), {}, in_place)


def _changeable_image(tensor: Any) -> ImageValues | None:
    image = _image_of(tensor)
    is_plain = image is not None and tensor._shardfeed_ordinary is torch.Tensor and image.is_inference == torch.is_inference_mode_enabled()
    return image if is_plain else None


def _apply(function: _Function, tensor: Any, args: Sequence[Any], kwargs: dict[str, Any], in_place: bool) -> object:
    image = tensor._shardfeed_values
    table = image.table.after(function, args, kwargs, in_place)
    if table is None:
        return NotImplemented
    if in_place:
        with interception.lock:  # another thread may be computing the old values
            if image.value is not None:
                return NotImplemented
            image.table = table
    if table is image.table:
        return tensor
    return _pending(ImageValues(image.recording, image.spec, table), torch.Tensor)


def _is_by_channel(values: Any) -> bool:
    if type(values) is torch.Tensor:
        return _is_plain(values) and values.shape in ((1,), (3,))
    return type(values) in (list, tuple) and len(values) in (1, 3) and all(type(value) in (int, float) for value in values)


def _is_option(value: object) -> bool:
    return value is None or type(value) in (bool, torch.dtype, torch.memory_format) or (type(value) in (str, torch.device) and str(value) == "cpu")


def _are_operands(function: _Function, operands: Sequence[object], channels: int) -> bool:
    """Report whether some operands have one value, or one for each channel."""
    if len(operands) != (2 if function in (_Tensor.clamp, _Tensor.clamp_) else 1):
        return False
    for operand in operands:
        if type(operand) is torch.Tensor:
            if not _is_plain(operand) or operand.shape not in ((), (1, 1, 1), (channels, 1, 1)):
                return False
        elif type(operand) not in (int, float):
            return False
    return True


def _is_plain(tensor: torch.Tensor) -> bool:
    return tensor.is_cpu and tensor.layout is torch.strided and not (tensor.requires_grad or tensor.is_nested or tensor.is_neg())


def _stack(tensors: Any, dim: object = 0, *, out: object = None, **others: object) -> object:
    keeps_class = getattr(sys.modules.get("torchvision.tv_tensors._torch_function_helpers"), "_TORCHFUNCTION_SUBCLASS", False)
    if type(dim) is not int or dim != 0 or out is not None or others or keeps_class:
        return NotImplemented
    images = [_image_of(tensor) for tensor in tensors]
    first = next(filter(None, images), None)
    if first is None:
        return NotImplemented
    for tensor, image in zip(tensors, images):
        if image is not None:
            fits = (image.shape, image.dtype) == (first.shape, first.dtype)
        else:
            fits = type(tensor) in (torch.Tensor, _tv_image()) and _is_plain(tensor) and (tensor.shape, tensor.dtype) == (first.shape, first.dtype)
        if not fits:
            return NotImplemented
    return _pending(StackValues(first.recording, [image or tensor for tensor, image in zip(tensors, images)]), torch.Tensor)


def _compute_all(value: object, function: _Function) -> None:
    """Make the pending tensors among some arguments ordinary."""
    if isinstance(value, PendingTensor):
        make_ordinary(value, _name_of(function))
    elif isinstance(value, (list, tuple, dict, set)):
        for item in value.values() if isinstance(value, dict) else value:
            _compute_all(item, function)
    elif isinstance(value, slice):
        _compute_all((value.start, value.stop, value.step), function)


@functools.lru_cache(256)
def _name_of(function: _Function) -> str:
    return resolve_name(function) or str(getattr(function, "__name__", function))


def _value_of(tensor: Any, call: str) -> torch.Tensor:
    """Return an ordinary tensor with the values of one that has the class PendingTensor."""
    if tensor._shardfeed_values is not None:
        value: torch.Tensor = tensor._shardfeed_values.get(call)
        return value
    with _without_subclass_hooks(), _without_dispatch():
        alias: torch.Tensor = _Tensor.as_subclass(tensor, torch.Tensor)
    return alias if alias.requires_grad else alias.detach()


def _give_memory(tensor: Any, call: str) -> None:
    """Compute a pending tensor, and give its C++ tensor the memory. Unlike make_ordinary, this is safe while C++ code uses it."""
    values = tensor._shardfeed_values if isinstance(tensor, PendingTensor) else None
    if values is not None:
        value = values.get(call)
        tensor._shardfeed_values = None
        with _without_subclass_hooks(), _without_dispatch():
            tensor.data = value


def make_ordinary(tensor: object, call: str = "") -> None:
    """Compute a pending tensor, and make it ordinary in place."""
    if not isinstance(tensor, PendingTensor):
        return
    values = tensor._shardfeed_values
    value = _value_of(tensor, call)
    with interception.lock, inference_mode(value.is_inference()):
        if isinstance(tensor, PendingTensor):  # unless another thread was faster
            ordinary = tensor._shardfeed_ordinary
            other = value.as_subclass(ordinary) if value.requires_grad else _Tensor._make_subclass(ordinary, value)
            vars(tensor).pop("_shardfeed_values", None)
            other._shardfeed_values = values  # C++ code may still refer to the pending tensor
            tensor_classes.swap(tensor, other)
