"""Resume a DataLoader exactly under Lightning.

Lightning creates its first iterator before it sets the epoch, and ignores loader states that were saved at the end
of an epoch. The hooks therefore store the states under a separate checkpoint key, load them just before the first
batch, and restart the iteration. Lightning ignores that key, so the checkpoints also load without shardfeed. A
loader whose state is stored this way is called "managed".

With a single rank, the checkpoint also contains the state of torch's CPU generator, which determines the shuffle
order of later epochs. Every new DataLoader iterator draws a seed from that generator. An uninterrupted run and a
resumed run do not create exactly the same iterators, so the hooks compensate for the difference.
"""

import importlib
import inspect
import math
import sys
import warnings
from dataclasses import dataclass
from typing import Any, TypeGuard
from weakref import WeakKeyDictionary, WeakSet

from .._base.warning import ResumeWarning, refuse_resume, warn
from . import resumes
from .lightning_gathering import gather_from_ranks
from .protocols import DataLoaderLike
from .refusing import describe_cause
from .versions import check_resume_is_supported
from .wrapping import (
    Function,
    around,
    dataloader_class,
    is_dataloader,
    is_loader,
    is_shardfeed_instance,
    require_dataloader_class,
)


_KEY = "shardfeed"
_EPOCH_RESTARTS = (
    "shardfeed cannot resume in the middle of this epoch. The loader restarts from the epoch's first rows, so "
    "some rows will be repeated and others skipped. To avoid this, resume from the end of an epoch. Cause: "
)
_ORDER_DIFFERS = (
    "shardfeed is starting this epoch without the loader's saved state, so the rows may be in a different order. "
    "Cause: "
)
# This is only a warning, because a checkpoint that was saved without shardfeed must keep loading as it did.
_NO_STATE = f"{_EPOCH_RESTARTS}The checkpoint does not contain the DataLoader's state."
IMPACT = "A run that resumes from a checkpoint may receive different rows and augmentation"


@dataclass
class _Checkpoint:
    """The training loader states from a Lightning checkpoint that is being restored."""

    entry: dict[str, Any] | None  # the result of _collect_states, or None if saved without shardfeed
    lightning_states: list[object]  # the loader states that Lightning itself saved
    epoch: int  # the last epoch that had started
    restores_unmanaged: bool = True  # whether Lightning restores the loaders that shardfeed does not manage
    is_loaded: bool = False  # whether the states were loaded early, before Lightning recreated the loaders


# The checkpoint that each fit loop has loaded. It is kept until the loop's first batch.
_pending: WeakKeyDictionary[object, _Checkpoint] = WeakKeyDictionary()
_seen: WeakSet[object] = WeakSet()  # the fit loops whose checkpoint the hooks have read


@around
def on_update_dataloader(
    original: Function, dataloader: object, sampler: object, mode: object = None, *args: object, **kwargs: object
) -> object:
    """Wrap Lightning's _update_dataloader to link a rebuilt DataLoader to the one that the user created."""
    rebuilt = original(dataloader, sampler, mode, *args, **kwargs)
    # The same loader may also be rebuilt for validation.
    link_rebuilt_loader(dataloader, rebuilt, with_state=mode == "train")
    return rebuilt


def link_rebuilt_loader(original: object, rebuilt: object, with_state: bool) -> None:
    """Make `rebuilt` use the options of `original`, and include its iterations in the original's statistics.

    Lightning replaces the user's loader with a copy that has a DistributedSampler. If `with_state` is true, the
    original's state_dict and load_state_dict are forwarded to the copy, and any loaded state is transferred to it.

    The two loaders cannot simply share a position: the contents of a state depend on the copy's sampler, and
    reading a batch from the original must not advance the copy.
    """
    if not is_dataloader(original) or not is_dataloader(rebuilt):
        return
    loader_class = require_dataloader_class(original)
    position = original._position()
    rebuilt._position().inherit_from(position)
    if not with_state:
        return
    # A loader may be rebuilt many times.
    running: DataLoaderLike = original if position.rebuilt is None else position.rebuilt
    if running._position().has_loaded_state():
        loader_class.load_state_dict(rebuilt, loader_class.state_dict(running))
        running._position().discard_loaded_state()
    position.set_rebuilt(rebuilt)


