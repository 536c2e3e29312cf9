"""Turn the result of a transform into rows. The rules are the same in a Stream and in write."""

from __future__ import annotations

import copy
import operator
import re
from collections.abc import Callable, Iterator, Mapping, MutableMapping, Sequence
from contextlib import suppress
from typing import NamedTuple

import numpy

from .._base.hints import Sample, Transform
from .._data.blame import as_exception, is_bad_row
from .._feed.originals import is_image
from .copying import copy_row

CALL_ROWS = 64  # that a batched transform of write gets at once
BOOLEANS_WARNING = (
    "The transform returned True or False, so write() will store that boolean instead of the row. To filter rows, "
    "return the row to keep it, or None to drop it. If you do want to store booleans, specify a column name, as in "
    'names=["keep"].'
)
_GETS_ROWS = (
    "With batched=True, the transform receives a list of rows rather than a dict of columns. "
    'To get a column, use [row["text"] for row in rows].'
)
_GETS_ROW = "The transform receives the whole row as a dict."
_LIST_AS_DICT = re.compile(
    "list indices must be integers or slices, not str|'list' object has no attribute '(keys|items|values|get)'|mapping, not list"
)
_DICT_AS_IMAGE = re.compile("<class 'dict'>|'dict' object has no attribute")
_INPUT_KEY = "__input__"
_UNKNOWN_INPUT = -1  # as in Go's Rows.SetInputs
_get_input = operator.itemgetter(_INPUT_KEY)


def drained(result: Sample) -> Sample:
    """Return the rows of a generator as a list, and any other result as it is. A generator may yield one dict many times."""
    return [copy_row(row) for row in result] if isinstance(result, Iterator) else result


def call_with_rows(function: Transform, rows: list[Sample]) -> Sample:
    """Return the drained result of a batched transform. Add advice to the errors that a function for datasets.map raises."""
    try:
        return drained(function(rows))
    except (TypeError, AttributeError) as error:
        if _LIST_AS_DICT.search(str(error)):
            error.args = (f"{error}. {_GETS_ROWS}",)
        raise


def advise_column(error: BaseException, row: Sample) -> None:
    """Add advice to the error of a transform that has refused a row with an image for being a dict, as torchvision's Compose does."""
    if type(error) not in (TypeError, AttributeError) or type(row) is not dict:
        return
    name = next((name for name, value in row.items() if is_image(value)), None)
    if name is not None and _DICT_AS_IMAGE.search(str(error)) and _GETS_ROW not in str(error):
        error.args = (
            f'{error}. {_GETS_ROW} To transform only the image, pass transform={{"{name}": function}}. '
            f'For a Stream, pass transform=lambda row: {{**row, "{name}": function(row["{name}"])}}.',
        )


def rows_of(result: Sample) -> list[Sample]:
    """Return the rows that a transform has made of one row. The result must be drained."""
    if not isinstance(result, list):
        return [] if result is None else [result]
    if any(isinstance(row, (int, numpy.integer)) for row in result):
        raise TypeError(
            "The transform returned a list of integers, but a list is interpreted as multiple rows. "
            'Return a dict such as {"input_ids": ids} instead.'
        )
    return [row for row in result if row is not None]


def rows_of_batch(result: Sample) -> list[Sample]:
    """Return the rows that a batched transform has made. The result must be drained."""
    if isinstance(result, Mapping):
        raise TypeError(
            f"A batched transform must return a list of rows, but got {type(result).__name__} with keys "
            f'{list(result)}. Return one dict per row, as in [{{"input_ids": ids}} for ids in result["input_ids"]].'
        )
    if not isinstance(result, (list, tuple)):
        raise TypeError(
            f"A batched transform must return a list of rows, but got {type(result).__name__}."
        )
    return [row for row in result if row is not None]


def is_boolean(result: Sample) -> bool:
    """Report whether a result, or the first of its rows, is what a predicate returns."""
    row = result[0] if type(result) is list and result else result
    return type(row) is bool or (
        str(getattr(row, "dtype", "")) in ("bool", "torch.bool") and getattr(row, "ndim", None) == 0
    )


def without_input(row: Sample) -> Sample:
    """Return a row without the key __input__. The row itself isn't changed, since the transform may have kept it."""
    if not isinstance(row, Mapping) or _INPUT_KEY not in row:
        return row
    other = copy.copy(row) if isinstance(row, MutableMapping) else dict(row)
    del other[_INPUT_KEY]
    return other


