"""Handlers for transformers functions, which keep an image deferred inside an image processor.

A processor starts with numpy.array(image), which needs the pixels. All processors share that conversion and most
later steps, so only those are intercepted, and nothing here is specific to a model. _frameworks/patches.py
declares the intercepted functions.

The torchvision backend of transformers 5 works on tensors. Its conversion returns a pending tensor, and tensors.py
does the rest.

The processors of transformers 4, and the PIL backend of version 5, work on arrays. Their conversion returns a
StandIn (arrays.py). resize and center_crop extend its spec, the other steps extend its PixelwiseSteps, and
BatchFeature turns it into a pending tensor. A StandIn cannot be passed to user code or C++ code. So it exists only
while the processor's preprocess method runs, and only if that method can reach neither (processor_code.py).
Stand-ins in the result of preprocess are replaced by real arrays.
"""

import functools
import inspect
import sys
import threading
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FunctionType
from typing import TYPE_CHECKING, Any

from .._base.devices import default_device_type
from .._base.hints import Sample
from .._imaging.interception import Diversion, Handler, thread
from .._imaging.report import Verdict
from . import arrays, check, handlers, images, processor_code
from .arrays import StandIn
from .recording import Recording
from .specs import ImageOperation, ImageSpec, has_torchvision

if TYPE_CHECKING:
    from PIL.Image import Image

_BACKENDS = "transformers.image_processing_backends"
_BASE = "transformers.image_processing_utils"
_FEATURES = "transformers.feature_extraction_utils"
_TRANSFORMS = "transformers.image_transforms"
_UTILS = "transformers.image_utils"

_CHANNELS_FIRST = "channels_first"
_CHANNELS_LAST = "channels_last"
_MIN_SIDE = 5  # transformers may mistake a shorter side for the channel axis
_NEED_REAL_ARRAYS = frozenset({"Tensor", "as_tensor", "cv2", "from_numpy", "fromarray", "jnp", "scipy", "tensor", "tf"})


class _Scope(threading.local):
    allows_stand_ins = False  # whether converting an image to an array may return a StandIn


class _SafetyChecks:
    """Cached results of checking whether transformers image processors are safe to intercept.

    They are valid for one batch only, because user code may patch the library between batches.
    """

    def __init__(self, is_trusted: bool) -> None:
        self.is_trusted = is_trusted  # whether the self-check has passed, or is running
        self.names: dict[tuple[type, FunctionType], set[str] | None] = {}


_scope = _Scope()
_safety_checks: weakref.WeakKeyDictionary[Recording, _SafetyChecks] = weakref.WeakKeyDictionary()


@contextmanager
def _with_stand_ins(are_allowed: bool) -> Iterator[None]:
    before = _scope.allows_stand_ins
    _scope.allows_stand_ins = are_allowed
    try:
        yield
    finally:
        _scope.allows_stand_ins = before


def _get_safety_checks(recording: Recording) -> _SafetyChecks:
    if recording not in _safety_checks:
        runner = recording.runner
        key = f"image processors, with backends: {_BACKENDS in sys.modules}, with torch: {'torch' in sys.modules}"
        is_trusted = recording.can_defer() and not runner.difference(
            runner.verdict(key, lambda: _run_self_check(recording)), "the transformers image processor"
        )
        _safety_checks[recording] = _SafetyChecks(is_trusted)
    return _safety_checks[recording]


def _names_used(recording: Recording, processor: object, method: FunctionType) -> set[str] | None:
    """Return the global and attribute names used by the code that an image processor's method can call.

    Return None if the method can reach user code, or if recording is disabled or failed its self-check.
    """
    checks = _get_safety_checks(recording)
    if not checks.is_trusted or any(map(callable, vars(processor).values())):
        return None
    key = type(processor), method
    if key not in checks.names:
        checks.names[key] = processor_code.names_used(*key)
    return checks.names[key]


