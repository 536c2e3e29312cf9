"""Adapt third-party datasets so that images stay linked to their original files.

The user's objects are never modified.
"""

import os
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from .._data.wrappers import torch_class
from .._feed import originals
from . import arrow_rows


def adapt_map_style(data: Any) -> Any:
    """Adapt a map-style Dataset so that its images keep a reference to their original files, if possible.

    A torchvision DatasetFolder is copied and its loader is wrapped, including inside a Subset or ConcatDataset.
    Any other Dataset is returned unchanged.
    """
    changes: dict[str, Any] = {}
    if isinstance(data, torch_class("DatasetFolder", "torchvision.datasets")) and "loader" in vars(data):
        changes["loader"] = partial(_load_linked_image, data.loader)
    elif isinstance(data, torch_class("Subset")):
        if (inner := adapt_map_style(data.dataset)) is not data.dataset:
            changes["dataset"] = inner
    elif isinstance(data, torch_class("ConcatDataset")):
        parts = list(map(adapt_map_style, data.datasets))
        if any(new is not old for new, old in zip(parts, data.datasets)):
            changes["datasets"] = parts
    return _replace_attributes(data, changes)


def adapt_iterable(data: Any) -> Any:
    """Adapt a datasets.IterableDataset so that its images keep a reference to their original files.

    Any other iterable is returned unchanged.
    """
    return _patch_features(data) if is_hf_iterable_dataset(data) else data


def is_hf_iterable_dataset(data: object) -> bool:
    return type(data) is getattr(sys.modules.get("datasets"), "IterableDataset", None)


def _patch_features(node: Any) -> Any:
    """Recursively patch the Features in a datasets.IterableDataset to link images to their original files.

    Every pipeline stage, such as a filter, has a separate Features object for decoding images. `node` is the
    dataset or an object nested in it, and is copied rather than modified.
    """
    if isinstance(node, getattr(sys.modules.get("datasets"), "Features", ())):
        return arrow_rows.link_images_to_files(node) if arrow_rows.has_images(node) else node
    if type(node) is list:
        items = list(map(_patch_features, node))
        return node if all(new is old for new, old in zip(items, node)) else items
    if type(node).__module__ not in ("datasets.iterable_dataset", "datasets.info") or not hasattr(node, "__dict__"):
        return node
    members = {name: _patch_features(member) for name, member in vars(node).items()}
    return _replace_attributes(
        node, {name: member for name, member in members.items() if member is not vars(node)[name]}
    )


def _replace_attributes(value: Any, changes: dict[str, Any]) -> Any:
    """Return a shallow copy of `value` with the attributes in `changes` set, or `value` if there are none."""
    if not changes:
        return value
    clone = object.__new__(type(value))  # with copy.copy, an IterableDataset would share its attributes
    vars(clone).update(vars(value), **changes)
    return clone


def _load_linked_image(loader: Callable[[Any], Any], path: Any) -> object:
    """Load an image with a DatasetFolder's `loader`, and attach a reference to its original file.

    An image that comes straight from Image.open is returned unchanged.
    """
    image = loader(path)
    if not originals.is_image(image) or image.format is not None or not os.path.isfile(path):
        return image
    original = originals.Original(Path(path).read_bytes, os.fspath(path), image.mode == "RGB", originals.Turning.NEVER)
    return originals.link_to_file(image, original)
