"""Resume a DataLoader exactly under Lightning.

Lightning creates its first iterator before it sets the epoch, and ignores loader states that were saved at the end
of an epoch. The hooks therefore store the states under a separate checkpoint key, load them just before the first
batch, and restart the iteration. Lightning ignores that key, so the checkpoints also load without shardfeed. A
loader whose state is stored this way is called "managed".

With a single rank, the checkpoint also contains the state of torch's CPU generator, which determines the shuffle
order of later epochs. Every new DataLoader iterator draws a seed from that generator. An uninterrupted run and a
resumed run do not create exactly the same iterators, so the hooks compensate for the difference.
"""

from __future__ import annotations

import importlib
import inspect
import math
import sys
import warnings
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary, WeakSet

from .._base.oldest import is_before
from .._base.warning import ResumeWarning, warn
from . import resumes
from .lightning_gathering import of_ranks
from .protocols import DataLoaderLike
from .wrapping import Function, around, class_of, dataloader_class, is_dataloader, is_of_our_class

if TYPE_CHECKING:
    from typing_extensions import TypeGuard

_KEY = "shardfeed"
_NO_STATE = "The checkpoint does not contain the DataLoader's state."
LOSS = "A run that resumes from a checkpoint may receive different rows and augmentation"


@dataclass
class _Checkpoint:
    """The training loader states from a Lightning checkpoint that is being restored."""

    ours: dict[str, Any] | None  # the result of _collect_states, or None if saved without shardfeed
    others: list[object]  # the loader states that Lightning itself saved
    epoch: int  # the last epoch that had started
    loads_others: bool = True  # whether Lightning restores the loaders that shardfeed does not manage
    is_loaded: bool = False  # whether the states were loaded early, before Lightning recreated the loaders


# The checkpoint that each fit loop has loaded. It is kept until the loop's first batch.
_pending: WeakKeyDictionary[object, _Checkpoint] = WeakKeyDictionary()
_seen: WeakSet[object] = WeakSet()  # the fit loops whose checkpoint the hooks have read


@around
def rebuilding(
    original: Function, dataloader: object, sampler: object, mode: object = None, *args: object, **kwargs: object
) -> object:
    """Wrap Lightning's _update_dataloader to link a rebuilt DataLoader to the one that the user created."""
    rebuilt = original(dataloader, sampler, mode, *args, **kwargs)
    # The same loader may also be rebuilt for validation.
    link(dataloader, rebuilt, with_state=mode == "train")
    return rebuilt


def link(original: object, rebuilt: object, with_state: bool) -> None:
    """Make `rebuilt` use the options of `original`, and include its iterations in the original's statistics.

    Lightning replaces the user's loader with a copy that has a DistributedSampler. If `with_state` is true, the
    original's state_dict and load_state_dict are forwarded to the copy, and any loaded state is transferred to it.

    The two loaders cannot simply share a position: the contents of a state depend on the copy's sampler, and
    reading a batch from the original must not advance the copy.
    """
    if not is_dataloader(original) or not is_dataloader(rebuilt):
        return
    ours = class_of(original)
    position = original._position()
    rebuilt._position().note_copy_of(position)
    if not with_state:
        return
    # A loader may be rebuilt many times.
    running: DataLoaderLike = original if position.rebuilt is None else position.rebuilt
    if running._position().has_loaded():
        ours.load_state_dict(rebuilt, ours.state_dict(running))
        running._position().drop_loaded()
    position.note_rebuilt(rebuilt)


def is_ours(loader: object) -> TypeGuard[DataLoaderLike]:
    """Report whether shardfeed, rather than Lightning, saves and restores the state of `loader`.

    This is true for any DataLoader that uses shardfeed's iterator and does not override state_dict.
    """
    ours = dataloader_class(loader)
    return ours is not None and getattr(type(loader), "state_dict", ours.state_dict) is ours.state_dict


