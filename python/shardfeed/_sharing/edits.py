"""Warn if a loop edits the items of a shared container, and then drops them.

The reader keeps a sample of the items that it has returned. If the same function reads further items, and nothing else
refers to a sampled item any more, the reader compares that item with a new copy. A difference is a lost edit.

Edits while a batch is being loaded are meant to be temporary, so those items are never sampled.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property, partial
from types import CodeType, FrameType
from typing import Any, TypeVar

from .._base.warning import warn
from .records import ItemPickler, Records

_Item = TypeVar("_Item")

_WARNING = (
    "An item from shardfeed.shared() was modified, but the change is lost, because each read returns a new copy. Make "
    "permanent changes before you call shared(). If the change is meant to be temporary, make it on a copy of the item."
)

# A burst samples consecutive reads. One begins with each loop over the container, and whenever item 0 is read.
_BURST_READS = 16
_MAX_BURSTS = 16
# Between bursts, the number of reads per sample grows with the item's size, which keeps the average cost low.
_MIN_INTERVAL = 128
_BYTES_PER_SKIPPED_READ = 8
_MAX_READS_HELD = 4  # an item that is still referenced after this many further reads is one that the program keeps

_IMMUTABLE = frozenset({str, bytes, int, float, bool, type(None)})
_DATASET_METHODS = "__getitem__", "__getitems__", "__iter__", "__next__"
# The frames of these modules only pass items on to the program's loop.
_FORWARDING_MODULES = __name__, "shardfeed._sharing.containers", "collections.abc", "_collections_abc", "tqdm."
# These modules call the program's code in order to consume its results. shared() itself does so with a generator.
_CONSUMING_MODULES = (
    "torch.utils.data.",
    "shardfeed._dataloader.",
    "shardfeed._loading.",
    "shardfeed._workers.",
    "shardfeed._writing.",
    "shardfeed._sharing.records",
)


class _Sample:
    """An item that was returned to the function `caller`."""

    def __init__(self, number: int, item: object, caller: CodeType) -> None:
        self.number = number
        self.item = item
        self.caller = caller
        self.later_reads = 0
        self._unreferenced = object()  # reference counts differ between Python versions, so compare with this one's

    def is_held_by_program(self) -> bool:
        return sys.getrefcount(self.item) > sys.getrefcount(self._unreferenced)


class WatchingReader:
    """Reads the items of one container, and warns at most once."""

    def __init__(self, records: Records) -> None:
        self.records = records
        self._samples: list[_Sample] = []
        self._reads = 0
        self._next_sample = 0  # the count of reads from which the next item is sampled
        self._burst_end = _BURST_READS
        self._bursts_left = _MAX_BURSTS

    def __reduce__(self) -> tuple[Any, ...]:
        return WatchingReader, (self.records,)

    def read(self, number: int) -> Any:
        """Return a new copy of an item."""
        item = self.records.load(number)
        self._reads += 1
        if number == 0:
            self._begin_burst()
        if self._samples:
            self._check_samples()
        if self._reads >= self._next_sample:
            self._take_sample(number, item)
        return item

    def watching_loop(self, items: Iterator[_Item]) -> Iterator[_Item]:
        """Yield a container's items or keys. Sample the loop's first reads, and check the samples at its end."""
        self._begin_burst()
        yield from items
        if self._samples:
            self._check_samples()

    def _begin_burst(self) -> None:
        is_in_burst = self._reads < self._burst_end - _MAX_READS_HELD
        if self._bursts_left and not is_in_burst:
            self._bursts_left -= 1
            self._next_sample, self._burst_end = self._reads, self._reads + _BURST_READS

    def _take_sample(self, number: int, item: object) -> None:
        if self._reads >= self._burst_end:
            self._next_sample = self._reads + _MIN_INTERVAL + self.records.size_of(number) // _BYTES_PER_SKIPPED_READ
        caller = _calling_frame()
        if type(item) not in _IMMUTABLE and not _is_loading_batch(caller):
            self._samples.append(_Sample(number, item, caller.f_code))

    def _check_samples(self) -> None:
        samples, self._samples = self._samples, []
        caller = _calling_frame().f_code
        for sample in samples:
            sample.later_reads += 1
            if sample.caller is not caller or sample.is_held_by_program():
                if sample.later_reads < _MAX_READS_HELD:
                    self._samples.append(sample)
            elif self._was_edited(sample):
                self._samples, self._bursts_left, self._next_sample = [], 0, sys.maxsize
                warn(_WARNING)
                return

    def _was_edited(self, sample: _Sample) -> bool:
        load = partial(self.records.load, sample.number)
        # Some values, such as tensors with gradients, have different pickles even in two untouched copies.
        return _has_lost_edit(sample.item, load(), set()) and not _has_lost_edit(load(), load(), set())


def _calling_frame() -> FrameType:
    """Return the frame of the function that has asked for an item."""
    frame = sys._getframe(1)
    while frame.f_back is not None and _module_of(frame).startswith(_FORWARDING_MODULES):
        frame = frame.f_back
    return frame


def _is_loading_batch(frame: FrameType | None) -> bool:
    """Report whether a frame runs on behalf of a Dataset's methods or of a loader."""
    while frame is not None:
        if frame.f_code.co_name in _DATASET_METHODS or _module_of(frame).startswith(_CONSUMING_MODULES):
            return True
        frame = frame.f_back
    return False


def _module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def _has_lost_edit(value: Any, original: Any, visited: set[int]) -> bool:
    """Report whether a value differs from its original, apart from parts that the program still refers to."""
    if type(value) is not type(original):
        return True
    if isinstance(value, (set, frozenset)):  # the order in a set's pickle may depend on addresses
        return len(value) != len(original)
    if _have_same_pickle(value, original):
        return False
    if isinstance(value, dict) and _has_kept_copy(value, original):
        return False
    if id(value) in visited:  # the item has a cycle
        return False
    visited.add(id(value))
    parts, original_parts = _parts_of(value), _parts_of(original)
    if not parts or parts.keys() != original_parts.keys():
        return True
    for key in parts:
        has_more_references = sys.getrefcount(parts[key]) > sys.getrefcount(original_parts[key])
        is_kept = has_more_references and type(parts[key]) not in _IMMUTABLE
        if not is_kept and _has_lost_edit(parts[key], original_parts[key], visited):
            return True
    return False


def _has_kept_copy(value: dict[Any, Any], original: dict[Any, Any]) -> bool:
    """Report whether the program refers to all keys of a dict from elsewhere, as it does after dict(value)."""
    references, original_references = ({repr(key): sys.getrefcount(key) for key in each} for each in (value, original))
    interned = set(map(id, value)) & set(map(id, original))  # such keys are the same objects in all copies
    names = [repr(key) for key in value if key in original and id(key) not in interned]
    return bool(names) and all(references[name] > original_references.get(name, 0) for name in names)


def _have_same_pickle(value: object, original: object) -> bool:
    pickler = ItemPickler()
    with suppress(Exception):  # the program may have added a part that cannot be pickled
        return pickler.dumps(value) == pickler.dumps(original)
    return False


def _parts_of(value: Any) -> dict[object, object]:
    """Return a container's items or an object's attributes, except for those that merely reading it may have cached."""
    if isinstance(value, dict):
        return dict(value)
    if isinstance(value, (list, tuple)):
        return dict(enumerate(value))
    return {
        name: attribute
        for name, attribute in getattr(value, "__dict__", {}).items()
        if not name.startswith("_") and not isinstance(getattr(type(value), name, None), cached_property)
    }
