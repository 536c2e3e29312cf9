"""Pending tensors: tensors created from deferred images, whose values have not been computed yet.

A pending tensor has a shape and strides, but no memory. Its View (tensor_values.py) records which images its
values come from. The functions in _RECORDERS return a new pending tensor. Any other operation computes the tensor
first, and turns it into an ordinary tensor in place.

C++ code that bypasses __torch_function__ triggers the computation through the dispatcher, or by querying the
tensor's device. If it accesses the memory first, it gets an error. tensor_classes.py creates the classes of
pending tensors.
"""

import functools
import sys
import weakref
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

import torch
from torch.overrides import resolve_name
from torch.utils._pytree import tree_map

from .._imaging import interception, originals
from .._imaging.causes import package_of
from .._imaging.interception import thread
from . import tensor_arithmetic, tensor_classes, tensor_copies, tensor_views
from .miniatures import scaled_strides
from .recording import Recording
from .specs import ImageSpec
from .tables import conversion_table
from .tensor_values import CPU, Storage, View, image_piece, inference_mode
from .tensor_views import Function

if TYPE_CHECKING:
    from PIL.Image import Image

_NO_MEMORY = (
    "C++ code tried to access the memory of a tensor that shardfeed has not computed yet. Set SHARDFEED_NATIVE=0 to "
    "disable deferred computation."
)

_Tensor: Any = torch.Tensor
without_subclass_hooks: Any = torch._C.DisableTorchFunctionSubclass
_without_dispatch: Any = torch._C._DisableTorchDispatch  # type: ignore[attr-defined, unused-ignore]
_METADATA_CALLS = frozenset(
    {
        *(getattr(_Tensor, name).__get__ for name in "is_nested is_quantized is_sparse layout requires_grad".split()),
        *(
            getattr(_Tensor, name)
            for name in (
                "__len__ dim element_size is_contiguous is_floating_point ndimension numel size storage_offset stride"
            ).split()
        ),
        torch.is_floating_point,
    }
)


def _lookup_functions(methods: str, functions: str = "") -> list[Function]:
    return [
        *(getattr(_Tensor, name) for name in methods.split()),
        *(getattr(torch, name) for name in functions.split()),
    ]


_SELECTION_NAMES = "chunk movedim moveaxis narrow permute select split squeeze swapaxes transpose unbind unsqueeze"
# Each handler receives the function, the View of its first argument, and the other arguments. It returns the View of
# the result, or None.
_RECORDERS: dict[Function, Callable[..., View | tuple[View, ...] | None]] = {
    **dict.fromkeys(
        _lookup_functions("bfloat16 byte clone contiguous cpu double float half int long to", "clone"),
        tensor_arithmetic.record_conversion,
    ),
    **dict.fromkeys(
        _lookup_functions(
            "__idiv__ __rsub__ add add_ clamp clamp_ div div_ mul mul_ sub sub_", "add clamp div mul sub"
        ),
        tensor_arithmetic.record_arithmetic,
    ),
    **dict.fromkeys(_lookup_functions(f"{_SELECTION_NAMES} expand", _SELECTION_NAMES), tensor_views.record_selection),
    **dict.fromkeys(
        _lookup_functions("flatten reshape unflatten view", "flatten reshape unflatten"), tensor_views.record_reshape
    ),
    **dict.fromkeys(_lookup_functions("flip", "flip"), tensor_copies.record_flip),
    _Tensor.__getitem__: tensor_views.record_getitem,
    _Tensor.as_strided: tensor_views.record_as_strided,
    _Tensor.repeat: tensor_copies.record_repeat,
    _Tensor.unfold: tensor_views.record_unfold,
}
for _name, _recorder in ("interpolate", tensor_copies.record_interpolate), ("pad", tensor_copies.record_pad):
    if originals.is_original(getattr(torch.nn.functional, _name), "torch.nn.functional", "", _name):
        _RECORDERS[getattr(torch.nn.functional, _name)] = _recorder