def _preprocess(method: FunctionType, recording: Recording, self: object, /, *args: object, **kwargs: object) -> object:
    """Call an image processor's preprocess method, allowing placeholder arrays inside it if that is safe."""
    uses_tensors = isinstance(self, getattr(sys.modules.get(_BACKENDS), "TorchvisionBackend", ()))
    names = (
        None if uses_tensors or any(map(callable, [*args, *kwargs.values()])) else _names_used(recording, self, method)
    )
    with _with_stand_ins(names is not None and names.isdisjoint(_NEED_REAL_ARRAYS)):
        result = method(self, *args, **kwargs)
        return arrays.materialize(result) if _scope.allows_stand_ins else result


def _rgb_spec(recording: Recording, image: Any, convert_rgb: object = False) -> ImageSpec | None:
    """Return an RGB ImageSpec for image, or None if transformers should create the array itself.

    A grayscale image is accepted only if convert_rgb is true.
    """
    spec = handlers.spec_to_convert(recording, image)
    if spec is None or min(spec.size) < _MIN_SIDE:
        return None
    if convert_rgb and "transparency" in image.info:
        return None
    return spec if spec.mode == "RGB" else spec.then(ImageOperation("rgb"), mode="RGB") if convert_rgb else None


def _to_numpy_array(recording: Recording, img: object) -> object:
    spec = _rgb_spec(recording, img) if _scope.allows_stand_ins else None
    return NotImplemented if spec is None else arrays.from_spec(recording, spec)


def _process_image_handler(backend: str) -> Handler:
    """Return a handler for the process_image method of the named transformers backend class.

    That method converts an image to a channels-first array or tensor.
    """

    def convert(
        recording: Recording,
        self: Any,
        image: object,
        do_convert_rgb: object = None,
        input_data_format: object = None,
        device: object = None,
        **others: object,
    ) -> object:
        cls = getattr(sys.modules[_BACKENDS], backend)
        returns_array = backend == "PilBackend"
        if returns_array and not _scope.allows_stand_ins:
            return NotImplemented
        if input_data_format is not None or str(device) not in ("None", "cpu"):
            return NotImplemented
        has_custom_conversion = do_convert_rgb and type(self).convert_to_rgb is not cls.convert_to_rgb
        if has_custom_conversion or _names_used(recording, self, cls.process_image) is None:
            return NotImplemented
        spec = _rgb_spec(recording, image, do_convert_rgb)
        array = NotImplemented if spec is None else _to_layout(arrays.from_spec(recording, spec), _CHANNELS_FIRST)
        return array if returns_array or array is NotImplemented else _to_pending_tensor(array)

    return convert


def _to_pending_tensor(array: StandIn) -> Any:
    from . import tensors

    return tensors.from_spec(array.recording, array.spec, array.steps.to_tensor)


def _layout(array: StandIn) -> str:
    return _CHANNELS_FIRST if array.steps.is_planar else _CHANNELS_LAST


def _is_deferred(recording: Recording, array: Any, layout: object = None) -> bool:
    """Return whether array is a StandIn placeholder in recording that has not been computed yet.

    If layout is given ("channels_first" or "channels_last"), the array must also have that layout.
    """
    return (
        type(array) is StandIn
        and array.recording is recording
        and array.is_deferred()
        and layout in (None, _layout(array))
    )


def _to_layout(array: StandIn, layout: object) -> Any:
    options = {"channel_dim": layout, "input_channel_dim": _layout(array)}
    return _append_step(array, sys.modules[_TRANSFORMS].to_channel_dimension_format, options)


def _append_step(array: StandIn, function: Callable[..., Any], options: dict[str, object]) -> Any:
    steps = array.steps.with_call(function, options)
    return NotImplemented if steps is None else array.then(function, options, array.spec, steps)


def _pixelwise_handler(name: str) -> Handler:
    """Return a handler for the named per-pixel function of transformers.image_transforms.

    pad counts as per-pixel if it adds no padding, which is usual for a single image.
    """

    def handle(recording: Recording, image: Any, *args: object, **kwargs: object) -> object:
        if not _is_deferred(recording, image):
            return NotImplemented
        function = _diversion(_TRANSFORMS, name).original
        options = dict(zip(function.__code__.co_varnames[1 : function.__code__.co_argcount], args), **kwargs)
        layout = options.get("input_data_format", options.get("input_channel_dim"))
        is_understood = len(options) == len(args) + len(kwargs) and _is_deferred(recording, image, layout)
        return _append_step(image, function, options) if is_understood else NotImplemented

    return handle


