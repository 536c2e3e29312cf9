"""Pickle items into one block, and read them back by number.

The block contains the pickles, padding to a multiple of 8 bytes, and then int64 values: the pickles' offsets, followed
by a dict's lookup table, if any.

Classes, functions and other shared containers are kept outside the pickles, in a list of "definitions". They reach a
worker in the same way as the Dataset's own class, so a class that cannot be imported by name works after a fork.
"""

import io
import pickle
from array import array
from collections.abc import Callable, Iterable
from contextlib import closing
from types import FunctionType
from typing import Any

import numpy

from .._base.stand_ins import StandIn
from .._base.system import is_linux
from .._workers.memory import tensor_pickling
from .blocks import Block, BlockWriter


class Records:
    """A read-only sequence of `count` pickled items, stored in one memory block.

    The table of item offsets begins at byte `table_start`. `definitions` lists the classes and functions that the
    pickles refer to by index. Only the first `defining_count` items may contain such references, so the rest load
    faster.
    """

    def __init__(
        self, block: Block, table_start: int, count: int, definitions: list[object], defining_count: int
    ) -> None:
        self.count = count
        self.data = block.data
        numbers = block.data[table_start:].cast("q")
        self.lookup_table = numbers[count + 1 :]
        self._offsets = numbers[: count + 1]
        self._block = block
        self._table_start = table_start
        self._definitions = definitions
        self._defining_count = defining_count

    def __reduce__(self) -> tuple[Any, ...]:
        return Records, (self._block, self._table_start, self.count, self._definitions, self._defining_count)

    def size_of(self, index: int) -> int:
        return self._offsets[index + 1] - self._offsets[index]

    def load(self, index: int) -> Any:
        """Unpickle and return a new copy of the item at `index`."""
        pickled = self.data[self._offsets[index] : self._offsets[index + 1]]
        if index >= self._defining_count:
            return pickle.loads(pickled)
        unpickler = _ItemUnpickler(io.BytesIO(pickled))
        unpickler.definitions = self._definitions
        return unpickler.load()


def store(items: Iterable[object], label_item: Callable[[int], object], lookup_table: bytes = b"") -> Records:
    """Pickle `items` into one read-only memory block that processes can share, followed by `lookup_table`.

    `label_item` maps an item's position to the index or key to show in error messages.
    """
    pickler = ItemPickler()
    offsets = array("q", [0])
    with closing(BlockWriter()) as writer:
        for number, item in enumerate(items):
            try:
                pickled = pickler.dumps(item)
            except MemoryError:
                raise
            except Exception as error:
                raise TypeError(
                    f"shared() cannot pickle item {label_item(number)!r}: {error}. Keep values such as open files and "
                    "locks outside the items."
                ) from error
            writer.write(pickled)
            offsets.append(writer.size)
        writer.write(bytes(-writer.size % 8))
        table_start = writer.size
        writer.write(memoryview(offsets))
        writer.write(lookup_table)
        block = writer.finish()
    if block.descriptor is not None and is_linux():
        from .ranks import deduplicate_block

        block = deduplicate_block(block, writer.checksum)
    return Records(block, table_start, len(offsets) - 1, pickler.definitions, pickler.defining_count)


class _Definition(int):
    """A placeholder in a pickle for a class, function or shared container. Its value indexes Records.definitions."""


class ItemPickler(tensor_pickling._Pickler):
    """Pickles each item independently. For a tensor view, it stores only the view's elements, not the whole storage."""

    def __init__(self) -> None:
        self._file = io.BytesIO()
        super().__init__(self._file, 5)
        self.definitions: list[object] = []
        self.defining_count = 0  # the number of items up to the last one that has used a definition
        self._count = 0
        self._index_by_id: dict[int, int] = {}

    def reducer_override(self, value: Any) -> Any:
        if isinstance(value, (type, FunctionType, StandIn)) and value is not _Definition:
            index = self._index_by_id.setdefault(id(value), len(self.definitions))
            if index == len(self.definitions):
                self.definitions.append(value)
            self.defining_count = self._count
            return _Definition, (index,)
        if type(value) is numpy.ndarray and not value.flags.writeable:  # pickle would make the copies read-only too
            return value.copy("K").__reduce_ex__(5)
        return super().reducer_override(value)

    def dumps(self, value: object) -> bytes:
        self._count += 1
        self._file.seek(0)
        self._file.truncate()
        self.memo = {}  # clear_memo() would stay slow after one large item
        self.dump(value)
        return self._file.getvalue()


class _ItemUnpickler(pickle.Unpickler):
    definitions: list[object]

    def find_class(self, module: str, name: str) -> Any:
        if name == "_Definition" and module == __name__:
            return self.definitions.__getitem__  # turns the call _Definition(index) into definitions[index]
        return super().find_class(module, name)
