"""Let Lightning disable a Loader's shuffling, and resume the Loader from any checkpoint."""

from typing import Any
from weakref import WeakKeyDictionary

from .._base.warning import ResumeWarning, refuse_resume, warn
from .lightning_cycles import first_epoch, register_fit_loop, warn_if_epoch_is_behind
from .lightning_dataloader import count_pending_batches, is_managed, package_name
from .lightning_gathering import merge_states, needs_gathering, gather_from_ranks
from .protocols import LoaderLike
from .refusing import describe_cause
from .versions import check_resume_is_supported
from .wrapping import Function, around, is_loader

# Maps each fit loop to the end-of-epoch states that were already loaded, so that they are not loaded twice.
_loaded_states: WeakKeyDictionary[object, list[object]] = WeakKeyDictionary()


@around
def disable_shuffling(original: Function, dataloader: object, *args: object, **kwargs: object) -> object:
    """Wrap Lightning's _update_dataloader so that overfit_batches gets an unshuffled copy of a Loader."""
    # Unless the loader is a DataLoader, Lightning calls this function only for overfit_batches.
    return dataloader._in_fixed_order() if is_loader(dataloader) else original(dataloader, *args, **kwargs)


@around
def disable_prefetch(original: Function, fetcher: Any) -> object:
    """Disable Lightning's prefetching for endless Streams, since a prefetched batch would be lost on resuming."""
    if any(is_loader(loader) and loader._endless for loader in fetcher.combined_loader.flattened):
        fetcher.prefetch_batches = 0
    return original(fetcher)


@around
def load_epoch_end_states(original: Function, loop: Any, *args: object, **kwargs: object) -> None:
    """Restore Loader states from an end-of-epoch checkpoint, which Lightning would otherwise ignore."""
    original(loop, *args, **kwargs)
    if loop._combined_loader is None:
        return
    register_fit_loop(loop)
    states = loop._combined_loader_states_to_load  # empty if Lightning has loaded them
    if not states or _loaded_states.get(loop) is states:
        return
    _loaded_states[loop] = states
    stateful = [loader for loader in loop._combined_loader.flattened if _is_saved_by_lightning(loader)]
    for index, loader in enumerate(stateful):
        if not is_loader(loader) or loader._own is not None:
            continue
        saved = _as_list(states[index]) if len(states) == len(stateful) else []
        if saved and "global_batch" in saved[0]:
            _load_at_epoch_start(loop, loader, saved)
        else:  # the checkpoint was saved with different loaders
            loader._offer(None, 1, "")


@around
def on_setup_data(original: Function, loop: Any, *args: object, **kwargs: object) -> None:
    """Wrap _FitLoop.setup_data to restore Loader states even if it first ran before the checkpoint was read."""
    original(loop, *args, **kwargs)
    if loop._combined_loader is None:
        return
    stateful = list(filter(_is_saved_by_lightning, loop._combined_loader.flattened))
    if stateful and all(is_loader(loader) and loader._position.owner is None for loader in stateful):
        loop._load_combined_loader_states()


@around
def save_all_ranks(original: Function, loop: Any, *args: object, **kwargs: object) -> object:
    """Wrap _FitLoop.on_save_checkpoint to gather the Loader states of all ranks into the checkpoint."""
    checkpoint = original(loop, *args, **kwargs)
    states = checkpoint.get("combined_loader")
    if states:
        for index, loader in enumerate(filter(_is_saved_by_lightning, loop._combined_loader.flattened)):
            if is_loader(loader) and _may_have_prefetched(loop):
                states[index] = loader._state_before(count_pending_batches(loop)) or states[index]
            if needs_gathering(loader):
                states[index] = merge_states(loader, states[index], gather_from_ranks(loop.trainer, states[index]))
    return checkpoint


def _may_have_prefetched(loop: Any) -> bool:
    """Report whether the fit loop is mid-epoch with several loaders, in which case Lightning may have read ahead."""
    if len(loop._combined_loader.flattened) <= 1:
        return False
    return not loop.epoch_loop.batch_progress.is_last_batch and bool(loop._data_fetcher)


def _is_saved_by_lightning(loader: object) -> bool:
    """Report whether Lightning's built-in checkpointing saves the state of `loader`."""
    return hasattr(loader, "state_dict") and hasattr(loader, "load_state_dict") and not is_managed(loader)


def _as_list(state: object) -> list[Any]:
    """Wrap a single state in a list. A list or tuple of per-rank states is returned as a list."""
    return list(state) if isinstance(state, (list, tuple)) else [state]


