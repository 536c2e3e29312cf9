"""Read the rows of a pyarrow.Table or a datasets.Dataset.

As with rows read from files, values keep their stored types, and images stay linked to their files.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from pyarrow import types  # type: ignore[import-untyped, unused-ignore]

from ..._batches.stored import StoredList
from ..._feed.calls import ColumnInfo
from ..arrow_rows import load_image
from . import images as released_images
from .column_types import NARROW_DTYPES

if TYPE_CHECKING:
    import datasets
    import pyarrow


class ArrowRows:
    """A callable that returns a row of Arrow data by index, for writes started by v0.2.0 or v0.3.0.

    The `stored` attribute lists the column types, and `classes` maps label columns to their class names.
    """

    def __init__(
        self,
        get: Callable[[int], dict[str, Any]],
        schema: Iterable[pyarrow.Field],
        classes: dict[str, list[str]],
        images: dict[str, datasets.Image],
    ) -> None:
        self.classes = classes
        self.stored: list[ColumnInfo] = []
        self._get = get
        self._images = images  # features of the image columns, which `get` returns undecoded
        self._lists: dict[str, str] = {}  # item dtype of each list column whose dtype is in NARROW_DTYPES
        for field in schema:
            item, name = _leaf_type(field.type)
            if types.is_integer(item) or types.is_floating(item):
                self.stored.append({"name": field.name, "kind": "number", "type": name})
            elif types.is_temporal(field.type):
                self.stored.append({"name": field.name, "kind": "time", "unit": _unit_nanoseconds(field.type)})
            elif types.is_struct(field.type):
                self.stored.append({"name": field.name, "kind": "object", "fields": _flat_types(field)})
            if name in NARROW_DTYPES and item != field.type:
                self._lists[field.name] = name

    def __call__(self, number: int) -> dict[str, Any]:
        row = self._get(number)
        for name, stored in self._lists.items():
            if type(row.get(name)) is list:
                row[name] = StoredList(row[name], stored)
        for name, feature in self._images.items():
            if row.get(name) is not None:
                row[name] = load_image(row[name], feature, f"column {name!r}", _open_image)
        return row


def _open_image(file: bytes, location: str) -> Any:
    return released_images.load_image(file, location, False)


def _leaf_type(arrow_type: pyarrow.DataType) -> tuple[pyarrow.DataType, str]:
    """Unwrap nested Arrow list types, and return the innermost item type and its name.

    16-bit and 32-bit floats are named as in NumPy: "float16" and "float32".
    """
    while types.is_list(arrow_type) or types.is_large_list(arrow_type) or types.is_fixed_size_list(arrow_type):
        arrow_type = arrow_type.value_type
    return arrow_type, {"halffloat": "float16", "float": "float32"}.get(str(arrow_type), str(arrow_type))


def _flat_types(field: pyarrow.Field) -> dict[str, str]:
    """Flatten a possibly nested struct field, and map the dotted name of each leaf to its item type name."""
    if not types.is_struct(field.type):
        return {field.name: _leaf_type(field.type)[1]}
    return {name: kind for inner in field.flatten() for name, kind in _flat_types(inner).items()}


def _unit_nanoseconds(arrow_type: pyarrow.DataType) -> int:
    """Return the unit of an Arrow temporal type in nanoseconds, or 0 if the type has no unit."""
    if types.is_date(arrow_type):
        return 86400 * 10**9 if types.is_date32(arrow_type) else 10**6
    return {"s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}.get(getattr(arrow_type, "unit", ""), 0)


def from_table(table: pyarrow.Table, get: Callable[[int], dict[str, Any]]) -> ArrowRows:
    """Create an ArrowRows reader for a pyarrow.Table. `get` returns the row at a given index."""
    features = json.loads((table.schema.metadata or {}).get(b"huggingface", "{}")).get("info", {}).get("features") or {}
    labels = {
        name: feature
        for name, feature in features.items()
        if isinstance(feature, dict) and feature.get("_type") == "ClassLabel"
    }
    classes = {
        name: feature["names"]
        for name, feature in labels.items()
        if name in table.column_names and feature.get("names")
    }
    return ArrowRows(get, table.schema, classes, {})


def from_dataset(data: datasets.Dataset) -> ArrowRows:
    """Create an ArrowRows reader for a datasets.Dataset.

    If the dataset has a format or transform, the reader provides no column types or class names.
    """
    import datasets  # type: ignore[import-untyped, import-not-found, unused-ignore]

    if data._format_type is not None or data._format_kwargs:
        return ArrowRows(data.__getitem__, (), {}, {})
    features = data.features
    classes = {
        name: list(feature.names) for name, feature in features.items() if isinstance(feature, datasets.ClassLabel)
    }
    images = {
        name: feature for name, feature in features.items() if isinstance(feature, datasets.Image) and feature.decode
    }
    for name in images:
        data = data.cast_column(name, datasets.Image(decode=False))
    return ArrowRows(data.__getitem__, data.data.schema, classes, images)
