"""Convert the return value of a transform into a list of rows, for both Stream and write().

A transform takes one row. It returns a row, None to drop the row, or a list or generator of rows. A batched transform
takes a list of rows and returns a list of rows. Each returned row may have the key "__input__", with the index of the
input row that it came from.
"""

import copy
import operator
import re
from collections.abc import Callable, Iterator, Mapping, MutableMapping, Sequence
from contextlib import suppress
from typing import NamedTuple

import numpy

from ..._base.hints import Sample, Transform
from ..._data.blame import as_exception, is_bad_row, message_of
from ..._feed.originals import is_image
from .copying import copy_row

CALL_ROWS = 64  # the number of rows that write() passes to a batched transform per call
_BATCHED_HINT = (
    "With batched=True, the transform receives a list of rows rather than a dict of columns. "
    'To get a column, use [row["text"] for row in rows].'
)
_WHOLE_ROW_HINT = "The transform receives the whole row as a dict."
# These patterns match the errors of transforms that expect the wrong type of argument.
_LIST_AS_DICT = re.compile(
    "list indices must be integers or slices, not str"
    "|'list' object has no attribute '(keys|items|values|get)'"
    "|mapping, not list"
)
_DICT_AS_IMAGE = re.compile("<class 'dict'>|'dict' object has no attribute")
_INPUT_KEY = "__input__"
_UNKNOWN_INPUT = -1  # as in Go's Rows.SetInputs
_get_input = operator.itemgetter(_INPUT_KEY)


def materialize(result: Sample) -> Sample:
    """Convert a generator to a list, and return other results unchanged.

    Each row is copied, because the generator may modify and yield the same dict again.
    """
    return [copy_row(row) for row in result] if isinstance(result, Iterator) else result


def call_with_rows(function: Transform, rows: list[Sample]) -> Sample:
    """Call a batched transform on `rows`, and return its result, converting a generator to a list.

    If the transform fails because it expects a dict of columns, as in Hugging Face's datasets.map, add a hint to the
    error.
    """
    try:
        return materialize(function(rows))
    except (TypeError, AttributeError) as error:
        if _LIST_AS_DICT.search(message_of(error)):
            error.args = (f"{error}. {_BATCHED_HINT}",)
        raise


def add_column_hint(error: BaseException, row: Sample) -> None:
    """Add a hint to `error` if it suggests that an image transform received a whole row instead of the image column."""
    if type(error) not in (TypeError, AttributeError) or type(row) is not dict:
        return
    name = next((name for name, value in row.items() if is_image(value)), None)
    if name is None:
        return
    if _DICT_AS_IMAGE.search(str(error)) and _WHOLE_ROW_HINT not in str(error):  # add the hint only once
        error.args = (
            f'{error}. {_WHOLE_ROW_HINT} To transform only the image, pass transform={{"{name}": function}}. '
            f'For a Stream, pass transform=lambda row: {{**row, "{name}": function(row["{name}"])}}.',
        )


def result_to_rows(result: Sample) -> list[Sample]:
    """Normalize a per-row transform's return value (one row, a list of rows, or None) to a list of rows."""
    if not isinstance(result, list):
        return [] if result is None else [result]
    if any(isinstance(row, (int, numpy.integer)) for row in result):
        raise TypeError(
            "The transform returned a list of integers, but a list is interpreted as multiple rows. "
            'Return a dict such as {"input_ids": ids} instead.'
        )
    return [row for row in result if row is not None]


def batch_to_rows(result: Sample) -> list[Sample]:
    """Check that a batched transform returned a list or tuple, and return its rows, omitting None entries."""
    if isinstance(result, Mapping):
        raise TypeError(
            f"A batched transform must return a list of rows, but got {type(result).__name__} with keys "
            f'{list(result)}. Return one dict per row, as in [{{"input_ids": ids}} for ids in result["input_ids"]].'
        )
    if not isinstance(result, (list, tuple)):
        raise TypeError(f"A batched transform must return a list of rows, but got {type(result).__name__}.")
    return [row for row in result if row is not None]