def _resize(
    recording: Recording,
    image: Any,
    size: object,
    resample: object = None,
    reducing_gap: object = None,
    data_format: object = None,
    return_numpy: object = True,
    input_data_format: object = None,
) -> object:
    """Handle transformers' resize function for a placeholder array.

    The function would convert the array to a Pillow image, so it is called with a deferred Pillow image instead.
    """
    if (
        not _is_deferred(recording, image, input_data_format)
        or not image.steps.keeps_values
        or data_format not in (None, _CHANNELS_FIRST, _CHANNELS_LAST)
    ):
        return NotImplemented
    resize = _diversion(_TRANSFORMS, "resize").original
    resized = resize(
        images.new_image(recording, image.spec),
        size,
        resample,
        reducing_gap,
        return_numpy=False,
        input_data_format=_CHANNELS_LAST,
    )
    if not return_numpy:
        return resized
    layout = data_format or _layout(image)
    pixels = images.pixels_of(resized)
    if pixels is None or min(pixels.size) < _MIN_SIDE:
        return resize(resized, size, data_format=layout, input_data_format=_CHANNELS_LAST)  # only converts to an array
    return _to_layout(arrays.from_spec(recording, pixels.spec), layout)


def _center_crop(
    recording: Recording, image: Any, size: Any, data_format: object = None, input_data_format: object = None
) -> object:
    is_plain = (
        type(size) in (list, tuple) and len(size) == 2 and all(type(side) is int and side >= _MIN_SIDE for side in size)
    )
    if (
        not is_plain
        or not _is_deferred(recording, image, input_data_format)
        or data_format not in (None, _layout(image))
    ):
        return NotImplemented
    height, width = size
    left = (image.spec.size[0] - width) // 2
    top = (image.spec.size[1] - height) // 2
    if left < 0 or top < 0:
        return NotImplemented
    spec = image.spec.then(ImageOperation("crop", (left, top, left + width, top + height)), (width, height))
    options = {"size": (height, width), "input_data_format": _layout(image)}
    return image.then(_diversion(_TRANSFORMS, "center_crop").original, options, spec, image.steps)


def _convert_to_tensors(
    recording: Recording, self: Any, tensor_type: object = None, skip_tensor_conversion: Any = None
) -> object:
    """Handle BatchFeature.convert_to_tensors by replacing the placeholder arrays in the BatchFeature.

    Where possible, a list of placeholders becomes one stacked, lazily computed tensor. Other placeholders become
    real arrays. The original method then converts the remaining values.
    """
    if not _scope.allows_stand_ins or tensor_type is None:
        return NotImplemented
    torch: Any = sys.modules.get("torch")
    skips = skip_tensor_conversion or getattr(self, "skip_tensor_conversion", None)
    converts_all_to_torch = torch is not None and tensor_type == "pt" and not skips
    # User code may have changed the default device.
    if converts_all_to_torch and default_device_type() == "cpu":
        for key, value in list(self.items()):
            is_deferred = type(value) is list and all(
                _is_deferred(recording, array, _CHANNELS_FIRST) for array in value
            )
            if is_deferred and len({(array.shape, array.dtype) for array in value}) == 1:
                self[key] = torch.stack([_to_pending_tensor(array) for array in value])
    arrays.materialize(self)
    return NotImplemented


HANDLERS: dict[str, dict[str, Handler]] = {
    _BACKENDS: {
        f"{backend}.process_image": _process_image_handler(backend) for backend in ("PilBackend", "TorchvisionBackend")
    },
    _FEATURES: {"BatchFeature.convert_to_tensors": _convert_to_tensors},
    _TRANSFORMS: {
        "center_crop": _center_crop,
        "resize": _resize,
        **{name: _pixelwise_handler(name) for name in ("normalize", "pad", "rescale", "to_channel_dimension_format")},
    },
    _UTILS: {"to_numpy_array": _to_numpy_array},
}


