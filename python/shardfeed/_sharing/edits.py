"""Raise an error if the program edits an item of a shared container, and the edit is lost.

The reader keeps a sample of the items that it has returned. If the same function reads further items, and nothing else
refers to a sampled item any more, the reader compares that item with a new copy. A difference is an edit that
later reads will miss.

Edits while a batch is being loaded are meant to be temporary, so they count as lost only if the same call of
__getitem__ reads the edited item again.

Such an edit is an error if the program never uses the edited copy (write_only.py). Otherwise, the program may have
wanted a temporary edit, and gets only a warning.
"""

import sys
import weakref
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property, partial
from types import CodeType, FrameType
from typing import Any, TypeVar

from .._base.warning import warn
from .._data.blame import ProgramError
from . import calls
from .records import ItemPickler, Records
from .write_only import is_write_only

_Item = TypeVar("_Item")

_REREAD_MESSAGE = (
    "__getitem__ modified an item from shardfeed.shared() and then read that item again. The second read does not "
    "include the change, because each read returns a new copy. Read the item once, into a variable, and use only that "
    'variable: row = self.rows[index]; row["text"] = ...; return row["text"]'
)
_LOOP_MESSAGE = (
    "An item from shardfeed.shared() was modified, but the change is lost, because each read returns a new copy. Make "
    "permanent changes before you call shared(), or to list(rows) or dict(rows), which you can then share again. If "
    "the change is meant to be temporary, make it on a copy of the item."
)

# A burst samples consecutive reads. One begins with each loop over the container, and whenever item 0 is read.
_BURST_READS = 16
_MAX_BURSTS = 16
# Between bursts, the number of reads per sample grows with the item's size, which keeps the average cost low.
_MIN_INTERVAL = 128
_BYTES_PER_SKIPPED_READ = 8
_MAX_READS_HELD = 4  # an item that is still referenced after this many further reads is one that the program keeps
_INTERVAL_SPREAD = 7  # intervals vary, or else they could always select the same one of a function's several reads
_MAX_REPEATS = 128  # this many times, reading an item twice in a row causes the next read to be sampled
_MAX_COMPARISONS = 8  # for each sample, if one call of __getitem__ keeps reading that item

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


class _SampledItem:
    """An item that was returned to the frame `caller`, and is retained to check later whether it was modified."""

    def __init__(self, index: int, item: object, caller: FrameType) -> None:
        self.index = index
        self.item = item
        self.caller = caller.f_code
        self.offset = caller.f_lasti  # the instruction that read the item
        self.line = caller.f_lineno
        self.later_reads = 0
        self._unreferenced = object()  # reference counts differ between Python versions, so compare with this one's

    def is_still_referenced(self) -> bool:
        return sys.getrefcount(self.item) > sys.getrefcount(self._unreferenced)


class EditCheckingReader:
    """Reads the items of a shared() container, and reports if the program modifies a copy and loses the change."""

    def __init__(self, records: Records) -> None:
        self.records = records
        self._samples: list[_SampledItem] = []
        # Each entry is removed when its __getitem__ call returns.
        self._getitem_samples: set[weakref.ref[_SampledItem]] = set()
        self._last_index = -1
        self._repeats_left = _MAX_REPEATS
        self._reads = 0
        self._next_sample = 0  # the count of reads from which the next item is sampled
        self._burst_end = _BURST_READS
        self._bursts_left = _MAX_BURSTS
        self._has_warned = False
        self._uses_edits: set[tuple[CodeType, int]] = set()  # the instructions whose edited copies may be used

    def __reduce__(self) -> tuple[Any, ...]:
        return EditCheckingReader, (self.records,)

    def read(self, index: int) -> Any:
        """Return a new copy of the item at `index`.

        A few of the copies are monitored, to detect if the program modifies one and the change is then lost.
        """
        item = self.records.load(index)
        self._reads += 1
        if index == 0:
            self._begin_burst()
        if self._samples:
            self._check_samples(index)
        if self._getitem_samples:
            self._check_reread(index)
        if self._reads >= self._next_sample:
            self._take_sample(index, item)
        if index == self._last_index and self._repeats_left > 0:
            self._repeats_left -= 1
            self._next_sample = self._reads
        self._last_index = index
        return item

    def iterate(self, items: Iterator[_Item]) -> Iterator[_Item]:
        """Yield from `items`, and check whether the caller's loop modifies the yielded copies and then discards them.

        Only a sample of the items is checked, starting with the first few.
        """
        self._begin_burst()
        yield from items
        if self._samples:
            self._check_samples(index=None)

    def _begin_burst(self) -> None:
        is_in_burst = self._reads < self._burst_end - _MAX_READS_HELD
        if self._bursts_left and not is_in_burst:
            self._bursts_left -= 1
            self._next_sample, self._burst_end = self._reads, self._reads + _BURST_READS

    def _take_sample(self, index: int, item: object) -> None:
        if self._reads >= self._burst_end:
            interval = _MIN_INTERVAL + self.records.size_of(index) // _BYTES_PER_SKIPPED_READ
            self._next_sample = self._reads + interval + hash((self._reads,)) % _INTERVAL_SPREAD
        if type(item) in _IMMUTABLE:
            return
        caller = _calling_frame()
        sample = _SampledItem(index, item, caller)
        getitem = _getitem_frame(caller)
        if getitem is not None:
            calls.attach(getitem, sample)
            self._getitem_samples.add(weakref.ref(sample, self._getitem_samples.discard))
        elif not _is_loading_batch(caller):
            self._samples.append(sample)

    def _check_reread(self, index: int) -> None:
        """Check whether the current __getitem__ call rereads item `index` after modifying its earlier copy."""
        for reference in self._getitem_samples.copy():
            sample = reference()
            if sample is None or sample.index != index:
                continue
            sample.later_reads += 1
            if sample.later_reads >= _MAX_COMPARISONS:
                self._getitem_samples.discard(reference)
            if calls.is_attached(_calling_frame(), sample) and self._was_edited(sample, skip_referenced=False):
                self._raise_if_lost(sample, _REREAD_MESSAGE)
                self._warn_once(_REREAD_MESSAGE)

    def _check_samples(self, index: int | None) -> None:
        """Check the samples from outside a Dataset. `index` is the item being read, or None at the end of a loop."""
        samples, self._samples = self._samples, []
        caller = _calling_frame().f_code
        for sample in samples:
            sample.later_reads += 1
            is_dropped = not sample.is_still_referenced()
            may_be_lost = is_dropped or index in (None, sample.index)
            is_edited = may_be_lost and self._was_edited(sample, skip_referenced=False)
            if is_edited:
                self._raise_if_lost(sample, _LOOP_MESSAGE)
            if sample.caller is not caller or not is_dropped:
                if sample.later_reads < _MAX_READS_HELD:
                    self._samples.append(sample)
            elif is_edited and self._was_edited(sample, skip_referenced=True):
                self._warn_once(_LOOP_MESSAGE)

    def _was_edited(self, sample: _SampledItem, skip_referenced: bool) -> bool:
        load = partial(self.records.load, sample.index)
        if not _differs(sample.item, load(), skip_referenced, set()):
            return False
        # Some values, such as tensors with gradients, have different pickles even in two untouched copies.
        return not _differs(load(), load(), skip_referenced, set())

    def _raise_if_lost(self, sample: _SampledItem, message: str) -> None:
        """Raise an error unless the code that has read and edited `sample` may use the edited copy."""
        instruction = sample.caller, sample.offset
        if instruction not in self._uses_edits and is_write_only(*instruction):
            raise ProgramError(f"{sample.caller.co_filename}, line {sample.line}: {message}")
        self._uses_edits.add(instruction)

    def _warn_once(self, message: str) -> None:
        if not self._has_warned:
            self._has_warned = True
            warn(message)


