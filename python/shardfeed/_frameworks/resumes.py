"""Warn if a framework resumes a run, but a loader starts at the wrong position.

The hooks restore the loaders that a framework knows about. However, a program may hide a loader in a wrapper,
create it after loading the checkpoint, or resume from a checkpoint that lacks its state. So instead of searching
for loaders, this module relies on them to report when their position is restored, and when an iteration starts and
ends. A framework hook calls begin_resume when the run resumes, and check_positions at the first training step. The
check warns if a loader whose position was not restored has yielded batches in between.

Resuming without a position can still be exact: between epochs, or if the program itself skips the batches that it
has already trained on. To recognize these cases, the hooks store a Progress in each checkpoint where the framework
allows it.

Evaluation-only runs have no training step, and runs that only load weights don't call begin_resume, so neither
causes a warning. A loader is identified by its timing statistics (LoaderTimes), because it shares that object with
any copies that a framework makes.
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

_REMOVE_SKIPPING_ADVICE = (
    "The loader then starts at the saved batch, so also remove any code that skips batches, such as a continue "
    "statement in the training loop. This works only with checkpoints that you save after the change."
)
ACCELERATE_ADVICE = (
    "Prepare the loader, and pass it to accelerator.register_for_checkpointing before you call save_state or "
    f"load_state. {_REMOVE_SKIPPING_ADVICE} If the loader was prepared in the run that saved this checkpoint, you can "
    "instead prepare it before load_state, and replace that code with accelerator.skip_first_batches."
)
TRAINER_ADVICE = (
    "Make get_train_dataloader return either a Loader or a map-style DataLoader prepared with accelerator.prepare, "
    "and do not delete any files from the checkpoint."
)
_LIGHTNING_ADVICE = (
    "Pass the loader directly to Lightning, without a wrapper, both when saving the checkpoint and when resuming."
)
_FABRIC_ADVICE = (
    "Put a shardfeed.DataLoader or Loader into the state that you pass to fabric.save and fabric.load. "
    + _REMOVE_SKIPPING_ADVICE
)

_FABRIC_KEY = "shardfeed_progress"
_MAX_ORDERS = 8  # limits Progress.first_orders; a loader that lost its position repeats the first order


@dataclass
class Iteration:
    """Information about a loader's most recent iteration."""

    epoch: int | None
    batches_before: int  # the value of LoaderTimes.batches when the iteration started
    skipped: int  # the number of batches skipped to reach a restored position
    order: int | None  # a checksum of the shuffle order, or None if the loader doesn't shuffle
    length: int | None  # the number of batches; None if unknown, or if the next iteration needs a saved position
    warning: str = ""  # a warning to issue if a training step uses this iteration
    is_finished: bool = False  # whether the iteration has ended, and the next one needs no saved position
    prefetched: int = 0  # the number of batches that Accelerate has prefetched but not yet yielded


class Progress(NamedTuple):
    """The training position at the time of a checkpoint. Checkpoints store these fields as a dict."""

    between_epochs: bool
    batches: int  # the number of batches consumed in the last training iteration
    order: int | None  # the shuffle order checksum of the last training iteration
    first_orders: list[int]  # the shuffle order checksums of the run's first training iterations
    rank: int
    world_size: int


class _Resume(NamedTuple):
    """Information about a resumed run, kept until the loader positions are checked at the first training step."""

    advice: str
    has_custom_loop: bool  # whether the training loop is written by the user rather than run by the framework
    between_epochs: bool
    saved: Progress | None  # None if the checkpoint has no Progress, or was saved with a different world size
    is_same_rank: bool  # whether this rank wrote `saved`, so that its shuffle checksums are comparable
    batches: dict[LoaderTimes, int]  # the number of batches that each loader had yielded before resuming
    deferred_warnings: list[str]  # the messages passed to warn_unless_loop_skips


