"""Warn if a framework has resumed a run, and a loader begins in the wrong place.

The hooks restore the loaders that a framework knows. But a program may hide one in a wrapper, make it after the
checkpoint was loaded, or resume from a checkpoint that lacks its state. So the check doesn't look for loaders: they
report here when they get a position, and when an iteration begins and ends. A framework's hook calls expect at a
resume, and check at the first training step. That warns if a loader without a position has given batches in between.

Such a resume can still be exact: between epochs, or if the program skips the trained batches itself. To recognize these
cases, the hooks store a Progress in each checkpoint, if the framework lets them.

A run that only evaluates has no training step, and one that only loads weights doesn't call expect. Loaders are known
by their Times, which a loader shares with the copies that frameworks make of it.
"""

from __future__ import annotations

import sys
from dataclasses import dataclass
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary, WeakSet

from .._base.peeks import is_peek
from .._base.warning import ResumeWarning, warn
from .._running import ranks
from .protocols import LoaderTimes
from .wrapping import Function, around

_REMOVE_SKIPPING = (
    "The loader then starts at the saved batch, so also remove any code that skips batches, such as a continue "
    "statement in the training loop. This works only with checkpoints that you save after the change."
)
IN_ACCELERATE = (
    "Prepare the loader, and pass it to accelerator.register_for_checkpointing before you call save_state or "
    f"load_state. {_REMOVE_SKIPPING} If the loader was prepared in the run that saved this checkpoint, you can "
    "instead prepare it before load_state, and replace that code with accelerator.skip_first_batches."
)
IN_TRAINER = (
    "Make get_train_dataloader return either a Loader or a map-style DataLoader prepared with accelerator.prepare, "
    "and do not delete any files from the checkpoint."
)
_IN_LIGHTNING = (
    "Pass the loader directly to Lightning, without a wrapper, both when saving the checkpoint and when resuming."
)
_IN_FABRIC = (
    "Put a shardfeed.DataLoader or Loader into the state that you pass to fabric.save and fabric.load. "
    + _REMOVE_SKIPPING
)

_FABRIC_KEY = "shardfeed_progress"
_KEPT_ORDERS = 8  # a loader that has lost its place begins with the first of them


@dataclass
class Iteration:
    """What a loader has reported about its latest iteration."""

    epoch: int | None
    batches_before: int  # LoaderTimes.batches at its start
    skipped: int  # the batches that it has left out because of a loaded position
    order: int | None  # a checksum that identifies its shuffle, or None if the loader doesn't shuffle
    length: int | None  # its batches, if that is known and the next iteration needs no position
    warning: str = ""  # to issue if a training step uses this iteration
    is_finished: bool = False  # whether it has ended, so that the next iteration needs no position
    ahead: int = 0  # the batches that Accelerate has read, and not yet passed to the training loop


class Progress(NamedTuple):
    """Where training was when a checkpoint was saved. Checkpoints store these fields as a dict."""

    between_epochs: bool
    batches: int  # that the training loop had got of its last iteration
    order: int | None  # of that iteration
    first_orders: list[int]  # of the run's first training iterations
    rank: int
    world_size: int


class _Resume(NamedTuple):
    advice: str
    has_own_loop: bool  # whether the program, and not the framework, has the training loop
    between_epochs: bool
    saved: Progress | None  # None if the checkpoint doesn't have it
    is_own: bool  # whether this rank has saved it, so that its orders apply here
    batches: dict[LoaderTimes, int]  # that each loader had given
    unless_skipped: list[str]  # see warn_unless_loop_skips


_resume: _Resume | None = None
_iterations: WeakKeyDictionary[LoaderTimes, Iteration] = WeakKeyDictionary()  # in the order of their starts
# The iterations that have skipped batches since expect was called.
_resumed_at: WeakKeyDictionary[LoaderTimes, Iteration] = WeakKeyDictionary()
_trained: tuple[Iteration, int] | None = None  # the iteration of the last training step, and Progress.batches
_first_orders: list[int] = []
_checked: WeakKeyDictionary[object, object] = WeakKeyDictionary()  # by Lightning's epoch loop, the path of a checkpoint
_numbered: WeakSet[LoaderTimes] = WeakSet()  # the loaders that the program reads through batches()
positioned: WeakSet[LoaderTimes] = WeakSet()  # the loaders that have got a position, or a warning that says why not


def note_start(
    times: LoaderTimes, epoch: int | None, skipped: int, order: int | None = None, length: int | None = None
) -> None:
    """Note that a loader begins an iteration. The arguments are fields of Iteration."""
    _iterations.pop(times, None)
    iteration = _iterations[times] = Iteration(epoch, times.batches, skipped, order, length)
    if skipped:
        _resumed_at[times] = iteration