def diversions() -> list[Diversion]:
    """Return Diversions (call interceptors) for the transformers image functions and processors.

    They cover the functions in HANDLERS and each imported processor's preprocess method. The list is empty if one
    of the functions is patched or missing.
    """
    try:
        steps = [
            _diversion(module, path)
            for module in HANDLERS
            if module != _BACKENDS or module in sys.modules
            for path in HANDLERS[module]
        ]
    except LookupError:
        return []
    methods = (vars(cls).get("preprocess") for cls in _with_subclasses(sys.modules[_BASE].BaseImageProcessor))
    found = [
        *steps,
        *filter(None, (_preprocess_diversion(method) for method in methods if type(method) is FunctionType)),
    ]
    return found if all(diversion.can_divert() for diversion in found) else []


def _with_subclasses(cls: type) -> set[type]:
    return {cls}.union(*map(_with_subclasses, cls.__subclasses__()))


def _diversion(module: str, path: str) -> Diversion:
    return handlers.diversion_to(HANDLERS[module][path], module, path)


@functools.cache
def _preprocess_diversion(method: FunctionType) -> Diversion | None:
    """Return a Diversion that intercepts a preprocess method defined by transformers, or None.

    Methods with a closure are skipped. A method that calls super() has one, and delegates the work to its base
    class.
    """
    function = inspect.unwrap(method, stop=lambda each: not getattr(each, "__closure__", None))
    if (
        type(function) is not FunctionType
        or function.__closure__
        or not function.__globals__.get("__name__", "").startswith("transformers.")
    ):
        return None
    return _diverted_method(function)


@functools.cache
def _diverted_method(function: FunctionType) -> Diversion:
    def handle(recording: Recording, self: object, /, *args: object, **kwargs: object) -> object:
        return _preprocess(diversion.original, recording, self, *args, **kwargs)

    diversion = Diversion(function, handle)
    return diversion


def _run_self_check(recording: Recording) -> Verdict:
    """Check that transformers' image functions return identical results with and without deferral."""
    steps = sys.modules[_TRANSFORMS]

    def prepare(image: Image) -> Sample:
        array = sys.modules[_UTILS].to_numpy_array(image.convert("RGB"))
        array = steps.center_crop(steps.resize(array, (41, 48), 3), (30, 33))
        array = steps.normalize(steps.rescale(array, 1 / 255), [0.5, 0.4, 0.3], [0.2, 0.3, 0.4])
        return steps.to_channel_dimension_format(steps.pad(array, 0), _CHANNELS_FIRST)

    def process(backend: str, convert_rgb: bool) -> check.ImageCall:
        cls = getattr(sys.modules[_BACKENDS], backend)
        return lambda image: object.__new__(cls).process_image(image, convert_rgb)

    def wrap_for_check(call: check.ImageCall) -> check.ImageCall:
        def run(image: Image) -> Sample:
            if thread.recording is not None:
                _safety_checks.setdefault(thread.recording, _SafetyChecks(is_trusted=True))
            with _with_stand_ins(True):
                return arrays.materialize(call(image))

        return run

    calls: dict[str, check.ImageCall] = {"the steps on arrays": prepare}
    if "torch" in sys.modules:
        calls["BatchFeature"] = lambda image: sys.modules[_FEATURES].BatchFeature({"pixels": [prepare(image)]}, "pt")[
            "pixels"
        ]
    if _BACKENDS in sys.modules:
        backends = ["PilBackend", "TorchvisionBackend"] if has_torchvision() else ["PilBackend"]
        calls |= {
            f"{backend} with do_convert_rgb={convert_rgb}": process(backend, convert_rgb)
            for backend in backends
            for convert_rgb in (False, True)
        }
    return Verdict(
        check.difference(
            recording.runner, recording.mismatched_ops, {name: wrap_for_check(call) for name, call in calls.items()}
        )
    )
