"""Chain the transforms of a write, and encode their results. A transform may return no row, one row or several."""

from __future__ import annotations

from collections.abc import Generator, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from .._base.warning import warn
from .._data.stream import Stream
from .._data.streamed import Streamed
from .._transforms.copies import Copy, MarkedColumns
from .._transforms.passing import call_by_column
from .._workers.results import BOOLEANS_WARNING, WriteTransform, WriteTransforms, is_boolean
from .block import Block
from .encoder import Put
from .values import RowError


def joined(data: object, transform: object, batched: bool, names: Sequence[str] | None) -> object:
    """Return one transform that runs a Stream's transform, if the data has one, and then write's.

    If neither is a function, return transform unchanged. It is then None, or a dict of functions by column.
    """
    if not isinstance(batched, bool):
        raise TypeError(f"batched must be True or False, but got {batched!r}.")
    if batched and not callable(transform):
        raise ValueError(
            "batched=True requires a transform function that accepts a list of rows. Pass one, or omit batched."
        )
    transforms = []
    if isinstance(data, Stream) and isinstance(data._files, Streamed) and data._files.function is not None:
        for name in data._files.options.keys() & {"pad", "pad_multiple", "max_length"}:
            raise ValueError(
                f"write() cannot apply {name} to a Stream that has a transform, because {name} applies to batches and "
                f"write() stores individual rows. Pass {name} to the Loader that reads the written dataset, not to "
                "the Stream."
            )
        transforms.append(WriteTransform(data._files.function, data._files.batched))
    if callable(transform):
        transforms.append(WriteTransform(transform, batched, len(names or ()) <= 1))
    elif transforms and isinstance(transform, Mapping):
        transforms.append(WriteTransform(partial(call_by_column, transform), False))
    elif transform is not None:
        return transform  # the Loader checks it
    return WriteTransforms(transforms) if transforms else None


def users_code(transform: object) -> object:
    """Return the user's own functions from a result of joined, so that they can be hashed without our wrapper."""
    if not isinstance(transform, WriteTransforms):
        return transform
    return transform.functions[0] if len(transform.functions) == 1 else transform.functions


class _Encoded(NamedTuple):
    """The results of WriteTransforms for some rows of the source."""

    block: Block | RowError | None  # None if the results are only None and empty lists, whose meaning isn't known yet
    lists_are_values: bool | None  # whether an empty list is a value; None if these results don't show it
    results: list[Any]  # the results to encode later, if block is None
    are_booleans: bool = False  # whether the transform has returned True or False instead of a row


class ResultEncoder:
    """The collate function for the results of WriteTransforms. It flattens them into rows for an Encoder.

    An empty list is ambiguous. If the transform otherwise returns tokens, such as [5, 7], then [] is a row without
    tokens. If it otherwise returns rows, such as [{"x": 1}], then [] means no rows. A worker whose block has only empty
    lists can't tell, so it leaves that block to the method finished, which sees the other blocks.
    """

    _lists_are_values: bool | None = None  # as the blocks have shown so far
    _has_warned = False

    def __init__(self, encoder: Any, batched: bool, is_named: bool) -> None:
        self._encoder = encoder
        self.batched = (
            batched  # then a RowError has the first row of a call, and its problem names the item of the result
        )
        self.is_named = is_named  # whether the user has set names

    def __getattr__(self, name: str) -> Any:
        """Forward the attributes that the Loader reads from a collate function to the Encoder."""
        if name not in ("_keeps", "_known", "tracking"):
            raise AttributeError(name)
        return getattr(self._encoder, name)

    def __call__(self, results: list[Any], put: Put | None = None) -> Any:
        example = next((result for result in results if result is not None and not _is_empty(result)), None)
        if example is None and any(map(_is_empty, results)):
            return _Encoded(None, None, results)
        are_values = None if example is None else _is_one_list(example)
        return _Encoded(self._block(results, bool(are_values), put), are_values, [], is_boolean(example))

    def finished(
        self, steps: Iterable[tuple[Sequence[int], _Encoded]]
    ) -> Generator[tuple[Sequence[int], Any], None, None]:
        """Yield a Block or RowError for each step, in order. This runs in the process that calls write.

        Steps with only empty lists wait here until another step shows what an empty list means.
        """
        waiting: list[tuple[Sequence[int], _Encoded]] = []
        for numbers, encoded in steps:
            if encoded.are_booleans and not self.is_named and not self._has_warned:
                self._has_warned = True
                warn(BOOLEANS_WARNING)
            waiting.append((numbers, encoded))
            if encoded.lists_are_values is not None:
                self._lists_are_values = encoded.lists_are_values
            _, oldest = waiting[0]
            if self._lists_are_values is not None or oldest.block is not None:
                yield from self._encode_waiting(waiting)
                waiting = []
        yield from self._encode_waiting(waiting)

    def _encode_waiting(
        self, steps: list[tuple[Sequence[int], _Encoded]]
    ) -> Generator[tuple[Sequence[int], Any], None, None]:
        """Yield the blocks of the given steps, encoding any that are missing.

        If names is set, [] is treated as a value unless there is evidence to the contrary.
        """
        are_values = self.is_named if self._lists_are_values is None else self._lists_are_values
        for numbers, encoded in steps:
            yield numbers, self._block(encoded.results, are_values) if encoded.block is None else encoded.block

    def _block(self, results: list[Any], lists_are_values: bool, put: Put | None = None) -> Any:
        """Flatten the results into rows, and return their Block, or a RowError with the index of the bad result."""
        kinds = set(map(type, results)) - {type(None)}
        if kinds == {MarkedColumns} and (whole := self._encoder.of_calls(results, put)) is not None:
            return whole
        if kinds.isdisjoint({list, MarkedColumns}):
            return self._encoder(results, put)
        results = [result.as_rows() if type(result) is MarkedColumns else result for result in results]
        rows: list[Any] = []  # with None for a row of the source that has given none
        inputs: list[int] = []  # for each row, the index of the result that it comes from
        continued: list[int] = []  # see Encoder.__call__
        count = 0
        for k, result in enumerate(results):
            result_rows = result if type(result) is list else [result]
            if not result_rows:
                result_rows = [([],) if lists_are_values else None]
            rows += result_rows
            inputs += [k] * len(result_rows)
            if result_rows[0] is not None:
                continued += range(count, count + len(result_rows) - 1)
                count += len(result_rows)
        block = self._encoder(rows, put, continued)
        if not isinstance(block, RowError):
            return block
        k = inputs[block.row]
        item = f"item {block.row - inputs.index(k)} of the transform's result: " if self.batched else ""
        return RowError(k, item + block.problem)


def _is_empty(result: object) -> bool:
    return type(result) is list and not result


def _is_one_list(result: object) -> bool:
    """Report whether a result is a row whose only column has a list or an array."""
    if type(result) is tuple and len(result) == 1:
        value = result[0].value if type(result[0]) is Copy else result[0]
        return isinstance(value, list) or hasattr(value, "shape")
    return hasattr(result, "shape")
