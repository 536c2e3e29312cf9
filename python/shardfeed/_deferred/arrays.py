"""Placeholders for the numpy arrays of deferred images, used inside transformers image processors.

A real array needs memory, so it can't be deferred. A StandIn has only a shape and a dtype, but isinstance treats
it as an array. Its ImageSpec and PixelwiseSteps describe its values to Go, which computes the tensor that the
processor returns (see processors.py).

A StandIn also stores the library call that created it. Any use that isn't recorded repeats that call with a real
array, so the result has the library's values and strides. From then on, the StandIn forwards everything to that
result.
"""

import copy
import functools
import operator
import sys
import weakref
from collections import UserDict
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import numpy

from .._base.hints import Array
from .._imaging.interception import recording_into
from . import images
from .recording import Recording
from .specs import ImageSpec, pillow

if TYPE_CHECKING:
    from PIL.Image import Image

_SIDE = 16  # side length of the test image that PixelwiseSteps runs functions on
_MAX_CACHED_RESULTS = 16  # per PixelwiseSteps object
_TYPES = ("uint8", "float16", "float32", "float64")


class PixelwiseSteps:
    """A chain of calls that converts an RGB image to an array, treating every pixel the same way.

    The calls may also move the channel axis.
    """

    def __init__(
        self, apply: Callable[[Image], Array], dtype: numpy.dtype[Any], is_planar: bool, keeps_values: bool
    ) -> None:
        self.apply = apply
        self.dtype = dtype
        self.is_planar = is_planar  # whether the channels come first
        self.keeps_values = keeps_values  # whether the array still holds the image's original uint8 values
        self._results: dict[object, PixelwiseSteps] = {}

    def with_call(self, function: Callable[..., Array], options: dict[str, object]) -> PixelwiseSteps | None:
        """Return a chain that runs these steps and then function(array, **options).

        Return None if an option has an unsupported type, or if the call fails or changes the image size.
        """
        if not all(map(_has_exact_repr, options.values())):
            return None
        key = function, repr(options)
        result = self._results.get(key) or self._try_append(functools.partial(function, **copy.deepcopy(options)))
        if result is not None:
            if len(self._results) >= _MAX_CACHED_RESULTS:
                self._results.clear()
            self._results[key] = result
        return result

    def to_tensor(self, image: Image) -> Any:
        """Apply the steps to image, and return the result as a contiguous tensor."""
        return sys.modules["torch"].from_numpy(numpy.ascontiguousarray(self.apply(image)))

    def _try_append(self, function: Callable[[Array], Array]) -> PixelwiseSteps | None:
        """Return these steps extended by function, or None if a run on a test image shows it is unsupported."""

        def apply(image: Image) -> Array:
            return function(self.apply(image))

        with recording_into(None), numpy.errstate(all="raise"):
            image = pillow().frombytes("L", (_SIDE, _SIDE), bytes(range(256))).convert("RGB")
            try:
                array = apply(image)
            except Exception:  # the error or warning will be raised when the call runs on the real array
                return None
            is_planar = array.shape == (3, _SIDE, _SIDE)
            if array.dtype.name not in _TYPES or not (is_planar or array.shape == (_SIDE, _SIDE, 3)):
                return None
            keeps_values = array.dtype == "uint8" and numpy.array_equal(
                array.transpose(1, 2, 0) if is_planar else array, image
            )
        return PixelwiseSteps(apply, array.dtype, is_planar, keeps_values)


_RAW_PIXELS = PixelwiseSteps(numpy.array, numpy.dtype("uint8"), is_planar=False, keeps_values=True)


def _has_exact_repr(value: object) -> bool:
    """Return whether repr(value) identifies the value completely, so that it can be a cache key.

    Classes are accepted because they are used as dtypes.
    """
    if isinstance(value, (list, tuple)):
        return all(map(_has_exact_repr, value))
    return value is None or type(value) in (bool, int, float) or isinstance(value, (str, type))


class StandIn:
    """A placeholder for the numpy array of an RGB image whose pixels have not been computed yet.

    family is a list shared by the image's first placeholder and all placeholders derived from it.
    """

    __slots__ = ("__weakref__", "_array", "_family", "_make", "recording", "spec", "steps")

    def __init__(
        self,
        recording: Recording,
        spec: ImageSpec,
        steps: PixelwiseSteps,
        make: Callable[[], Array],
        family: list[weakref.ref[StandIn]],
    ) -> None:
        self.recording = recording
        self.spec = spec
        self.steps = steps
        self._make = make
        self._array: Array | None = None
        self._family = family
        family.append(weakref.ref(self))

    def then(
        self, function: Callable[..., Array], options: dict[str, object], spec: ImageSpec, steps: PixelwiseSteps
    ) -> StandIn:
        """Return a placeholder for function(self, **options). spec and steps describe the result's values."""
        return StandIn(self.recording, spec, steps, lambda: function(self._array, **options), self._family)

    def is_deferred(self) -> bool:
        """Return whether the real array has yet to be computed, so that spec and steps are still valid."""
        return self._array is None

    def get(self) -> Array:
        """Return the real array.

        All related arrays are computed too, since the caller may modify memory that they share or derive from.
        """
        for reference in self._family:
            if (member := reference()) is not None and member._array is None:
                member._array = member._make()
        assert self._array is not None
        return self._array

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        return numpy.ndarray

    @property
    def dtype(self) -> numpy.dtype[Any]:
        return self.steps.dtype

    @property
    def ndim(self) -> int:
        return 3

    @property
    def shape(self) -> tuple[int, int, int]:
        width, height = self.spec.size
        return (3, height, width) if self.steps.is_planar else (height, width, 3)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.get(), name)

    def __array_function__(
        self, function: Callable[..., object], types: object, args: tuple[object, ...], kwargs: dict[str, object]
    ) -> object:
        return function(*materialize(args), **materialize(kwargs))

    def __array_ufunc__(self, ufunc: numpy.ufunc, method: str, *args: object, **kwargs: object) -> object:
        return getattr(ufunc, method)(*materialize(args), **materialize(kwargs))


def _forwarding_method(name: str) -> Callable[..., object]:
    return lambda self, *args, **kwargs: getattr(self.get(), name)(*materialize(args), **kwargs)


# Python looks up special methods on the class, so __getattr__ cannot forward them.
_OPERATORS = {name for name in vars(operator) if name.startswith("__") and name != "__doc__"}
for _name in {
    *_OPERATORS,
    *(f"__r{name[2:]}" for name in _OPERATORS),
    "__array__",
    "__bool__",
    "__copy__",
    "__iter__",
    "__len__",
    "__repr__",
}:
    if _name in vars(numpy.ndarray):
        setattr(StandIn, _name, _forwarding_method(_name))


def from_spec(recording: Recording, spec: ImageSpec) -> StandIn:
    """Return a placeholder for numpy.array(image), where spec describes the RGB image."""
    return StandIn(recording, spec, _RAW_PIXELS, lambda: numpy.array(images.new_image(recording, spec)), [])


def materialize(value: Any) -> Any:
    """Return value with every StandIn placeholder replaced by its real array, recursively.

    Lists and dictionaries are modified in place.
    """
    if type(value) is StandIn:
        return value.get()
    if type(value) is tuple:
        return tuple(map(materialize, value))
    if isinstance(value, (list, dict, UserDict)):
        for key, item in list(enumerate(value) if isinstance(value, list) else value.items()):
            if (array := materialize(item)) is not item:
                value[key] = array
    return value
