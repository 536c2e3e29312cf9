"""Chain the transforms of a write, and encode their results. A transform may return no row, one row or several."""

from collections.abc import Generator, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from .._data.stream import Stream
from .._data.streamed import Streamed
from .._transforms.values.copies import Copy, MarkedColumns
from .._transforms.values.passing import call_by_column
from .._workers.outputs.results import WriteTransform, WriteTransforms, is_boolean
from .block import Block
from .encoder import BlockSender
from .values import RowError

_BOOLEANS_ERROR = (
    "The transform returned True or False, which write() would store instead of the row. To filter rows, return the "
    "row to keep it, or None to drop it. If you do want to store booleans, specify a column name, as in "
    'names=["keep"].'
)


def chain_transforms(data: object, transform: object, batched: bool, names: Sequence[str] | None) -> object:
    """Combine the transform of `data`, if it is a Stream, with the `transform` passed to write().

    The Stream's transform runs first. If neither is a function, `transform` is returned unchanged: it is then None
    or a dict of per-column functions.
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
        return transform  # validated later by the Loader
    return WriteTransforms(transforms) if transforms else None


def unwrap_transform(transform: object) -> object:
    """Extract the user's functions from a result of chain_transforms(), to hash them without the wrapper."""
    if not isinstance(transform, WriteTransforms):
        return transform
    return transform.functions[0] if len(transform.functions) == 1 else transform.functions


class _WorkerResult(NamedTuple):
    """A worker's output for one block of source rows.

    An empty list returned by the transform can mean either "no rows" or "one row whose value is []". If the other
    results don't resolve this ambiguity, encoding is deferred.
    """

    block: Block | RowError | None  # None if encoding is deferred
    lists_are_values: bool | None  # whether [] is a row value rather than "no rows"; None if unknown
    results: list[Any]  # the raw transform results, if encoding is deferred
    are_booleans: bool = False  # whether the transform returned True or False instead of a row


class ResultEncoder:
    """A collate function that flattens a transform's results into rows and passes them to an Encoder.

    An empty list is ambiguous. If the transform otherwise returns tokens, such as [5, 7], then [] is a row without
    tokens. If it otherwise returns rows, such as [{"x": 1}], then [] means no rows. A worker whose block contains
    only empty lists can't tell which applies, so it defers encoding to finalize(), which sees all blocks.
    """

    _lists_are_values: bool | None = None  # whether [] is a row value rather than "no rows"; None until known

    def __init__(self, encoder: Any, batched: bool, has_names: bool) -> None:
        self._encoder = encoder
        self.batched = (
            # For a batched transform, a RowError points to the first row of the batch, and its message identifies
            # the invalid item in the result.
            batched
        )
        self.has_names = has_names  # whether `names` was passed to write()

    def __getattr__(self, name: str) -> Any:
        """Delegate the attributes that the Loader looks up on a collate function to the wrapped Encoder."""
        if name not in ("_keeps", "tracking"):
            raise AttributeError(name)
        return getattr(self._encoder, name)

    def __call__(self, results: list[Any], send_block: BlockSender | None = None) -> Any:
        example = next((result for result in results if result is not None and not _is_empty_list(result)), None)
        if example is None and any(map(_is_empty_list, results)):
            return _WorkerResult(None, None, results)
        are_values = None if example is None else _is_single_list_row(example)
        are_booleans = is_boolean(example) or bool in map(type, results)  # `condition and row` gives False or a row
        return _WorkerResult(self._encode_results(results, bool(are_values), send_block), are_values, [], are_booleans)

    def finalize(self, steps: Iterable[tuple[Sequence[int], _WorkerResult]]) -> Generator[tuple[Sequence[int], Any]]:
        """Yield (row indices, Block or RowError) for each worker result, in order, in the main process.

        Results that contain only empty lists are buffered until another result reveals whether [] means "no rows"
        or "one row whose value is []".
        """
        pending: list[tuple[Sequence[int], _WorkerResult]] = []
        for numbers, encoded in steps:
            if encoded.are_booleans and not self.has_names:
                raise ValueError(_BOOLEANS_ERROR)
            pending.append((numbers, encoded))
            if encoded.lists_are_values is not None:
                self._lists_are_values = encoded.lists_are_values
            _, oldest = pending[0]
            if self._lists_are_values is not None or oldest.block is not None:
                yield from self._encode_pending(pending)
                pending = []
        yield from self._encode_pending(pending)

    def _encode_pending(self, steps: list[tuple[Sequence[int], _WorkerResult]]) -> Generator[tuple[Sequence[int], Any]]:
        """Yield (row indices, block) for each buffered step, encoding the results that workers left unencoded.

        If it is still unknown what an empty list means, it is treated as a row value if `names` was passed to
        write(), and as "no rows" otherwise.
        """
        are_values = self.has_names if self._lists_are_values is None else self._lists_are_values
        for numbers, encoded in steps:
            yield numbers, self._encode_results(encoded.results, are_values) if encoded.block is None else encoded.block

    def _encode_results(self, results: list[Any], lists_are_values: bool, send_block: BlockSender | None = None) -> Any:
        """Flatten transform results into rows and encode them as a Block.

        On failure, return a RowError with the index of the invalid result. If `lists_are_values` is set, an empty
        list becomes one row whose value is [], instead of no rows.
        """
        kinds = set(map(type, results)) - {type(None)}
        if (
            kinds == {MarkedColumns}
            and (columnar_block := self._encoder.encode_batched_results(results, send_block)) is not None
        ):
            return columnar_block
        if kinds.isdisjoint({list, MarkedColumns}):
            return self._encoder(results, send_block)
        results = [result.as_rows() if type(result) is MarkedColumns else result for result in results]
        rows: list[Any] = []  # None marks a source row that produced no output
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
        block = self._encoder(rows, send_block, continued)
        if not isinstance(block, RowError):
            return block
        k = inputs[block.row]
        item = f"item {block.row - inputs.index(k)} of the transform's result: " if self.batched else ""
        return RowError(k, item + block.problem)


def _is_empty_list(result: object) -> bool:
    return type(result) is list and not result


def _is_single_list_row(result: object) -> bool:
    """Return whether a transform result is a single-column row whose value is a list or an array."""
    if type(result) is tuple and len(result) == 1:
        value = result[0].value if type(result[0]) is Copy else result[0]
        return isinstance(value, list) or hasattr(value, "shape")
    return hasattr(result, "shape")
