"""Keep the iterator and the state of a DataLoader under Accelerate, and so under the Trainer of transformers.

prepare and skip_first_batches build a DataLoader of PyTorch, and put it into an adapter as base_dataloader.
The hooks give it our class, and the position of the loader that it was built from.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from .._base.importing import ACCELERATE
from .._base.warning import ResumeWarning, warn
from . import resumes
from .epochs import next_epoch, note_epoch
from .protocols import Adapter, DataLoaderLike
from .versions import warn_of_version
from .wrapping import Function, around, dataloader_class

LOSS = "Prepared loaders may use PyTorch's iterator, and may not resume with the same rows and augmentation"


@dataclass
class _Notes:
    """What the hooks know about an adapter. It is kept outside, so that the adapter's pickle is as usual."""

    source: Adapter | None = None  # the adapter that skip_first_batches made this one from
    skipped: int = 0  # its num_batches
    followed: object = None  # the loaded state that the adapter's epoch was last taken from
    running: bool = False  # whether the loop is in an iteration
    fetched: int = 0  # the calls of next for a dispatcher's latest step
    of_first_rank: object = None  # the first rank's state in the checkpoint that was loaded last
    of_this_rank: object = None


_notes: WeakKeyDictionary[object, _Notes] = WeakKeyDictionary()
_replaced_by_torchdata: WeakSet[object] = WeakSet()  # the adapters that were made from our loaders, but use torchdata


@around
def preparing(original: Function, dataloader: Any, *args: object, **kwargs: object) -> object:
    prepared = original(dataloader, *args, **kwargs)
    if _keep_iterator(dataloader, prepared):
        _follow_loaded_epoch(_adapter(prepared))
    return prepared


@around
def skipping(original: Function, dataloader: Any, num_batches: int = 0, *args: object, **kwargs: object) -> object:
    rest = original(dataloader, num_batches, *args, **kwargs)
    if _keep_iterator(dataloader, rest):
        source = _adapter(dataloader)
        notes = _notes[_adapter(rest)] = _Notes(skipped=num_batches)
        if source in _notes and hasattr(type(source), "set_epoch"):
            notes.source = source
            notes.followed = _notes[source].followed
            _adapter(rest).iteration = source.iteration  # before Accelerate 1.15, it would start at epoch 0
    return rest


def _adapter(loader: Any) -> Any:
    """Remove the wrapper that an adapter has on TPUs."""
    return loader.dataloader if type(loader).__name__ == "MpDeviceLoaderWrapper" else loader


def _base(loader: Any) -> Any:
    """Return the DataLoader in an adapter, or the loader itself."""
    return getattr(_adapter(loader), "__dict__", {}).get("base_dataloader", loader)


def _keep_iterator(source: Any, built: Any) -> bool:
    """Give a loader that Accelerate has built the iterator and position of its source.

    Report whether that is our iterator.
    """
    old, new = _base(source), _base(built)
    # A subclass may have extended _get_iterator.
    marks = [getattr(vars(cls).get("_get_iterator"), "_shardfeed", None) for cls in type(old).__mro__]
    ours = next(filter(None, marks), None)
    if ours is None:
        return False
    if getattr(built, "use_stateful_dataloader", False):
        warn(
            "Batches will be loaded by torchdata instead of shardfeed, because Accelerate's use_stateful_dataloader "
            "option is enabled. Disable the option to use shardfeed."
        )
        _replaced_by_torchdata.add(_adapter(built))
        return False
    if type(new) is not sys.modules["torch.utils.data"].DataLoader and dataloader_class(new) is None:
        reason = f"Accelerate created a loader of unexpected type {type(new).__name__}"
        warn_of_version(ACCELERATE, reason, LOSS, ResumeWarning)
        return False
    if dataloader_class(new) is None:  # under python -m shardfeed, it has our iterator already
        new.__class__ = ours
    _share_position(old, new)
    return True


def _share_position(old: DataLoaderLike, new: DataLoaderLike) -> None:
    new._position(shared=old._position()).note_framework()


@around
def without_pickle_methods(original: Function, self: object, name: str) -> object:
    # An adapter takes missing attributes from its DataLoader.
    if name in ("__getstate__", "__setstate__") and dataloader_class(_base(self)) is not None:
        raise AttributeError(name)
    return original(self, name)


@around
def saving(original: Function, self: Adapter, *args: Any, **kwargs: Any) -> object:
    ours = dataloader_class(self.base_dataloader)
    if ours is None:
        _warn_if_replaced(self)
        return original(self, *args, **kwargs)
    return ours.state_dict(self.base_dataloader, *args, **kwargs)


@around
def loading(original: Function, self: Adapter, state_dict: object, *args: object, **kwargs: object) -> None:
    ours = dataloader_class(self.base_dataloader)
    if ours is None:
        _warn_if_replaced(self)
        original(self, state_dict, *args, **kwargs)
        return
    notes = _notes.get(self, _Notes())
    ours.load_state_dict(self.base_dataloader, notes.of_this_rank if state_dict == notes.of_first_rank else state_dict)
    _follow_loaded_epoch(self)


def _warn_if_replaced(adapter: Adapter) -> None:
    if adapter in _replaced_by_torchdata:
        warn(
            "This checkpoint has torchdata's loader state instead of shardfeed's, because Accelerate's "
            "use_stateful_dataloader option is enabled. A resumed run may get different rows and augmentation. "
            "Disable the option, and pass the prepared loader to accelerator.register_for_checkpointing.",
            ResumeWarning,
        )