def _calling_frame() -> FrameType:
    """Return the stack frame of the code that is reading the container, skipping wrappers such as tqdm."""
    frame = sys._getframe(1)
    while frame.f_back is not None and _module_name(frame).startswith(_FORWARDING_MODULES):
        frame = frame.f_back
    return frame


def _getitem_frame(frame: FrameType | None) -> FrameType | None:
    """Walk up the stack from `frame`, and return the nearest __getitem__ frame, or None if there is none."""
    while frame is not None and frame.f_code.co_name != "__getitem__":
        frame = frame.f_back
    return frame


def _is_loading_batch(frame: FrameType | None) -> bool:
    """Report whether `frame` or any of its callers is a Dataset method or part of a data loader."""
    while frame is not None:
        if frame.f_code.co_name in _DATASET_METHODS or _module_name(frame).startswith(_CONSUMING_MODULES):
            return True
        frame = frame.f_back
    return False


def _module_name(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def _differs(value: Any, original: Any, skip_referenced: bool, visited: set[int]) -> bool:
    """Recursively compare `value` with `original`, a fresh copy of the same item, and report whether it was modified.

    With `skip_referenced`, ignore nested objects that the program still references, since changes to those aren't lost.
    `visited` contains the ids of the objects already compared, to guard against cycles.
    """
    if type(value) is not type(original):
        return True
    if isinstance(value, (set, frozenset)):  # the order in a set's pickle may depend on addresses
        return len(value) != len(original)
    if _have_same_pickle(value, original):
        return False
    is_copied = isinstance(value, dict) and _has_shallow_copy(value, original)
    if skip_referenced and is_copied:
        return False
    if id(value) in visited:  # the item has a cycle
        return False
    visited.add(id(value))
    parts, original_parts = _members(value), _members(original)
    if not parts or parts.keys() != original_parts.keys():
        return True
    for key in parts:
        has_more_references = sys.getrefcount(parts[key]) > sys.getrefcount(original_parts[key])
        is_referenced = has_more_references and type(parts[key]) not in _IMMUTABLE
        if skip_referenced and is_referenced:
            continue
        if _differs(parts[key], original_parts[key], skip_referenced, visited):
            return True
    return False


def _has_shallow_copy(value: dict[Any, Any], original: dict[Any, Any]) -> bool:
    """Report whether the program appears to hold a shallow copy of `value`, such as dict(value).

    Such a copy raises the reference count of every key above its count in `original`, a freshly unpickled dict.
    """
    references, original_references = ({repr(key): sys.getrefcount(key) for key in each} for each in (value, original))
    interned = set(map(id, value)) & set(map(id, original))  # such keys are the same objects in all copies
    names = [repr(key) for key in value if key in original and id(key) not in interned]
    return bool(names) and all(references[name] > original_references.get(name, 0) for name in names)


def _have_same_pickle(value: object, original: object) -> bool:
    pickler = ItemPickler()
    with suppress(Exception):  # the program may have added a part that cannot be pickled
        return pickler.dumps(value) == pickler.dumps(original)
    return False


def _members(value: Any) -> dict[object, object]:
    """Return a container's items, or an object's attributes, as a dict.

    Private attributes and cached properties are omitted, because merely reading the object may set them.
    """
    if isinstance(value, dict):
        return dict(value)
    if isinstance(value, (list, tuple)):
        return dict(enumerate(value))
    return {
        name: attribute
        for name, attribute in getattr(value, "__dict__", {}).items()
        if not name.startswith("_") and not isinstance(getattr(type(value), name, None), cached_property)
    }