_resume: _Resume | None = None
# The most recent iteration of each loader, ordered by start time.
_iterations: WeakKeyDictionary[LoaderTimes, Iteration] = WeakKeyDictionary()
# The iterations that have started at a restored mid-epoch position since begin_resume was called.
_resumed_iterations: WeakKeyDictionary[LoaderTimes, Iteration] = WeakKeyDictionary()
# The iteration used by the last training step, and the number of its batches consumed so far.
_last_training_step: tuple[Iteration, int] | None = None
_first_orders: list[int] = []
# Maps each Lightning epoch loop to the path of the checkpoint that it has already been checked for.
_checked: WeakKeyDictionary[object, object] = WeakKeyDictionary()
_numbered: WeakSet[LoaderTimes] = WeakSet()  # the loaders that the program reads through batches()
# The loaders whose position has been restored, or for which a warning has already explained why it was not.
positioned: WeakSet[LoaderTimes] = WeakSet()


def note_start(
    loader_stats: LoaderTimes, epoch: int | None, skipped: int, order: int | None = None, length: int | None = None
) -> None:
    """Record that a loader has started an iteration.

    `loader_stats` identifies the loader. See Iteration for the other arguments.
    """
    _iterations.pop(loader_stats, None)
    iteration = _iterations[loader_stats] = Iteration(epoch, loader_stats.batches, skipped, order, length)
    if skipped:
        _resumed_iterations[loader_stats] = iteration


def note_numbered_batches(loader_stats: LoaderTimes) -> None:
    """Mark a loader as being read through loader.batches(start=...), so that it needs no restored position."""
    positioned.add(loader_stats)
    _numbered.add(loader_stats)


def is_used_for_training(loader_stats: LoaderTimes) -> bool:
    """Report whether the last training step used a batch from the latest iteration of the given loader."""
    return _last_training_step is not None and _last_training_step[0] is _iterations.get(loader_stats)


def warn_if_trained_on(loader_stats: LoaderTimes, message: str) -> None:
    """Defer the warning `message` until a training step uses the loader's current iteration.

    The warning is therefore never issued for an evaluation loop.
    """
    _iterations[loader_stats].warning = message


def note_first_batch(loader_stats: LoaderTimes, order: int | None, length: int | None) -> None:
    """Record the current iteration's shuffle checksum and length, which are known only after its first batch."""
    _iterations[loader_stats].order = order
    _iterations[loader_stats].length = length


def record_prefetched(loader_stats: LoaderTimes, batches: int) -> None:
    """Record how many batches the framework has prefetched from a loader but not yet passed to the training loop."""
    if loader_stats in _iterations:
        _iterations[loader_stats].prefetched = batches


def note_end(loader_stats: LoaderTimes) -> None:
    """Record that a loader has finished its epoch, so that training could resume here without a saved position."""
    if loader_stats in _iterations:
        _iterations[loader_stats].is_finished = True


def current_progress() -> dict[str, Any] | None:
    """Return the training progress to save in a checkpoint, or None if training has not used a shardfeed loader."""
    if _last_training_step is None:
        return None
    iteration, batches = _last_training_step
    between_epochs = iteration.is_finished or batches == iteration.length
    return Progress(
        between_epochs, batches, iteration.order, list(_first_orders), *ranks.rank_and_world_size()
    )._asdict()


def begin_resume(
    advice: str,
    between_epochs: bool = False,
    saved_progress: dict[str, Any] | None = None,
    has_custom_loop: bool = False,
) -> None:
    """Record that a framework is resuming, so that loader positions are checked at the first training step.

    `advice` is appended to any warning about a missing position. `saved_progress` is the result of
    current_progress that was stored in the checkpoint, possibly by a different rank.

    Further calls before the check are ignored, because Trainer calls into Accelerate afterwards.
    """
    global _resume, _last_training_step
    if _resume is not None:
        return
    saved = None if saved_progress is None else Progress(*(saved_progress[name] for name in Progress._fields))
    between_epochs = between_epochs or (saved is not None and saved.between_epochs)
    rank, world_size = ranks.rank_and_world_size()
    if saved is not None and saved.world_size != world_size:  # its counts and checksums no longer apply
        saved = None
    is_same_rank = saved is not None and saved.rank == rank
    _resume = _Resume(
        advice,
        has_custom_loop,
        between_epochs,
        saved,
        is_same_rank,
        {loader_stats: loader_stats.batches for loader_stats in list(_iterations)},
        [],
    )
    _resumed_iterations.clear()
    _last_training_step = None
    _first_orders[:] = saved.first_orders if saved is not None and is_same_rank else []


