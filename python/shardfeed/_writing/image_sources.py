"""Read other libraries' datasets so that images stay linked to their files, without modifying the user's objects."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from .._feed import originals
from . import arrow_rows


def map_style(data: Any) -> Any:
    """Return a map-style Dataset with the same rows, whose images remember their files if possible.

    torchvision's DatasetFolder is copied and gets a wrapped loader, also inside torch's Subset and ConcatDataset. Any
    other Dataset is returned as it is.
    """
    changes: dict[str, Any] = {}
    if _is_instance(data, "torchvision.datasets", "DatasetFolder") and "loader" in vars(data):
        changes["loader"] = partial(_loaded, data.loader)
    elif _is_instance(data, "torch.utils.data", "Subset"):
        if (inner := map_style(data.dataset)) is not data.dataset:
            changes["dataset"] = inner
    elif _is_instance(data, "torch.utils.data", "ConcatDataset"):
        parts = list(map(map_style, data.datasets))
        if any(new is not old for new, old in zip(parts, data.datasets)):
            changes["datasets"] = parts
    return _with(data, changes)


def iterable(data: Any) -> Any:
    """Adapt a datasets.IterableDataset so that images stay linked to their files. Other iterables pass through."""
    return _of_stream(data) if is_stream_of_datasets(data) else data


def is_stream_of_datasets(data: object) -> bool:
    return type(data) is getattr(sys.modules.get("datasets"), "IterableDataset", None)


def _of_stream(part: Any) -> Any:
    """Replace the features in part of a stream. Each step, such as a filter, decodes images with its own features."""
    if _is_instance(part, "datasets", "Features"):
        return arrow_rows.remembering(part) if arrow_rows.has_images(part) else part
    if type(part) is list:
        items = list(map(_of_stream, part))
        return part if all(new is old for new, old in zip(items, part)) else items
    if type(part).__module__ not in ("datasets.iterable_dataset", "datasets.info") or not hasattr(part, "__dict__"):
        return part
    members = {name: _of_stream(member) for name, member in vars(part).items()}
    return _with(part, {name: member for name, member in members.items() if member is not vars(part)[name]})


def _with(value: Any, changes: dict[str, Any]) -> Any:
    """Return a shallow copy of an object with some attributes replaced, or the object itself if changes is empty."""
    if not changes:
        return value
    other = object.__new__(type(value))  # with copy.copy, a stream would share its attributes
    vars(other).update(vars(value), **changes)
    return other


def _is_instance(value: object, module: str, name: str) -> bool:
    return isinstance(value, getattr(sys.modules.get(module), name, ()))


def _loaded(loader: Callable[[Any], Any], path: Any) -> object:
    """Call a DatasetFolder's loader and link the image to its file, unless it comes straight from Image.open."""
    image = loader(path)
    if not originals.is_image(image) or image.format is not None or not os.path.isfile(path):
        return image
    original = originals.Original(Path(path).read_bytes, os.fspath(path), image.mode == "RGB", originals.Turning.NEVER)
    return originals.linked(image, original)