def is_managed(loader: object) -> TypeGuard[DataLoaderLike]:
    """Report whether shardfeed, rather than Lightning, saves and restores the state of `loader`.

    This is true for any DataLoader that uses shardfeed's iterator and does not override state_dict.
    """
    loader_class = dataloader_class(loader)
    return (
        loader_class is not None
        and getattr(type(loader), "state_dict", loader_class.state_dict) is loader_class.state_dict
    )


@around
def on_state_dicts(original: Function, self: Any, *args: object, **kwargs: object) -> object:
    """Wrap CombinedLoader._state_dicts to omit the DataLoaders whose states shardfeed saves separately."""
    return original(_exclude_managed(self), *args, **kwargs)


@around
def on_load_state_dicts(original: Function, self: Any, states: list[object], *args: object, **kwargs: object) -> object:
    """Wrap CombinedLoader._load_state_dicts to skip the DataLoaders whose states shardfeed restores separately."""
    migrated = _find_migrated_loaders(self.flattened, states)
    states = [state for index, state in enumerate(states) if index not in migrated]
    return original(_exclude_managed(self), states, *args, **kwargs)


def _exclude_managed(combined: Any) -> Any:
    """Return a CombinedLoader that omits the DataLoaders whose states shardfeed saves separately."""
    unmanaged = [loader for loader in combined.flattened if not is_managed(loader)]
    return type(combined)(unmanaged) if len(unmanaged) < len(combined.flattened) else combined


def _find_migrated_loaders(loaders: list[object], states: list[object]) -> dict[int, DataLoaderLike]:
    """Find the shardfeed DataLoaders that have replaced torchdata loaders since `states` was saved.

    The result maps an index in `states` to the loader that should receive that state.
    """
    stateful = [loader for loader in loaders if hasattr(loader, "state_dict") and hasattr(loader, "load_state_dict")]
    if len(stateful) != len(states):  # then a managed loader can have a state only if it is a StatefulDataLoader
        stateful = [
            loader for loader in stateful if not is_managed(loader) or hasattr(loader, "snapshot_every_n_steps")
        ]
    if len(stateful) != len(states):
        return {}
    return {index: loader for index, loader in enumerate(stateful) if is_managed(loader)}


def package_name(loop: object) -> str:
    """Return the name of the package that defines `loop`: "lightning.pytorch" or "pytorch_lightning"."""
    module = next(cls.__module__ for cls in type(loop).__mro__ if cls.__name__ == "_Loop")
    return module.partition(".loops")[0]


def _loaders(loop: Any) -> list[object]:
    return [] if loop._combined_loader is None else loop._combined_loader.flattened


@around
def on_save(original: Function, self: Any, *args: object, **kwargs: object) -> object:
    """Wrap _FitLoop.on_save_checkpoint to add the states of shardfeed's DataLoaders to the checkpoint."""
    state = original(self, *args, **kwargs)
    may_hide_loader = not all(is_loader(loader) or is_dataloader(loader) for loader in _loaders(self))
    progress = resumes.current_progress() if may_hide_loader else None
    if progress is not None:
        state[resumes.PROGRESS_KEY] = progress
    pending = _pending.get(self)
    if pending is not None:  # no batch has been consumed since the checkpoint was loaded
        return state if pending.entry is None else {**state, _KEY: pending.entry}
    loaders = list(filter(is_managed, _loaders(self)))
    if loaders:
        state[_KEY] = _collect_states(self.trainer, loaders, count_pending_batches(self))
    return state