def note_numbered_batches(times: LoaderTimes) -> None:
    """Note that the program reads a loader through batches(), whose `start` is its position."""
    positioned.add(times)
    _numbered.add(times)


def is_used_for_training(times: LoaderTimes) -> bool:
    """Report whether the last training step has used a batch of this loader's latest iteration."""
    return _trained is not None and _trained[0] is _iterations.get(times)


def warn_if_trained_on(times: LoaderTimes, message: str) -> None:
    """Warn at the next training step that uses a loader's latest iteration. An evaluation has no such step."""
    _iterations[times].warning = message


def note_first_batch(times: LoaderTimes, order: int | None, length: int | None) -> None:
    """Note the facts about a loader's latest iteration that are known only after its first batch."""
    _iterations[times].order = order
    _iterations[times].length = length


def note_read_ahead(times: LoaderTimes, batches: int) -> None:
    """Record how many batches of a loader's latest iteration a framework has prefetched but not yet delivered."""
    if times in _iterations:
        _iterations[times].ahead = batches


def note_end(times: LoaderTimes) -> None:
    """Note that a loader's latest iteration has ended, and that the next one needs no position."""
    if times in _iterations:
        _iterations[times].is_finished = True


def progress() -> dict[str, Any] | None:
    """Return the Progress to store in a checkpoint, or None if no training step has used one of our loaders."""
    if _trained is None:
        return None
    iteration, batches = _trained
    between_epochs = iteration.is_finished or batches == iteration.length
    return Progress(
        between_epochs, batches, iteration.order, list(_first_orders), *ranks.rank_and_world_size()
    )._asdict()


def expect(
    advice: str, between_epochs: bool = False, stored: dict[str, Any] | None = None, has_own_loop: bool = False
) -> None:
    """Note that a framework resumes.

    stored is the checkpoint's result of progress, which this rank or another has saved.

    Only the first call counts, because Trainer calls Accelerate afterwards.
    """
    global _resume, _trained
    if _resume is not None:
        return
    saved = None if stored is None else Progress(*(stored[name] for name in Progress._fields))
    between_epochs = between_epochs or (saved is not None and saved.between_epochs)
    rank, world_size = ranks.rank_and_world_size()
    if saved is not None and saved.world_size != world_size:  # its counts and orders don't apply to any rank
        saved = None
    is_own = saved is not None and saved.rank == rank
    _resume = _Resume(
        advice, has_own_loop, between_epochs, saved, is_own, {times: times.batches for times in list(_iterations)}, []
    )
    _resumed_at.clear()
    _trained = None
    _first_orders[:] = saved.first_orders if saved is not None and is_own else []


def warn_unless_loop_skips(message: str) -> None:
    """Warn of a loader that begins before its saved batch.

    If the training loop may skip to that batch, wait for the check.
    """
    if _resume is None or _resume.saved is None:
        warn(message, ResumeWarning)
    else:
        _resume.unless_skipped.append(message)


def check(only_last: bool = False) -> None:
    """Warn of a loader that is in the wrong place.

    only_last ignores all but the one that began last, since others may have evaluated.
    """
    global _resume
    resume, _resume = _resume, None
    if resume is None:
        return
    used = [times for times in list(_iterations) if times.batches > resume.batches.get(times, 0)]
    if resume.unless_skipped and not any(_has_skipped_itself(resume, times) for times in used):
        warn(resume.unless_skipped[0], ResumeWarning)
        return
    if only_last:
        used = [times for times in used[-1:] if not _precedes_numbered_batch(times)]
    for times in used:
        problem = _skipped_twice(resume, times) if times in positioned else _without_position(resume, times)
        if problem:
            warn(problem, ResumeWarning)
            return


def _precedes_numbered_batch(times: LoaderTimes) -> bool:
    """Report whether batches() has yielded a batch since this loader's last one, which then was not for training."""
    return any(numbered.given_at > times.given_at for numbered in _numbered)


def _has_skipped_itself(resume: _Resume, times: LoaderTimes) -> bool:
    """Report whether the training loop has skipped exactly the batches already trained on, in their saved order."""
    iteration, saved = _iterations[times], resume.saved
    if saved is None:
        return False
    has_saved_order = iteration.order == saved.order or not resume.is_own  # rank 0 checks the order for all
    return has_saved_order and _taken_since(iteration, times) == saved.batches + 1


