"""Preserve a DataLoader's iterator and state when Accelerate or the Hugging Face Trainer rebuilds it.

prepare and skip_first_batches build a new PyTorch DataLoader, and store it as the base_dataloader of an adapter
(Accelerate's DataLoaderAdapter). The hooks change the new loader's class to shardfeed.DataLoader, and make it
share its position with the original loader.
"""

import sys
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from .._base.importing import ACCELERATE
from .._base.warning import ResumeWarning, warn
from . import resumes
from .epochs import next_epoch, record_epoch
from .protocols import Adapter, DataLoaderLike
from .versions import warn_incompatible
from .wrapping import Function, around, dataloader_class

IMPACT = "Prepared loaders may use PyTorch's iterator, and may not resume with the same rows and augmentation"


@dataclass
class _AdapterInfo:
    """Bookkeeping for one Accelerate adapter. It is stored separately so that it is not pickled with the adapter."""

    source: Adapter | None = None  # the adapter passed to skip_first_batches, if that call created this adapter
    skipped: int = 0  # the num_batches argument of skip_first_batches
    epoch_record: object = None  # the loaded Record from which the adapter's epoch was last restored
    is_iterating: bool = False  # whether an iteration is in progress
    fetch_calls: int = 0  # the number of next() calls that a DataLoaderDispatcher made for its latest step
    first_rank_state: object = None  # the lowest rank's state in the most recently loaded checkpoint
    this_rank_state: object = None


_adapter_info: WeakKeyDictionary[object, _AdapterInfo] = WeakKeyDictionary()
# The adapters in which Accelerate replaced a shardfeed DataLoader with torchdata's StatefulDataLoader.
_replaced_by_torchdata: WeakSet[object] = WeakSet()


@around
def on_prepare(original: Function, dataloader: Any, *args: object, **kwargs: object) -> object:
    """Wrap Accelerate's prepare_data_loader so that a shardfeed DataLoader keeps its iterator and position."""
    prepared = original(dataloader, *args, **kwargs)
    if _preserve_iterator(dataloader, prepared):
        _restore_epoch(_unwrap_tpu_loader(prepared))
    return prepared


@around
def on_skip_first_batches(
    original: Function, dataloader: Any, num_batches: int = 0, *args: object, **kwargs: object
) -> object:
    """Wrap Accelerate's skip_first_batches so that a shardfeed DataLoader keeps its iterator and position."""
    rest = original(dataloader, num_batches, *args, **kwargs)
    if _preserve_iterator(dataloader, rest):
        source = _unwrap_tpu_loader(dataloader)
        info = _adapter_info[_unwrap_tpu_loader(rest)] = _AdapterInfo(skipped=num_batches)
        if source in _adapter_info and hasattr(type(source), "set_epoch"):
            info.source = source
            info.epoch_record = _adapter_info[source].epoch_record
            _unwrap_tpu_loader(rest).iteration = source.iteration  # before Accelerate 1.15, it would start at epoch 0
    return rest


def _unwrap_tpu_loader(loader: Any) -> Any:
    """Return the loader inside Accelerate's TPU wrapper, or `loader` itself if it is not wrapped."""
    return loader.dataloader if type(loader).__name__ == "MpDeviceLoaderWrapper" else loader


def _base_dataloader(loader: Any) -> Any:
    """Return the DataLoader inside Accelerate's DataLoaderAdapter, or `loader` itself if it is not wrapped."""
    return getattr(_unwrap_tpu_loader(loader), "__dict__", {}).get("base_dataloader", loader)


def _preserve_iterator(source: Any, rebuilt: Any) -> bool:
    """Make `rebuilt`, which Accelerate created from `source`, use the same iterator class and position.

    Return True on success, and False if `source` does not use shardfeed's iterator or `rebuilt` cannot use it.
    """
    old, new = _base_dataloader(source), _base_dataloader(rebuilt)
    # Search the base classes too, because a subclass may override _get_iterator.
    marks = [getattr(vars(cls).get("_get_iterator"), "_shardfeed", None) for cls in type(old).__mro__]
    loader_class = next(filter(None, marks), None)
    if loader_class is None:
        return False
    if getattr(rebuilt, "use_stateful_dataloader", False):
        warn(
            "Batches will be loaded by torchdata instead of shardfeed, because Accelerate's use_stateful_dataloader "
            "option is enabled. Disable the option to use shardfeed."
        )
        _replaced_by_torchdata.add(_unwrap_tpu_loader(rebuilt))
        return False
    if type(new) is not sys.modules["torch.utils.data"].DataLoader and dataloader_class(new) is None:
        reason = f"Accelerate created a loader of unexpected type {type(new).__name__}"
        warn_incompatible(ACCELERATE, reason, IMPACT, ResumeWarning)
        return False
    if dataloader_class(new) is None:  # under python -m shardfeed, it already uses shardfeed's iterator
        new.__class__ = loader_class
    _share_position(old, new)
    return True