def count_pending_batches(fit_loop: Any) -> int:
    """Return the number of batches that Lightning has requested from the loader but not yet trained on."""
    progress = fit_loop.epoch_loop.batch_progress.current
    fetcher = fit_loop._data_fetcher  # None after fit
    prefetched = 0
    if fit_loop.max_batches == math.inf:  # if the length is unknown, Lightning prefetches to detect the last batch
        prefetched = 1 if fetcher is None else getattr(fetcher, "prefetch_batches", 0)
    return int(progress.ready - progress.processed + prefetched)


def _collect_states(trainer: Any, loaders: list[DataLoaderLike], back: int) -> dict[str, object]:
    """Return the checkpoint entry for `loaders`, with each position rewound by `back` batches.

    Every rank calls this function, but only rank 0's result is written.
    """
    states = [require_dataloader_class(loader).state_dict(loader, back) for loader in loaders]
    ranks = [states]
    # For other kinds of loader, rank 0's state is valid on all ranks.
    if any(_is_iterable(loader) or _has_sampler_states(loader) for loader in loaders):
        ranks = list((gather_from_ranks(trainer, states) or {0: states}).values())
    # On one rank, Lightning adds no DistributedSampler, so later epochs are shuffled by torch's generator.
    generator = _rng_state_to_save(trainer.fit_loop) if trainer.world_size == 1 else None
    return {"world_size": trainer.world_size, "ranks": ranks, "generator": generator}


def _is_iterable(loader: DataLoaderLike) -> bool:
    return isinstance(loader.dataset, sys.modules["torch.utils.data"].IterableDataset)


def _has_sampler_states(loader: DataLoaderLike) -> bool:
    record = loader._position().current or loader._position().loaded
    return record is not None and record.sampler_states is not None


def _rng_state_to_save(fit_loop: Any) -> object:
    """Return torch's RNG state, advanced past the validation seeds that a resumed run will not draw."""
    import torch

    generator = torch.Generator()
    generator.set_state(torch.get_rng_state())
    torch.empty(_count_skipped_seeds(fit_loop), dtype=torch.int64, device="cpu").random_(generator=generator)
    return generator.get_state()


@around
def on_set_validation_epoch(original: Function, dataloader: object, *args: object, **kwargs: object) -> None:
    """Wrap _set_sampler_epoch to seed the validation during fit, so that its samples leave torch's RNG alone."""
    original(dataloader, *args, **kwargs)
    if is_dataloader(dataloader):
        dataloader._position().keeps_seeding = True


def _count_skipped_seeds(fit_loop: Any) -> int:
    """Return how many seeds the upcoming validation draws from torch's RNG that a resumed run would not draw.

    The result can be nonzero only for a checkpoint that is saved in on_train_batch_end.
    """
    import torch

    loop = fit_loop.epoch_loop
    count = loop.batch_progress.current
    if count.processed == count.completed or not loop._should_check_val_fx(fit_loop._data_fetcher):
        return 0
    in_mid_epoch = not loop._num_ready_batches_reached()
    starts_first_loader = in_mid_epoch or _detects_due_validation(fit_loop)
    loop.val_loop.setup_data()
    seeds = 0
    for index, loader in enumerate(_loaders(loop.val_loop)):
        if not isinstance(loader, torch.utils.data.DataLoader):
            continue
        is_started = starts_first_loader and index == 0
        shuffles = type(loader.sampler) is torch.utils.data.RandomSampler and loader.sampler.generator is None
        # Persistent workers that are already running keep their seed.
        if loader.generator is None and loader._iterator is None and not is_started:
            seeds += 1
        # Without workers, the sampler does not start until the first batch.
        if shuffles and not (is_started and loader.num_workers):
            seeds += 1
    return seeds


def _detects_due_validation(fit_loop: Any) -> bool:
    """Report whether Lightning can tell that validation was due, when it resumes from an epoch's last batch.

    Lightning decides this from the next epoch's counters, so it can be wrong. It skips a validation that was due,
    but still creates an iterator over the first validation loader.
    """
    epochs, batches = fit_loop.trainer.check_val_every_n_epoch, fit_loop.trainer.val_check_batch
    if batches in (None, math.inf):
        return False
    return epochs is None or (epochs == 1 and fit_loop.max_batches % batches == 0)


