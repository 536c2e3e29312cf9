"""Cut a range of rows out of data in memory, so that a task gets no others."""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy

from .opened import for_pickle


class Excerpt(NamedTuple):
    """The rows of a source from some row on, as data of the same kind."""

    data: Any
    first: int

    def __reduce__(self) -> tuple[Any, ...]:
        return Excerpt, (for_pickle(self.data), self.first)


def of(data: Any, span: range, has_columns: bool) -> Excerpt:
    """Return some rows of a list, a pyarrow.Table, an array, or a dict or tuple of columns."""
    if has_columns and isinstance(data, dict):
        return Excerpt({name: _cut(values, span) for name, values in data.items()}, span.start)
    if has_columns and isinstance(data, tuple):
        return Excerpt(tuple(_cut(values, span) for values in data), span.start)
    return Excerpt(_cut(data, span), span.start)


def _cut(values: Any, span: range) -> Any:
    if type(values).__module__.startswith("pyarrow"):  # the pickle of a slice has all rows
        return values.take(numpy.arange(span.start, span.stop))
    if isinstance(values, range) or hasattr(values, "dtype"):
        some = getattr(values, "iloc", values)[span.start : span.stop]
        return some.detach().clone() if hasattr(some, "detach") else some  # the pickle of a tensor's slice has all rows
    return [values[row] for row in span]