_JOIN_FUNCTIONS = frozenset(_lookup_functions("", "cat concat concatenate stack"))
_FACTORY_FUNCTIONS = frozenset(
    _lookup_functions(
        "new_empty new_full new_ones new_zeros", "empty_like full_like ones_like rand_like randn_like zeros_like"
    )
)


def _fast_property(name: str) -> Any:
    """Return a property that reads the named tensor attribute directly from a pending tensor's View.

    This bypasses torch's subclass hooks, which take several microseconds.
    """

    def get(tensor: Any) -> object:
        values = tensor._shardfeed_values
        return getattr(super(PendingTensor, tensor) if values is None else values, name)

    return property(get)


def _fast_method(name: str, getter: Callable[[View], object]) -> Any:
    """Return a fast version of the named Tensor method, which bypasses torch by returning getter(view).

    It falls back to torch if it is called with arguments, or if the tensor already has memory.
    """

    def method(tensor: Any, *args: object, **kwargs: object) -> object:
        values = getattr(tensor, "_shardfeed_values", None)  # a bound method may be called after the class has changed
        return getattr(_Tensor, name)(tensor, *args, **kwargs) if values is None or args or kwargs else getter(values)

    return method


class PendingTensor(torch.Tensor):
    """A lazy tensor that has no memory until an operation needs its values.

    _shardfeed_ordinary is the class that it will have once computed. _shardfeed_values describes its contents, and
    is None if the tensor already has memory: either C++ code needed its values, or as_subclass created it from a
    regular tensor.

    As in torch, a view keeps its base alive, in _shardfeed_base. The base holds weak references to its views in
    _shardfeed_views.
    """

    _shardfeed_values: Any = None
    _shardfeed_ordinary: Any = torch.Tensor

    device = _fast_property("device")
    dtype = _fast_property("dtype")
    is_cpu = _fast_property("is_cpu")
    is_cuda = _fast_property("is_cuda")
    ndim = _fast_property("ndim")
    shape = _fast_property("shape")

    dim = _fast_method("dim", lambda view: view.ndim)
    is_floating_point = _fast_method("is_floating_point", lambda view: view.dtype.is_floating_point)
    numel = _fast_method("numel", lambda view: view.shape.numel())
    size = _fast_method("size", lambda view: view.shape)
    stride = _fast_method("stride", lambda view: view.strides)

    def is_contiguous(self, *args: Any, **kwargs: Any) -> Any:
        # Through the hooks, PyTorch 2.10 leaks a reference to the class, which would look like an untracked tensor.
        with without_subclass_hooks():
            return _Tensor.is_contiguous(self, *args, **kwargs)

    @property
    def __class__(self) -> Any:
        return self._shardfeed_ordinary

    @__class__.setter
    def __class__(self, cls: Any) -> None:
        make_ordinary(self, "torch.Tensor.__class__")
        self.__class__ = cls

    @classmethod
    def __torch_function__(cls, function: Function, types: object, args: Sequence[Any] = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        if function in _METADATA_CALLS:
            with without_subclass_hooks():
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
                _attach_memory(args[0], "C++ code")
            return CPU
        # An in-place view operation changes the C++ tensor itself.
        if torch.Tag.inplace_view in function.tags and isinstance(args[0], PendingTensor):
            tree_map(lambda value: _attach_memory(value, str(function)), (args, kwargs))
            with without_subclass_hooks(), _without_dispatch():
                return function(*args, **kwargs or {})

        def ordinary(value: Any) -> Any:
            return _computed_value(value, str(function)) if isinstance(value, PendingTensor) else value

        return function(*tree_map(ordinary, args), **tree_map(ordinary, kwargs or {}))

    def as_subclass(self, cls: Any) -> Any:
        """Like Tensor.as_subclass, which must be overridden because it does not call __torch_function__."""
        ordinary = getattr(cls, "_shardfeed_ordinary", cls)
        values = pending_view(self)
        if (
            values is not None
            and values.storage.recording is thread.recording
            and ordinary in (torch.Tensor, _tv_image_class())
        ):
            return _new_pending_tensor(values, ordinary, self)
        make_ordinary(self, "torch.Tensor.as_subclass")
        return self.as_subclass(ordinary)


def from_spec(recording: Recording, spec: ImageSpec, convert: Callable[[Image], torch.Tensor]) -> Any:
    """Return the equivalent of convert(image) for the image described by spec, lazily if possible.

    convert is a library function such as to_tensor. The image's width and height must both exceed 1.
    """
    _register_compile_hook(sys.modules.get("torch._dynamo"))
    table = conversion_table(convert, spec.mode, torch.get_default_dtype())
    shape = len(spec.mode), spec.size[1], spec.size[0]
    strides = scaled_strides(table.layout, shape)
    assert strides is not None
    view = View.with_new_storage(recording, shape, strides, table.layout.dtype, [image_piece(spec, table)])
    return _new_pending_tensor(view, torch.Tensor) if can_defer_tensors() else view.get("the conversion to a tensor")


def can_defer_tensors() -> bool:
    """Return whether lazily computed tensors can be used in this process.

    They are disabled if user code defines a Tensor subclass, because its instances could not be created from a lazy
    tensor.
    """
    return all([_is_of_library(cls.__module__) for cls in torch.Tensor.__subclasses__()])


@functools.cache
def _is_of_library(module: str) -> bool:
    file = getattr(sys.modules.get(module), "__file__", None) or ""
    return f"{module}.".startswith(("torch.", "torchvision.", "shardfeed.")) or bool(package_of(file))


def _before_compiling(*details: object) -> None:
    """Compute all lazy tensors and permanently stop recording, since torch.compile can't trace them."""
    if (recording := thread.recording) is not None:
        recording.finish()
        recording.permanent_obstacle = "the Dataset or collate_fn uses torch.compile"
        thread.recording = None


@functools.cache
def _register_compile_hook(dynamo: Any) -> None:
    """Register _before_compiling to run whenever torch.compile starts compiling.

    dynamo is the torch._dynamo module, or None if it has not been imported yet. Importing torchvision imports it.
    """
    if hasattr(dynamo, "on_compile_start"):
        dynamo.on_compile_start(_before_compiling)


def _tv_image_class() -> Any:
    return getattr(sys.modules.get("torchvision.tv_tensors"), "Image", None)


def _new_pending_tensor(view: View, ordinary: type, origin: Any = None) -> Any:
    """Create a lazy tensor for view, which becomes an instance of the class ordinary once computed.

    If it shares its storage with the tensor origin, it is registered as a view of the same base tensor.
    """
    cls = tensor_classes.pending_class(PendingTensor, ordinary)
    tensor = _Tensor._make_wrapper_subclass(
        cls, view.shape, view.strides, view.offset, dtype=view.dtype, device=CPU, dispatch_device=True
    )
    torch._C._set_storage_access_error_msg(tensor, _NO_MEMORY)  # type: ignore[attr-defined, unused-ignore]
    tensor._shardfeed_values = view
    if _storage_of(origin) is view.storage:
        base = tensor._shardfeed_base = vars(origin).get("_shardfeed_base", origin)
        vars(base).setdefault("_shardfeed_views", []).append(weakref.ref(tensor))
    recording = view.storage.recording
    recording.track(tensor, _storage_of, make_ordinary)
    recording.convert_untracked = _convert_untracked
    return tensor


def _convert_untracked(recording: Recording) -> None:
    if tensor_classes.convert_untracked(make_ordinary):
        recording.cost.stop_recording()


def pending_view(tensor: object) -> View | None:
    """Return the View that describes a not yet computed tensor, or None for any other value."""
    view: View | None = tensor._shardfeed_values if isinstance(tensor, PendingTensor) else None
    return view if view is not None and view.storage.value is None else None


def _storage_of(tensor: object) -> Storage | None:
    view = pending_view(tensor)
    return None if view is None else view.storage


def _recordable_view(tensor: object) -> View | None:
    """Return the View of a not yet computed tensor, or None if operations on it cannot be recorded now.

    The tensor must belong to this thread's recording, and have been created under the current inference mode.
    """
    view = pending_view(tensor)
    if (
        view is None
        or view.storage.recording is not thread.recording
        or view.storage.is_inference != torch.is_inference_mode_enabled()
    ):
        return None
    return view


def _tv_tensor_helpers() -> Any:
    """Return the torchvision module that decides which operations preserve TVTensor types, if imported."""
    return sys.modules.get("torchvision.tv_tensors._torch_function_helpers")


def _record(function: Function, args: Sequence[Any], kwargs: dict[str, Any]) -> object:
    """Try to handle a torch call without computing any pixels. Return its result, or NotImplemented."""
    if function in _JOIN_FUNCTIONS:
        return _record_stack_or_cat(function, args, kwargs)
    view = _recordable_view(args[0]) if args else None
    if view is None:
        return NotImplemented
    if function is _Tensor.requires_grad_:  # tv_tensors.Image calls it
        return args[0] if args[1:] == (False,) else NotImplemented
    if function in _FACTORY_FUNCTIONS and args[0]._shardfeed_ordinary is torch.Tensor:
        return function(
            torch.empty_strided(view.shape, view.strides, dtype=view.dtype, device=CPU), *args[1:], **kwargs
        )
    recorder = _RECORDERS.get(function)
    return NotImplemented if recorder is None else _run_recorder(recorder, function, args[0], view, args[1:], kwargs)


def _run_recorder(
    recorder: Callable[..., Any],
    function: Function,
    tensor: Any,
    view: View,
    args: Sequence[Any],
    kwargs: dict[str, Any],
) -> object:
    """Record a call of function on tensor with recorder, and wrap the resulting Views in lazy tensors.

    Return NotImplemented if the call cannot be recorded.
    """
    cls = torch.Tensor
    if tensor._shardfeed_ordinary is not cls:
        if _tv_tensor_helpers()._TORCHFUNCTION_SUBCLASS:
            return NotImplemented
        if function in _tv_tensor_helpers()._FORCE_TORCHFUNCTION_SUBCLASS:
            cls = tensor._shardfeed_ordinary
    result = recorder(function, view, args, kwargs)
    if result is None:
        return NotImplemented
    view.storage.recording.cost.add_tensor_call()
    if result is view and cls is tensor._shardfeed_ordinary:
        return tensor
    return (
        tuple([_new_pending_tensor(each, cls, tensor) for each in result])
        if type(result) is tuple
        else _new_pending_tensor(result, cls, tensor)
    )


def record_normalize(function: Function, tensor: Any, mean: object, std: object, in_place: object) -> object:
    """Record torchvision's normalize on a lazy tensor. Return the result, or NotImplemented if unsupported."""
    view = _recordable_view(tensor)
    if view is None or tensor._shardfeed_ordinary is not torch.Tensor:
        return NotImplemented
    return _run_recorder(tensor_arithmetic.record_normalize, function, tensor, view, (mean, std, in_place), {})


def _record_stack_or_cat(function: Function, args: Sequence[Any], kwargs: dict[str, Any]) -> object:
    """Record a torch.stack or torch.cat call. Return a lazy tensor, or NotImplemented if unsupported."""
    options = {name: value for name, value in kwargs.items() if name != "out" or value is not None}
    dimensions = [*args[1:], *options.values()] or [0]
    if not args or not options.keys() <= {"dim", "axis"} or list(map(type, dimensions)) != [int]:
        return NotImplemented
    views = list(map(_recordable_view, args[0]))
    if not any(views) or getattr(_tv_tensor_helpers(), "_TORCHFUNCTION_SUBCLASS", False):
        return NotImplemented
    for tensor, view in zip(args[0], views):
        if view is None and not (
            type(tensor) in (torch.Tensor, _tv_image_class()) and tensor_arithmetic.is_plain(tensor)
        ):
            return NotImplemented
    inputs = [view or tensor.as_subclass(torch.Tensor) for tensor, view in zip(args[0], views)]
    result = tensor_copies.record_stack_or_cat(function, inputs, dimensions[0])
    return NotImplemented if result is None else _new_pending_tensor(result, torch.Tensor)


def _compute_all(value: object, function: Function) -> None:
    """Compute every lazy tensor nested in value, which holds the arguments of a call to function."""
    if isinstance(value, PendingTensor):
        make_ordinary(value, _name_of(function))
    elif isinstance(value, (list, tuple, dict, set)):
        for item in value.values() if isinstance(value, dict) else value:
            _compute_all(item, function)
    elif isinstance(value, slice):
        _compute_all((value.start, value.stop, value.step), function)


@functools.lru_cache(256)
def _name_of(function: Function) -> str:
    return resolve_name(function) or str(getattr(function, "__name__", function))


def _computed_value(tensor: Any, call: str) -> torch.Tensor:
    """Return a regular tensor with the values of a PendingTensor, computing them if necessary.

    call names the function that needs the values, for statistics.
    """
    if tensor._shardfeed_values is not None:
        value: torch.Tensor = tensor._shardfeed_values.get(call)
        return value
    with without_subclass_hooks(), _without_dispatch():
        alias: torch.Tensor = _Tensor.as_subclass(tensor, torch.Tensor)
    return alias if alias.requires_grad else alias.detach()


def _attach_memory(tensor: Any, call: str) -> None:
    """Compute a pending tensor and attach the memory to its C++ tensor.

    Unlike make_ordinary, this is safe while C++ code is using the tensor.
    """
    values = tensor._shardfeed_values if isinstance(tensor, PendingTensor) else None
    if values is not None:
        value = values.get(call)
        tensor._shardfeed_values = None
        with without_subclass_hooks(), _without_dispatch():
            tensor.data = value


def make_ordinary(tensor: object, call: str = "") -> None:
    """Compute a pending tensor and turn it into an ordinary one in place.

    Its base and the base's other views are converted too, because autograd links them.
    """
    if not isinstance(tensor, PendingTensor):
        return
    make_ordinary(vars(tensor).get("_shardfeed_base"), call)
    if not isinstance(tensor, PendingTensor):  # it was converted along with its base
        return
    value = _computed_value(tensor, call)
    with interception.lock, inference_mode(value.is_inference()):
        if not isinstance(tensor, PendingTensor):  # another thread converted it first
            return
        ordinary = tensor._shardfeed_ordinary
        views = vars(tensor).get("_shardfeed_views", ()) if tensor._shardfeed_values is not None else ()
        _swap_contents(
            tensor, value.as_subclass(ordinary) if value.requires_grad else _Tensor._make_subclass(ordinary, value)
        )
        for reference in views:
            _convert_to_view(reference(), tensor)


def _convert_to_view(tensor: Any, base: torch.Tensor) -> None:
    """Convert a lazy tensor in place into a real view of base, which has just been computed."""
    if isinstance(tensor, PendingTensor) and (values := tensor._shardfeed_values) is not None:
        with without_subclass_hooks(), torch.enable_grad():
            _swap_contents(
                tensor,
                base.as_strided(values.shape, values.strides, values.offset).as_subclass(tensor._shardfeed_ordinary),
            )


def _swap_contents(tensor: Any, ordinary: Any) -> None:
    """Convert a lazy tensor in place by swapping its contents with those of the regular tensor ordinary."""
    # C++ code may still refer to the pending tensor.
    ordinary._shardfeed_values = vars(tensor).pop("_shardfeed_values", None)
    for name in "_shardfeed_base", "_shardfeed_views":
        vars(tensor).pop(name, None)
    tensor_classes.swap(tensor, ordinary)