@around
def on_load(original: Function, self: Any, state_dict: dict[str, Any], *args: object, **kwargs: object) -> None:
    """Wrap _FitLoop.on_load_checkpoint to keep the saved loader states until training starts."""
    original(self, state_dict, *args, **kwargs)
    _set_pending_checkpoint(self, state_dict)


def _set_pending_checkpoint(loop: Any, state: dict[str, Any]) -> None:
    _seen.add(loop)
    resumes.lightning_progress[loop] = state.get(resumes.PROGRESS_KEY)
    _pending[loop] = _Checkpoint(
        state.get(_KEY), state.get("combined_loader", []), loop.epoch_progress.current.started - 1
    )


@around
def recover_missed_checkpoint(original: Function, self: Any, *args: object, **kwargs: object) -> None:
    """Wrap _FitLoop._load_combined_loader_states to recover a checkpoint loaded before shardfeed was imported."""
    dataloaders = list(filter(is_dataloader, _loaders(self)))
    for loader in dataloaders:
        loader._position().mark_in_framework()
        loader._position().save_check.disable()
        loader._position().loops.infers_limit = False
    if dataloaders and self not in _seen and _has_released_checkpoint(self):
        _seen.add(self)
        _reread_checkpoint(self)
    original(self, *args, **kwargs)


def _has_released_checkpoint(loop: Any) -> bool:
    """Report whether Lightning has restored `loop` from a checkpoint and already released that checkpoint.

    Lightning also holds no checkpoint before it loads one, or after it rejects one. Only loop.restarting
    distinguishes those cases.
    """
    trainer = loop.trainer
    return bool(
        loop.restarting and trainer.ckpt_path is not None and not trainer._checkpoint_connector._loaded_checkpoint
    )


def _reread_checkpoint(loop: Any) -> None:
    """Read the checkpoint file again, because Lightning loaded and released it before shardfeed was imported."""
    trainer = loop.trainer
    try:
        checkpoint = _load_weights_only(trainer)
        if checkpoint["global_step"] == trainer.global_step:
            _set_pending_checkpoint(loop, checkpoint["loops"]["fit_loop"]["state_dict"])
    except Exception as error:
        message = (
            "The DataLoader's position was not restored, because shardfeed was imported after Lightning loaded the "
            f"checkpoint, and reading the checkpoint again with weights_only=True raised {type(error).__name__}. "
            "Import shardfeed before you call fit()."
        )
        if _is_mid_epoch(loop):
            refuse_resume(message)
        else:
            warn(message, ResumeWarning)
        resumes.positioned.update(loader._position().times for loader in filter(is_managed, _loaders(loop)))


def _is_mid_epoch(loop: Any) -> bool:
    """Report whether Lightning has restored the fit loop to an epoch that has batches left."""
    epochs, batches = loop.epoch_progress.current, loop.epoch_loop.batch_progress
    if epochs.processed == epochs.started or batches.is_last_batch:
        return False
    return bool(0 < batches.current.ready < max(loop._combined_loader.limits))


def _load_weights_only(trainer: Any) -> Any:
    """Load the trainer's checkpoint with weights_only=True.

    Lightning does not store the weights_only argument that the program passed, so the safe value is used.
    """
    load = trainer.strategy.checkpoint_io.load_checkpoint
    if "weights_only" in inspect.signature(load).parameters:
        return load(trainer.ckpt_path, weights_only=True)
    # Lightning opens its paths with fsspec too.
    with importlib.import_module("fsspec").open(str(trainer.ckpt_path), "rb") as file:
        return sys.modules["torch"].load(file, map_location="cpu", weights_only=True)


