"""Keep the states of prepared DataLoaders in Accelerate's checkpoints, for programs that don't register them.

Such a program calls load_state and skip_first_batches, and would skip the batches of a new shuffle.
Each rank's states go into a file that Accelerate ignores. A state from the middle of a pass is used only
if the program skips to that batch: the loader may be one for evaluation, whose loop had stopped early.
"""

from __future__ import annotations

import inspect
import json
import sys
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

_offered: WeakKeyDictionary[Any, tuple[int, Any]] = WeakKeyDictionary()  # by adapter: the batches that it had given, and its state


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
        _offered[adapter] = position.loaded.given, state
        position.loaded = None


def _skipping(original: Any) -> Any:
    def skip_first_batches(dataloader: Any, num_batches: int = 0, *args: Any, **kwargs: Any) -> Any:
        if is_a(dataloader, "DataLoaderShard") and dataloader in _offered:
            given, state = _offered.pop(dataloader)
            if given == num_batches and dataloader._position().loaded is None:
                _try_state(dataloader, state)
        return original(dataloader, num_batches, *args, **kwargs)

    return skip_first_batches


def _try_state(adapter: Any, state: Any) -> None:
    """Load a state, and drop it with a warning if it is refused. The program hasn't asked for it, so it must not fail."""
    adapter.load_state_dict(state)
    try:
        iter(adapter.base_dataloader)  # the state stays loaded until a batch is taken
    except ValueError as error:
        adapter._position().loaded = None
        warn(f"shardfeed can't restore the order of this epoch ({error}). The rest of it may repeat some rows and leave out others.")
