"""Save the states of prepared loaders in Accelerate's checkpoints, even if the program does not register them.

A program that does not use register_for_checkpointing resumes by calling load_state and skip_first_batches.
Without the loader's state, it would skip batches in a newly shuffled order.

Each rank writes its states to a separate JSON file, which Accelerate ignores. A state that was saved mid-iteration
is applied only if the program skips batches, because it could also belong to an evaluation loop that stopped
early. A Loader makes that decision itself: see _loading/counting.py.
"""

import json
import pickletools
import sys
import zipfile
from functools import partial
from itertools import chain, repeat
from pathlib import Path
from typing import Any
from weakref import WeakKeyDictionary, WeakSet, ref

from .._base.importing import ACCELERATE
from .._base.warning import is_strict, refuse_resume
from .._random.states import set_torch_state
from . import resumes
from .accelerate_dataloader import is_adapter_type, is_hooked, is_running, substitute_rank_state
from .epochs import next_epoch
from .protocols import Adapter, LoaderLike, Record
from .refusing import describe_cause, refuse_on_all_ranks
from .trainer import calling_trainer
from .wrapping import Function, around

# Maps an adapter to a state that was saved mid-iteration, and that is applied only if skip_first_batches is called.
_deferred_states: WeakKeyDictionary[object, object] = WeakKeyDictionary()
# The adapters for which a checkpoint has been loaded, until skip_first_batches is called. It is the same on all ranks.
_awaiting_skip: WeakSet[object] = WeakSet()
# Maps each Accelerator to its list of DataLoaders and weak references to the Loaders that it has prepared. The
# wrapped checkpoint functions receive only the list, so it serves to identify the Accelerator.
_registry: WeakKeyDictionary[object, tuple[list[Adapter], list[ref[LoaderLike]]]] = WeakKeyDictionary()


def register_loader(accelerator: object, loader: LoaderLike) -> None:
    """Register `loader` so that its state is saved in the accelerator's checkpoints."""
    dataloaders = getattr(accelerator, "_dataloaders", [])  # Accelerator.free_memory replaces this list
    loaders = _registered_loaders(dataloaders)
    if loader not in loaders:
        _registry[accelerator] = dataloaders, [ref(each) for each in (*loaders, loader)]


def _registered_loaders(dataloaders: list[Adapter]) -> list[LoaderLike]:
    """Return the Loaders registered with the Accelerator that owns the list `dataloaders`."""
    found = [
        reference()
        for owner_list, references in _registry.values()
        if owner_list is dataloaders
        for reference in references
    ]
    return [loader for loader in found if loader is not None]


def needs_state(loader: Adapter) -> bool:
    """Report whether `loader` is a prepared DataLoader whose state shardfeed saves in the checkpoint.

    Loaders over an IterableDataset are excluded, because Accelerate resumes them by reading the dataset again.
    """
    if not is_adapter_type(loader, "DataLoaderShard") or not is_hooked(loader):
        return False
    return not isinstance(loader.dataset, sys.modules["torch.utils.data"].IterableDataset)


def _state_file(folder: str, rank: int) -> Path:
    return Path(folder, f"shardfeed_loaders_{rank}.json")


def _world_size() -> int:
    return int(sys.modules[ACCELERATE].PartialState().num_processes)


def save_states(
    folder: str, rank: int, dataloaders: list[Adapter], loaders: list[LoaderLike], accumulation: int = 1
) -> None:
    """Write the states of this rank's DataLoaders and Loaders to a JSON file in the checkpoint folder."""
    states = [_get_adapter_state(loader) if needs_state(loader) else None for loader in dataloaders]
    records = [loader._record(accumulation) for loader in loaders]
    current_progress = resumes.current_progress()
    if not any(states) and not any(records) and current_progress is None:
        return
    file = _state_file(folder, rank)
    temp_file = file.with_suffix(".tmp")
    content = {"world_size": _world_size(), "states": states, "loaders": records, "progress": current_progress}
    temp_file.write_text(json.dumps(content), encoding="utf-8")
    temp_file.replace(file)