@around
def on_setup_data(original: Function, self: Any, *args: object, **kwargs: object) -> None:
    """Wrap _FitLoop.setup_data so that a resumed run recreates its loaders in the same epochs as the original run."""
    # Restore the loader states and the generator first: the states belong to the old loaders, and the new loaders
    # draw from the generator immediately.
    pending = _pending.get(self)
    interval = self.trainer.reload_dataloaders_every_n_epochs
    loaders = list(filter(is_managed, _loaders(self)))
    will_reload = interval and loaders
    if pending is None or not will_reload:
        original(self, *args, **kwargs)
        return
    if pending.entry is not None and not pending.is_loaded:
        self._last_train_dl_reload_epoch = max(0, pending.epoch) // interval * interval
        if self._should_reload_train_dl:
            _restore_loaders(self.trainer, loaders, pending.entry, trained_batches=0)
            pending.is_loaded = True
    original(self, *args, **kwargs)


@around
def on_fit_loop_reset(original: Function, self: Any, *args: object, **kwargs: object) -> None:
    """Wrap _FitLoop.reset so that the next epoch starts normally after resuming from an epoch's last batch."""
    pending = _pending.get(self)
    batches = self.epoch_loop.batch_progress
    if pending is not None and pending.entry is not None and batches.current.processed == self.max_batches:
        # With drop_last, the epoch may have had one more batch at the saved world size. The flag is then unset, and
        # Lightning would repeat the epoch.
        batches.is_last_batch = True
    # When resuming from an epoch's last batch, Lightning ends that epoch, but treats the next one as already
    # started. It would skip on_train_epoch_start and undercount the started epochs, so later checkpoints would
    # resume at the wrong batch.
    original(self, *args, **kwargs)
    epochs = self.epoch_progress.total
    has_dataloaders = any(map(is_dataloader, _loaders(self)))
    if has_dataloaders and self.restarted_mid_epoch and epochs.processed == epochs.started:
        self.reset_restart_stage()


@around
def on_epoch_loop_reset(original: Function, self: Any, *args: object, **kwargs: object) -> None:
    """Wrap _TrainingEpochLoop.reset to suppress Lightning's mid-epoch resume warning."""
    fit_loop = self.trainer.fit_loop
    pending = _pending.get(fit_loop)
    has_states = pending is not None and pending.entry is not None
    if has_states:
        check_resume_is_supported(package_name(self))
    if not has_states or not all(map(is_managed, _loaders(fit_loop))):
        original(self, *args, **kwargs)
        return
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", ".*a checkpoint that ended before the epoch ended")
        original(self, *args, **kwargs)


@around
def on_run_start(original: Function, self: Any, data_fetcher: Any, *args: object, **kwargs: object) -> None:
    """Wrap _TrainingEpochLoop.on_run_start to load the saved DataLoader states and recreate the iterators."""
    checkpoint = _pop_pending_checkpoint(self, data_fetcher)
    if checkpoint is None:
        original(self, data_fetcher, *args, **kwargs)
        return
    combined = self.trainer.fit_loop._combined_loader
    loaders = list(filter(is_managed, combined.flattened))
    trained_batches = self.batch_progress.current.ready
    migrated = _find_migrated_loaders(combined.flattened, checkpoint.lightning_states)
    for index, loader in migrated.items():
        _load_torchdata_state(loader, checkpoint.lightning_states[index], trained_batches)
    rest = [loader for loader in loaders if loader not in migrated.values()]
    if checkpoint.entry is not None and not checkpoint.is_loaded:
        _restore_loaders(self.trainer, rest, checkpoint.entry, trained_batches)
    elif checkpoint.entry is None and rest and trained_batches:
        warn(_NO_STATE, ResumeWarning)
    _reset_loaders(self, checkpoint)
    first_iterator = combined._iterator
    original(self, data_fetcher, *args, **kwargs)
    if combined._iterator is not first_iterator:  # in later epochs, Lightning creates a new iterator itself
        return
    if not trained_batches and checkpoint.entry is not None and self.trainer.world_size == 1:
        _skip_validation_early(self, data_fetcher)
    rejection = _try_resume(self.trainer, data_fetcher, loaders)
    if rejection:
        _report_rejection(rejection, trained_batches, is_from_torchdata=checkpoint.entry is None)
        # Continue as Lightning does without a state.
        for loader in loaders:
            loader._position().discard_loaded_state()
        _reset_loaders(self, checkpoint)
        iter(data_fetcher)
    data_fetcher.fetched += trained_batches
    if trained_batches and combined._mode == "max_size":
        _keep_exhausted(combined)


