"""Check the arguments that Loader shares with torch's DataLoader."""

from __future__ import annotations

import functools
import importlib
import multiprocessing
import re
from collections.abc import Callable, Mapping
from typing import Any, TypeVar, cast

from .._data.holdout import replaces_rows
from .._data.source import Source
from .._options.reading import OPTIONS, check_names
from .._options.workers import is_auto as is_auto  # Loader calls all of its checks through this module
from .sampler import OwnSampler

_INSTEAD = {
    "generator": "write seed=generator.initial_seed(), the same on all ranks, or give the generator to a sampler",
    "pin_memory_device": "write pin_memory=True, or device=",
}
_Function = TypeVar("_Function", bound=Callable[..., None])


def noting_keywords(init: _Function) -> _Function:
    """Make a constructor get the names of its keyword arguments, as _keywords. It can then tell a default from the same value given."""

    @functools.wraps(init)
    def noting(*arguments: object, **keywords: object) -> None:
        init(*arguments, **keywords, _keywords=list(keywords))

    return cast(_Function, noting)


def reading(arguments: Mapping[str, object], more: dict[str, Any]) -> dict[str, Any]:
    """Return the reading options that the user has given. arguments has the constructor's parameters, and more its other keywords."""
    keywords = more.pop("_keywords")
    more.pop("in_order", None)  # batches are always in order
    for name, advice in _INSTEAD.items():
        if more.pop(name, None):
            raise TypeError(f"Loader has no {name}: {advice}")
    check_names(more, arguments.keys() - {"self", "options"})
    given = {name: value for name, value in arguments.items() if name in OPTIONS and name in keywords}
    return {
        **{name: value for name, value in given.items() if value is not None},
        **more,
    }  # programs pass on None for "not set"


def own_sampler(sampler: object, batch_sampler: object, batch_size: int | None, drop_last: bool) -> OwnSampler | None:
    """Return the user's sampler, if there is one."""
    if batch_sampler is None:
        return None if sampler is None else OwnSampler(sampler, batch_size or 1, drop_last)
    if sampler is not None or batch_size != 1 or drop_last:
        raise ValueError("batch_sampler makes the batches alone: leave out sampler, batch_size and drop_last")
    return OwnSampler(batch_sampler, None, False)


def check_overlap(has_sampler: bool, persistent: bool) -> None:
    """Refuse the options that overlap_epochs can't work with."""
    if has_sampler:
        raise ValueError(
            "overlap_epochs needs the next epoch's order, which your sampler may change until then: leave out one of the two"
        )
    if not persistent:
        raise ValueError("overlap_epochs needs workers that outlast an epoch: leave out persistent_workers=False")


def advise_collate_rows(error: Exception) -> None:
    """Add advice to an error that suggests that collate_fn expects a list of rows, although it gets a dict of columns."""
    signs = {
        KeyError: "0$",
        TypeError: "string indices",
        AttributeError: "'str' object",
        ValueError: ".* (values to unpack|may differ in length)",
    }
    if any(type(error) is kind and re.match(sign, str(error)) for kind, sign in signs.items()):
        error.args = (
            f"{error}: for this data, collate_fn gets a dict of columns. If it takes a list of rows, pass it as collate_rows",
        )


def import_library(as_: str) -> None:
    """Import the library whose arrays the batches have, so that the constructor fails if it is missing."""
    try:
        importlib.import_module(as_)
    except ImportError as error:
        raise ImportError(f'Loader needs {as_} for its arrays: install {as_}, or use as_="numpy"') from error


def context(given: object) -> str | None:
    """Return the start method of multiprocessing_context."""
    method = given.get_start_method() if hasattr(given, "get_start_method") else given
    if method not in (None, *multiprocessing.get_all_start_methods()):
        raise ValueError(f'multiprocessing_context is {given!r}: use "fork", "spawn" or "forkserver"')
    return None if method is None else str(method)


def check_drop_bad(source: Source, native: bool) -> None:
    """Raise ValueError if drop_bad=True doesn't work with the data or the other options."""
    if replaces_rows(source.data):
        raise ValueError(
            "drop_bad=True can't drop the rows of a wrapped shardfeed.Dataset that has skip_bad, because that Dataset "
            "replaces them itself. Remove skip_bad from the Dataset, and pass it to the Loader."
        )
    if not source.skip_bad:
        raise ValueError(
            "drop_bad=True needs a limit, but skip_bad is 0. Set skip_bad to the maximum number of rows that may be dropped."
        )
    if native:
        raise ValueError("drop_bad=True is not supported with native=True. Remove native=True.")
    if source.files and (source.files.streams() or source.files.groups):
        raise ValueError(
            "drop_bad=True is not supported with a Stream, pack() or bucket(). Remove drop_bad, or read the files as a "
            "plain shardfeed.Dataset."
        )