def warn_unless_loop_skips(message: str) -> None:
    """Warn that a loader is starting before its saved position, unless the training loop skips ahead by itself.

    If the checkpoint contains a Progress, check_positions makes that decision later. Otherwise, warn immediately.
    """
    if _resume is None or _resume.saved is None:
        warn(message, ResumeWarning)
    else:
        _resume.deferred_warnings.append(message)


def check_positions(only_last: bool = False) -> None:
    """Warn if a loader that has been used since the run resumed is at the wrong position.

    If `only_last` is true, check only the most recently started loader, because the others may be for evaluation.
    """
    global _resume
    resume, _resume = _resume, None
    if resume is None:
        return
    used = [
        loader_stats for loader_stats in list(_iterations) if loader_stats.batches > resume.batches.get(loader_stats, 0)
    ]
    if resume.deferred_warnings and not any(_has_loop_skipped_ahead(resume, loader_stats) for loader_stats in used):
        warn(resume.deferred_warnings[0], ResumeWarning)
        return
    if only_last:
        used = [loader_stats for loader_stats in used[-1:] if not _precedes_numbered_batch(loader_stats)]
    for loader_stats in used:
        problem = (
            _double_skip_warning(resume, loader_stats)
            if loader_stats in positioned
            else _missing_position_warning(resume, loader_stats)
        )
        if problem:
            warn(problem, ResumeWarning)
            return


def _precedes_numbered_batch(loader_stats: LoaderTimes) -> bool:
    """Report whether any loader's batches() method has yielded a batch more recently than the given loader.

    If so, the given loader's last batch is not the one being trained on.
    """
    return any(numbered.delivered_at > loader_stats.delivered_at for numbered in _numbered)


def _has_loop_skipped_ahead(resume: _Resume, loader_stats: LoaderTimes) -> bool:
    """Report whether the training loop has skipped exactly the batches already trained on, in their saved order."""
    iteration, saved = _iterations[loader_stats], resume.saved
    if saved is None:
        return False
    has_saved_order = iteration.order == saved.order or not resume.is_same_rank  # rank 0 checks for all ranks
    return has_saved_order and _count_batches_since(iteration, loader_stats) == saved.batches + 1


def _missing_position_warning(resume: _Resume, loader_stats: LoaderTimes) -> str:
    """Return a warning for a loader whose position was not restored, or "" if resuming without it is harmless."""
    iteration, saved = _iterations[loader_stats], resume.saved
    if not resume.between_epochs:
        if _has_loop_skipped_ahead(resume, loader_stats):
            return ""
        return (
            f"Training has resumed without the loader's position, so rows may be repeated or skipped. {resume.advice}"
        )
    if iteration.order is None:
        return ""
    # If the saved run used the same order more than once, the program would repeat it even without resuming.
    repeats_an_epoch = not iteration.epoch if saved is None else _first_orders.count(iteration.order) == 1
    if not repeats_an_epoch:
        return ""
    return (
        "Training has resumed without the loader's position, so the shuffle order of an earlier epoch may be "
        f"repeated. {resume.advice}"
    )


def _double_skip_warning(resume: _Resume, loader_stats: LoaderTimes) -> str:
    """Return a warning if both the loader and the training loop appear to have skipped batches to resume, or ""."""
    resumed = _resumed_iterations.get(loader_stats)
    if resumed is None or not resume.has_custom_loop:
        return ""
    taken = _count_batches_since(resumed, loader_stats)
    # A loop that skips more batches than are left has its first training step in a later iteration.
    # Count the batches of the iterations before that one.
    untrained = _iterations[loader_stats].batches_before - resumed.batches_before
    has_run_out = untrained > 0 and not is_peek(untrained, has_batches_left=not resumed.is_finished)
    if taken <= resumed.skipped and not has_run_out:
        return ""
    return (
        f"The loader resumed after the {resumed.skipped} batches that were already trained on, but the training loop "
        f"then consumed {taken - 1} more without calling backward. If the training loop skips batches to resume, "
        "remove that code, because it now skips new batches."
    )


