"""Convert batches for JAX."""

from collections.abc import MutableMapping
from typing import TYPE_CHECKING

import numpy

from .._batches.containers import has_method, map_leaves

if TYPE_CHECKING:
    from numpy.typing import ArrayLike


def to_jax(batch: object) -> object:
    """Convert the NumPy arrays in `batch` to JAX arrays. A dict is modified in place."""
    if not isinstance(batch, dict):
        return _convert_arrays("the batch", batch)
    for name, value in batch.items():
        batch[name] = _convert_arrays(f"column {name!r}", value)
    return batch


def _convert_arrays(name: str, value: object) -> object:
    return map_leaves(lambda leaf: _jax_array(name, leaf) if _is_array(leaf) else leaf, value, _is_array)


def _is_array(value: object) -> bool:
    return has_method(value, "__array__") and not isinstance(value, MutableMapping)


def _jax_array(name: str, array: ArrayLike) -> object:
    import jax

    array = numpy.asarray(array)
    narrow = jax.dtypes.canonicalize_dtype(array.dtype)
    copy = array.astype(narrow)  # always copy, because JAX may keep using the buffer indefinitely
    if array.dtype.kind in "iu" and narrow != array.dtype and (copy != array).any():
        raise ValueError(
            f"The {array.dtype} value {array[copy != array][0]} in {name} does not fit in {narrow}, to which JAX would "
            'convert it. Call jax.config.update("jax_enable_x64", True), or use as_="numpy". If you do not need '
            "these values, omit them with the columns option."
        )
    return jax.numpy.asarray(copy)
