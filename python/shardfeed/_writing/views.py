"""Recover the column types underlying a torch Subset or a formatted datasets.IterableDataset.

Both return rows of plain values, which carry neither class names nor the distinction between float32 and float64.
"""

import sys
from typing import Any

from .._base.warning import warn
from .._data.dataset import is_plain
from .._data.operations import to_vector
from .._data.wrappers import leaf_datasets
from . import arrow_rows
from .image_sources import is_hf_iterable_dataset
from .values import is_arrow

_TYPES_LOST_WARNING = (
    "write() infers the column types of this {} from its values, so class names are lost and numeric types may "
    "change. Hash codes become plain integers, which must not be hashed again. To preserve the types, {}."
)


def unwrap_typed_dataset(data: Any, has_transform: bool) -> Any:
    """Replace a Subset or formatted IterableDataset with an equivalent dataset that exposes column types.

    Other data is returned unchanged. Warn if a wrapper hides the column types and can't be removed.
    """
    if is_hf_iterable_dataset(data) and data.features and getattr(data._formatting, "format_type", None) is not None:
        if not has_transform and not _has_images(data):
            return data.with_format(None)
        warn(_TYPES_LOST_WARNING.format("formatted stream", "pass stream.with_format(None)"))
    data = _subset_to_select(data)
    if any(part is not data and _has_column_types(part) for part in leaf_datasets(data)):
        warn(
            _TYPES_LOST_WARNING.format(
                type(data).__name__,
                "build the dataset with select(), shardfeed.concat() or datasets.concatenate_datasets()",
            )
        )
    return data


def is_subset(data: object) -> bool:
    """Return whether `data` is a torch Subset, and not of a subclass."""
    return type(data) is getattr(sys.modules.get("torch.utils.data"), "Subset", None)


def _subset_to_select(data: Any) -> Any:
    """Convert a torch Subset to dataset.select(indices) if possible, or else return `data` unchanged.

    Subclasses of Subset are not converted, because they may modify the rows.
    """
    if not is_subset(data) or not len(data):
        return data
    base_dataset = _subset_to_select(data.dataset)
    if not _has_column_types(base_dataset) or (
        getattr(base_dataset, "_format_type", None) is not None and _has_images(base_dataset)
    ):
        return data
    indices = to_vector("indices", data.indices)
    if indices.dtype.kind not in "iu" or indices.min() < -len(base_dataset) or indices.max() >= len(base_dataset):
        return data  # an invalid index raises an error when its row is read
    return base_dataset.select(indices.astype("int64") % len(base_dataset))


def _has_column_types(data: Any) -> bool:
    return is_plain(data) or (type(data).__module__ == "datasets.arrow_dataset" and is_arrow(data))


def _has_images(data: Any) -> bool:
    """Return whether a Hugging Face dataset contains decoded images.

    If so, its format must be kept, because the format converts the images to the arrays that should be written.
    """
    return arrow_rows.has_images(data.features)
