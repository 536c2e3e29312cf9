"""Lookup tables that map each 8-bit pixel value to its final value in a tensor.

Programs convert, scale and normalize pixel values before passing them to a model. These operations treat every
pixel the same way, so one table can represent all of them. The table is the tensor that the program would get from
a 16×16 image with the values 0 to 255. torch itself runs the operations on the table, so the rounding is exactly
torch's, and Go only has to look up each pixel.
"""

import functools
from collections.abc import Callable
from typing import TYPE_CHECKING

import torch

from .._imaging.interception import recording_into
from .memo import get_or_compute
from .miniatures import Miniature
from .specs import pillow

if TYPE_CHECKING:
    from PIL.Image import Image

_SIDE = 16
_MAX_CACHED_RESULTS = 16  # per table; limited because operands may be random


class LookupTable:
    """Maps the 256 pixel values of each channel to tensor values, stored as a channels×16×16 tensor.

    It is immutable and caches the results of operations, since every sample repeats them.
    """

    def __init__(self, tensor: torch.Tensor) -> None:
        self._tensor = tensor
        self._results: dict[object, LookupTable | None] = {}
        self.layout = Miniature(tuple(tensor.shape), tensor.stride(), tensor.dtype)

    @functools.cached_property
    def content(self) -> bytes:
        """The raw bytes of the table (256 entries per channel), or b"" if it is the identity mapping."""
        content = (
            (self._tensor.view(torch.int16) if self._tensor.dtype is torch.bfloat16 else self._tensor).numpy().tobytes()
        )
        return b"" if content == bytes(range(256)) * len(self._tensor) else content

    def apply(self, key: object, function: Callable[[torch.Tensor], torch.Tensor]) -> LookupTable | None:
        """Return the table that results from applying function to this one, or None if that fails.

        Results are cached, so key must uniquely identify the function's behavior.
        """
        key = key, torch.get_default_dtype()
        return get_or_compute(self._results, _MAX_CACHED_RESULTS, key, self._run, function)

    def _run(self, function: Callable[[torch.Tensor], torch.Tensor]) -> LookupTable | None:
        try:
            result = function(self._tensor.clone())
        except Exception:  # the error will be raised when the call runs on the real tensor
            return None
        return LookupTable(result) if result.shape == self._tensor.shape else None


@functools.cache
def conversion_table(convert: Callable[[Image], torch.Tensor], mode: str, default_dtype: torch.dtype) -> LookupTable:
    """Return the lookup table equivalent to convert, an image-to-tensor function such as to_tensor.

    mode is the Pillow image mode. default_dtype is only used as part of the cache key.
    """
    with recording_into(None):
        return LookupTable(convert(pillow().frombytes("L", (_SIDE, _SIDE), bytes(range(256))).convert(mode)))