def _get_adapter_state(adapter: Adapter) -> object:
    """Return the state of a prepared DataLoader, without requiring that its current iteration is finished later.

    Abandoning the iteration is normally harmless, because a resumed run continues it only if skip_first_batches is
    called. If a training iteration is abandoned, however, the resumed run warns that the position was lost. In
    strict mode, that warning would prevent recovery after a crash, so the problem is reported in the run that
    saves.
    """
    position = adapter.base_dataloader._position()
    check = position.save_check
    is_checked = is_strict() and resumes.is_used_for_training(position.times) and not check.expects_early_end()
    report = partial(resumes.warn_if_trained_on, position.times)
    with check.reporting_to(report) if is_checked else check.ignoring_saves():
        return adapter.state_dict()


def has_states(folder: str) -> bool:
    """Report whether shardfeed has added its files to the checkpoint in `folder`."""
    return _lowest_rank_file(folder).exists()


def read_progress(folder: str, rank: int) -> dict[str, Any] | None:
    """Read the training progress saved by `rank`, falling back to the lowest rank if its file is missing."""
    rank_file = _state_file(folder, rank)
    progress: dict[str, Any] | None = _read_json(rank_file if rank_file.exists() else _lowest_rank_file(folder)).get(
        "progress"
    )
    return progress


def _lowest_rank_file(folder: str) -> Path:
    return min(Path(folder).glob("shardfeed_loaders_*.json"), default=_state_file(folder, 0))


def load_states(folder: str, rank: int, loaders: list[Adapter]) -> bool:
    """Restore the DataLoader states that save_states wrote.

    Return True if the checkpoint contains states from a different world size. In that case every rank loads the
    states of the lowest rank, so that all ranks either accept or reject them. That may not be rank 0, because a
    machine may have only the files of its local ranks. A rank that did not call save_state loads those states too.
    """
    saved = _read_json(_lowest_rank_file(folder))
    world_size_changed = saved.get("world_size") != _world_size()
    first_rank_states = saved.get("states", [])
    if not world_size_changed:
        saved = _read_json(_state_file(folder, rank)) or saved
    _awaiting_skip.update(loader for loader in loaders if needs_state(loader))
    states = saved.get("states", [])
    for loader, state, first in zip(loaders, states, chain(first_rank_states, repeat(None))):
        if state is not None and needs_state(loader) and not is_running(loader):
            substitute_rank_state(loader, first or state, state)
            _load_adapter_state(loader, state, world_size_changed)
    return world_size_changed and any(states)


def offer_states(folder: str, rank: int, loaders: list[LoaderLike], accumulation: int = 1) -> None:
    """Pass each Loader its saved state, which it applies only if the program then skips batches or epochs.

    If the world size has changed, every rank receives rank 0's state. A Stream also receives the bookmarks (read
    positions) of all ranks if the world size has changed, or if the Stream has changed or is allowed to change.
    """
    if not loaders:
        return
    file, rank_file = _state_file(folder, 0), _state_file(folder, rank)
    if rank_file.exists() and _read_json(file).get("world_size") in (None, _world_size()):
        file = rank_file
    saved = _read_json(file)
    rank_contents = []
    is_from_this_rank = file == rank_file and saved.get("world_size") == _world_size()
    bookmarks = [
        record["state"]["bookmarks"] for record in saved.get("loaders", []) if record and "bookmarks" in record["state"]
    ]
    may_change = any(loader._reader.request.get("AllowChanges") for loader in loaders) or any(
        ":changed" in encoded or ":allowed" in encoded for encoded in bookmarks
    )
    if bookmarks and (may_change or not is_from_this_rank):
        rank_contents = [_read_json(_state_file(folder, other)) for other in range(saved["world_size"])]
    all_records = [record for other in rank_contents for record in other.get("loaders", []) if record]
    for index, loader in _enumerate_open_loaders(loaders):
        loader._offer(_find_record(loader, saved.get("loaders", []), index), accumulation, str(file), all_records)


