"""Preserve a DataLoader's iterator and state when Accelerate or the Hugging Face Trainer rebuilds it.

prepare and skip_first_batches build a new PyTorch DataLoader, and store it as the base_dataloader of an adapter
(Accelerate's DataLoaderAdapter). The hooks change the new loader's class to shardfeed.DataLoader, and make it
share its position with the original loader.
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
    """Bookkeeping for one Accelerate adapter. It is stored separately so that it is not pickled with the adapter."""

    source: Adapter | None = None  # the adapter passed to skip_first_batches, if that call created this adapter
    skipped: int = 0  # the num_batches argument of skip_first_batches
    followed: object = None  # the loaded Record from which the adapter's epoch was last restored
    running: bool = False  # whether an iteration is in progress
    fetched: int = 0  # the number of next() calls that a DataLoaderDispatcher made for its latest step
    of_first_rank: object = None  # the lowest rank's state in the most recently loaded checkpoint
    of_this_rank: object = None


_notes: WeakKeyDictionary[object, _Notes] = WeakKeyDictionary()
# The adapters in which Accelerate replaced a shardfeed DataLoader with torchdata's StatefulDataLoader.
_replaced_by_torchdata: WeakSet[object] = WeakSet()


@around
def preparing(original: Function, dataloader: Any, *args: object, **kwargs: object) -> object:
    """Wrap Accelerate's prepare_data_loader so that a shardfeed DataLoader keeps its iterator and position."""
    prepared = original(dataloader, *args, **kwargs)
    if _keep_iterator(dataloader, prepared):
        _follow_loaded_epoch(_adapter(prepared))
    return prepared


@around
def skipping(original: Function, dataloader: Any, num_batches: int = 0, *args: object, **kwargs: object) -> object:
    """Wrap Accelerate's skip_first_batches so that a shardfeed DataLoader keeps its iterator and position."""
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
    """Return the loader inside Accelerate's TPU wrapper, or `loader` itself if it is not wrapped."""
    return loader.dataloader if type(loader).__name__ == "MpDeviceLoaderWrapper" else loader


def _base(loader: Any) -> Any:
    """Return the DataLoader inside Accelerate's DataLoaderAdapter, or `loader` itself if it is not wrapped."""
    return getattr(_adapter(loader), "__dict__", {}).get("base_dataloader", loader)


def _keep_iterator(source: Any, built: Any) -> bool:
    """Make `rebuilt`, which Accelerate created from `source`, use the same iterator class and position.

    Return True on success, and False if `source` does not use shardfeed's iterator or `rebuilt` cannot use it.
    """
    old, new = _base(source), _base(built)
    # Search the base classes too, because a subclass may override _get_iterator.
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
    if dataloader_class(new) is None:  # under python -m shardfeed, it already uses shardfeed's iterator
        new.__class__ = ours
    _share_position(old, new)
    return True


def _share_position(old: DataLoaderLike, new: DataLoaderLike) -> None:
    new._position(shared=old._position()).note_framework()


@around
def without_pickle_methods(original: Function, self: object, name: str) -> object:
    """Stop DataLoaderAdapter from forwarding __getstate__ and __setstate__ to a shardfeed DataLoader."""
    if name in ("__getstate__", "__setstate__") and dataloader_class(_base(self)) is not None:
        raise AttributeError(name)
    return original(self, name)


@around
def saving(original: Function, self: Adapter, *args: Any, **kwargs: Any) -> object:
    """Wrap DataLoaderAdapter.state_dict so that it returns the state of an underlying shardfeed DataLoader."""
    ours = dataloader_class(self.base_dataloader)
    if ours is None:
        _warn_if_replaced(self)
        return original(self, *args, **kwargs)
    return ours.state_dict(self.base_dataloader, *args, **kwargs)


@around
def loading(original: Function, self: Adapter, state_dict: object, *args: object, **kwargs: object) -> None:
    """Wrap DataLoaderAdapter.load_state_dict so that it restores a shardfeed DataLoader and the epoch counter."""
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
    """Make adapter.load_state_dict use `this_rank_state` whenever it is passed `first_rank_state`.

    For objects registered with register_for_checkpointing, Accelerate saves only the first rank's state.
    """
    _notes[adapter].of_first_rank = of_first_rank
    _notes[adapter].of_this_rank = of_this_rank


def _follow_loaded_epoch(adapter: Adapter) -> None:
    """Restore the adapter's epoch counter if a new state has been loaded.

    The adapter passes this counter to the sampler's set_epoch at the start of each iteration.
    """
    base: DataLoaderLike = _base(adapter)
    loaded = base._position().loaded
    notes = _notes.setdefault(adapter, _Notes())
    if loaded is notes.followed or next_epoch(loaded) is None:
        return
    notes.followed = loaded
    adapter.iteration = next_epoch(loaded)


