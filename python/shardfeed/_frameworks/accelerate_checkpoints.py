"""Keep the states of prepared loaders in Accelerate's checkpoints, for programs that don't register them.

Such a program calls load_state and skip_first_batches, and would skip the batches of a new shuffle.
Each rank's states go into a file that Accelerate ignores. A state from the middle of an iteration is used only
if the program skips batches: the loader may be one for evaluation, whose loop had stopped early.
A Loader decides itself what to do with its state: see _loading/counting.py.
"""

from __future__ import annotations

import json
import pickletools
import sys
import zipfile
from functools import partial
from itertools import chain, repeat
from pathlib import Path
from typing import Any
from weakref import WeakKeyDictionary, ref

from .._base.importing import ACCELERATE
from .._base.warning import ResumeWarning, is_strict, warn
from .._random.states import set_torch_state
from . import resumes
from .accelerate_dataloader import is_a, is_hooked, is_running, prefer_own_state
from .epochs import next_epoch
from .protocols import Adapter, LoaderLike, Record
from .wrapping import Function, around

_offered: WeakKeyDictionary[object, object] = WeakKeyDictionary()  # by adapter, a state from the middle of an iteration
# By Accelerator, its list of DataLoaders, which the wrapped functions get, and references to the Loaders that it has
# prepared.
_kept: WeakKeyDictionary[object, tuple[list[Adapter], list[ref[LoaderLike]]]] = WeakKeyDictionary()


def keep(accelerator: object, loader: LoaderLike) -> None:
    """Keep the state of a Loader in the checkpoints of an Accelerator."""
    dataloaders = getattr(accelerator, "_dataloaders", [])  # free_memory makes a new list
    loaders = _kept_with(dataloaders)
    if loader not in loaders:
        _kept[accelerator] = dataloaders, [ref(each) for each in (*loaders, loader)]


def _kept_with(dataloaders: list[Adapter]) -> list[LoaderLike]:
    """Return the Loaders of the Accelerator that has this list of DataLoaders."""
    found = [reference() for theirs, references in _kept.values() if theirs is dataloaders for reference in references]
    return [loader for loader in found if loader is not None]


def needs_state(loader: Adapter) -> bool:
    """Report whether the file keeps a prepared loader's state. Accelerate reads an IterableDataset again by itself."""
    if not is_a(loader, "DataLoaderShard") or not is_hooked(loader):
        return False
    return not isinstance(loader.dataset, sys.modules["torch.utils.data"].IterableDataset)


def _file(folder: str, rank: int) -> Path:
    return Path(folder, f"shardfeed_loaders_{rank}.json")


def _world_size() -> int:
    return int(sys.modules[ACCELERATE].PartialState().num_processes)


def save_states(
    folder: str, rank: int, dataloaders: list[Adapter], loaders: list[LoaderLike], accumulation: int = 1
) -> None:
    """Write the states of a rank's prepared DataLoaders and of its Loaders into a checkpoint's folder."""
    states = [_state_of(loader) if needs_state(loader) else None for loader in dataloaders]
    records = [loader._record(accumulation) for loader in loaders]
    progress = resumes.progress()
    if not any(states) and not any(records) and progress is None:
        return
    file = _file(folder, rank)
    unfinished = file.with_suffix(".tmp")
    content = {"world_size": _world_size(), "states": states, "loaders": records, "progress": progress}
    unfinished.write_text(json.dumps(content), encoding="utf-8")
    unfinished.replace(file)


def _state_of(adapter: Adapter) -> object:
    """Return an adapter's state. Its iteration may be abandoned, because only skip_first_batches would continue it.

    If training abandons it, however, the resumed run warns of a lost position. In strict mode, that warning would stop
    the program after a crash, so the run that saves must complain first.
    """
    position = adapter.base_dataloader._position()
    check = position.save_check
    is_checked = is_strict() and resumes.is_used_for_training(position.times) and not check.expects_early_end()
    report = partial(resumes.warn_if_trained_on, position.times)
    with check.reporting_to(report) if is_checked else check.ignoring_saves():
        return adapter.state_dict()


def stored_progress(folder: str, rank: int) -> dict[str, Any] | None:
    """Read this rank's resumes.progress from a checkpoint's folder. If it saved none, read the first rank's."""
    own = _file(folder, rank)
    progress: dict[str, Any] | None = _read(own if own.exists() else _first_file(folder)).get("progress")
    return progress


def _first_file(folder: str) -> Path:
    return min(Path(folder).glob("shardfeed_loaders_*.json"), default=_file(folder, 0))