def _report_rejection(cause: str, trained_batches: int, is_from_torchdata: bool) -> None:
    """Stop the resume because a loader has rejected its state.

    Only warn about torchdata's state from between epochs: no row is lost, and that is where programs switch loaders.
    """
    if trained_batches:
        refuse_resume(_EPOCH_RESTARTS + cause)
    elif is_from_torchdata:
        warn(_ORDER_DIFFERS + cause, ResumeWarning)
    else:
        refuse_resume(f"shardfeed cannot restore the loader's state from the checkpoint. Cause: {cause}")


def _skip_validation_early(loop: Any, fetcher: Any) -> None:
    """If Lightning is about to skip a validation run, make it do so before the training iterator is created.

    Skipping draws a seed from torch's RNG, and an uninterrupted run draws that seed before the training epoch's
    seed.
    """
    import torch

    if loop.restarted_on_train_batch_end and loop._should_check_val_fx(fetcher):
        with torch.random.fork_rng(devices=[], enabled=not _detects_due_validation(loop.trainer.fit_loop)):
            loop.val_loop.increment_progress_to_evaluation_end()
        loop.restarting = False


def _try_resume(trainer: Any, fetcher: Any, loaders: list[DataLoaderLike]) -> str:
    """Create the iterators from the loaded states. Return an error message if any rank rejects its state, or "".

    All ranks must agree, because otherwise they would reach the end of the epoch at different steps.
    """
    rejection = ""
    try:
        iter(fetcher)
    except ValueError as error:
        if not any(loader._position().has_loaded_state() for loader in loaders):
            raise
        rejection = describe_cause(error)
    rejections = gather_from_ranks(trainer, rejection) or {}
    return next(filter(None, rejections.values()), rejection)


def _reset_loaders(epoch_loop: Any, checkpoint: _Checkpoint) -> None:
    """Prepare the training loaders for a new iterator by setting their epoch.

    Also reload the states that Lightning saved, because the previous iterator has consumed them.
    """
    combined = epoch_loop.trainer.fit_loop._combined_loader
    if checkpoint.restores_unmanaged:
        combined._load_state_dicts(checkpoint.lightning_states)
    set_epoch = sys.modules[package_name(epoch_loop) + ".loops.fit_loop"]._set_sampler_epoch
    in_mid_epoch = epoch_loop.batch_progress.current.ready > 0
    for loader in combined.flattened:
        keeps_its_epoch = in_mid_epoch and is_managed(loader) and loader._position().loaded is not None
        if not keeps_its_epoch:
            set_epoch(loader, epoch_loop.trainer.current_epoch)


def _keep_exhausted(combined: Any) -> None:
    """Make loaders that were exhausted when the checkpoint was saved yield no more batches in this epoch.

    Their restored states would otherwise start the next epoch.
    """
    for index, loader in enumerate(combined.flattened):
        loaded = loader._position().loaded if is_managed(loader) else None
        if loaded is not None and loaded.over:
            combined._iterator.iterators[index] = iter(())