def _enumerate_open_loaders(loaders: list[LoaderLike]) -> list[tuple[int, LoaderLike]]:
    """Return an (index, loader) pair for each Loader that has not been closed."""
    return [(index, loader) for index, loader in enumerate(loaders) if not loader._reader.lifetime.closed]


def _find_record(loader: LoaderLike, records: list[Any], index: int) -> Any:
    """Return the checkpoint record that belongs to `loader`, or None if there is none.

    This is records[index], unless only a different record matches the loader's sampling order and seed. The index
    alone is unreliable, because the resumed program may prepare fewer Loaders.
    """
    at_index = records[index] if index < len(records) else None
    for record in filter(None, [at_index, *records]):
        if loader._is_of_run(record["state"]):
            return record
    return at_index


def _read_json(file: Path) -> dict[str, Any]:
    return json.loads(file.read_text(encoding="utf-8")) if file.exists() else {}


@around
def on_save(
    original: Function,
    output_dir: str,
    model_states: object,
    optimizers: object,
    schedulers: object,
    dataloaders: list[Adapter],
    process_index: int,
    *args: object,
    **kwargs: object,
) -> object:
    """Wrap Accelerate's save_accelerator_state so that it also saves the states of shardfeed's loaders."""
    result = original(output_dir, model_states, optimizers, schedulers, dataloaders, process_index, *args, **kwargs)
    save_states(output_dir, process_index, dataloaders, _registered_loaders(dataloaders))
    return result


@around
def on_load(
    original: Function,
    input_dir: str,
    models: object,
    optimizers: object,
    schedulers: object,
    dataloaders: list[Adapter],
    process_index: int,
    *args: object,
    **kwargs: object,
) -> object:
    """Wrap Accelerate's load_accelerator_state so that it also restores the states of shardfeed's loaders."""
    result = original(input_dir, models, optimizers, schedulers, dataloaders, process_index, *args, **kwargs)
    torchdata_files = _find_torchdata_files(input_dir, process_index, dataloaders)
    between_epochs = bool(torchdata_files) and all(map(_was_saved_at_epoch_end, torchdata_files))
    if optimizers:
        progress = read_progress(input_dir, process_index)
        resumes.begin_resume(
            resumes.ACCELERATE_ADVICE, between_epochs, progress, has_custom_loop=True, owner=dataloaders
        )
    if torchdata_files:
        _check_torchdata_states(input_dir, dataloaders, between_epochs)
    world_size_changed = load_states(input_dir, process_index, dataloaders)
    loaders = _registered_loaders(dataloaders)
    offer_states(input_dir, process_index, loaders)
    has_step = isinstance(result, dict) and "step" in result
    if has_step and (world_size_changed or _has_accumulation_changed(input_dir, loaders)):
        # Accelerate derives the gradient accumulation boundaries from this batch counter. Newly added ranks have no
        # saved value, so restart it on all ranks.
        result["step"] = 0
    return result


def _find_torchdata_files(folder: str, rank: int, dataloaders: list[Adapter]) -> list[Path]:
    """Return the checkpoint's files with torchdata states, if shardfeed's DataLoaders have replaced those loaders."""
    if not any(map(is_hooked, dataloaders)) or any(_read_json(_state_file(folder, rank)).get("states", [])):
        return []
    return list(Path(folder).glob("dl_state_dict*.bin"))