@around
def without_state_updates(original: Function, self: Adapter, *args: object, **kwargs: object) -> None:
    """Stop Accelerate from calling state_dict on a shardfeed DataLoader after every batch."""
    if dataloader_class(self.base_dataloader) is None:
        original(self, *args, **kwargs)


@around
def fetching(original: Function, self: Adapter, *args: object, **kwargs: object) -> object:
    """Wrap DataLoaderDispatcher._fetch_batches to record how many times it calls next() on the loader."""
    if dataloader_class(self.base_dataloader) is None:
        return original(self, *args, **kwargs)
    iterations = self.base_dataloader._position().iterations
    before = iterations.calls
    batches = original(self, *args, **kwargs)
    _notes[self].fetched = iterations.calls - before
    return batches


@around
def iterating(original: Function, self: Adapter) -> object:
    """Wrap __iter__ of Accelerate's loaders so that a shardfeed DataLoader's position is tracked correctly."""
    if dataloader_class(self.base_dataloader) is None:
        return original(self)
    iterator = _iterate(self, original)
    self.base_dataloader._position().save_check.note_iterator(iterator)
    return iterator


def _iterate(adapter: Adapter, original: Function) -> Iterator[object]:
    """Yield the adapter's batches, keeping the batches that Accelerate prefetches out of the saved position."""
    position = adapter.base_dataloader._position()
    _follow_loaded_epoch(adapter)
    notes = _notes[adapter]
    steps, over = _loaded_steps(adapter) if notes.skipped else (0, False)
    if over and notes.skipped >= steps:
        return  # the saved iteration is complete and is skipped entirely, so keep the state for the next one
    if notes.source is not None:
        # The adapter from skip_first_batches cannot reach a deeply nested sampler, so set the epoch through its
        # source.
        notes.source.set_epoch(adapter.iteration)
    if not _reads(adapter):
        position.drop_loaded()  # this rank reads no batches, so the state would never be consumed
    # For an IterableDataset, the adapter skips by reading and discarding batches. Subtract the batches that the
    # loaded state already skips.
    discarded = adapter.skip_batches
    adapter.skip_batches = discarded if over else max(0, discarded - steps)
    notes.running = True
    position.iterations.expect_prefetching()
    try:
        for number, batch in enumerate(original(adapter)):
            calls_ahead = _calls_ahead(adapter)
            position.iterations.note_calls_ahead(calls_ahead)
            resumes.note_read_ahead(position.times, 0 if adapter.end_of_dataloader else calls_ahead)
            if number == 0:  # measure the prepared loader, since the unprepared one has the wrong epoch length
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
        notes.source.iteration = adapter.iteration  # otherwise the next epoch would repeat this one


def is_hooked(adapter: object) -> bool:
    """Report whether `adapter` is an Accelerate loader that has been patched to use shardfeed's iterator."""
    return adapter in _notes


def is_running(adapter: object) -> bool:
    """Report whether `adapter`, or a loader derived from it by skip_first_batches, is being iterated over."""
    return any(notes.running and (other is adapter or notes.source is adapter) for other, notes in _notes.items())


def _loaded_steps(adapter: Adapter) -> tuple[int, bool]:
    """Return the number of steps completed in the loaded state, and whether its epoch had finished."""
    loaded = adapter.base_dataloader._position().loaded
    result = [0, False]
    epoch = getattr(adapter.dataset, "epoch", None) if is_a(adapter, "SkipDataLoader") else adapter.iteration
    if loaded is not None and (loaded.over or loaded.epoch in (None, epoch)):
        result = [loaded.given, loaded.over]
    if is_a(adapter, "DataLoaderDispatcher"):  # all ranks must agree, but only rank 0 knows the position
        sys.modules[ACCELERATE].utils.broadcast_object_list(result)
        if not adapter.split_batches and not getattr(adapter, "submesh_tp", None):
            whole, rest = divmod(result[0], adapter.state.num_processes)
            result[0] = whole + 1 if rest and not adapter._drop_last else whole
    return result[0], bool(result[1])


def _calls_ahead(adapter: Adapter) -> int:
    """Return how many next() calls Accelerate has made to prefetch beyond the batch that it is yielding."""
    if is_a(adapter, "SkipDataLoader"):
        return 0
    if is_a(adapter, "DataLoaderDispatcher"):
        return 1 if adapter.end_of_dataloader else _notes[adapter].fetched
    return 1


def _reads(adapter: Adapter) -> bool:
    """Report whether this rank loads data itself. With a DataLoaderDispatcher, only rank 0 does."""
    return not is_a(adapter, "DataLoaderDispatcher") or adapter.state.process_index == 0


def is_a(adapter: object, name: str) -> bool:
    """Report whether `adapter` is an instance of the class `class_name` in accelerate.data_loader."""
    return isinstance(adapter, getattr(sys.modules[ACCELERATE].data_loader, name))