@around
def without_ours(original: Function, self: Any, *args: object, **kwargs: object) -> object:
    """Wrap CombinedLoader._state_dicts to omit the DataLoaders whose states shardfeed saves separately."""
    return original(_others(self), *args, **kwargs)


@around
def loading_others(original: Function, self: Any, states: list[object], *args: object, **kwargs: object) -> object:
    """Wrap CombinedLoader._load_state_dicts to skip the DataLoaders whose states shardfeed restores separately."""
    switched = _switched(self.flattened, states)
    states = [state for index, state in enumerate(states) if index not in switched]
    return original(_others(self), states, *args, **kwargs)


def _others(combined: Any) -> Any:
    """Return a CombinedLoader that omits the DataLoaders whose states shardfeed saves separately."""
    others = [loader for loader in combined.flattened if not is_ours(loader)]
    return type(combined)(others) if len(others) < len(combined.flattened) else combined


def _switched(loaders: list[object], states: list[object]) -> dict[int, DataLoaderLike]:
    """Find the shardfeed DataLoaders that have replaced torchdata loaders since `states` was saved.

    The result maps an index in `states` to the loader that should receive that state.
    """
    stateful = [loader for loader in loaders if hasattr(loader, "state_dict") and hasattr(loader, "load_state_dict")]
    if len(stateful) != len(states):  # then a managed loader can have a state only if it is a StatefulDataLoader
        stateful = [loader for loader in stateful if not is_ours(loader) or hasattr(loader, "snapshot_every_n_steps")]
    if len(stateful) != len(states):
        return {}
    return {index: loader for index, loader in enumerate(stateful) if is_ours(loader)}


def _package(loop: object) -> str:
    """Return the name of the package that defines `loop`: "lightning.pytorch" or "pytorch_lightning"."""
    module = next(cls.__module__ for cls in type(loop).__mro__ if cls.__name__ == "_Loop")
    return module.partition(".loops")[0]


def _loaders(loop: Any) -> list[object]:
    return [] if loop._combined_loader is None else loop._combined_loader.flattened


@around
def saving(original: Function, self: Any, *args: object, **kwargs: object) -> object:
    """Wrap _FitLoop.on_save_checkpoint to add the states of shardfeed's DataLoaders to the checkpoint."""
    state = original(self, *args, **kwargs)
    pending = _pending.get(self)
    if pending is not None:  # no batch has been consumed since the checkpoint was loaded
        return state if pending.ours is None else {**state, _KEY: pending.ours}
    loaders = list(filter(is_ours, _loaders(self)))
    if loaders:
        state[_KEY] = _collect(self.trainer, loaders, batches_ahead(self))
    return state


def batches_ahead(fit_loop: Any) -> int:
    """Return the number of batches that Lightning has requested from the loader but not yet trained on."""
    progress = fit_loop.epoch_loop.batch_progress.current
    fetcher = fit_loop._data_fetcher  # None after fit
    prefetched = 0
    if fit_loop.max_batches == math.inf:  # if the length is unknown, Lightning prefetches to detect the last batch
        prefetched = 1 if fetcher is None else getattr(fetcher, "prefetch_batches", 0)
    return int(progress.ready - progress.processed + prefetched)


def _collect(trainer: Any, loaders: list[DataLoaderLike], back: int) -> dict[str, object]:
    """Return the checkpoint entry for `loaders`, with each position rewound by `back` batches.

    Every rank calls this function, but only rank 0's result is written.
    """
    states = [class_of(loader).state_dict(loader, back) for loader in loaders]
    ranks = [states]
    # For other kinds of loader, rank 0's state is valid on all ranks.
    if any(_is_iterable(loader) or _has_sampler_states(loader) for loader in loaders):
        ranks = list((of_ranks(trainer, states) or {0: states}).values())
    # On one rank, Lightning adds no DistributedSampler, so later epochs are shuffled by torch's generator.
    generator = _generator_to_save(trainer.fit_loop) if trainer.world_size == 1 else None
    return {"world_size": trainer.world_size, "ranks": ranks, "generator": generator}


