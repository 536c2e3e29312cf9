"""Read rows from a pyarrow.Table or datasets.Dataset in a form that lets unchanged values be copied."""

import copy
import json
import os
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from .._feed import originals

if TYPE_CHECKING:
    import datasets
    import pyarrow


def class_label_types(schema: pyarrow.Schema) -> dict[str, str]:
    """Return the integer type of each ClassLabel column, as in {"label": "int64"}."""
    features = json.loads((schema.metadata or {}).get(b"huggingface", "{}")).get("info", {}).get("features") or {}
    labels = [
        name for name, feature in features.items() if isinstance(feature, dict) and feature.get("_type") == "ClassLabel"
    ]
    return {field.name: str(field.type) for field in schema if field.name in labels and "int" in str(field.type)}


def converts_images(data: datasets.Dataset) -> bool:
    """Return whether any Image feature in `data` specifies a mode, such as "RGB", to convert images to."""
    return any(getattr(leaf, "mode", None) for leaf in leaf_features(data.features))


def decodes_audio(feature: object) -> bool:
    """Return whether `feature` contains audio that is decoded to arrays (only in datasets < 4.0)."""
    import datasets  # type: ignore[import-untyped, import-not-found, unused-ignore]

    return not hasattr(datasets, "List") and any(
        isinstance(leaf, datasets.Audio) and leaf.decode for leaf in leaf_features(feature)
    )


class DatasetRows:
    """Reads rows from a datasets.Dataset, keeping each image linked to its original file.

    It disables image decoding on a copy of the Dataset and creates the images itself. This lets write() store the
    original file of an unchanged image instead of re-encoding it.
    """

    def __init__(self, data: datasets.Dataset) -> None:
        self._features = {name: feature for name, feature in data.features.items() if has_images(feature)}
        self._data = copy.copy(data)
        self._data._info = copy.deepcopy(data.info)
        for name in self._features:
            self._data._info.features[name] = _map_leaf_features(self._features[name], _disable_image_decoding)

    def __call__(self, number: int) -> dict[str, Any]:
        row: dict[str, Any] = self._data[number]
        for name, feature in self._features.items():
            row[name] = map_leaves(row[name], feature, partial(_load_if_image, f"column {name!r}"))
        return row


def link_images_to_files(features: datasets.Features) -> datasets.Features:
    """Return a copy of `features` whose decoded images keep a reference to their original files."""
    return type(features)(
        {
            name: _map_leaf_features(feature, partial(_patch_image_decoder, f"column {name!r}"))
            for name, feature in features.items()
        }
    )


def _patch_image_decoder(location: str, feature: Any) -> Any:
    """Return a copy of an Image feature whose decoded images keep a reference to their original files.

    Features that do not decode images are returned unchanged. `location` identifies the column in error messages.
    """
    if not _is_decoded_image(feature):
        return feature
    clone = copy.copy(feature)
    clone.decode_example = partial(_decode_linked_image, feature, location)
    return clone


def _decode_linked_image(feature: datasets.Image, location: str, value: Any, **options: Any) -> object:
    """Replacement for datasets.Image.decode_example that keeps a reference to the original file.

    Falls back to the standard decoder if the file is neither embedded in `value` nor on the local disk.
    """
    is_local = isinstance(value, dict) and (value["bytes"] is not None or os.path.isfile(value["path"] or ""))
    return load_image(value, feature, location) if is_local else feature.decode_example(value, **options)


def has_images(features: object) -> bool:
    """Return whether `features` contains an Image feature with decoding enabled, at any depth."""
    return any(map(_is_decoded_image, leaf_features(features)))


def _is_decoded_image(feature: object) -> bool:
    return type(feature).__name__ == "Image" and bool(getattr(feature, "decode", False))


def _disable_image_decoding(feature: Any) -> Any:
    return type(feature)(decode=False) if _is_decoded_image(feature) else feature


def leaf_features(feature: object) -> list[Any]:
    """Return the innermost features of a nested feature, such as the Image in a list of images."""
    innermost: list[Any] = []
    _map_leaf_features(feature, innermost.append)
    return innermost


def _map_leaf_features(feature: Any, replace: Callable[[Any], Any]) -> Any:
    """Return a copy of a nested Hugging Face feature with `replace` applied to each leaf feature."""
    if isinstance(feature, Mapping):
        return {name: _map_leaf_features(field, replace) for name, field in feature.items()}
    if isinstance(feature, list):
        return [_map_leaf_features(item, replace) for item in feature]
    if hasattr(feature, "feature"):
        clone = copy.copy(feature)
        clone.feature = _map_leaf_features(feature.feature, replace)
        return clone
    return replace(feature)


def map_leaves(value: Any, feature: Any, replace: Callable[[Any, Any], Any]) -> Any:
    """Return a copy of a nested value with `replace(leaf, leaf_feature)` applied to each non-None leaf."""
    if value is None:
        return None
    if isinstance(feature, Mapping):
        return {name: map_leaves(item, feature[name], replace) for name, item in value.items()}
    inner = feature[0] if isinstance(feature, list) else getattr(feature, "feature", None)
    if isinstance(value, dict) and isinstance(inner, Mapping):  # a Sequence of dicts is a dict of lists
        return {name: map_leaves(items, [inner[name]], replace) for name, items in value.items()}
    if inner is not None:
        return [map_leaves(item, inner, replace) for item in value]
    return replace(value, feature)


def _load_if_image(location: str, value: Any, feature: Any) -> Any:
    return load_image(value, feature, location) if _is_decoded_image(feature) else value


def load_image(value: dict[str, Any], feature: datasets.Image, location: str) -> object:
    """Convert a {"bytes", "path"} dict to the same image that `feature.decode_example` would return.

    `location` identifies the column in error messages.
    """
    file = value["bytes"]
    if file is None and os.path.isfile(value["path"] or ""):
        file = Path(value["path"]).read_bytes()
    if file is None:
        return feature.decode_example(value)
    image: Any = originals.open_like_huggingface(file, location)
    mode = getattr(feature, "mode", None)
    if mode and mode != image.mode:
        return image.convert(mode)
    if value["bytes"] is None:
        image.filename = value["path"]
    return image