def _pop_pending_checkpoint(epoch_loop: Any, fetcher: Any) -> _Checkpoint | None:
    """Remove and return the pending checkpoint if the loaders must be restarted from it now. Otherwise return None."""
    fit_loop = epoch_loop.trainer.fit_loop
    checkpoint = _pending.pop(fit_loop, None)
    if checkpoint is None:
        return None
    loaders = _loaders(fit_loop)
    has_managed = any(map(is_managed, loaders))
    if not has_managed and not any(map(is_shardfeed_instance, loaders)):
        return None
    # These hooks will either restore the positions or report why not, so resumes.py does not need to.
    if checkpoint.is_loaded or epoch_loop.batch_progress.current.ready:
        resumes.positioned.update(loader._position().times for loader in filter(is_managed, loaders))
    if fit_loop._combined_loader_states_to_load:  # Lightning chose not to load its saved loader states
        checkpoint.restores_unmanaged = False
    epoch = epoch_loop.trainer.current_epoch
    after_last_batch = epoch_loop._num_ready_batches_reached()
    if after_last_batch and epoch > checkpoint.epoch:
        # With max_steps, or data of unknown length, Lightning still holds the previous epoch's batch count.
        epoch_loop.batch_progress.reset_on_run()
    elif after_last_batch:
        # Lightning re-enters the epoch to finish it, and would train on one extra batch. Prevent that, and keep the
        # states for the next epoch.
        fetcher.batches = []
        fetcher.done = True
        _pending[fit_loop] = checkpoint
        return None
    if has_managed and (checkpoint.entry is not None or _find_migrated_loaders(loaders, checkpoint.lightning_states)):
        return checkpoint
    if epoch_loop.batch_progress.current.ready == 0:
        # Without a state, it is enough to start the iteration after the epoch is set.
        return checkpoint if epoch > 0 else None
    if has_managed:
        warn(_NO_STATE, ResumeWarning)
    return None


def _restore_loaders(trainer: Any, loaders: list[DataLoaderLike], saved: dict[str, Any], trained_batches: int) -> None:
    """Restore `loaders` and torch's RNG from the checkpoint entry `saved`, if it is compatible with this run.

    `trained_batches` is the number of batches that Lightning has already consumed in the current epoch.
    """
    import torch

    change = None
    same_world_size = saved["world_size"] == trainer.world_size
    if not same_world_size and any(map(_is_iterable, loaders)):
        change = f"The number of ranks has changed from {saved['world_size']} to {trainer.world_size}."
    elif len(saved["ranks"][0]) != len(loaders):
        change = f"The number of DataLoaders has changed from {len(saved['ranks'][0])} to {len(loaders)}."
    if change:
        if trained_batches:
            refuse_resume(_EPOCH_RESTARTS + change)
        return
    if same_world_size and saved["generator"] is not None:
        _start_validation_workers(trainer)
        torch.set_rng_state(saved["generator"].cpu())
    states = saved["ranks"][trainer.global_rank if same_world_size and len(saved["ranks"]) > 1 else 0]
    for loader, state in zip(loaders, states):
        _load_state(loader, state, trained_batches)


def _load_state(loader: DataLoaderLike, state: object, trained_batches: int) -> None:
    require_dataloader_class(loader).load_state_dict(loader, state)
    if not trained_batches:
        loader._position().skip_loaded_epoch()  # limit_train_batches ends an epoch before the loader is exhausted


def _load_torchdata_state(loader: DataLoaderLike, state: object, trained_batches: int) -> None:
    """Load a state that Lightning saved for torchdata's StatefulDataLoader."""
    try:
        _load_state(loader, state, trained_batches)
    except ValueError as error:
        _report_rejection(describe_cause(error), trained_batches, is_from_torchdata=True)
        resumes.positioned.add(loader._position().times)


def _start_validation_workers(trainer: Any) -> None:
    """Start the persistent validation workers that were already running when the checkpoint was saved.

    Starting them draws a seed from torch's RNG, so it must happen before the RNG is restored.
    """
    import torch

    loop = trainer.fit_loop.epoch_loop.val_loop
    if trainer.num_sanity_val_steps or loop.batch_progress.current.ready:
        for loader in _loaders(loop):
            if isinstance(loader, torch.utils.data.DataLoader) and loader.persistent_workers:
                iter(loader)