def prefer_own_state(adapter: object, of_first_rank: object, of_this_rank: object) -> None:
    """Make an adapter load this rank's state. For a registered object, Accelerate saves only the first rank's."""
    _notes[adapter].of_first_rank = of_first_rank
    _notes[adapter].of_this_rank = of_this_rank


def _follow_loaded_epoch(adapter: Adapter) -> None:
    """Take an adapter's epoch, which it sets in the sampler at each iteration, from a newly loaded state."""
    base: DataLoaderLike = _base(adapter)
    loaded = base._position().loaded
    notes = _notes.setdefault(adapter, _Notes())
    if loaded is notes.followed or next_epoch(loaded) is None:
        return
    notes.followed = loaded
    adapter.iteration = next_epoch(loaded)


@around
def without_state_updates(original: Function, self: Adapter, *args: object, **kwargs: object) -> None:
    if dataloader_class(self.base_dataloader) is None:
        original(self, *args, **kwargs)


@around
def fetching(original: Function, self: Adapter, *args: object, **kwargs: object) -> object:
    if dataloader_class(self.base_dataloader) is None:
        return original(self, *args, **kwargs)
    iterations = self.base_dataloader._position().iterations
    before = iterations.calls
    batches = original(self, *args, **kwargs)
    _notes[self].fetched = iterations.calls - before
    return batches


@around
def iterating(original: Function, self: Adapter) -> object:
    if dataloader_class(self.base_dataloader) is None:
        return original(self)
    iterator = _iterate(self, original)
    self.base_dataloader._position().save_check.note_iterator(iterator)
    return iterator


def _iterate(adapter: Adapter, original: Function) -> Iterator[object]:
    """Run one iteration of an adapter, and keep the position at the batch that the loop has."""
    position = adapter.base_dataloader._position()
    _follow_loaded_epoch(adapter)
    notes = _notes[adapter]
    steps, over = _loaded_steps(adapter) if notes.skipped else (0, False)
    if over and notes.skipped >= steps:
        return  # the program skips all of the iteration that has ended, so the state is for its next iteration
    if notes.source is not None:
        notes.source.set_epoch(adapter.iteration)  # the skipping adapter can't reach a sampler that is nested deeply
    if not _reads(adapter):
        position.drop_loaded()  # no batch would use it up
    # For an IterableDataset, the adapter reads and discards batches. A loaded state has skipped some of them already.
    discarded = adapter.skip_batches
    adapter.skip_batches = discarded if over else max(0, discarded - steps)
    notes.running = True
    position.iterations.expect_prefetching()
    try:
        for number, batch in enumerate(original(adapter)):
            calls_ahead = _calls_ahead(adapter)
            position.iterations.note_calls_ahead(calls_ahead)
            resumes.note_read_ahead(position.times, 0 if adapter.end_of_dataloader else calls_ahead)
            if number == 0:  # the loader before prepare would get the epoch's length wrong
                position.measure(adapter.base_dataloader)
                note_epoch(position.current, vars(adapter).get("iteration"))
            yield batch
            # After the last step, no further next() would make this iteration current again.
            position.iterations.forget_peek()
    finally:
        adapter.skip_batches = discarded
        notes.running = False
    position.iterations.note_calls_ahead(0)
    if notes.source is not None:
        notes.source.iteration = adapter.iteration  # or the next epoch would repeat this one


def is_hooked(adapter: object) -> bool:
    """Report whether the hooks have given an adapter our iterator."""
    return adapter in _notes


def is_running(adapter: object) -> bool:
    """Report whether the loop is in an iteration of an adapter, or of one that skip_first_batches has made from it."""
    return any(notes.running and (other is adapter or notes.source is adapter) for other, notes in _notes.items())


def _loaded_steps(adapter: Adapter) -> tuple[int, bool]:
    """Return the steps that the loop had taken in the loaded iteration, and whether that iteration had ended."""
    loaded = adapter.base_dataloader._position().loaded
    result = [0, False]
    epoch = getattr(adapter.dataset, "epoch", None) if is_a(adapter, "SkipDataLoader") else adapter.iteration
    if loaded is not None and (loaded.over or loaded.epoch in (None, epoch)):
        result = [loaded.given, loaded.over]
    if is_a(adapter, "DataLoaderDispatcher"):  # the ranks must agree, and only rank 0 knows
        sys.modules[ACCELERATE].utils.broadcast_object_list(result)
        if not adapter.split_batches and not getattr(adapter, "submesh_tp", None):
            whole, rest = divmod(result[0], adapter.state.num_processes)
            result[0] = whole + 1 if rest and not adapter._drop_last else whole
    return result[0], bool(result[1])


def _calls_ahead(adapter: Adapter) -> int:
    """Return the calls of next that an adapter has made after the batch that it yields."""
    if is_a(adapter, "SkipDataLoader"):
        return 0
    if is_a(adapter, "DataLoaderDispatcher"):
        return 1 if adapter.end_of_dataloader else _notes[adapter].fetched
    return 1


def _reads(adapter: Adapter) -> bool:
    """Report whether an adapter reads on this rank. A dispatcher reads on rank 0 for all ranks."""
    return not is_a(adapter, "DataLoaderDispatcher") or adapter.state.process_index == 0


def is_a(adapter: object, name: str) -> bool:
    """Report whether an object is of one of Accelerate's classes of adapters."""
    return isinstance(adapter, getattr(sys.modules[ACCELERATE].data_loader, name))