def is_boolean(result: Sample) -> bool:
    """Report whether a transform's result, or its first item if it is a list, is a Python, NumPy or torch boolean."""
    row = result[0] if type(result) is list and result else result
    if type(row) is bool:
        return True
    return str(getattr(row, "dtype", "")) in ("bool", "torch.bool") and getattr(row, "ndim", None) == 0


def strip_input_key(row: Sample) -> Sample:
    """Return `row` without its "__input__" key. The original is not modified, because the transform may reuse it."""
    if not isinstance(row, Mapping) or _INPUT_KEY not in row:
        return row
    other = copy.copy(row) if isinstance(row, MutableMapping) else dict(row)
    del other[_INPUT_KEY]
    return other


def map_to_inputs(rows: list[Sample], input_numbers: list[int], *, strict: bool) -> list[int]:
    """Map each output row of a batched transform to the number of its input row, or to -1 if that is unknown.

    input_numbers lists the number of each input row. If it is [4, 6, 7], an output row whose __input__ is 1 maps to 6.
    A row without __input__ has an unknown input, unless there is only one input row.

    An invalid __input__ raises an error if strict is set. Otherwise, all rows are treated as if they had no __input__.
    """
    default = input_numbers[0] if len(input_numbers) == 1 else _UNKNOWN_INPUT
    if set(map(type, rows)) == {dict}:  # fast path for plain dicts
        if not any(_INPUT_KEY in row for row in rows):
            return [default] * len(rows)
        with suppress(KeyError, IndexError):  # the general path below handles missing and invalid indices
            indices = list(map(_get_input, rows))
            if set(map(type, indices)) == {int} and min(indices) >= 0:
                return [input_numbers[index] for index in indices]
    try:
        return [
            input_numbers[_validate_input_index(row[_INPUT_KEY], len(input_numbers))]
            if isinstance(row, Mapping) and _INPUT_KEY in row
            else default
            for row in rows
        ]
    except TypeError, ValueError:
        if strict:
            raise
        return [default] * len(rows)


def _validate_input_index(value: Sample, count: int) -> int:
    """Return a row's "__input__" value as an int. Raise TypeError or ValueError unless it is in range(count)."""
    advice = f"It must be the index of the source row in the list passed to the transform (0 to {count - 1})."
    if isinstance(value, bool) or not hasattr(value, "__index__"):
        raise TypeError(
            f"Expected {_INPUT_KEY!r} in the transform's output to be an integer, but got {value!r:.60}. {advice}"
        )
    index = operator.index(value)
    if not 0 <= index < count:
        raise ValueError(f"The {_INPUT_KEY!r} value {index} returned by the transform is out of range. {advice}")
    return index


# The rest of this file is used only by write().


class WriteTransform(NamedTuple):
    """A transform that write() applies, with its options."""

    function: Transform
    batched: bool
    has_one_column: bool = False  # if set, a list of numbers is one row's value rather than a list of rows

    def apply_to_row(self, row: Sample) -> Sample:
        """Transform one row into a row, a list of rows, or None if there is no output.

        With has_one_column, the function may also return the column's value as a list, such as token IDs. An empty
        list could then be an empty value or no rows, so it stays [] for _writing/transforms.py to decide.
        """
        try:
            result = self.function(row)
        except Exception as error:
            add_column_hint(error, row)
            raise
        if type(result) is dict:  # a fast path for the usual case
            return result
        if not isinstance(result, (list, Iterator)):  # another kind of single row, or None
            return result
        if self.has_one_column and isinstance(result, list):
            if not result:
                return []
            first_item = next((item for item in result if item is not None), None)
            if _is_tensor_item(first_item):
                row_with_one_column = (result,)  # a bare list would be mistaken for several rows
                return row_with_one_column
        output_rows = result_to_rows(materialize(result))
        return output_rows or None

    def apply_and_copy(self, rows: list[Sample]) -> list[Sample]:
        """Apply the transform to `rows`, and return copies of the output rows."""
        if self.batched:
            return list(map(copy_row, self.call_batched(rows)))
        return [copy_row(output) for row in rows for output in result_to_rows(self.apply_to_row(row))]

    def call_batched(self, rows: list[Sample]) -> list[Sample]:
        """Call a batched transform, and return its output rows with the "__input__" (source row index) key removed."""
        if not rows:
            return []
        output = batch_to_rows(call_with_rows(self.function, rows))
        are_plain_dicts = set(map(type, output)) == {dict}
        if are_plain_dicts and not any(_INPUT_KEY in row for row in output):  # a fast path
            return output
        return list(map(strip_input_key, output))