def _without_position(resume: _Resume, times: LoaderTimes) -> str:
    """Say what is wrong with a loader that has begun without a position, or return "" if it needs none."""
    iteration, saved = _iterations[times], resume.saved
    if not resume.between_epochs:
        if _has_skipped_itself(resume, times):
            return ""
        return (
            f"Training has resumed without the loader's position, so rows may be repeated or skipped. {resume.advice}"
        )
    if iteration.order is None:
        return ""
    # If the saved run had an order more than once, then repeating it is what the program does.
    repeats_an_epoch = not iteration.epoch if saved is None else _first_orders.count(iteration.order) == 1
    if not repeats_an_epoch:
        return ""
    return (
        "Training has resumed without the loader's position, so the shuffle order of an earlier epoch may be "
        f"repeated. {resume.advice}"
    )


def _skipped_twice(resume: _Resume, times: LoaderTimes) -> str:
    """Return a warning if the training loop appears to skip batches although the loader already did, or else ""."""
    resumed = _resumed_at.get(times)
    if resumed is None or not resume.has_own_loop:
        return ""
    taken = _taken_since(resumed, times)
    # A loop that skips more batches than are left has its first training step in a later iteration.
    # Count the batches of the iterations before that one.
    untrained = _iterations[times].batches_before - resumed.batches_before
    has_run_out = untrained > 0 and not is_peek(untrained, has_batches_left=not resumed.is_finished)
    if taken <= resumed.skipped and not has_run_out:
        return ""
    return (
        f"The loader resumed after the {resumed.skipped} batches that were already trained on, but the training loop "
        f"then consumed {taken - 1} more without calling backward. If the training loop skips batches to resume, "
        "remove that code, because it now skips new batches."
    )


def _taken_since(iteration: Iteration, times: LoaderTimes) -> int:
    """Return how many batches the training loop has got from a loader since one of its iterations began."""
    return times.batches - _iterations[times].ahead - iteration.batches_before


def _note_training_step() -> None:
    """Note that the last batch that any loader has given is used for training."""
    global _trained
    times = max(_iterations, key=lambda each: each.given_at, default=None)
    if times is None or times.batches == _iterations[times].batches_before:
        return
    iteration = _iterations[times]
    message, iteration.warning = iteration.warning, ""
    if message:
        warn(message, ResumeWarning)
    is_new = _trained is None or _trained[0] is not iteration
    is_noted = _trained is None and iteration.order in _first_orders  # by the run that this one resumes
    should_note = is_new and not is_noted and len(_first_orders) < _KEPT_ORDERS
    if should_note and iteration.order is not None:
        _first_orders.append(iteration.order)
    _trained = iteration, iteration.skipped + _taken_since(iteration, times)


@around
def checking(original: Function, *args: object, **kwargs: object) -> object:
    check(only_last=True)
    _note_training_step()
    return original(*args, **kwargs)


def _has_optimizer(state: dict[str, object] | None) -> bool:
    return any(isinstance(value, sys.modules["torch"].optim.Optimizer) for value in (state or {}).values())


@around
def saving_in_fabric(
    original: Function, self: object, path: object, state: dict[str, object], *args: object, **kwargs: object
) -> object:
    # A state with a loader needs no check. One without an optimizer may be a model's weights, which must not gain a
    # key.
    has_loader = any(hasattr(value, "stats") and hasattr(value, "state_dict") for value in state.values())
    if _has_optimizer(state) and not has_loader and (stored := progress()) is not None:
        state = {**state, _FABRIC_KEY: stored}
    return original(self, path, state, *args, **kwargs)


@around
def loading_in_fabric(
    original: Function, self: object, path: object, state: Any = None, *args: object, **kwargs: object
) -> object:
    rest = original(self, path, state, *args, **kwargs)
    stored = rest.pop(_FABRIC_KEY, None) if isinstance(rest, dict) else None
    if _has_optimizer(state):
        expect(_IN_FABRIC, stored=stored, has_own_loop=True)
    return rest


@around
def advancing_in_lightning(original: Function, loop: Any, *args: object, **kwargs: object) -> object:
    path, counts = loop.trainer.ckpt_path, loop.batch_progress
    taken = counts.total.ready
    if path is None or _checked.get(loop) == path:
        return original(loop, *args, **kwargs)
    if taken:
        expect(_IN_LIGHTNING, between_epochs=counts.current.ready == 0)
    try:
        return original(loop, *args, **kwargs)
    finally:
        check()
        if counts.total.ready > taken:  # the first call may only lead to a validation
            _checked[loop] = path