def _share_position(old: DataLoaderLike, new: DataLoaderLike) -> None:
    new._position(shared=old._position()).mark_in_framework()


@around
def hide_pickle_methods(original: Function, self: object, name: str) -> object:
    """Stop DataLoaderAdapter from forwarding __getstate__ and __setstate__ to a shardfeed DataLoader."""
    if name in ("__getstate__", "__setstate__") and dataloader_class(_base_dataloader(self)) is not None:
        raise AttributeError(name)
    return original(self, name)


@around
def on_save(original: Function, self: Adapter, *args: Any, **kwargs: Any) -> object:
    """Wrap DataLoaderAdapter.state_dict so that it returns the state of an underlying shardfeed DataLoader."""
    loader_class = dataloader_class(self.base_dataloader)
    if loader_class is None:
        _warn_if_replaced(self)
        return original(self, *args, **kwargs)
    return loader_class.state_dict(self.base_dataloader, *args, **kwargs)


@around
def on_load(original: Function, self: Adapter, state_dict: object, *args: object, **kwargs: object) -> None:
    """Wrap DataLoaderAdapter.load_state_dict so that it restores a shardfeed DataLoader and the epoch counter."""
    loader_class = dataloader_class(self.base_dataloader)
    if loader_class is None:
        _warn_if_replaced(self)
        original(self, state_dict, *args, **kwargs)
        return
    info = _adapter_info.get(self, _AdapterInfo())
    loader_class.load_state_dict(
        self.base_dataloader, info.this_rank_state if state_dict == info.first_rank_state else state_dict
    )
    _restore_epoch(self)


def _warn_if_replaced(adapter: Adapter) -> None:
    if adapter in _replaced_by_torchdata:
        warn(
            "This checkpoint has torchdata's loader state instead of shardfeed's, because Accelerate's "
            "use_stateful_dataloader option is enabled. A resumed run may get different rows and augmentation. "
            "Disable the option, and pass the prepared loader to accelerator.register_for_checkpointing.",
            ResumeWarning,
        )


def substitute_rank_state(adapter: object, first_rank_state: object, this_rank_state: object) -> None:
    """Make adapter.load_state_dict use `this_rank_state` whenever it is passed `first_rank_state`.

    For objects registered with register_for_checkpointing, Accelerate saves only the first rank's state.
    """
    _adapter_info[adapter].first_rank_state = first_rank_state
    _adapter_info[adapter].this_rank_state = this_rank_state


def _restore_epoch(adapter: Adapter) -> None:
    """Restore the adapter's epoch counter if a new state has been loaded.

    The adapter passes this counter to the sampler's set_epoch at the start of each iteration.
    """
    base: DataLoaderLike = _base_dataloader(adapter)
    loaded = base._position().loaded
    info = _adapter_info.setdefault(adapter, _AdapterInfo())
    if loaded is info.epoch_record or next_epoch(loaded) is None:
        return
    info.epoch_record = loaded
    adapter.iteration = next_epoch(loaded)


@around
def skip_state_update(original: Function, self: Adapter, *args: object, **kwargs: object) -> None:
    """Stop Accelerate from calling state_dict on a shardfeed DataLoader after every batch."""
    if dataloader_class(self.base_dataloader) is None:
        original(self, *args, **kwargs)


@around
def on_fetch_batches(original: Function, self: Adapter, *args: object, **kwargs: object) -> object:
    """Wrap DataLoaderDispatcher._fetch_batches to record how many times it calls next() on the loader."""
    if dataloader_class(self.base_dataloader) is None:
        return original(self, *args, **kwargs)
    iterations = self.base_dataloader._position().iterations
    before = iterations.calls
    batches = original(self, *args, **kwargs)
    _adapter_info[self].fetch_calls = iterations.calls - before
    return batches


@around
def on_iter(original: Function, self: Adapter) -> object:
    """Wrap __iter__ of Accelerate's loaders so that a shardfeed DataLoader's position is tracked correctly."""
    if dataloader_class(self.base_dataloader) is None:
        return original(self)
    iterator = _iterate(self, original)
    self.base_dataloader._position().save_check.note_iterator(iterator)
    return iterator


