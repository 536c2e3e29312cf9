"""Convert images to floats on the GPU, so that a Loader pins and uploads only one byte for each value.

Go computes the float that each of the 256 values of a channel becomes, and the GPU looks the pixels up in that table.
Arithmetic on the GPU could round differently from Go's.
"""

import base64
import dataclasses
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from .batch import Batch

if TYPE_CHECKING:
    import torch

# PyTorch's indices have at least 32 bits. Converting this many values at a time limits them to 32 MiB of GPU memory.
_VALUES_AT_ONCE = 1 << 23


@dataclasses.dataclass(frozen=True)
class Lookup:
    """Maps the bytes of an image column to floats: a byte becomes table[byte + offsets[channel]]."""

    table: torch.Tensor  # 256 floats for each channel, in one dimension
    offsets: torch.Tensor  # where each channel begins in the table, as int32 in a shape that broadcasts to an image

    @classmethod
    def of_column(cls, column: Mapping[str, Any]) -> Lookup:
        """Return the Lookup, on the CPU, of a column that the reader process has described (Go's feed.Column)."""
        import torch

        lookup = column["lookup"]
        table = torch.frombuffer(bytearray(base64.b64decode(lookup["table"])), dtype=getattr(torch, column["type"]))
        offsets = torch.arange(0, len(table), 256, dtype=torch.int32, device="cpu")
        return cls(table, offsets.view(-1, 1, 1) if lookup["planar"] else offsets)

    def apply(self, images: torch.Tensor) -> torch.Tensor:
        """Return the floats for a uint8 tensor whose first dimension counts images."""
        import torch

        floats = self.table.new_empty(images.shape)
        images_at_once = max(1, _VALUES_AT_ONCE // images.shape[1:].numel())
        for source, target in zip(images.split(images_at_once), floats.split(images_at_once)):  # type: ignore[no-untyped-call]
            torch.index_select(self.table, 0, (source + self.offsets).view(-1), out=target.view(-1))
        return floats


@dataclasses.dataclass(frozen=True)
class ImageBytes:
    """Takes the place of a Batch's image column until that is on the GPU.

    The tensors of a dataclass are uploaded like any others, so each batch brings its own copy of the small table. No
    GPU memory is therefore shared between batches, streams or GPUs.
    """

    pixels: torch.Tensor | list[torch.Tensor]  # a list if the images differ in size
    lookup: Lookup

    def floats(self) -> torch.Tensor | list[torch.Tensor]:
        """Return the column that the Loader yields."""
        import torch

        with torch.inference_mode(False):  # the program may train on the batch later, as on its other columns
            if isinstance(self.pixels, list):
                return [self.lookup.apply(image.unsqueeze(0)).squeeze_(0) for image in self.pixels]
            return self.lookup.apply(self.pixels)


def with_float_images(batch: Any) -> Any:
    """Return a batch with each ImageBytes converted on the current CUDA stream. The argument stays unchanged."""
    if type(batch) is not Batch or ImageBytes not in map(type, batch.values()):
        return batch
    converted = batch.copy()
    converted.update({name: column.floats() for name, column in batch.items() if type(column) is ImageBytes})
    return converted
