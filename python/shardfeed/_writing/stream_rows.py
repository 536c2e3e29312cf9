"""Convert the rows of a datasets.IterableDataset to Arrow, so that unchanged values keep their types."""

import json
from collections.abc import Sequence
from contextlib import suppress
from itertools import chain
from typing import Any

import datasets  # type: ignore[import-untyped, import-not-found, unused-ignore]
import numpy
import pyarrow  # type: ignore[import-untyped, unused-ignore]
from datasets.arrow_writer import TypedSequence  # type: ignore[import-untyped, import-not-found, unused-ignore]

from .._transforms.values.copies import source_row
from .._workers.outputs.copying import copy_row
from .arrow import ArrowSource, column_error_context
from .arrow_rows import decodes_audio, has_images, leaf_features, map_leaves
from .program import BLOCK_ROWS

_PYTHON_TYPES = {"bool": bool, "halffloat": float, "float": float, "double": float, "string": str, "binary": bytes}


class StreamRows(ArrowSource):
    """An ArrowSource that buffers the most recent rows of a datasets.IterableDataset.

    The dataset yields Python values, so there is no Arrow table to copy unchanged values from. Instead, each row
    is saved before it is transformed, and the columns that the output references are converted to Arrow on demand.
    Images are excluded, because they keep a reference to their original files.
    """

    def __init__(self, features: datasets.Features) -> None:
        schema = features.arrow_schema
        super().__init__(
            pyarrow.Table.from_batches([], pyarrow.schema(map(_mark_object_lists_as_json, schema), schema.metadata))
        )
        self.names = [
            name for name in self.names if not has_images(features[name]) and not decodes_audio(features[name])
        ]
        self._features = features
        self._rows: dict[int, dict[str, Any]] = {}  # keyed by row index

    def track(self, number: int, row: dict[str, Any]) -> object:
        """Buffer a row, and return a copy for the transform. Only the last BLOCK_ROWS rows are kept.

        After IterableDataset.map, a row may no longer match the declared features, and converting it to Arrow
        could truncate 1.5 to 1 or drop a field. In that case its values are not buffered, and are encoded as
        Python values instead.
        """
        matches_schema = all(_can_represent([row.get(name)], self._schema.field(name).type) for name in self.names)
        self._rows.pop(number, None)
        self._rows[number] = row if matches_schema else {}
        if len(self._rows) > BLOCK_ROWS:
            del self._rows[next(iter(self._rows))]
        return source_row(copy_row(row), number) if matches_schema else copy_row(row)

    def _get_table(self, rows: range, names: Sequence[str] | None) -> Any:
        fields = [self._schema.field(name) for name in names or self.names]
        return pyarrow.table([self._build_array(field.name, rows) for field in fields], schema=pyarrow.schema(fields))

    def _build_array(self, name: str, rows: range) -> Any:
        feature = self._features[name]
        values = [self._rows[number].get(name) for number in rows]
        with column_error_context(
            name, f"Replace the column's feature type {feature} with one that can represent its values."
        ):
            if any(map(_is_decoded, leaf_features(feature))):
                values = [map_leaves(value, feature, _encode_value) for value in values]
            with suppress(pyarrow.ArrowException):
                return pyarrow.array(values, self._schema.field(name).type)
            # TypedSequence supports the special Hugging Face types, but is only a fallback because it rejects large
            # uint64 values.
            return pyarrow.array(TypedSequence(values, type=feature))


def _can_represent(values: list[Any], arrow_type: Any) -> bool:
    """Return whether `arrow_type` can represent all `values` exactly, apart from floating-point rounding."""
    types = set(map(type, values))
    if type(None) in types:
        return _can_represent([value for value in values if value is not None], arrow_type)
    if not values or getattr(arrow_type, "extension_name", "") == "arrow.json":
        return True
    arrow_type = getattr(arrow_type, "storage_type", arrow_type)
    if pyarrow.types.is_struct(arrow_type) and dict in types:  # non-dict struct values are decoded files
        has_keys = types == {dict} and all(value.keys() == {field.name for field in arrow_type} for value in values)
        return has_keys and all(
            _can_represent([value[field.name] for value in values], field.type) for field in arrow_type
        )
    if hasattr(arrow_type, "value_field"):
        are_lists = types == {list} and all(
            len(value) == getattr(arrow_type, "list_size", len(value)) for value in values
        )
        return are_lists and _can_represent(list(chain.from_iterable(values)), arrow_type.value_type)
    if pyarrow.types.is_integer(arrow_type):
        limits = numpy.iinfo(str(arrow_type))
        return types == {int} and bool(limits.min <= min(values) and max(values) <= limits.max)
    expected = _PYTHON_TYPES.get(str(arrow_type).removeprefix("large_"))
    return types == {expected} if expected else types.isdisjoint({int, list, dict, *_PYTHON_TYPES.values()})


def _mark_object_lists_as_json(field: Any) -> Any:
    """Annotate the lists of structs or JSON values in `field`, so that each is stored as a single column.

    This matches how lists of dicts from any other iterable are stored.
    """
    if pyarrow.types.is_struct(field.type):
        return field.with_type(pyarrow.struct(map(_mark_object_lists_as_json, field.type)))
    item = field.type
    while hasattr(item, "value_field"):
        item = item.value_type
    has_objects = pyarrow.types.is_struct(item) or getattr(item, "extension_name", "") == "arrow.json"
    return field.with_metadata({"shardfeed:kind": '{"as_json":true}'}) if has_objects and item != field.type else field


def _is_decoded(feature: object) -> bool:
    return bool(getattr(feature, "decode", False))


def _encode_value(value: Any, feature: Any) -> Any:
    """Convert a value decoded by a Hugging Face feature back to its Arrow storage representation."""
    if not _is_decoded(feature):
        return value
    if type(feature).__name__ == "Json":  # Json.encode_example rounds floats to 10 digits
        return json.dumps(value, ensure_ascii=False)
    return feature.encode_example(value)