def _is_iterable(loader: DataLoaderLike) -> bool:
    return isinstance(loader.dataset, sys.modules["torch.utils.data"].IterableDataset)


def _has_sampler_states(loader: DataLoaderLike) -> bool:
    record = loader._position().current or loader._position().loaded
    return record is not None and record.sampler_states is not None


def _generator_to_save(fit_loop: Any) -> object:
    """Return torch's RNG state, advanced past the validation seeds that a resumed run will not draw."""
    import torch

    generator = torch.Generator()
    generator.set_state(torch.get_rng_state())
    torch.empty(_skipped_seeds(fit_loop), dtype=torch.int64, device="cpu").random_(generator=generator)
    return generator.get_state()


def _skipped_seeds(fit_loop: Any) -> int:
    """Return how many seeds the upcoming validation draws from torch's RNG that a resumed run would not draw.

    The result can be nonzero only for a checkpoint that is saved in on_train_batch_end.
    """
    import torch

    loop = fit_loop.epoch_loop
    count = loop.batch_progress.current
    if count.processed == count.completed or not loop._should_check_val_fx(fit_loop._data_fetcher):
        return 0
    in_mid_epoch = not loop._num_ready_batches_reached()
    is_old = is_before(_package(loop).partition(".")[0], (2, 5))
    if is_old and in_mid_epoch:  # these versions validate after the generator is restored
        return 0
    begins_first = not is_old and (in_mid_epoch or _sees_due_validation(fit_loop))
    loop.val_loop.setup_data()
    seeds = 0
    for index, loader in enumerate(_loaders(loop.val_loop)):
        if not isinstance(loader, torch.utils.data.DataLoader):
            continue
        is_begun = begins_first and index == 0
        shuffles = type(loader.sampler) is torch.utils.data.RandomSampler and loader.sampler.generator is None
        # Persistent workers that are already running keep their seed.
        if loader.generator is None and loader._iterator is None and not is_begun:
            seeds += 1
        # Without workers, the sampler does not start until the first batch.
        if shuffles and not (is_begun and loader.num_workers):
            seeds += 1
    return seeds


def _sees_due_validation(fit_loop: Any) -> bool:
    """Report whether Lightning can tell that validation was due, when it resumes from an epoch's last batch.

    Lightning decides this from the next epoch's counters, so it can be wrong. It skips a validation that was due,
    but still creates an iterator over the first validation loader.
    """
    epochs, batches = fit_loop.trainer.check_val_every_n_epoch, fit_loop.trainer.val_check_batch
    if batches in (None, math.inf):
        return False
    return epochs is None or (epochs == 1 and fit_loop.max_batches % batches == 0)


@around
def loading(original: Function, self: Any, state_dict: dict[str, Any], *args: object, **kwargs: object) -> None:
    """Wrap _FitLoop.on_load_checkpoint to keep the saved loader states until training starts."""
    original(self, state_dict, *args, **kwargs)
    _note_checkpoint(self, state_dict)


def _note_checkpoint(loop: Any, state: dict[str, Any]) -> None:
    _seen.add(loop)
    _pending[loop] = _Checkpoint(
        state.get(_KEY), state.get("combined_loader", []), loop.epoch_progress.current.started - 1
    )


@around
def catching_up(original: Function, self: Any, *args: object, **kwargs: object) -> None:
    """Wrap _FitLoop._load_combined_loader_states to recover a checkpoint loaded before shardfeed was imported."""
    ours = list(filter(is_dataloader, _loaders(self)))
    for loader in ours:
        loader._position().note_framework()
        loader._position().save_check.disable()
    if ours and self not in _seen and _has_dropped_checkpoint(self):
        _seen.add(self)
        _read_again(self)
    original(self, *args, **kwargs)


def _has_dropped_checkpoint(loop: Any) -> bool:
    """Report whether Lightning has restored `loop` from a checkpoint and already released that checkpoint.

    Lightning also holds no checkpoint before it loads one, or after it rejects one. Only loop.restarting
    distinguishes those cases.
    """
    trainer = loop.trainer
    return bool(
        loop.restarting and trainer.ckpt_path is not None and not trainer._checkpoint_connector._loaded_checkpoint
    )