def _is_tensor_item(item: object) -> bool:
    """Report whether a list item could be part of a tensor, rather than a row of its own.

    True for 7, [1, 2], (1, 2) or an array. False for None, "text", {"id": 7} or ([1, 2], 7). Only types and nesting
    matter, never the values, so that all rows are treated alike.
    """
    if isinstance(item, tuple):
        if not all(map(_is_tensor_item, item)):
            return False
        # A tuple that mixes sequences and scalars, such as (tokens, label), is a row.
        are_sequences = [isinstance(part, (list, tuple)) or bool(getattr(part, "ndim", 0)) for part in item]
        return all(are_sequences) or not any(are_sequences)
    if item is None:
        return False
    return not isinstance(item, (Mapping, str, bytes))


class WriteTransforms:
    """Chains the source Stream's transform and write()'s own transform. The chain is batched if either one is."""

    def __init__(self, transforms: Sequence[WriteTransform]) -> None:
        self._transforms = transforms
        self.functions = [transform.function for transform in transforms]
        self.batched = any(transform.batched for transform in transforms)
        self._only = transforms[0] if len(transforms) == 1 else None  # a single transform takes a faster path

    def __call__(self, row_or_rows: Sample) -> Sample:
        """Apply the transforms in order. The argument is a list of rows if the chain is batched, or else one row."""
        if self._only is not None:  # skip the copies that apply_and_copy makes: our caller copies the final rows anyway
            return self._only.call_batched(row_or_rows) if self.batched else self._only.apply_to_row(row_or_rows)
        rows = row_or_rows if self.batched else [row_or_rows]
        for transform in self._transforms:
            rows = transform.apply_and_copy(rows)
        if self.batched:
            return rows
        return rows or None


def call_with_row_retry(
    indices: range,
    rows: list[Sample],
    read: Callable[[], list[Sample]],
    call: Callable[[int, list[Sample]], list[Sample]],
    skip: Callable[[int, BaseException], object],
) -> list[Sample]:
    """Call a batched transform on a range of rows. If the call fails, retry row by row to find the bad rows.

    Return one entry per input row, with all output rows in the first entry. For example, three inputs with the outputs
    a and b give [[a, b], None, None]. Keeping the outputs together ensures that a resumed write never starts in the
    middle of a call.

    Args:
        indices: The indices in `rows` of the rows to transform.
        rows: The input rows, with None for those that couldn't be read.
        read: Reads the input rows again.
        call: Runs the transform, given the index of the first row and a list of rows.
        skip: Records a bad row, given its index and error. It raises if skip_bad doesn't cover the error.
    """
    readable = {index: rows[index] for index in indices if rows[index] is not None}
    try:
        output = call(min(readable), list(readable.values())) if readable else []
    except BaseException as error:
        if not is_bad_row(as_exception(error)):  # no row is to blame, so retrying would not help
            raise
        # Read the rows again, because the transform may have changed them.
        output, has_bad_row = _call_row_by_row(indices, read(), call, skip)
        if not has_bad_row:  # every row works on its own, so raise the error of the whole call
            raise
    first_entry = output or None
    return [first_entry] + [None] * (len(indices) - 1)


def _call_row_by_row(
    indices: range,
    rows: list[Sample],
    call: Callable[[int, list[Sample]], list[Sample]],
    skip: Callable[[int, BaseException], object],
) -> tuple[list[Sample], bool]:
    """Call a batched transform on each row separately. Return all output rows, and whether any call failed."""
    output = []
    has_bad_row = False
    for index in indices:
        try:
            if rows[index] is not None:
                output += call(index, [rows[index]])
        except BaseException as error:
            skip(index, error)
            has_bad_row = True
    return output, has_bad_row