def _load_at_epoch_start(loop: Any, loader: LoaderLike, states: list[dict[str, Any]]) -> None:
    """Load `states` into the Loader, with the position moved to the start of Lightning's next epoch.

    With limit_train_batches, the saved position is in the middle of the previous epoch. An endless Stream keeps
    its saved position.
    """
    start = {} if loader._endless else {"epoch": first_epoch(loop, loader, states[0]), "batch": 0}
    try:
        loader.load_state_dict([{**state, **start} for state in states])
    except ValueError as error:
        if loop.trainer.reload_dataloaders_every_n_epochs:  # each epoch may use different data
            return
        if loader._keeps_position():
            raise
        refuse_resume(
            "The Loader's state could not be restored from the checkpoint, so the next epoch may use a different "
            "sample order. Check that the Loader has the same data and arguments as when the "
            f"checkpoint was saved. Cause: {describe_cause(error)}"
        )
    warn_if_epoch_is_behind(loop, loader, states[0]["epoch"])
    _check_truncated_epoch(loop, loader, states[0])


def _check_truncated_epoch(loop: Any, loader: LoaderLike, state: dict[str, Any]) -> None:
    """Raise if a resumed Stream will skip batches because Lightning ended the epoch early, as with max_steps."""
    if not loader._reader.table["streams"] or loader._endless or loader._position.changed:
        return
    limits = loop._combined_loader.limits
    if len(limits) != 1 or not 0 < state["batch"] < limits[0]:
        return
    message = (
        f"Lightning ended epoch {state['epoch']} after {state['batch']} of {limits[0]} batches, so the resumed "
        "Stream will skip the remaining batches of that epoch. To resume without skipping, use a checkpoint saved "
        "by ModelCheckpoint(every_n_train_steps=...), or create the Stream without a length."
    )
    if loop.epoch_loop.batch_progress.is_last_batch:  # the program ended the epoch, as with limit_train_batches
        warn(message, ResumeWarning)
    else:
        refuse_resume(message)


@around
def on_epoch_loop_reset(original: Function, loop: Any, *args: object, **kwargs: object) -> None:
    """Wrap _TrainingEpochLoop.reset to synchronize Lightning's batch counters with a resumed Loader."""
    # Lightning uses the batch count in its checkpoint to decide when the epoch ends. If the mixture's length or the
    # global batch size has changed, that count no longer matches the Loader's, and the rest of the epoch would be
    # skipped. With max_steps, Lightning also keeps the count of a finished epoch, and would skip the whole next
    # epoch.
    loaders: list[object] = loop.trainer.fit_loop._combined_loader.flattened
    for loader in filter(is_loader, loaders):
        loader._position.save_check.disable()
        loader._position.loops.infers_limit = False
        if loop.restarting and loader._position.is_loaded():
            check_resume_is_supported(package_name(loop))
        if loop.trainer.lightning_module.automatic_optimization:
            loader._compare_accumulation(loop.trainer.accumulate_grad_batches, "Lightning's accumulate_grad_batches")
    original(loop, *args, **kwargs)
    _sync_batch_progress(loop, loaders)


def _sync_batch_progress(loop: Any, loaders: list[object]) -> None:
    """Set Lightning's batch counters to the Loader's restored position, if there is only one training loader.

    This is needed if the data or the global batch size has changed, if batches were skipped, or if the position is
    at the start of an epoch.
    """
    loader = loaders[0] if len(loaders) == 1 else None
    if not loop.restarting or not is_loader(loader):
        return
    position = loader._position
    if not position.is_loaded():
        return
    if loader._endless:
        _align_accumulation(loop, loader)
        return
    epoch, batch, _ = position.start(loader._reader)
    if epoch > position._loaded["epoch"]:
        _check_truncated_epoch(loop.trainer.fit_loop, loader, position._loaded)
    count_may_differ = position.changed or position.has_skipped or batch == 0
    if count_may_differ and batch < loop.trainer.num_training_batches:
        count = loop.batch_progress.current
        count.ready = count.started = count.processed = count.completed = batch
        loop.batch_progress.is_last_batch = False
        epochs = loop.trainer.fit_loop.epoch_progress.current
        epochs.completed = epochs.processed  # as Lightning does without max_steps


def _align_accumulation(loop: Any, loader: LoaderLike) -> None:
    """Adjust Lightning's batch counters so that its optimizer steps line up with those of an endless Stream.

    Lightning derives the gradient accumulation boundaries from its batch count, which reflects the saved run's
    settings.
    """
    accumulation = loader._reader.accumulation()
    if accumulation == 1 or not loader._position.changed:
        return
    batch = loader._position.start(loader._reader)[1]
    count = loop.batch_progress.current
    done = count.completed + (batch - count.completed) % accumulation
    count.ready = count.started = count.processed = count.completed = done