def _read_again(loop: Any) -> None:
    """Read the checkpoint file again, because Lightning loaded and released it before shardfeed was imported."""
    trainer = loop.trainer
    try:
        checkpoint = _load_without_code(trainer)
        if checkpoint["global_step"] == trainer.global_step:
            _note_checkpoint(loop, checkpoint["loops"]["fit_loop"]["state_dict"])
    except Exception as error:
        warn(
            "The DataLoader's position was not restored, because shardfeed was imported after Lightning loaded the "
            f"checkpoint, and reading the checkpoint again with weights_only=True raised {type(error).__name__}. "
            "Import shardfeed before you call fit().",
            ResumeWarning,
        )
        resumes.positioned.update(loader._position().times for loader in filter(is_ours, _loaders(loop)))


def _load_without_code(trainer: Any) -> Any:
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
def reloading(original: Function, self: Any, *args: object, **kwargs: object) -> None:
    """Wrap _FitLoop.setup_data so that a resumed run recreates its loaders in the same epochs as the original run."""
    # Restore the loader states and the generator first: the states belong to the old loaders, and the new loaders
    # draw from the generator immediately.
    pending = _pending.get(self)
    interval = self.trainer.reload_dataloaders_every_n_epochs
    loaders = list(filter(is_ours, _loaders(self)))
    will_reload = interval and loaders
    if pending is None or not will_reload:
        original(self, *args, **kwargs)
        return
    if pending.ours is not None and not pending.is_loaded:
        self._last_train_dl_reload_epoch = max(0, pending.epoch) // interval * interval
        if self._should_reload_train_dl:
            _load(self.trainer, loaders, pending.ours, trained=0)
            pending.is_loaded = True
    original(self, *args, **kwargs)


@around
def starting_next_epoch(original: Function, self: Any, *args: object, **kwargs: object) -> None:
    """Wrap _FitLoop.reset so that the next epoch starts normally after resuming from an epoch's last batch."""
    pending = _pending.get(self)
    batches = self.epoch_loop.batch_progress
    if pending is not None and pending.ours is not None and batches.current.processed == self.max_batches:
        # With drop_last, the epoch may have had one more batch at the saved world size. The flag is then unset, and
        # Lightning would repeat the epoch.
        batches.is_last_batch = True
    # When resuming from an epoch's last batch, Lightning ends that epoch, but treats the next one as already
    # started. It would skip on_train_epoch_start and undercount the started epochs, so later checkpoints would
    # resume at the wrong batch.
    original(self, *args, **kwargs)
    epochs = self.epoch_progress.total
    has_ours = any(map(is_dataloader, _loaders(self)))
    if has_ours and self.restarted_mid_epoch and epochs.processed == epochs.started:
        self.reset_restart_stage()


def lags_by_a_batch(epoch_loop: Any) -> bool:
    """Report whether Lightning's restored batch count will be one batch behind the saved loader states.

    A checkpoint saved in on_train_batch_end counts the current batch as processed but not completed. Before
    version 2.5, Lightning resumes from the completed count. With limit_train_batches, the epoch would then run one
    extra batch, and gradient accumulation would be off by one.
    """
    count = epoch_loop.batch_progress.current
    return bool(
        epoch_loop.restarting
        and count.processed > count.completed
        and is_before(_package(epoch_loop).partition(".")[0], (2, 5))
    )


@around
def resetting(original: Function, self: Any, *args: object, **kwargs: object) -> None:
    """Wrap _TrainingEpochLoop.reset to correct the batch count and suppress Lightning's mid-epoch resume warning."""
    fit_loop = self.trainer.fit_loop
    pending = _pending.get(fit_loop)
    has_states = pending is not None and pending.ours is not None
    if has_states and lags_by_a_batch(self):
        self.batch_progress.increment_completed()
    if not has_states or not all(map(is_ours, _loaders(fit_loop))):
        original(self, *args, **kwargs)
        return
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", ".*a checkpoint that ended before the epoch ended")
        original(self, *args, **kwargs)