def load_states(folder: str, rank: int, loaders: list[Adapter]) -> bool:
    """Load the states of DataLoaders that save_states has written.

    Report whether there are any from another number of ranks.

    All ranks then get those of the first rank, so they all accept them or all refuse them. A machine may have only its
    own ranks' files.
    """
    saved = _read(_first_file(folder))
    other_ranks = saved.get("world_size") != _world_size()
    of_first_rank = saved.get("states", [])
    if not other_ranks:
        saved = _read(_file(folder, rank))
    states = saved.get("states", [])
    for loader, state, first in zip(loaders, states, chain(of_first_rank, repeat(None))):
        if state is not None and needs_state(loader) and not is_running(loader):
            prefer_own_state(loader, first or state, state)
            _load(loader, state, other_ranks)
    return other_ranks and any(states)


def offer_states(folder: str, rank: int, loaders: list[LoaderLike], accumulation: int = 1) -> None:
    """Give Loaders what save_states has written. On another number of ranks, all get that of rank 0.

    A Stream then gets the bookmarks of all ranks, and so does one that has changed or may change.
    """
    if not loaders:
        return
    file, own = _file(folder, 0), _file(folder, rank)
    if own.exists() and _read(file).get("world_size") in (None, _world_size()):
        file = own
    saved = _read(file)
    others = []
    is_own = file == own and saved.get("world_size") == _world_size()
    bookmarks = [
        record["state"]["bookmarks"] for record in saved.get("loaders", []) if record and "bookmarks" in record["state"]
    ]
    may_change = any(loader._reader.request.get("AllowChanges") for loader in loaders) or any(
        ":changed" in words or ":allowed" in words for words in bookmarks
    )
    if bookmarks and (may_change or not is_own):
        others = [_read(_file(folder, other)) for other in range(saved["world_size"])]
    theirs = [record for other in others for record in other.get("loaders", []) if record]
    for index, loader in _still_open(loaders):
        loader._offer(_record_of(loader, saved.get("loaders", []), index), accumulation, str(file), theirs)


def _still_open(loaders: list[LoaderLike]) -> list[tuple[int, LoaderLike]]:
    """Return the Loaders that aren't closed, each with its index."""
    return [(index, loader) for index, loader in enumerate(loaders) if not loader._reader.lifetime.closed]


def _record_of(loader: LoaderLike, records: list[Any], index: int) -> Any:
    """Return a Loader's record from a checkpoint: the one at its index, unless only another has its order and seed.

    The index alone may be wrong, since a resumed program may prepare fewer Loaders.
    """
    at_index = records[index] if index < len(records) else None
    for record in filter(None, [at_index, *records]):
        if loader._is_of_run(record["state"]):
            return record
    return at_index


def _read(file: Path) -> dict[str, Any]:
    return json.loads(file.read_text(encoding="utf-8")) if file.exists() else {}


