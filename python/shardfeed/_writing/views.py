"""Recover the column types underlying a torch Subset or a formatted datasets.IterableDataset.

Both return rows of plain values, which carry neither class names nor the distinction between float32 and float64.
"""

from __future__ import annotations

import sys
from typing import Any

from .._base.warning import warn
from .._data.dataset import is_plain
from .._data.operations import vector
from .._data.wrappers import parts_of
from . import arrow_rows
from .image_sources import is_stream_of_datasets
from .values import is_arrow

_LOST = (
    "write() infers the column types of this {} from its values, so class names are lost and numeric types may "
    "change. To preserve them, {}."
)


def with_types(data: Any, has_transform: bool) -> Any:
    """Replace a Subset or formatted IterableDataset with an equivalent dataset that exposes column types.

    Other data is returned unchanged. Warn if a wrapper hides the column types and can't be removed.
    """
    if is_stream_of_datasets(data) and data.features and getattr(data._formatting, "format_type", None) is not None:
        if not has_transform and not _has_images(data):
            return data.with_format(None)
        warn(_LOST.format("formatted stream", "pass stream.with_format(None)"))
    data = _selected(data)
    if any(part is not data and _has_types(part) for part in parts_of(data)):
        warn(
            _LOST.format(
                type(data).__name__,
                "build the dataset with select(), shardfeed.concat() or datasets.concatenate_datasets()",
            )
        )
    return data


def _selected(data: Any) -> Any:
    """Convert a torch Subset to dataset.select(indices) if possible, or else return `data` unchanged.

    Subclasses of Subset are not converted, because they may modify the rows.
    """
    if type(data) is not getattr(sys.modules.get("torch.utils.data"), "Subset", None) or not len(data):
        return data
    whole = _selected(data.dataset)
    if not _has_types(whole) or (getattr(whole, "_format_type", None) is not None and _has_images(whole)):
        return data
    indices = vector("indices", data.indices)
    if indices.dtype.kind not in "iu" or indices.min() < -len(whole) or indices.max() >= len(whole):
        return data  # an invalid index raises an error when its row is read
    return whole.select(indices.astype("int64") % len(whole))


def _has_types(data: Any) -> bool:
    return is_plain(data) or (type(data).__module__ == "datasets.arrow_dataset" and is_arrow(data))


def _has_images(data: Any) -> bool:
    """Return whether a Hugging Face dataset contains decoded images.

    If so, its format must be kept, because the format converts the images to the arrays that should be written.
    """
    return arrow_rows.has_images(data.features)
