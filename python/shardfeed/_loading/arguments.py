"""Validate the arguments of the Loader constructor."""

import functools
import importlib
import multiprocessing
import re
from collections.abc import Callable, Mapping
from typing import Any, cast

from .._data.holdout import replaces_rows
from .._data.source import Source
from .._options.reading import OPTIONS, check_names
from .._options.workers import is_auto as is_auto  # Loader calls all of its checks through this module
from .sampler import OwnSampler

# DataLoader arguments that Loader does not support, and what to use instead.
_INSTEAD = {
    "generator": "Pass seed=generator.initial_seed() (the same on all ranks), or pass the generator to a sampler.",
    "pin_memory_device": "Use pin_memory=True or the device argument instead.",
}


def record_keywords[Function: Callable[..., None]](init: Function) -> Function:
    """Decorate a constructor so that it receives the names of the caller's keyword arguments, as _keywords.

    This lets the constructor distinguish a default from the same value passed explicitly.
    """

    @functools.wraps(init)
    def wrapper(*arguments: object, **keywords: object) -> None:
        init(*arguments, **keywords, _keywords=list(keywords))

    return cast(Function, wrapper)


def reading_options(arguments: Mapping[str, object], options: dict[str, Any]) -> dict[str, Any]:
    """Return the file reading options that the user passed explicitly.

    arguments contains the constructor's named parameters, and options contains its **options.
    """
    keywords = options.pop("_keywords")  # added by record_keywords
    options.pop("in_order", None)  # this DataLoader argument is ignored, since batches are always in order
    for name, advice in _INSTEAD.items():
        if options.pop(name, None):  # DataLoader's defaults, None and "", are accepted
            raise TypeError(f"Loader does not support the {name} argument. {advice}")
    check_names(options, arguments.keys() - {"self", "options"})  # rejects unknown options, and suggests similar names
    given = {name: value for name, value in arguments.items() if name in OPTIONS and name in keywords}
    given = {name: value for name, value in given.items() if value is not None}  # None means "not set"
    return {**given, **options}


def wrap_sampler(sampler: object, batch_sampler: object, batch_size: int | None, drop_last: bool) -> OwnSampler | None:
    """Wrap the user's sampler or batch_sampler argument. Return None if neither was passed."""
    if batch_sampler is None:
        return None if sampler is None else OwnSampler(sampler, batch_size or 1, drop_last)
    has_batching_options = batch_size != 1 or drop_last  # 1 is the default batch_size
    if sampler is not None or has_batching_options:
        raise ValueError("batch_sampler cannot be combined with sampler, batch_size or drop_last.")
    return OwnSampler(batch_sampler, size=None, drop_last=False)


def check_overlap(has_sampler: bool, persistent: bool | None) -> None:
    """Raise ValueError for options that cannot be combined with overlap_epochs."""
    if has_sampler:
        raise ValueError(
            "overlap_epochs cannot be combined with a custom sampler, because the next epoch's order must be known "
            "in advance. Remove one of the two arguments."
        )
    if persistent is not None and not persistent:
        raise ValueError("overlap_epochs requires persistent workers. Remove persistent_workers=False.")


def advise_collate_rows(error: Exception) -> None:
    """Append advice to an error if it looks as if collate_fn expected a list of rows but got a dict of columns."""
    # Iterating over a dict yields its keys, so such a function gets strings where it expects rows.
    patterns = {
        KeyError: "0$",  # batch[0]
        TypeError: "string indices",  # row["label"]
        AttributeError: "'str' object",  # row.items()
        # `image, label = row`, or the Go reader's error for a column of lists that it cannot stack
        ValueError: ".* (values to unpack|has a variable-length list type)",
    }
    if any(type(error) is kind and re.match(pattern, str(error)) for kind, pattern in patterns.items()):
        error.args = (
            f"{str(error).removesuffix('.')}. For this dataset, collate_fn receives a dict of columns. "
            "If your function expects a list of rows, pass it as collate_rows instead.",
        )


def import_library(as_: str) -> None:
    """Import the array library named by as_, so that the constructor fails early if it is not installed."""
    try:
        importlib.import_module(as_)
    except ImportError as error:
        raise ImportError(f'Loader requires {as_} to create batches. Install {as_}, or pass as_="numpy".') from error


def start_method(context: object) -> str | None:
    """Return the start method named by the multiprocessing_context argument (a context or a string), or None."""
    method = context.get_start_method() if hasattr(context, "get_start_method") else context
    registered = multiprocessing.context._concrete_contexts  # type: ignore[attr-defined]  # joblib adds "loky"
    if method not in (None, *registered):
        raise ValueError(f'multiprocessing_context must be "fork", "spawn" or "forkserver", but got {context!r}.')
    return None if method is None else str(method)


def check_drop_bad(source: Source, native: bool) -> None:
    """Raise ValueError if drop_bad=True doesn't work with the data or the other options.

    skip_bad is the number of unreadable rows to tolerate. They are replaced by other rows, or with drop_bad, omitted.
    """
    if replaces_rows(source.data):
        raise ValueError(
            "drop_bad=True cannot drop bad rows, because the wrapped shardfeed.Dataset has skip_bad set and replaces "
            "them itself. Set skip_bad on the Loader instead of the Dataset."
        )
    if not source.skip_bad:
        raise ValueError(
            "drop_bad=True requires skip_bad > 0. Set skip_bad to the maximum number of rows that may be dropped."
        )
    if native:
        raise ValueError("drop_bad=True is not supported with native=True. Remove native=True.")
    if source.files and (source.files.streams() or source.files.groups == "pack"):
        raise ValueError(
            "drop_bad=True is not supported with a Stream or pack(). Remove drop_bad, or read the files as a "
            "plain shardfeed.Dataset."
        )