def _count_batches_since(iteration: Iteration, loader_stats: LoaderTimes) -> int:
    """Return the number of batches that the training loop has consumed from a loader since `iteration` started."""
    return loader_stats.batches - _iterations[loader_stats].prefetched - iteration.batches_before


def _record_training_step() -> None:
    """Record a training step, and attribute it to the loader that most recently yielded a batch."""
    global _last_training_step
    loader_stats = max(_iterations, key=lambda each: each.delivered_at, default=None)
    if loader_stats is None or loader_stats.batches == _iterations[loader_stats].batches_before:
        return
    iteration = _iterations[loader_stats]
    message, iteration.warning = iteration.warning, ""
    if message:
        warn(message, ResumeWarning)
    is_new = _last_training_step is None or _last_training_step[0] is not iteration
    is_recorded = _last_training_step is None and iteration.order in _first_orders  # restored from the checkpoint
    should_record = is_new and not is_recorded and len(_first_orders) < _MAX_ORDERS
    if should_record and iteration.order is not None:
        _first_orders.append(iteration.order)
    _last_training_step = iteration, iteration.skipped + _count_batches_since(iteration, loader_stats)


@around
def on_backward(original: Function, *args: object, **kwargs: object) -> object:
    """Wrap a framework's backward method to record each training step and check loader positions after resuming."""
    check_positions(only_last=True)
    _record_training_step()
    return original(*args, **kwargs)


def _has_optimizer(state: dict[str, object] | None) -> bool:
    return any(isinstance(value, sys.modules["torch"].optim.Optimizer) for value in (state or {}).values())


@around
def on_fabric_save(
    original: Function, self: object, path: object, state: dict[str, object], *args: object, **kwargs: object
) -> object:
    """Wrap Fabric.save to add the training progress to checkpoints that have an optimizer but no loader."""
    # A state that includes a loader needs no check. A state without an optimizer may be a model's weights, so no key
    # may be added to it.
    has_loader = any(hasattr(value, "stats") and hasattr(value, "state_dict") for value in state.values())
    saved_progress = current_progress() if _has_optimizer(state) and not has_loader else None
    if saved_progress is not None:
        state = {**state, _FABRIC_KEY: saved_progress}
    return original(self, path, state, *args, **kwargs)


@around
def on_fabric_load(
    original: Function, self: object, path: object, state: Any = None, *args: object, **kwargs: object
) -> object:
    """Wrap Fabric.load to detect that training is resuming, which is assumed if `state` contains an optimizer."""
    rest = original(self, path, state, *args, **kwargs)
    saved_progress = rest.pop(_FABRIC_KEY, None) if isinstance(rest, dict) else None
    if _has_optimizer(state):
        begin_resume(_FABRIC_ADVICE, saved_progress=saved_progress, has_custom_loop=True)
    return rest


@around
def on_lightning_advance(original: Function, loop: Any, *args: object, **kwargs: object) -> object:
    """Wrap _TrainingEpochLoop.advance to check loader positions at the first batch after resuming."""
    path, counts = loop.trainer.ckpt_path, loop.batch_progress
    taken = counts.total.ready
    if path is None or _checked.get(loop) == path:
        return original(loop, *args, **kwargs)
    if taken:
        begin_resume(_LIGHTNING_ADVICE, between_epochs=counts.current.ready == 0)
    try:
        return original(loop, *args, **kwargs)
    finally:
        check_positions()
        if counts.total.ready > taken:  # the first call may only trigger validation, without fetching a batch
            _checked[loop] = path
