"""Say what each value of a pixel becomes in a tensor.

Between an image and the model, programs convert the values, scale them and normalize them. Each of these operations
treats all pixels alike. So a table stands for all of them: the tensor that the program would have if its image had
16×16 pixels with the values 0 to 255. torch itself runs the operations on the table. That gives its own rounding, and
Go only looks each pixel up.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import TYPE_CHECKING

import torch

from .._base.forks import cached_property
from .._imaging.interception import recording_into
from .memo import recall
from .miniatures import Miniature
from .specs import pillow

if TYPE_CHECKING:
    from PIL.Image import Image

_SIDE = 16
_MOST_RESULTS = 16  # that a table remembers. Operands may be random.


class LookupTable:
    """The tensor of an image that contains all 256 values.

    It is immutable and caches the results of operations, since every sample repeats them.
    """

    def __init__(self, tensor: torch.Tensor) -> None:
        self._tensor = tensor
        self._results: dict[object, LookupTable | None] = {}
        self.layout = Miniature(tuple(tensor.shape), tensor.stride(), tensor.dtype)

    @cached_property
    def content(self) -> bytes:
        """The 256 values of each channel, or nothing if the pixels stay as they are."""
        content = (
            (self._tensor.view(torch.int16) if self._tensor.dtype is torch.bfloat16 else self._tensor).numpy().tobytes()
        )
        return b"" if content == bytes(range(256)) * len(self._tensor) else content

    def after(self, key: object, function: Callable[[torch.Tensor], torch.Tensor]) -> LookupTable | None:
        """Return the table after a function, or None if that fails. The key must say all that the function does."""
        key = key, torch.get_default_dtype()
        return recall(self._results, _MOST_RESULTS, key, self._run, function)

    def _run(self, function: Callable[[torch.Tensor], torch.Tensor]) -> LookupTable | None:
        try:
            result = function(self._tensor.clone())
        except Exception:  # the program gets the error for its own tensor
            return None
        return LookupTable(result) if result.shape == self._tensor.shape else None


@functools.cache
def first_table(convert: Callable[[Image], torch.Tensor], mode: str, default_dtype: torch.dtype) -> LookupTable:
    """Return the table of a library's function from an image to a tensor."""
    with recording_into(None):
        return LookupTable(convert(pillow().frombytes("L", (_SIDE, _SIDE), bytes(range(256))).convert(mode)))
