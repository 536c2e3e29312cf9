"""The function shared, and the read-only list and dict that it returns."""

import zlib
from array import array
from collections.abc import Iterable, Iterator, Mapping, MappingView, Sequence
from itertools import chain
from multiprocessing import context, reduction
from typing import Any, NoReturn, Self, SupportsIndex, overload

import numpy

from .._base.stand_ins import StandIn
from .edits import EditCheckingReader
from .records import store


@overload
def shared[Key, Item](items: Mapping[Key, Item]) -> Mapping[Key, Item]: ...  # type: ignore[overload-overlap]
@overload
def shared[Item](items: Iterable[Item]) -> Sequence[Item]: ...
def shared(items: Any) -> Any:
    """Return a read-only copy of a list or dict. Each read returns a new copy of the item.

    So finish editing the items before this call. You may edit a copy that you then use, as in __getitem__, __iter__ or
    a collator: read the item once, into a variable. An edit that is found to be lost raises RuntimeError, and assigning
    to the container raises TypeError.

    Workers gradually copy an ordinary list or dict, just by reading it. They all read the result of this function from
    the same memory instead. On Linux, so do the ranks of a machine that have identical items::

        self.rows = shardfeed.shared(json.load(file))

    A sequence, generator or dict view becomes a Sequence, whose slices are views. A mapping becomes a Mapping with the
    same order. Its keys must be strings, bytes, integers or tuples of them. Items must be picklable, and keep their
    types.
    """
    if isinstance(items, _SharedContainer):
        return items
    kind = type(items).__name__
    if isinstance(items, Mapping):
        if hasattr(type(items), "__missing__"):
            raise TypeError(f"shared() cannot provide the default values of a {kind}. Pass dict(items) instead.")
        return SharedDict(_store_mapping(items))
    if isinstance(items, (set, frozenset)):
        raise TypeError(f"shared() does not take a {kind}, whose order may differ between ranks. Pass sorted(items).")
    if isinstance(items, (str, bytes, bytearray)) or not isinstance(items, (Sequence, Iterator, MappingView)):
        raise TypeError(f"shared() takes a list, dict or generator, but got {kind}.")
    iterable: Any = items
    records = store(iterable, label_item=lambda index: index)
    return SharedList(EditCheckingReader(records), range(records.count))


shared.__module__ = "shardfeed"  # pickles name this function


