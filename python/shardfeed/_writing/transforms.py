"""Join the transforms of a write, and encode their results, which may be several rows for one."""

from __future__ import annotations

from collections.abc import Generator, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from .._data.stream import Stream
from .._data.streamed import Streamed
from .._options.warning import warn
from .._workers.copies import Copy, MarkedColumns
from .._workers.passing import call_by_column
from .._workers.results import BOOLEANS_WARNING, WriteTransform, WriteTransforms, is_boolean
from .block import Block
from .encoder import Put
from .values import RowError


def joined(data: object, transform: object, batched: bool, names: Sequence[str] | None) -> object:
    """Join the transform of a Stream and that of write. If neither is a function, return transform: None, or a dict by column."""
    if not isinstance(batched, bool):
        raise TypeError(f"batched is {batched!r}: use True or False")
    if batched and not callable(transform):
        raise ValueError("batched=True says that write's transform is a function that takes a list of rows: give one, or leave out batched")
    transforms = []
    if isinstance(data, Stream) and isinstance(data._files, Streamed) and data._files.function is not None:
        for name in data._files.options.keys() & {"pad", "pad_multiple", "max_length"}:
            raise ValueError(f"{name} applies to a Loader's batches after the Stream's transform, and write stores rows: give it to the Loader")
        transforms.append(WriteTransform(data._files.function, data._files.batched))
    if callable(transform):
        transforms.append(WriteTransform(transform, batched, len(names or ()) <= 1))
    elif transforms and isinstance(transform, Mapping):
        transforms.append(WriteTransform(partial(call_by_column, transform), False))
    elif transform is not None:
        return transform  # the Loader checks it
    return WriteTransforms(transforms) if transforms else None


def users_code(transform: object) -> object:
    """Return what the user has given for a result of joined."""
    if not isinstance(transform, WriteTransforms):
        return transform
    return transform.functions[0] if len(transform.functions) == 1 else transform.functions


class _Encoded(NamedTuple):
    """The results of WriteTransforms for some rows of the source."""

    block: Block | RowError | None  # None if they are only None and empty lists, which other results have to explain
    lists_are_values: bool | None  # None if they don't tell
    results: list[Any]  # if there is no block
    are_booleans: bool = False


class ResultEncoder:
    """The collator for the results of WriteTransforms. It gives their rows to an Encoder.

    A transform that returns the tokens of its only column, as a list, means a row without tokens by an empty list.
    One that returns a list of rows means no rows. So its other results decide.
    """

    _lists_are_values: bool | None = None  # as the blocks have shown so far
    _has_warned = False

    def __init__(self, encoder: Any, batched: bool, is_named: bool) -> None:
        self._encoder = encoder
        self.batched = batched  # then a RowError has the first row of a call, and its problem names the item of the result
        self.is_named = is_named  # whether names has the only column

    def __getattr__(self, name: str) -> Any:
        """Return what the Loader asks a collator for."""
        if name not in ("_keeps", "_known", "tracking"):
            raise AttributeError(name)
        return getattr(self._encoder, name)

    def __call__(self, results: list[Any], put: Put | None = None) -> Any:
        made = next((result for result in results if result is not None and not _is_empty(result)), None)
        if made is None and any(map(_is_empty, results)):
            return _Encoded(None, None, results)
        are_values = None if made is None else _is_one_list(made)
        return _Encoded(self._block(results, bool(are_values), put), are_values, [], is_boolean(made))

    def finished(self, steps: Iterable[tuple[Sequence[int], _Encoded]]) -> Generator[tuple[Sequence[int], Any], None, None]:
        """Yield a Block or RowError for each result of the collator, in this process."""
        waiting: list[tuple[Sequence[int], _Encoded]] = []
        for step in steps:
            if step[1].are_booleans and not self.is_named and not self._has_warned:
                self._has_warned = True
                warn(BOOLEANS_WARNING)
            waiting.append(step)
            if step[1].lists_are_values is not None:
                self._lists_are_values = step[1].lists_are_values
            if self._lists_are_values is not None or waiting[0][1].block is not None:
                yield from self._explained(waiting)
                waiting = []
        yield from self._explained(waiting)

    def _explained(self, steps: list[tuple[Sequence[int], _Encoded]]) -> Generator[tuple[Sequence[int], Any], None, None]:
        are_values = self.is_named if self._lists_are_values is None else self._lists_are_values
        for numbers, encoded in steps:
            yield numbers, self._block(encoded.results, are_values) if encoded.block is None else encoded.block

    def _block(self, results: list[Any], lists_are_values: bool, put: Put | None = None) -> Any:
        kinds = set(map(type, results)) - {type(None)}
        if kinds == {MarkedColumns} and (whole := self._encoder.of_calls(results, put)) is not None:
            return whole
        if kinds.isdisjoint({list, MarkedColumns}):
            return self._encoder(results, put)
        results = [result.as_rows() if type(result) is MarkedColumns else result for result in results]
        rows: list[Any] = []  # with None for a row of the source that has given none
        inputs: list[int] = []  # the index of the result that has each
        continued: list[int] = []  # see Go's writing.sourceRows
        count = 0
        for k, result in enumerate(results):
            made = result if type(result) is list else [result]
            if not made:
                made = [([],) if lists_are_values else None]
            rows += made
            inputs += [k] * len(made)
            if made[0] is not None:
                continued += range(count, count + len(made) - 1)
                count += len(made)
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
