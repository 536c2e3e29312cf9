"""Make batches of the memory that the process fills."""

from __future__ import annotations

from itertools import compress, islice
from json import loads
from mmap import PAGESIZE
from operator import sub
from struct import unpack_from
from typing import Any, Callable, Dict, List, Optional, Sequence

from numpy import dtype, ndarray

from .._batches.batch import Batch
from .._batches.dropped import decode as decode_dropped
from .._batches.image_bytes import ImageBytes, Lookup
from .._batches.origins import Origins
from .._batches.memory import LARGE, is_cheap_to_copy
from .._options import images as image_options
from .tagged_arrays import ARRAYS_TAG, decode_array_column

ITEM_AXES = 7  # Go's feed.maxItemDims
_TYPES = {**dict(enumerate("int8 int16 int32 int64 uint8 uint16 uint32 uint64 float16 float32 float64".split(), 1)), 16: "bfloat16"}  # batch.Type


class Layout:
    """The columns of the batches. The message of a batch says where each begins."""

    def __init__(
        self, columns: Sequence[Dict[str, Any]], convert: Callable[[ndarray], Any], tensors: bool, options: Any = None,
        sources: bool = False, flatten: bool = False, origins: bool = False, dropped: bool = False,
    ) -> None:
        self.dropped = dropped
        self.sources = sources
        self.origins = origins
        self.images = {c["name"]: image_options.column_fields(options or {}, c["name"]) for c in columns if c["kind"] == "image"}
        self.bfloat16 = [c["name"] for c in columns if c["type"] == "bfloat16" and c["kind"] != "kept"]
        self.lookups = {c["name"]: Lookup.of_column(c) for c in columns if "lookup" in c}
        self.convert = convert
        self.tensors = tensors
        self.columns: List[Any] = []
        for at, c in enumerate(columns, 5):  # the place in the messages
            kind, shape, how = c["kind"], tuple(c.get("shape") or ()), "fixed"
            if shape[:1] == (-1,):  # rows differ in length
                how = "pad" if c["pad"] else "pack" if kind in ("number", "bool") else kind
                shape = shape[1:]
            elif kind == "size":  # of the images in the column before it
                how = kind
            elif kind == "scalar":
                how = kind
            elif kind == "positions":
                how = "flat positions" if flatten else kind
            elif flatten:
                how = "flatten"
            same = [dtype("bool" if kind == "bool" else c["type"].replace("bfloat16", "int16")), shape, how]
            if how == "fixed" and not shape and self.columns and self.columns[-1][2:] == same:
                self.columns[-1][1].append(c["name"])
            else:
                self.columns.append([at, [c["name"]], *same])
        self.ragged = 5 + len(columns)
        self._copy = lambda array: convert(array.copy())
        self._chosen_for = (0, False)
        self._chosen: Optional[List[Callable[[ndarray], Any]]] = None

    def batch(self, buffer: Any, message: Sequence[int], kept: bool = False) -> Batch:
        """Return the batch in the buffer. kept says that the program keeps batches, or parts of them."""
        rows, convert = message[2], self.convert
        converters = None
        if kept or message[4] >= LARGE:
            if self._chosen_for != (message[4], kept):  # most batches have the size of the one before
                self._chosen_for, self._chosen = (message[4], kept), self._converters(message, kept)
            converters = self._chosen
        more = iter(message[self.ragged :])  # the offsets and items of columns that are ragged in the data
        batch = Batch()
        if self.dropped and not rows:  # a step without any good row has no columns
            return self._labeled(batch, buffer, message)
        as_bytes = list(compress(self.lookups, message[-len(self.lookups) :])) if self.lookups else ()
        for at, (name, *others), kind, shape, how in self.columns:
            begin = message[at]
            if name in as_bytes:
                kind = dtype("uint8")
            if converters:
                convert = converters[at - 5]
            if others:
                # Numbers of one type lie equally far apart. The rows of one array are made faster
                # than an array for each column.
                strides = message[at + 1] - begin, kind.itemsize
                columns = ndarray((1 + len(others), rows), kind, buffer, begin, strides)
                batch.update(zip((name, *others), map(convert, columns)))
                continue
            if how == "fixed":
                batch[name] = convert(ndarray((rows, *shape), kind, buffer, begin))
                continue
            if how == "flatten":
                batch[name] = convert(ndarray((1, rows * shape[0], *shape[1:]), kind, buffer, begin))
                continue
            if how == "size":
                continue
            if how == "scalar":
                batch[name] = unpack_from(kind.char, buffer, begin)[0]
                continue
            if how in ("positions", "flat positions"):  # transformers takes the axes first
                positions = ndarray((rows, *shape), kind, buffer, begin).swapaxes(0, 1).copy()
                batch[name] = self.convert(positions if how == "positions" else positions.reshape(shape[0], 1, -1))
                continue
            offsets, items = next(more), next(more)
            if how == "kept":
                own_type, axes = _TYPES[next(more)], [n for n in islice(more, ITEM_AXES) if n]
                if items:
                    values = convert(ndarray((items, *axes), own_type.replace("bfloat16", "int16"), buffer, begin))
                    batch[name] = image_options.bfloat16(values, self.tensors) if own_type == "bfloat16" else values
                continue
            if how == "offsets":
                batch[name] = batch["cu_seq_lens_q"] if name == "cu_seq_lens_k" else convert(ndarray((items,), kind, buffer, begin))
                continue
            if how == "pad":
                batch[name] = convert(ndarray((rows, items, *shape), kind, buffer, begin))
                continue
            starts = ndarray((rows + 1,), "int32", buffer, offsets)
            if how == "pack":
                batch[name] = convert(ndarray((items, *shape), kind, buffer, begin))
                batch[name + "_offsets"] = self.convert(starts.copy())
            elif how == "image":
                sizes = ndarray((rows, 2), "int32", buffer, message[at + 1])
                batch[name] = self._images(name, kind, convert, buffer, begin, starts.tolist(), sizes.tolist())
            else:
                batch[name] = _texts(buffer, begin, starts.tolist(), how, self.convert)
        for name in self.bfloat16:
            if name not in as_bytes:
                batch[name] = image_options.bfloat16(batch[name], self.tensors)
        for name in as_bytes:
            batch[name] = ImageBytes(batch[name], self.lookups[name])
        return self._labeled(batch, buffer, message)

    def _labeled(self, batch: Batch, buffer: Any, message: Sequence[int]) -> Batch:
        """Give a batch the attributes that follow its columns in the buffer: see server.read in Go."""
        rows = message[2]
        batch._samples = ndarray((rows,), "int64", buffer, message[4]).copy()
        if self.sources:
            batch.sources = self.convert(ndarray((rows,), "int64", buffer, message[4] + 8 * rows).copy())
        at = message[4] + (16 if self.sources else 8) * rows
        if self.origins:
            encoded = _section(buffer, at)
            batch._origins = Origins(encoded)
            at += 8 + len(encoded)
        if self.dropped:
            batch.dropped = decode_dropped(_section(buffer, at))
        batch._tensors = self.tensors
        batch.padded = message[3]
        return batch

    def _converters(self, message: Sequence[int], kept: bool) -> Optional[List[Callable[[ndarray], Any]]]:
        """Return a function for each column that copies it or leaves it in the buffer, or None if all stay there.

        A column that stays keeps the whole buffer alive. If the program keeps batches, only one that fills half of it stays.
        """
        begins = message[5 : self.ragged]
        sizes = list(map(sub, (*begins[1:], message[4]), begins))
        if kept:
            half = max(message[4], PAGESIZE) // 2
            return [self._copy if size < half else self.convert for size in sizes]
        largest = max(sizes, default=0)
        if not is_cheap_to_copy(min(sizes, default=0), largest):
            return None
        return [self._copy if is_cheap_to_copy(size, largest) else self.convert for size in sizes]

    def _images(self, name: str, kind: Any, convert: Callable[[ndarray], Any], buffer: Any, begin: int, starts: List[int], sizes: List[List[int]]) -> Any:
        """Return one array if all images have the same size, else a list."""
        options = self.images[name]
        if "Mode" not in options and starts[-1] - starts[0] == sum(height * width for height, width in sizes):
            options = {"Mode": "labels"}  # The column has one channel, so it was recognized as a mask.
        shapes = [image_options.pixel_shape(options, size) for size in sizes]
        if all(size == sizes[0] for size in sizes):
            return convert(ndarray((len(sizes), *shapes[0]), kind, buffer, begin))
        return [convert(ndarray(shape, kind, buffer, begin + start * kind.itemsize)) for shape, start in zip(shapes, starts)]


def _section(buffer: Any, at: int) -> bytes:
    [size] = unpack_from("=q", buffer, at)
    return memoryview(buffer).cast("B")[at + 8 : at + 8 + size].tobytes()


def _texts(buffer: Any, at: int, starts: List[int], kind: str, convert: Callable[[ndarray], Any]) -> Any:
    data = memoryview(buffer).cast("B")[at : at + starts[-1]].tobytes()
    if kind == "string" and data.isascii():  # cutting one string is faster than decoding many
        text = data.decode()
        return [text[begin:end] for begin, end in zip(starts, starts[1:])]
    rows = [data[begin:end] for begin, end in zip(starts, starts[1:])]
    if kind == "json" and data.startswith(ARRAYS_TAG):
        return decode_array_column(rows, convert)
    if kind == "json":
        return [loads(row) if row else None for row in rows]
    return [row.decode() for row in rows] if kind == "string" else rows