def _check_torchdata_states(folder: str, dataloaders: list[Adapter], between_epochs: bool) -> None:
    """Report each DataLoader whose torchdata state was saved mid-epoch.

    The states are never loaded, because Accelerate alters their counters when there are several ranks.
    """
    for index, adapter in enumerate(dataloaders):
        if not is_hooked(adapter):
            continue
        times = adapter.base_dataloader._position().times
        if not between_epochs or _shuffles_with_default_generator(adapter):  # load_state restores that generator
            resumes.positioned.add(times)
        file = Path(folder, f"dl_state_dict_{index}.bin" if index else "dl_state_dict.bin")
        if file.exists() and not _was_saved_at_epoch_end(file):
            resumes.note_lost_position(
                times,
                "The loader's position cannot be restored, because the checkpoint was saved mid-epoch with "
                "use_stateful_dataloader=True and that option is now off. Resume with use_stateful_dataloader=True. "
                "You can turn it off once you have a checkpoint saved at the end of an epoch.",
            )


def _was_saved_at_epoch_end(file: Path) -> bool:
    """Report whether the torchdata state in `file` has _iterator_finished set.

    This only scans the pickle's opcodes, and unpickles nothing.
    """
    try:
        with zipfile.ZipFile(file) as archive:
            name = next(name for name in archive.namelist() if name.endswith("/data.pkl"))
            codes = [
                (code.name, value)
                for code, value, _ in pickletools.genops(archive.read(name))
                if not code.name.endswith("PUT")
            ]
        return codes[codes.index(("BINUNICODE", "_iterator_finished")) + 1][0] == "NEWTRUE"
    except OSError, StopIteration, ValueError, zipfile.BadZipFile:
        return False


def _shuffles_with_default_generator(adapter: Adapter) -> bool:
    sampler = getattr(adapter.batch_sampler, "sampler", None)
    return (
        type(sampler) is sys.modules["torch.utils.data"].RandomSampler and getattr(sampler, "generator", None) is None
    )


def _has_accumulation_changed(folder: str, loaders: list[LoaderLike]) -> bool:
    """Report whether any Loader's number of gradient accumulation steps differs from the checkpoint's.

    If so, that Loader resumes at the start of an optimizer step. Loaders that do not accumulate are ignored.
    """
    accumulating = [
        (index, loader) for index, loader in _enumerate_open_loaders(loaders) if loader._reader.accumulation() > 1
    ]
    records = _read_json(_state_file(folder, 0)).get("loaders", []) if accumulating else []
    saved = [(loader, _find_record(loader, records, index)) for index, loader in accumulating]
    return any(record and not loader._accumulates_as(record["state"]) for loader, record in saved)


def _load_adapter_state(adapter: Adapter, state: object, world_size_changed: bool) -> None:
    """Restore a prepared DataLoader's epoch and random number generators from `state`.

    If the state was saved mid-iteration, the position is not restored until skip_first_batches is called.
    """
    adapter.load_state_dict(state)
    position = adapter.base_dataloader._position()
    _deferred_states.pop(adapter, None)
    loaded = position.loaded
    if loaded is None:
        return
    torch = sys.modules["torch"]
    if world_size_changed and loaded.seeds[0] == torch.initial_seed():
        # Newly added ranks have no RNG state file. Ranks that share a seed must keep identical RNG states, because
        # their samplers may shuffle with the default generator.
        assert loaded.now is not None and loaded.now.states.torch is not None  # true of every saved state
        set_torch_state(torch.default_generator, loaded.now.states.torch)
    if not loaded.over:
        _deferred_states[adapter] = state
        if loaded.given:
            resumes.positioned.discard(position.times)
        position.discard_loaded_state()
    elif world_size_changed and loaded.length is not None and loaded.length != len(adapter):
        # The epoch length has changed, so the program's skip count no longer refers to the saved iteration.
        position.discard_loaded_state()


