"""Warn if a framework has resumed a run, and a loader begins without its position.

The hooks restore the loaders that a framework knows. But a program may hide one in a wrapper, make it after the checkpoint
was loaded, or resume from a checkpoint that lacks its state. So the check doesn't look for loaders: they report here when
they get a position, and when an iteration begins. A framework's hook calls expect at a resume, and check at the first
training step. That warns if a loader without a position has given batches in between.

A run that only evaluates has no training step, and one that only loads weights doesn't call expect. Loaders are known by their
Times, which a loader shares with the copies that frameworks make of it.
"""

from __future__ import annotations

import sys
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary, WeakSet

from .._options.warning import warn
from .wrapping import Function, around

IN_ACCELERATE = "prepare the loader and pass it to register_for_checkpointing, before save_state and load_state"
IN_TRAINER = "return a Loader, or accelerator.prepare of a map-style DataLoader, from get_train_dataloader, and keep all files of a checkpoint"
_IN_LIGHTNING = "give Lightning the loader itself, or a wrapper that passes on state_dict and load_state_dict, also in the run that saves"
_IN_FABRIC = "put a shardfeed.DataLoader or Loader into the state that you give to save and load"


class _Resume(NamedTuple):
    cure: str
    between_epochs: bool  # if so, the number of the epoch is position enough
    batches: dict[Any, int]  # that each loader had given


_resume: _Resume | None = None
_epochs: WeakKeyDictionary[Any, int | None] = WeakKeyDictionary()  # of each loader's latest iteration, in the order of their starts
_checked: WeakKeyDictionary[object, object] = WeakKeyDictionary()  # by Lightning's epoch loop, the path of a checkpoint
positioned: WeakSet[Any] = WeakSet()  # the loaders that have got a position, or a warning that says why not


def note_start(times: object, epoch: int | None) -> None:
    """Note that a loader begins an iteration."""
    _epochs.pop(times, None)
    _epochs[times] = epoch


def expect(cure: str, between_epochs: bool = False) -> None:
    """Note that a framework resumes. The first call counts, since Trainer goes on to call Accelerate."""
    global _resume
    if _resume is None:
        _resume = _Resume(cure, between_epochs, {times: times.batches for times in list(_epochs)})


def check(only_last: bool = False) -> None:
    """Warn of a loader without a position. only_last ignores all but the one that began last, since others may have evaluated."""
    global _resume
    resume, _resume = _resume, None
    if resume is None:
        return
    used = [times for times in list(_epochs) if times.batches > resume.batches.get(times, 0)]
    for times in used[-1:] if only_last else used:
        if times not in positioned and not (resume.between_epochs and _epochs[times]):
            warn(f"the run has resumed without the loader's position, so rows may be repeated or left out: {resume.cure}")
            return


@around
def checking(original: Function, *args: object, **kwargs: object) -> object:
    check(only_last=True)
    return original(*args, **kwargs)


@around
def loading_in_fabric(original: Function, self: object, path: object, state: Any = None, *args: object, **kwargs: object) -> object:
    result = original(self, path, state, *args, **kwargs)
    if any(isinstance(value, sys.modules["torch"].optim.Optimizer) for value in (state or {}).values()):
        expect(_IN_FABRIC)
    return result


@around
def advancing_in_lightning(original: Function, loop: Any, *args: object, **kwargs: object) -> object:
    path, progress = loop.trainer.ckpt_path, loop.batch_progress
    taken = progress.total.ready
    if path is None or _checked.get(loop) == path:
        return original(loop, *args, **kwargs)
    if taken:
        expect(_IN_LIGHTNING, between_epochs=progress.current.ready == 0)
    try:
        return original(loop, *args, **kwargs)
    finally:
        check()
        if progress.total.ready > taken:  # the first call may only lead to a validation
            _checked[loop] = path
