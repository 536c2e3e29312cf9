"""Keep the states of prepared DataLoaders in Accelerate's checkpoints, for programs that don't register them.

Such a program calls load_state and skip_first_batches, and would skip the batches of a new shuffle.
Each rank's states go into a file that Accelerate ignores. A state from the middle of a pass is used only
if the program skips batches: the loader may be one for evaluation, whose loop had stopped early.
"""

from __future__ import annotations

import inspect
import json
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any
from weakref import WeakKeyDictionary

from .._options.warning import warn
from .accelerate_dataloader import is_a, is_hooked, is_running
from .importing import ACCELERATE
from .versions import mismatch, warn_of_version
from .wrapping import wrap_in_place

_FUNCTIONS = {
    "checkpointing:save_accelerator_state": ["output_dir", "model_states", "optimizers", "schedulers", "dataloaders", "process_index", "step"],
    "checkpointing:load_accelerator_state": ["input_dir", "models", "optimizers", "schedulers", "dataloaders", "process_index"],
}
_LOSS = "A DataLoader resumes with the same rows only if you pass it to register_for_checkpointing"

_offered: WeakKeyDictionary[Any, Any] = WeakKeyDictionary()  # by adapter, a state from the middle of a pass


def install(package: Any) -> None:
    """Wrap the functions of Accelerate, or warn that they have changed."""
    reason = mismatch(ACCELERATE, _FUNCTIONS)
    if reason:
        warn_of_version(ACCELERATE, reason, _LOSS)
        return
    wrap_in_place(package.checkpointing, "save_accelerator_state", _saving)
    wrap_in_place(package.checkpointing, "load_accelerator_state", _loading)
    wrap_in_place(package.data_loader, "skip_first_batches", _skipping)


def _needs_state(loader: Any) -> bool:
    """Report whether the file keeps a prepared loader's state. Accelerate reads an IterableDataset again by itself."""
    if not is_hooked(loader) or not is_a(loader, "DataLoaderShard"):
        return False
    return not isinstance(loader.dataset, sys.modules["torch.utils.data"].IterableDataset)


def _file(folder: str, rank: int) -> Path:
    return Path(folder, f"shardfeed_loaders_{rank}.json")


def _world_size() -> int:
    return int(sys.modules[ACCELERATE].PartialState().num_processes)


def save_states(folder: str, rank: int, loaders: list[Any]) -> None:
    """Write the states of a rank's prepared loaders into a checkpoint's folder."""
    states = [loader.state_dict() if _needs_state(loader) else None for loader in loaders]
    if not any(states):
        return
    file = _file(folder, rank)
    unfinished = file.with_suffix(".tmp")
    unfinished.write_text(json.dumps({"world_size": _world_size(), "states": states}), encoding="utf-8")
    unfinished.replace(file)


def load_states(folder: str, rank: int, loaders: list[Any]) -> None:
    """Read what save_states has written, if it is there and is for as many ranks."""
    file = _file(folder, rank)
    if not file.exists():
        return
    saved = json.loads(file.read_text(encoding="utf-8"))
    if saved["world_size"] != _world_size():
        return
    for loader, state in zip(loaders, saved["states"]):
        if state is not None and _needs_state(loader) and not is_running(loader):
            _load(loader, state)


def _saving(original: Any) -> Any:
    def save_accelerator_state(*args: Any, **kwargs: Any) -> Any:
        result = original(*args, **kwargs)
        arguments = inspect.signature(original).bind(*args, **kwargs).arguments
        save_states(arguments["output_dir"], arguments["process_index"], arguments["dataloaders"])
        return result

    return save_accelerator_state


def _loading(original: Any) -> Any:
    def load_accelerator_state(*args: Any, **kwargs: Any) -> Any:
        result = original(*args, **kwargs)
        arguments = inspect.signature(original).bind(*args, **kwargs).arguments
        load_states(arguments["input_dir"], arguments["process_index"], arguments["dataloaders"])
        return result

    return load_accelerator_state


def _load(adapter: Any, state: Any) -> None:
    """Set the epoch and the generators of a state. If its pass hadn't ended, keep the rest for skip_first_batches."""
    adapter.load_state_dict(state)
    position = adapter._position()
    _offered.pop(adapter, None)
    if position.loaded is not None and not position.loaded.over:
        _offered[adapter] = state
        position.loaded = None


def _skipping(original: Any) -> Any:
    def skip_first_batches(dataloader: Any, num_batches: int = 0, *args: Any, **kwargs: Any) -> Any:
        if is_a(dataloader, "DataLoaderShard") and is_hooked(dataloader):
            state = _offered.pop(dataloader, None)
            loaded = dataloader._position().loaded
            if loaded is None and state is not None and num_batches:
                _try_state(dataloader, state, num_batches)
            elif loaded is not None and loaded.over and 0 < num_batches < loaded.given and _needs_state(dataloader):
                warn(
                    f"the loaded state is from the end of an epoch of {loaded.given} batches, so skip_first_batches leaves out the first "
                    f"{num_batches} of the next epoch: pass the number of batches that the loop had"
                )
        return original(dataloader, num_batches, *args, **kwargs)

    return skip_first_batches


def _try_state(adapter: Any, state: Any, skipped: int) -> None:
    """Load a state, so that its pass goes on after the skipped batches.

    If the state is refused, drop it with a warning. The program hasn't asked for it, so it must not fail.
    """
    adapter.load_state_dict(state)
    position = adapter._position()
    loaded = position.loaded
    if skipped < loaded.given:
        position.loaded = replace(loaded, progress=loaded.progress._replace(given=skipped, early=frozenset()))
    try:
        iter(adapter.base_dataloader)  # the state stays loaded until a batch is taken
    except ValueError as error:
        position.loaded = None
        warn(f"shardfeed can't restore the order of this epoch ({error}). The rest of it may repeat some rows and leave out others.")
