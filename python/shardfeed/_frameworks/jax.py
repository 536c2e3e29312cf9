"""Convert batches for JAX."""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING

import numpy

from .._base.warning import warn
from .._batches.batch import apply

if TYPE_CHECKING:
    from numpy.typing import ArrayLike


def to_jax(batch: object) -> object:
    """Convert the NumPy arrays in `batch` to JAX arrays. A dict is modified in place."""
    if not isinstance(batch, dict):
        return apply(functools.partial(_jax_array, "the batch"), batch, "__array__")
    for name, value in batch.items():
        batch[name] = apply(functools.partial(_jax_array, f"column {name!r}"), value, "__array__")
    return batch


def _jax_array(name: str, array: ArrayLike) -> object:
    import jax

    array = numpy.asarray(array)
    narrow = jax.dtypes.canonicalize_dtype(array.dtype)
    copy = array.astype(narrow)  # always copy, because JAX may keep using the buffer indefinitely
    if array.dtype.kind in "iu" and narrow != array.dtype and (copy != array).any():
        warn(
            f"Some {array.dtype} values in {name} overflow when JAX converts them to {narrow}. "
            'Call jax.config.update("jax_enable_x64", True), or use as_="numpy".'
        )
    return jax.numpy.asarray(copy)