def inputs_of(rows: list[Sample], given: list[int], *, strict: bool) -> list[int]:
    """Return for each row of a batched transform's result which row of the job it was made from, or -1.

    given has the job's numbers of the rows that the call has got. A row names one of those by its key __input__.
    If it names none, that is an error if strict is set, and otherwise all inputs are unknown.
    """
    unknown = given[0] if len(given) == 1 else _UNKNOWN_INPUT
    if set(map(type, rows)) == {dict}:  # the usual results, without a call for each row
        if not any(_INPUT_KEY in row for row in rows):
            return [unknown] * len(rows)
        with suppress(KeyError, IndexError):
            indices = list(map(_get_input, rows))
            if set(map(type, indices)) == {int} and min(indices) >= 0:
                return [given[index] for index in indices]
    try:
        return [
            given[_index(row[_INPUT_KEY], len(given))] if isinstance(row, Mapping) and _INPUT_KEY in row else unknown
            for row in rows
        ]
    except (TypeError, ValueError):
        if strict:
            raise
        return [unknown] * len(rows)


def _index(value: Sample, count: int) -> int:
    """Validate the __input__ value of an output row, for a call with count input rows."""
    advice = f"It must be the index of the source row in the list passed to the transform (0 to {count - 1})."
    if isinstance(value, bool) or not hasattr(value, "__index__"):
        raise TypeError(f"Expected {_INPUT_KEY!r} to be an integer, but got {value!r:.60}. {advice}")
    index = operator.index(value)
    if not 0 <= index < count:
        raise ValueError(f"The {_INPUT_KEY!r} value {index} is out of range. {advice}")
    return index


class WriteTransform(NamedTuple):
    """One of the transforms of a write."""

    function: Transform
    batched: bool
    has_one_column: bool = False  # whether a list of numbers is the value of a row's only column, and no list of rows

    def of_row(self, row: Sample) -> Sample:
        """Return a row, None or a list of rows. The list is empty only if the function's was."""
        try:
            result = self.function(row)
        except Exception as error:
            advise_column(error, row)
            raise
        if type(result) is dict or not isinstance(result, (list, Iterator)):
            return result
        if self.has_one_column and isinstance(result, list):
            if not result:
                return []
            if _is_numeric(next((item for item in result if item is not None), None)):
                return (result,)
        return rows_of(drained(result)) or None

    def of_rows(self, rows: list[Sample]) -> list[Sample]:
        """Return copies of the rows that some rows give."""
        if not self.batched:
            return [copy_row(made) for row in rows for made in rows_of(self.of_row(row))]
        return list(map(copy_row, self.of_batch(rows)))

    def of_batch(self, rows: list[Sample]) -> list[Sample]:
        """Return the rows that a batched function gives for some rows."""
        if not rows:
            return []
        made = rows_of_batch(call_with_rows(self.function, rows))
        if set(map(type, made)) == {dict} and not any(_INPUT_KEY in row for row in made):
            return made
        return list(map(without_input, made))


def _is_numeric(item: object) -> bool:
    """Report whether an item of a list may be part of a tensor. Only types decide, so that all results of a transform mean the same."""
    if isinstance(item, tuple):
        return (
            all(map(_is_numeric, item))
            and len({isinstance(part, (list, tuple)) or bool(getattr(part, "ndim", 0)) for part in item}) <= 1
        )
    return not (item is None or isinstance(item, (Mapping, str, bytes)))


class WriteTransforms:
    """The transforms of a write as one: that of its Stream, and then its own. If one is batched, this is too."""

    def __init__(self, transforms: Sequence[WriteTransform]) -> None:
        self._transforms = transforms
        self.functions = [transform.function for transform in transforms]
        self.batched = any(transform.batched for transform in transforms)
        self._only = transforms[0] if len(transforms) == 1 else None

    def __call__(self, given: Sample) -> Sample:
        """Return a list of rows for a list if this is batched, and otherwise what WriteTransform.of_row does."""
        if self._only is not None and not self.batched:
            return self._only.of_row(given)
        if self._only is not None:  # the caller copies the results
            return self._only.of_batch(given)
        rows = given if self.batched else [given]
        for transform in self._transforms:
            rows = transform.of_rows(rows)
        return rows if rows or self.batched else None


def call_together(
    part: range,
    rows: list[Sample],
    read: Callable[[], list[Sample]],
    call: Callable[[int, list[Sample]], list[Sample]],
    skip: Callable[[int, BaseException], object],
) -> list[Sample]:
    """Call batched WriteTransforms for a part of the rows of a step, and return a result for each of these rows.

    If the call fails, call them for each row to find the bad ones. All rows that are made count as the first row's result, so
    that a resume begins with a whole call. rows has None for a bad one, and read returns them anew. call and skip get the index
    of a row, and skip raises unless skip_bad covers the error.
    """
    good = {k: rows[k] for k in part if rows[k] is not None}
    try:
        made = call(min(good), list(good.values())) if good else []
    except BaseException as error:
        if not is_bad_row(as_exception(error)):
            raise
        made, has_bad_row = [], False
        rows = read()  # the transform may have changed them
        for k in part:
            try:
                made += [] if rows[k] is None else call(k, [rows[k]])
            except BaseException as own:
                skip(k, own)
                has_bad_row = True
        if not has_bad_row:
            raise
    return [made or None] + [None] * (len(part) - 1)
