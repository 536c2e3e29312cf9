"""Wrap the transform of a Loader or of write(), so that values that it leaves unchanged keep their stored types.

A stored type, such as uint16, is lost when a value is converted to Python. There are two ways to preserve it:

  - A Loader restores the types after the call (values/passing.py).
  - write() marks the unchanged values, so that Go copies them from the source (values/copies.py).
"""

from collections.abc import Callable, Mapping
from functools import partial

from ..._base.hints import Sample, Transform
from ..._workers.outputs.results import add_column_hint
from ..values import passing
from ..values.copies import CopyTracker


def wrap_write_transform(transform: Transform, is_batched: bool, tracking: CopyTracker) -> Callable[[Sample], Sample]:
    """Wrap write()'s transform, so that the values that it leaves unchanged keep their on-disk dtypes.

    The wrapper takes a row, or a list of rows if `is_batched`. It uses `tracking` to mark unchanged values for copying
    from the source.
    """
    if is_batched:
        return partial(tracking.call_batched, transform)
    call = partial(transform_row, transform, allow_none=True)
    # A dict of functions changes only the columns in its keys. None means that any column may change.
    transformed_columns = None if callable(transform) else transform
    return partial(tracking.call, call, transformed_columns)


def transform_row(transform: Transform, row: Sample, allow_none: bool = False) -> Sample:
    """Apply `transform`, which is a function or a dict of per-column functions, to `row` and return the result.

    Raise TypeError if the function returns None, unless `allow_none` is true.
    """
    if callable(transform):
        try:
            row = passing.call(transform, row)
        except Exception as error:
            add_column_hint(error, row)  # adds a hint if the transform expected an image instead of a row
            raise
        if row is None and not allow_none:
            raise TypeError("The transform returned None. It must return the transformed row.")
        return row
    if not isinstance(row, Mapping):
        raise TypeError(
            f"A dict of per-column transforms requires samples that are dicts, but got {type(row).__name__}. "
            "Pass a single function that transforms the whole sample instead."
        )
    return passing.call_by_column(transform, row)
