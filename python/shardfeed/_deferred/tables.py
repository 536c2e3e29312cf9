"""Say what each value of a pixel becomes in a tensor.

Between an image and the model, programs convert the values, scale them and normalize them. Each of these operations treats
all pixels alike. So a table stands for all of them: the tensor that the program would have if its image had 16×16 pixels
with the values 0 to 255. torch itself runs the operations on the table. That gives its own rounding, dtype and layout, and
Go only looks each pixel up.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

import torch

from .._forks import cached_property
from .._imaging.interception import recording_into
from .specs import Size, pillow

if TYPE_CHECKING:
    from PIL.Image import Image

_SIDE = 16
_MOST_RESULTS = 16  # that a table remembers. Operands may be random.
_TYPES = (torch.uint8, torch.int16, torch.int32, torch.int64, torch.float16, torch.bfloat16, torch.float32, torch.float64)


class LookupTable:
    """The tensor of an image with all 256 values. It never changes, and caches the results of operations, which all samples repeat."""

    def __init__(self, tensor: torch.Tensor) -> None:
        self._tensor = tensor
        self._strides = tensor.stride()
        self._results: dict[object, LookupTable | None] = {}
        self.dtype = tensor.dtype
        self.is_interleaved = self._strides[2] == 3

    @cached_property
    def content(self) -> bytes:
        """The 256 values of each channel, or nothing if the pixels stay as they are."""
        content = (self._tensor.view(torch.int16) if self.dtype is torch.bfloat16 else self._tensor).numpy().tobytes()
        return b"" if content == bytes(range(256)) * len(self._tensor) else content

    def strides(self, size: Size) -> tuple[int, ...]:
        """Return the strides of the tensor of an image."""
        width, height = size
        scaled = {1: 1, 3: 3, _SIDE: width, 3 * _SIDE: 3 * width, _SIDE * _SIDE: height * width}
        return tuple([scaled[stride] for stride in self._strides])

    def after(self, function: Callable[..., torch.Tensor], args: Sequence[object], kwargs: dict[str, object], in_place: bool) -> LookupTable | None:
        """Return the table after a function, which is this one if the function returns its input as it is. None if it fails."""
        key = function, in_place, repr([_described(value) for value in args]), repr(kwargs), torch.get_default_dtype()
        result = self._results.get(key)
        if result is None:
            if len(self._results) >= _MOST_RESULTS:
                self._results.clear()
            result = self._results[key] = self._run(function, args, kwargs, in_place)
        return result

    def _run(self, function: Callable[..., torch.Tensor], args: Sequence[object], kwargs: dict[str, object], in_place: bool) -> LookupTable | None:
        copy = torch.empty_strided(self._tensor.shape, self._strides, dtype=self.dtype, device="cpu").copy_(self._tensor)
        try:
            result = function(copy, *args, **kwargs)
        except Exception:  # the program gets the error for its own tensor
            return None
        if result is copy and not in_place:
            return self
        return LookupTable(result) if result.dtype in _TYPES and result.shape == copy.shape else None


@functools.cache
def first_table(convert: Callable[[Image], torch.Tensor], mode: str, default_dtype: torch.dtype) -> LookupTable:
    """Return the table of torchvision's function from an image to a tensor."""
    with recording_into(None):
        return LookupTable(convert(pillow().frombytes("L", (_SIDE, _SIDE), bytes(range(256))).convert(mode)))


def _described(value: object) -> object:
    """Return a value whose repr is exact."""
    return (value.dtype, value.tolist()) if isinstance(value, torch.Tensor) else value