@around
def resuming(original: Function, self: Any, data_fetcher: Any, *args: object, **kwargs: object) -> None:
    """Wrap _TrainingEpochLoop.on_run_start to load the saved DataLoader states and recreate the iterators."""
    checkpoint = _take_checkpoint(self, data_fetcher)
    if checkpoint is None:
        original(self, data_fetcher, *args, **kwargs)
        return
    combined = self.trainer.fit_loop._combined_loader
    loaders = list(filter(is_ours, combined.flattened))
    trained = self.batch_progress.current.ready
    switched = _switched(combined.flattened, checkpoint.others)
    for index, loader in switched.items():
        _load_of_torchdata(loader, checkpoint.others[index], trained)
    rest = [loader for loader in loaders if loader not in switched.values()]
    if checkpoint.ours is not None and not checkpoint.is_loaded:
        _load(self.trainer, rest, checkpoint.ours, trained)
    elif checkpoint.ours is None and rest and trained:
        _warn_of_repeats(_NO_STATE)
    _rewind(self, checkpoint)
    first_iterator = combined._iterator
    original(self, data_fetcher, *args, **kwargs)
    if combined._iterator is not first_iterator:  # in later epochs, Lightning creates a new iterator itself
        return
    if not trained and checkpoint.ours is not None and self.trainer.world_size == 1:
        _skip_validation_first(self, data_fetcher)
    refusal = _try_states(self.trainer, data_fetcher, loaders)
    if refusal:
        # The user cannot opt out of loading the rejected state, so continue as Lightning does without a state.
        _warn_of_repeats(refusal)
        for loader in loaders:
            loader._position().drop_loaded()
        _rewind(self, checkpoint)
        iter(data_fetcher)
    data_fetcher.fetched += trained
    if trained and combined._mode == "max_size":
        _keep_exhausted(combined)


def _skip_validation_first(loop: Any, fetcher: Any) -> None:
    """If Lightning is about to skip a validation run, make it do so before the training iterator is created.

    Skipping draws a seed from torch's RNG, and an uninterrupted run draws that seed before the training epoch's
    seed.
    """
    import torch

    if getattr(loop, "restarted_on_train_batch_end", False) and loop._should_check_val_fx(fetcher):
        with torch.random.fork_rng(devices=[], enabled=not _sees_due_validation(loop.trainer.fit_loop)):
            loop.val_loop.increment_progress_to_evaluation_end()
        loop.restarting = False


def _try_states(trainer: Any, fetcher: Any, loaders: list[DataLoaderLike]) -> str:
    """Create the iterators from the loaded states. Return an error message if any rank rejects its state, or "".

    All ranks must agree, because otherwise they would reach the end of the epoch at different steps.
    """
    refusal = ""
    try:
        iter(fetcher)
    except ValueError as error:
        if not any(loader._position().has_loaded() for loader in loaders):
            raise
        refusal = str(error)
    refusals = of_ranks(trainer, refusal) or {}
    return next(filter(None, refusals.values()), refusal)


def _rewind(epoch_loop: Any, checkpoint: _Checkpoint) -> None:
    """Prepare the training loaders for a new iterator by setting their epoch.

    Also reload the states that Lightning saved, because the previous iterator has consumed them.
    """
    combined = epoch_loop.trainer.fit_loop._combined_loader
    if checkpoint.loads_others:
        combined._load_state_dicts(checkpoint.others)
    set_epoch = sys.modules[_package(epoch_loop) + ".loops.fit_loop"]._set_sampler_epoch
    in_mid_epoch = epoch_loop.batch_progress.current.ready > 0
    for loader in combined.flattened:
        keeps_its_epoch = in_mid_epoch and is_ours(loader) and loader._position().loaded is not None
        if not keeps_its_epoch:
            set_epoch(loader, epoch_loop.trainer.current_epoch)