class _SharedContainer(StandIn):
    _reader: EditCheckingReader

    def __setitem__(self, key: object, value: object = None) -> NoReturn:
        raise TypeError("The result of shardfeed.shared() is read-only. Make this change before you call shared().")

    __delitem__ = __setitem__

    def __deepcopy__(self, memo: object = None) -> Self:
        return self

    __copy__ = __deepcopy__

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle as a call to shared() with a plain list or dict. Saved checkpoints depend on this format."""
        return shared, (self._replaced_type(self),)


class SharedList[Item](_SharedContainer, Sequence[Item]):
    """A read-only list in shared memory. It exposes a range of the stored items, so slicing returns a view."""

    _replaced_type = list

    def __init__(self, reader: EditCheckingReader, numbers: range) -> None:
        self._reader = reader
        self._numbers = numbers

    def __len__(self) -> int:
        return len(self._numbers)

    @overload
    def __getitem__(self, index: SupportsIndex) -> Item: ...
    @overload
    def __getitem__(self, index: slice) -> SharedList[Item]: ...
    def __getitem__(self, index: Any) -> Any:
        try:
            selected = self._numbers[index]
        except IndexError:
            raise IndexError(f"Index {index} is out of range for a shared list of {len(self)} items.") from None
        except TypeError:
            raise TypeError(f"Indices of a shared list must be integers or slices, but got {index!r}.") from None
        return SharedList(self._reader, selected) if type(selected) is range else self._reader.read(selected)

    def __iter__(self) -> Iterator[Item]:
        return self._reader.iterate(map(self._reader.read, self._numbers))

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, (list, SharedList)):
            return NotImplemented
        if self is other:
            return True
        return len(self) == len(other) and all(ours == theirs for ours, theirs in zip(self, other))

    def __repr__(self) -> str:
        return f"<shared list of {len(self):,} items>"


class SharedDict[Key, Item](_SharedContainer, Mapping[Key, Item]):
    """A read-only dict in shared memory. With n entries, record i stores a value, and record n + i stores its key.

    Keys are hashed into buckets. The lookup table contains the n entry indices sorted by bucket, followed by each
    bucket's start offset in that list, and finally the last bucket's end offset.
    """

    _replaced_type = dict

    def __init__(self, reader: EditCheckingReader) -> None:
        self._reader = reader
        self._records = reader.records
        self._length = length = reader.records.count // 2
        self._entries = reader.records.lookup_table[:length]
        self._bucket_starts = reader.records.lookup_table[length:]
        self._bucket_count = len(self._bucket_starts) - 1

    def __len__(self) -> int:
        return self._length

    def __iter__(self) -> Iterator[Key]:
        return self._reader.iterate(map(self._records.load, range(self._length, 2 * self._length)))

    def __reversed__(self) -> Iterator[Key]:
        return map(self._records.load, reversed(range(self._length, 2 * self._length)))

    def __contains__(self, key: object) -> bool:
        return self._find(key) is not None

    def __getitem__(self, key: Key) -> Item:
        entry = self._find(key)
        if entry is None:
            raise KeyError(key)
        item: Item = self._reader.read(entry)
        return item

    def __repr__(self) -> str:
        return f"<shared dict of {len(self):,} items>"

    def _find(self, key: object) -> int | None:
        """Return the index of the entry for `key`, or None if the key is not present."""
        bucket = _stable_hash(key) % self._bucket_count
        for entry in self._entries[self._bucket_starts[bucket] : self._bucket_starts[bucket + 1]]:
            stored = self._records.load(self._length + entry)
            if hash(stored) == hash(key) and stored == key:  # as in a dict, since == may fail between unrelated types
                return entry
        return None


def _store_mapping(mapping: Mapping[Any, Any]) -> EditCheckingReader:
    keys = list(mapping)
    for key in keys:
        if not _is_supported_key(key):
            raise TypeError(f"shared() supports keys of str, bytes, int and tuples of them, but got the key {key!r}.")
    bucket_count = 2 * len(keys) + 1
    buckets = numpy.fromiter(map(_stable_hash, keys), "int64", len(keys)) % bucket_count
    entries = buckets.argsort(kind="stable")
    bucket_starts = buckets[entries].searchsorted(numpy.arange(bucket_count + 1))
    lookup_table = numpy.concatenate([entries, bucket_starts]).astype("int64").tobytes()
    values_and_keys = chain((mapping[key] for key in keys), keys)
    return EditCheckingReader(store(values_and_keys, lambda number: keys[number % len(keys)], lookup_table))


def _is_supported_key(key: object) -> bool:
    if isinstance(key, tuple):
        return all(map(_is_supported_key, key))
    return isinstance(key, (str, bytes, int, numpy.integer))


def _stable_hash(key: object) -> int:
    """Return a hash that is the same in every process. Python's own hashes of str and bytes are not."""
    if isinstance(key, str):
        return zlib.crc32(key.encode("utf-8", "surrogatepass"))
    if isinstance(key, bytes):
        return zlib.crc32(key)
    if isinstance(key, tuple):
        return zlib.crc32(array("q", map(_stable_hash, key)))
    # Equal numbers have equal hashes, whatever their types. Hashing a tuple spreads keys such as 0, 8, 16 evenly.
    return hash((key,))


def _reduce_for_multiprocessing(container: SharedList[Any] | SharedDict[Any, Any]) -> tuple[Any, ...]:
    """Pickle `container` by reference to its shared memory when starting a child process, and otherwise by value.

    A container that is sent through a queue must be copied, so that it stays valid if the sender exits.
    """
    if context.get_spawning_popen() is None:
        return container.__reduce__()
    if isinstance(container, SharedList):
        return SharedList, (container._reader, container._numbers)
    return SharedDict, (container._reader,)


reduction.register(SharedList, _reduce_for_multiprocessing)
reduction.register(SharedDict, _reduce_for_multiprocessing)