@around
def saving(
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
    result = original(output_dir, model_states, optimizers, schedulers, dataloaders, process_index, *args, **kwargs)
    save_states(output_dir, process_index, dataloaders, _kept_with(dataloaders))
    return result


@around
def loading(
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
    result = original(input_dir, models, optimizers, schedulers, dataloaders, process_index, *args, **kwargs)
    between_epochs = _switch_from_torchdata(input_dir, process_index, dataloaders)
    if optimizers:
        resumes.expect(
            resumes.IN_ACCELERATE, between_epochs, stored_progress(input_dir, process_index), has_own_loop=True
        )
    other_ranks = load_states(input_dir, process_index, dataloaders)
    loaders = _kept_with(dataloaders)
    offer_states(input_dir, process_index, loaders)
    if isinstance(result, dict) and "step" in result and (other_ranks or _has_other_accumulation(input_dir, loaders)):
        result["step"] = (
            0  # Accelerate ends an optimizer step at each multiple of this count of batches, which new ranks lack
        )
    return result


def _switch_from_torchdata(folder: str, rank: int, dataloaders: list[Adapter]) -> bool:
    """Report whether a checkpoint has torchdata states saved between epochs. Warn if they were saved mid-epoch.

    The states aren't loaded, since Accelerate changes their counts on several ranks.
    """
    adapters = list(filter(is_hooked, dataloaders))
    files = list(Path(folder).glob("dl_state_dict*.bin")) if adapters else []
    if not files or any(_read(_file(folder, rank)).get("states", [])):
        return False
    between_epochs = all(map(_is_from_the_end_of_an_epoch, files))
    if not between_epochs:
        warn(
            "The loader's position cannot be restored, because the checkpoint was saved mid-epoch with "
            "use_stateful_dataloader=True and that option is now off. Resume with use_stateful_dataloader=True. You "
            "can turn it off once you have a checkpoint saved at the end of an epoch.",
            ResumeWarning,
        )
    for adapter in adapters:
        if not between_epochs or _shuffles_with_default_generator(adapter):  # load_state restores that generator
            resumes.positioned.add(adapter.base_dataloader._position().times)
    return between_epochs


def _is_from_the_end_of_an_epoch(file: Path) -> bool:
    """Report whether a state of torchdata has _iterator_finished set.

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
    except (OSError, StopIteration, ValueError, zipfile.BadZipFile):
        return False


def _shuffles_with_default_generator(adapter: Adapter) -> bool:
    sampler = getattr(adapter.batch_sampler, "sampler", None)
    return (
        type(sampler) is sys.modules["torch.utils.data"].RandomSampler and getattr(sampler, "generator", None) is None
    )


def _has_other_accumulation(folder: str, loaders: list[LoaderLike]) -> bool:
    """Report whether a Loader accumulates another number of batches than in a checkpoint.

    It then begins an optimizer step.
    """
    accumulating = [(index, loader) for index, loader in _still_open(loaders) if loader._reader.accumulation() > 1]
    records = _read(_file(folder, 0)).get("loaders", []) if accumulating else []
    saved = [(loader, _record_of(loader, records, index)) for index, loader in accumulating]
    return any(record and not loader._accumulates_as(record["state"]) for loader, record in saved)


def _load(adapter: Adapter, state: object, other_ranks: bool) -> None:
    """Set the epoch and the generators of a state.

    If its iteration hadn't ended, keep the rest for skip_first_batches.
    """
    adapter.load_state_dict(state)
    position = adapter.base_dataloader._position()
    _offered.pop(adapter, None)
    loaded = position.loaded
    if loaded is None:
        return
    torch = sys.modules["torch"]
    if other_ranks and loaded.seeds[0] == torch.initial_seed():
        # New ranks have no file of generators. Ranks with one seed must stay in step, since their samplers may shuffle
        # with this one.
        assert loaded.now is not None and loaded.now.states.torch is not None  # every saved state has them
        set_torch_state(torch.default_generator, loaded.now.states.torch)
    if not loaded.over:
        _offered[adapter] = state
        if loaded.given:
            resumes.positioned.discard(position.times)
        position.drop_loaded()
    elif other_ranks and loaded.length is not None and loaded.length != len(adapter):
        position.drop_loaded()  # the program counts other batches now, so what it skips isn't the saved iteration


@around
def skipping(original: Function, dataloader: Adapter, num_batches: int = 0, *args: object, **kwargs: object) -> object:
    if num_batches:  # load_state may have come before our import
        resumes.expect(resumes.IN_ACCELERATE, has_own_loop=True)
    if is_a(dataloader, "DataLoaderShard") and is_hooked(dataloader):
        state = _offered.pop(dataloader, None)
        position = dataloader.base_dataloader._position()
        loaded = position.loaded
        if not position.has_loaded() and state is not None and num_batches:
            _try_state(dataloader, state, num_batches)
        elif loaded is not None and loaded.over and 0 < num_batches < loaded.given and needs_state(dataloader):
            warn(
                f"skip_first_batches will skip the first {num_batches} batches of the next epoch, because the saved "
                f"epoch was already complete ({loaded.given} batches). Pass num_batches=0 to train on the whole next "
                "epoch.",
                ResumeWarning,
            )
    return original(dataloader, num_batches, *args, **kwargs)


def _skips_the_saved_rows(adapter: Adapter, loaded: Record, skipped: int) -> bool:
    """Report whether a new world size skips the saved rows in a different number of batches.

    This happens, for example, when the number of gradient accumulation steps changes too.

    The state doesn't fit those batches, but a sampler with an epoch gives the right rows without it.
    """
    if loaded.world_size == _world_size() or skipped == loaded.given or loaded.epoch is None:
        return False
    if loaded.share is None:  # a state of v0.4.0 or earlier doesn't have its batch size
        return True
    return bool(
        loaded.share.kind != "unknown"
        and loaded.given * loaded.share.global_batch == skipped * adapter.total_batch_size
    )


def _try_state(adapter: Adapter, state: object, skipped: int) -> None:
    """Load a state, so that its iteration goes on after the skipped batches.

    If the state is refused, drop it with a warning. The program hasn't asked for it, so it must not fail.
    """
    adapter.load_state_dict(state)
    position = adapter.base_dataloader._position()
    loaded = position.loaded
    assert loaded is not None  # _load has offered only a state with a record
    if _skips_the_saved_rows(adapter, loaded, skipped):
        position.drop_loaded()
        return
    # load_state_dict sets the epoch only if the sampler has an `epoch` attribute.
    if loaded.epoch is None and next_epoch(loaded) is not None:
        adapter.set_epoch(next_epoch(loaded))
    if skipped < loaded.given:
        position.rewind_loaded(skipped)
    try:
        iter(adapter.base_dataloader)  # the state stays loaded until a batch is taken
    except ValueError as error:
        position.drop_loaded()
        warn(
            "shardfeed cannot restore the order of this epoch, so the rest of the epoch may repeat or skip rows. To "
            "avoid this, resume with the same dataset, sampler and global batch size as in the run that saved the "
            f"checkpoint. Cause: {error}",
            ResumeWarning,
        )