@around
def on_skip_first_batches(
    original: Function, dataloader: Adapter, num_batches: int = 0, *args: object, **kwargs: object
) -> object:
    """Wrap Accelerate's skip_first_batches to restore a DataLoader's mid-epoch state before skipping."""
    if num_batches and not resumes.is_resuming():  # load_state may have run before shardfeed was imported
        resumes.begin_resume(resumes.ACCELERATE_ADVICE, has_custom_loop=True)
    if is_adapter_type(dataloader, "DataLoaderShard") and is_hooked(dataloader):
        problem = _prepare_skip(dataloader, num_batches)
        if problem and calling_trainer() is not None:
            problem += f" {resumes.IGNORE_DATA_SKIP_ADVICE}"
        if dataloader in _awaiting_skip:
            _awaiting_skip.discard(dataloader)
            refuse_on_all_ranks(problem)
        elif problem:
            refuse_resume(problem)
    return original(dataloader, num_batches, *args, **kwargs)


def _prepare_skip(adapter: Adapter, num_batches: int) -> str:
    """Restore any deferred state of `adapter`. Return why skipping `num_batches` would resume wrongly, or ""."""
    state = _deferred_states.pop(adapter, None)
    position = adapter.base_dataloader._position()
    loaded = position.loaded
    if not position.has_loaded_state() and state is not None and num_batches:
        return _try_resume(adapter, state, num_batches)
    if loaded is not None and _is_inside_finished_epoch(loaded, num_batches) and needs_state(adapter):
        return (
            f"skip_first_batches will skip the first {num_batches} batches of the next epoch, because the saved epoch "
            f"was already complete ({loaded.given} batches). Pass num_batches=0 to train on the whole next epoch."
        )
    return ""


def _is_inside_finished_epoch(loaded: Record, num_batches: int) -> bool:
    """Report whether the saved epoch was complete, but skipping `num_batches` would land in the middle of it."""
    return loaded.over and 0 < num_batches < loaded.given


def _is_equivalent_skip(adapter: Adapter, loaded: Record, skipped: int) -> bool:
    """Report whether a different number of batches covers the rows already consumed.

    This happens, for example, if the batch size has changed together with the number of gradient accumulation steps.
    The loaded state does not match the new batches, but a sampler that has an `epoch` attribute or does not shuffle
    yields the correct rows without it.
    """
    order_needs_state = loaded.epoch is None and (loaded.drew or loaded.sampler_states is not None)
    if skipped == loaded.given or order_needs_state:
        return False
    if not loaded.share.is_recorded:  # the saved batch size is unknown
        return loaded.world_size != _world_size() and loaded.epoch is not None
    if loaded.share.kind == "unknown":
        return False
    old_size, new_size = loaded.share.global_batch, adapter.total_batch_size
    # The last batch may be short or dropped, so the same dataset can differ by up to one batch.
    extra_rows = 0 if loaded.length is None else len(adapter) * new_size - loaded.length * old_size
    return bool(loaded.given * old_size == skipped * new_size and abs(extra_rows) < max(old_size, new_size))


def _try_resume(adapter: Adapter, state: object, skipped: int) -> str:
    """Load `state` so that the saved iteration resumes after `skipped` batches.

    If the loader rejects the state, discard it and return the reason. Otherwise return "".
    """
    adapter.load_state_dict(state)
    position = adapter.base_dataloader._position()
    loaded = position.loaded
    assert loaded is not None  # _load_adapter_state defers only states that contain a Record
    if _is_equivalent_skip(adapter, loaded, skipped):
        position.discard_loaded_state()
        return ""
    # load_state_dict sets the epoch only if the sampler has an `epoch` attribute.
    if loaded.epoch is None and next_epoch(loaded) is not None:
        adapter.set_epoch(next_epoch(loaded))
    if skipped < loaded.given:
        position.rewind_loaded_state(skipped)
    try:
        iter(adapter.base_dataloader)  # validates the state, which stays loaded until a batch is consumed
    except ValueError as error:
        position.discard_loaded_state()
        return (
            "shardfeed cannot restore the order of this epoch, so the rest of the epoch may repeat or skip rows. To "
            "avoid this, resume with the same dataset, sampler and global batch size as in the run that saved the "
            f"checkpoint. Cause: {describe_cause(error)}"
        )
    return ""
