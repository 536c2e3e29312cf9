"""Pickle tensors as NumPy arrays, whose memory can be sent out of band with pickle protocol 5."""

import io
import pickle
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from ..._base.hints import Array
from ..._batches.memory import is_dense
from ..._feed import lazy_images, originals

if TYPE_CHECKING:
    import torch


def dumps(value: object, in_band: Callable[[pickle.PickleBuffer], bool] | None) -> bytes:
    """Pickle `value` with protocol 5, converting tensors to NumPy arrays. in_band is pickle's buffer_callback."""
    file = io.BytesIO()
    _Pickler(file, 5, buffer_callback=in_band).dump(value)
    return file.getvalue()


class _Pickler(pickle.Pickler):
    def reducer_override(self, value: Any) -> Any:
        """Pickle dense CPU tensors as NumPy arrays, and pickle lazily loaded images without decoding them."""
        if not is_dense(value):  # an image, or any other value
            is_from_pillow = type(value).__module__.startswith("PIL.")
            original = originals.untouched(value) if is_from_pillow else None
            if original is not None:  # neither decoded nor edited, so send its file; unpickling calls original.image()
                return type(original).image, (original,)
            # This handles lazily decoded images. For other values, it tells pickle to proceed as usual.
            return lazy_images.reduce_lazy_image(value)
        import torch

        subclass = None if type(value) is torch.Tensor else type(value)  # such as torchvision's BoundingBoxes
        tensor = value if subclass is None else value.as_subclass(torch.Tensor)
        order = None  # the permutation that was applied to the dimensions, if any
        dtype = None  # the original dtype, if NumPy doesn't support it
        if not tensor.is_contiguous():
            # Sort the dimensions into their order in memory, so that layouts such as channels_last survive.
            order = sorted(range(tensor.ndim), key=tensor.stride, reverse=True)
            tensor = tensor.permute(order).contiguous()
        try:
            array = tensor.numpy(force=True)
        except TypeError:  # numpy has no bfloat16 or float8
            dtype = tensor.dtype
            same_size_integer = getattr(torch, f"int{8 * tensor.element_size()}")
            array = tensor.view(same_size_integer).numpy()
        return _rebuild_tensor, (array, order, dtype, subclass, vars(value))


def _rebuild_tensor(
    array: Array, order: list[int] | None, dtype: torch.dtype | None, subclass: Any, attributes: dict[str, object]
) -> torch.Tensor:
    """Rebuild a tensor that _Pickler has converted to an array."""
    import torch

    tensor = torch.from_numpy(array)
    if dtype is not None:
        tensor = tensor.view(dtype)
    if order is not None:
        inverse_order = [order.index(i) for i in range(len(order))]
        tensor = tensor.permute(inverse_order)
    if subclass is not None:
        tensor = tensor.as_subclass(subclass)
    vars(tensor).update(attributes)
    return tensor
