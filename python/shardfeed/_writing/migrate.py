"""Recompute a job that has an earlier format version. The Go side, writing/migrate.go, explains the steps."""

from typing import Any

from .._base.warning import warn
from . import image_sources, views
from .source import WriteSource
from .sources import IterableSource, MapStyleSource


def source_as_in_version(data: Any, version: int) -> WriteSource | None:
    """Return the source from which a job of the given version took its plan, or None if that is today's source.

    Versions 1 to 3 did not unwrap views (views.py), and version 1 did not link a stream's images to their files.
    """
    if image_sources.is_hf_iterable_dataset(data):
        return IterableSource(data if version == 1 else image_sources.adapt_iterable(data), data, None)
    if views.is_subset(data):
        return MapStyleSource(data, data, len(data))
    return None


def warn_of_recomputing(path: str) -> None:
    warn(
        f"The unfinished write to {path} was started by shardfeed v0.5.0 or earlier, whose rows cannot be continued. "
        "The source and the options are unchanged, so write() recomputes those rows."
    )