def _iterate(adapter: Adapter, original: Function) -> Iterator[object]:
    """Yield the adapter's batches, keeping the batches that Accelerate prefetches out of the saved position."""
    position = adapter.base_dataloader._position()
    position.restore_after_peek(adapter.base_dataloader)
    position.restore_after_evaluation(adapter.base_dataloader)
    _restore_epoch(adapter)
    info = _adapter_info[adapter]
    steps, is_finished = _loaded_steps(adapter) if info.skipped else (0, False)
    if is_finished and info.skipped >= steps:
        return  # the saved iteration is complete and is skipped entirely, so keep the state for the next one
    if info.source is not None:
        # The adapter from skip_first_batches cannot reach a deeply nested sampler, so set the epoch through its
        # source.
        info.source.set_epoch(adapter.iteration)
    if not _reads_on_this_rank(adapter):
        position.discard_loaded_state()  # this rank reads no batches, so the state would never be consumed
    # For an IterableDataset, the adapter skips by reading and discarding batches. Subtract the batches that the
    # loaded state already skips.
    discarded = adapter.skip_batches
    adapter.skip_batches = discarded if is_finished else max(0, discarded - steps)
    info.is_iterating = True
    position.iterations.expect_prefetching()
    try:
        for number, batch in enumerate(original(adapter)):
            calls_ahead = _count_prefetch_calls(adapter)
            position.iterations.set_calls_ahead(calls_ahead)
            resumes.record_prefetched(position.times, 0 if adapter.end_of_dataloader else calls_ahead)
            if number == 0:  # measure the prepared loader, since the unprepared one has the wrong epoch length
                position.measure(adapter.base_dataloader)
                record_epoch(position.current, vars(adapter).get("iteration"))
            yield batch
            # After the last step, no further next() would make this iteration current again.
            position.iterations.forget_peek()
    finally:
        adapter.skip_batches = discarded
        info.is_iterating = False
    position.iterations.set_calls_ahead(0)
    if info.source is not None:
        info.source.iteration = adapter.iteration  # otherwise the next epoch would repeat this one


def is_hooked(adapter: object) -> bool:
    """Report whether `adapter` is an Accelerate loader that has been patched to use shardfeed's iterator."""
    return adapter in _adapter_info


def is_running(adapter: object) -> bool:
    """Report whether `adapter`, or a loader derived from it by skip_first_batches, is being iterated over."""
    return any(
        info.is_iterating and (other is adapter or info.source is adapter) for other, info in _adapter_info.items()
    )


def _loaded_steps(adapter: Adapter) -> tuple[int, bool]:
    """Return the number of steps completed in the loaded state, and whether its epoch had finished."""
    loaded = adapter.base_dataloader._position().loaded
    result = [0, False]
    epoch = getattr(adapter.dataset, "epoch", None) if is_adapter_type(adapter, "SkipDataLoader") else adapter.iteration
    if loaded is not None and (loaded.over or loaded.epoch in (None, epoch)):
        result = [loaded.given, loaded.over]
    if is_adapter_type(adapter, "DataLoaderDispatcher"):  # all ranks must agree, but only rank 0 knows the position
        sys.modules[ACCELERATE].utils.broadcast_object_list(result)
        if not adapter.split_batches and not getattr(adapter, "submesh_tp", None):
            whole, rest = divmod(result[0], adapter.state.num_processes)
            result[0] = whole + 1 if rest and not adapter._drop_last else whole
    return result[0], bool(result[1])


def _count_prefetch_calls(adapter: Adapter) -> int:
    """Return how many next() calls Accelerate has made to prefetch beyond the batch that it is yielding."""
    if is_adapter_type(adapter, "SkipDataLoader"):
        return 0
    if is_adapter_type(adapter, "DataLoaderDispatcher"):
        return 1 if adapter.end_of_dataloader else _adapter_info[adapter].fetch_calls
    return 1


def _reads_on_this_rank(adapter: Adapter) -> bool:
    """Report whether this rank loads data itself. With a DataLoaderDispatcher, only rank 0 does."""
    return not is_adapter_type(adapter, "DataLoaderDispatcher") or adapter.state.process_index == 0


def is_adapter_type(adapter: object, class_name: str) -> bool:
    """Report whether `adapter` is an instance of the class `class_name` in accelerate.data_loader."""
    return isinstance(adapter, getattr(sys.modules[ACCELERATE].data_loader, class_name))