def _keep_exhausted(combined: Any) -> None:
    """Make loaders that were exhausted when the checkpoint was saved yield no more batches in this epoch.

    Their restored states would otherwise start the next epoch.
    """
    for index, loader in enumerate(combined.flattened):
        loaded = loader._position().loaded if is_ours(loader) else None
        if loaded is not None and loaded.over:
            combined._iterator.iterators[index] = iter(())


def _take_checkpoint(epoch_loop: Any, fetcher: Any) -> _Checkpoint | None:
    """Remove and return the pending checkpoint if the loaders must be restarted from it now. Otherwise return None."""
    fit_loop = epoch_loop.trainer.fit_loop
    checkpoint = _pending.pop(fit_loop, None)
    if checkpoint is None:
        return None
    loaders = _loaders(fit_loop)
    has_ours = any(map(is_ours, loaders))
    if not has_ours and not any(map(is_of_our_class, loaders)):
        return None
    # These hooks will either restore the positions or warn, so resumes.py does not need to warn too.
    if checkpoint.is_loaded or epoch_loop.batch_progress.current.ready:
        resumes.positioned.update(loader._position().times for loader in filter(is_ours, loaders))
    if fit_loop._combined_loader_states_to_load:  # Lightning chose not to load its saved loader states
        checkpoint.loads_others = False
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
    if has_ours and (checkpoint.ours is not None or _switched(loaders, checkpoint.others)):
        return checkpoint
    if epoch_loop.batch_progress.current.ready == 0:
        # Without a state, it is enough to start the iteration after the epoch is set.
        return checkpoint if epoch > 0 else None
    if has_ours:
        _warn_of_repeats(_NO_STATE)
    return None


def _load(trainer: Any, loaders: list[DataLoaderLike], saved: dict[str, Any], trained: int) -> None:
    """Restore `loaders` and torch's RNG from the checkpoint entry `saved`, if it is compatible with this run.

    `trained_batches` is the number of batches that Lightning has already consumed in the current epoch.
    """
    import torch

    change = None
    same_ranks = saved["world_size"] == trainer.world_size
    if not same_ranks and any(map(_is_iterable, loaders)):
        change = f"The number of ranks has changed from {saved['world_size']} to {trainer.world_size}."
    elif len(saved["ranks"][0]) != len(loaders):
        change = f"The number of DataLoaders has changed from {len(saved['ranks'][0])} to {len(loaders)}."
    if change:
        if trained:
            _warn_of_repeats(change)
        return
    if same_ranks and saved["generator"] is not None:
        _start_validation_workers(trainer)
        torch.set_rng_state(saved["generator"].cpu())
    states = saved["ranks"][trainer.global_rank if same_ranks and len(saved["ranks"]) > 1 else 0]
    for loader, state in zip(loaders, states):
        _load_state(loader, state, trained)


def _load_state(loader: DataLoaderLike, state: object, trained: int) -> None:
    class_of(loader).load_state_dict(loader, state)
    if not trained:
        loader._position().end_loaded()  # limit_train_batches ends an epoch before the loader is exhausted


def _load_of_torchdata(loader: DataLoaderLike, state: object, trained: int) -> None:
    """Load a state that Lightning saved for torchdata's StatefulDataLoader.

    An incompatible state causes a warning rather than an error, because the user cannot opt out of loading it.
    """
    try:
        _load_state(loader, state, trained)
    except ValueError as error:
        if trained:
            _warn_of_repeats(str(error))
        else:
            warn(
                "shardfeed is starting this epoch without the loader's saved state, so the rows may be in a "
                f"different order. Cause: {error}",
                ResumeWarning,
            )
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


def _warn_of_repeats(reason: str) -> None:
    warn(
        "shardfeed cannot resume in the middle of this epoch. The loader restarts from the epoch's first rows, so "
        "some rows will be repeated and others skipped. To avoid this, resume from the end of an epoch. Cause: "
        f"{reason}",
        ResumeWarning,
    )
