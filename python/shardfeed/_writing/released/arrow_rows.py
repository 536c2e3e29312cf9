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
from ..arrow_rows import image_of
from . import images as released_images
from .column_types import NARROW

if TYPE_CHECKING:
    import datasets
    import pyarrow


class ArrowRows:
    """A callable that returns a row by number. stored and classes describe the columns, as in WriteSource."""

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
        self._images = images  # the features of the columns in which get leaves images undecoded
        self._lists: dict[str, str] = {}  # for each column of lists of a NARROW type, that type
        for field in schema:
            item, name = _item_of(field.type)
            if types.is_integer(item) or types.is_floating(item):
                self.stored.append({"name": field.name, "kind": "number", "type": name})
            elif types.is_temporal(field.type):
                self.stored.append({"name": field.name, "kind": "time", "unit": _unit_of(field.type)})
            elif types.is_struct(field.type):
                self.stored.append({"name": field.name, "kind": "object", "fields": _flat_types(field)})
            if name in NARROW and item != field.type:
                self._lists[field.name] = name

    def __call__(self, number: int) -> dict[str, Any]:
        row = self._get(number)
        for name, stored in self._lists.items():
            if type(row.get(name)) is list:
                row[name] = StoredList(row[name], stored)
        for name, feature in self._images.items():
            if row.get(name) is not None:
                row[name] = image_of(row[name], feature, f"column {name!r}", _image_in)
        return row


def _image_in(file: bytes, where: str) -> Any:
    return released_images.image_of(file, where, False)


def _item_of(kind: pyarrow.DataType) -> tuple[pyarrow.DataType, str]:
    """Return the item type inside any nested lists, and its name. A narrow float has numpy's name, such as float32."""
    while types.is_list(kind) or types.is_large_list(kind) or types.is_fixed_size_list(kind):
        kind = kind.value_type
    return kind, {"halffloat": "float16", "float": "float32"}.get(str(kind), str(kind))


def _flat_types(field: pyarrow.Field) -> dict[str, str]:
    """Return the types of a field's flat columns, by name."""
    if not types.is_struct(field.type):
        return {field.name: _item_of(field.type)[1]}
    return {name: kind for inner in field.flatten() for name, kind in _flat_types(inner).items()}


def _unit_of(kind: pyarrow.DataType) -> int:
    """Return the nanoseconds in the unit of a type of times, or 0 if it has none."""
    if types.is_date(kind):
        return 86400 * 10**9 if types.is_date32(kind) else 10**6
    return {"s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}.get(getattr(kind, "unit", ""), 0)


def of_table(table: pyarrow.Table, get: Callable[[int], dict[str, Any]]) -> ArrowRows:
    """Return the rows that get reads from a pyarrow.Table."""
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


def of_dataset(data: datasets.Dataset) -> ArrowRows:
    """Return the rows of a datasets.Dataset. If it has a format or a transform, nothing is known about them."""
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
