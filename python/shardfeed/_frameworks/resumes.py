"""Stop or warn if a framework resumes a run, but a loader starts at the wrong position.

The hooks restore the loaders that a framework knows about. However, a program may hide a loader in a wrapper,
create it after loading the checkpoint, or resume from a checkpoint that lacks its state. So instead of searching
for loaders, this module relies on them to report when their position is restored, and when an iteration starts and
ends. A framework hook calls begin_resume when the run resumes, and check_positions at the first training step. The
check finds any loader that has yielded batches in between, although its position was not restored.

Resuming without a position can still be exact: between epochs, or if the program itself skips the batches that it
has already trained on. To recognize these cases, the hooks store a Progress in each checkpoint where the framework
allows it. The check raises an error only if that Progress proves the resume wrong. It warns if the resume may be right:
for example, the program may be fine-tuning on other data, or a custom sampler may restore its own position.

Evaluation-only runs have no training step, and runs that only load weights don't call begin_resume, so neither
is checked. A loader is identified by its timing statistics (LoaderTimes), because it shares that object with
any copies that a framework makes.
"""

import sys
from collections.abc import Callable
from dataclasses import dataclass
from time import perf_counter
from typing import Any, NamedTuple, Protocol
from weakref import WeakKeyDictionary, WeakSet, ref

from .._base.peeks import is_peek
from .._base.warning import ResumeWarning, warn
from .._running import detection, ranks
from .protocols import LoaderTimes
from .refusing import refuse_on_all_ranks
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
IGNORE_DATA_SKIP_ADVICE = "To resume without the data position, set ignore_data_skip=True in the TrainingArguments."
TRAINER_ADVICE = (
    "Make get_train_dataloader return either a Loader or a map-style DataLoader prepared with accelerator.prepare, "
    f"and do not delete any files from the checkpoint. {IGNORE_DATA_SKIP_ADVICE}"
)
_LIGHTNING_ADVICE = (
    "Pass the loader directly to Lightning, without a wrapper, both when saving the checkpoint and when resuming."
)
_FABRIC_ADVICE = (
    "Put a shardfeed.DataLoader or Loader into the state that you pass to fabric.save and fabric.load. "
    + _REMOVE_SKIPPING_ADVICE
)
_SET_EPOCH_ADVICE = " To continue from this checkpoint, call set_epoch with the number of each epoch before it starts."

PROGRESS_KEY = "shardfeed_progress"  # the key of the Progress in a Fabric or Lightning checkpoint
_MAX_ORDERS = 8  # limits Progress.first_orders; a loader that lost its position repeats the first order


class Sampling(NamedTuple):
    """Describes how an iteration selects its rows."""

    data: int  # a checksum of the dataset's structure and the epoch length
    is_standard: bool  # whether the sampler is a built-in one, which cannot restore a position by itself
    reshuffles: bool  # whether each iteration gets a new order even if the program does not call set_epoch
    skipped: int = 0  # the number of batches that Accelerate's SkipBatchSampler leaves out


class TrackedIterator(Protocol):
    """A loader's iterator. It is queried only when a framework trains or saves, so other programs pay nothing."""

    def _is_in_loop(self) -> bool:
        """Report whether the training loop is known to still hold this iterator."""

    def _describe_sampling(self) -> Sampling | None:
        """Return how the rows are selected, or None if the user's code alone decides that."""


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
    iterator: Callable[[], TrackedIterator | None] | None = None  # a weak reference
    sampling: Sampling | None = None  # set at the first training step that uses this iteration


class Progress(NamedTuple):
    """The training position at the time of a checkpoint. Checkpoints store these fields as a dict."""

    between_epochs: bool
    batches: int  # the number of batches consumed in the last training iteration
    order: int | None  # the shuffle order checksum of the last training iteration
    first_orders: list[int]  # the shuffle order checksums of the run's first training iterations
    rank: int
    world_size: int
    # A checkpoint may lack the remaining fields. Their defaults prove nothing about a resume.
    data: int | None = None  # Sampling.data of the last training iteration
    epoch: int | None = None  # the epoch of that iteration, if the loader or its sampler has one
    is_in_loop: bool = False  # whether that iteration was going to continue, as opposed to having ended with break


class _Problem(NamedTuple):
    """The result of checking a loader's position."""

    message: str = ""  # empty if there is no problem
    is_proven: bool = False  # whether the resume is known to be wrong


class _Resume(NamedTuple):
    """Information about a resumed run, kept until the loader positions are checked at the first training step."""

    advice: str
    has_custom_loop: bool  # whether the training loop is written by the user rather than run by the framework
    between_epochs: bool
    progress: Progress | None  # None if the checkpoint has no Progress
    saved: Progress | None  # the same, but also None if the world size has changed, which invalidates the counts
    is_same_rank: bool  # whether this rank wrote `saved`, so that its shuffle checksums are comparable
    batches: dict[LoaderTimes, int]  # the number of batches that each loader had yielded before resuming
    began_at: float  # the value of perf_counter when the checkpoint was loaded
    owner: int | None  # the id of the object that has loaded the checkpoint, if known: see on_backward
    deferred_warnings: list[str]  # the messages passed to warn_unless_loop_skips
    lost_positions: dict[LoaderTimes, str]  # the messages passed to note_lost_position


_resume: _Resume | None = None
# The most recent iteration of each loader, ordered by start time.
_iterations: WeakKeyDictionary[LoaderTimes, Iteration] = WeakKeyDictionary()
# The iterations that have started at a restored mid-epoch position since begin_resume was called.
_resumed_iterations: WeakKeyDictionary[LoaderTimes, Iteration] = WeakKeyDictionary()
# The iteration used by the last training step, and the number of its batches consumed so far.
_last_training_step: tuple[Iteration, int] | None = None
_previous_length: int | None = None  # the number of batches consumed in the training iteration before that one
_first_orders: list[int] = []
lightning_progress: WeakKeyDictionary[object, Any] = WeakKeyDictionary()  # what each fit loop's checkpoint stored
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
    if detection.is_evaluating():  # its batches would look like ones that the training loop has skipped
        _resumed_iterations.pop(loader_stats, None)
    elif skipped:
        _resumed_iterations[loader_stats] = iteration


def note_iterator(loader_stats: LoaderTimes, iterator: TrackedIterator) -> None:
    """Record the iterator of the loader's current iteration."""
    _iterations[loader_stats].iterator = ref(iterator)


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
    iterator = iteration.iterator and iteration.iterator()
    # A loop that left its previous epoch after this many batches may be about to leave this one too.
    is_in_loop = iterator is not None and iterator._is_in_loop() and batches != _previous_length
    rank, world_size = ranks.rank_and_world_size()
    return Progress(
        between_epochs=iteration.is_finished or batches == iteration.length,
        batches=batches,
        order=iteration.order,
        first_orders=list(_first_orders),
        rank=rank,
        world_size=world_size,
        data=None if iteration.sampling is None else iteration.sampling.data,
        epoch=None if iteration.epoch is None else int(iteration.epoch),
        is_in_loop=is_in_loop,
    )._asdict()


def begin_run() -> None:
    """Forget the progress of any earlier run in this process, and any checkpoint that it loaded without training."""
    global _resume, _last_training_step, _previous_length
    _resume = _last_training_step = _previous_length = None
    _first_orders.clear()


def is_resuming() -> bool:
    """Report whether begin_resume has been called, and the positions have not been checked yet."""
    return _resume is not None


def begin_resume(
    advice: str,
    between_epochs: bool = False,
    saved_progress: dict[str, Any] | None = None,
    has_custom_loop: bool = False,
    owner: object = None,
) -> None:
    """Record that a framework is resuming, so that loader positions are checked at the first training step.

    `advice` is appended to any message about a missing position. `saved_progress` is the result of
    current_progress that was stored in the checkpoint, possibly by a different rank. on_backward explains `owner`.
    """
    global _resume
    begin_run()
    progress = None
    if saved_progress is not None:
        progress = Progress(**{name: value for name, value in saved_progress.items() if name in Progress._fields})
    rank, world_size = ranks.rank_and_world_size()
    saved = progress if progress is not None and progress.world_size == world_size else None
    is_same_rank = saved is not None and saved.rank == rank
    _resume = _Resume(
        advice=advice,
        has_custom_loop=has_custom_loop,
        between_epochs=between_epochs or (progress is not None and progress.between_epochs),
        progress=progress,
        saved=saved,
        is_same_rank=is_same_rank,
        batches={loader_stats: loader_stats.batches for loader_stats in list(_iterations)},
        began_at=perf_counter(),
        owner=None if owner is None else id(owner),
        deferred_warnings=[],
        lost_positions={},
    )
    _resumed_iterations.clear()
    if saved is not None and is_same_rank:
        _first_orders.extend(saved.first_orders)


def warn_unless_loop_skips(message: str) -> None:
    """Report that a loader is starting before its saved position, unless the training loop skips ahead by itself.

    If the checkpoint contains a Progress, check_positions makes that decision later, and raises an error if the loop
    trains on an earlier batch. Otherwise, warn immediately.
    """
    if _resume is None or _resume.saved is None:
        warn(message, ResumeWarning)
    else:
        _resume.deferred_warnings.append(message)


def note_lost_position(loader_stats: LoaderTimes, message: str) -> None:
    """Record that the checkpoint has a mid-epoch position for this loader that cannot be restored.

    That is an error only if the loader is then used for training. If the run is not resuming, warn immediately.
    """
    if _resume is None:
        warn(message, ResumeWarning)
    else:
        _resume.lost_positions[loader_stats] = message


def check_positions(only_last: bool = False) -> None:
    """Raise an error or warn if a loader that has been used since the run resumed is at the wrong position.

    If `only_last` is true, check only the most recently started loader, because the others may be for evaluation.
    """
    global _resume
    resume, _resume = _resume, None
    if resume is None:
        return
    problem = _find_problem(resume, only_last)
    is_reported = refuse_on_all_ranks(problem.message if problem.is_proven else "")
    if problem.message and not is_reported:
        warn(problem.message, ResumeWarning)


def _find_problem(resume: _Resume, only_last: bool) -> _Problem:
    """Return the most serious problem with the positions of the loaders that check_positions selects."""
    used = [
        loader_stats for loader_stats in list(_iterations) if loader_stats.batches > resume.batches.get(loader_stats, 0)
    ]
    for loader_stats in used:
        _fetch_sampling(_iterations[loader_stats])
    trained_on = used
    if only_last:
        trained_on = [loader_stats for loader_stats in used[-1:] if not _precedes_numbered_batch(loader_stats)]
    if resume.deferred_warnings and not any(_has_loop_skipped_ahead(resume, loader_stats) for loader_stats in used):
        return _Problem(resume.deferred_warnings[0], any(_is_behind(resume, each) for each in trained_on))
    problems = [_check_loader(resume, loader_stats) for loader_stats in trained_on]
    return max(problems, key=lambda problem: (problem.is_proven, problem.message != ""), default=_Problem())


def _check_loader(resume: _Resume, loader_stats: LoaderTimes) -> _Problem:
    if loader_stats in resume.lost_positions:
        return _Problem(resume.lost_positions[loader_stats], is_proven=_count_epoch_batches(loader_stats) == 1)
    if loader_stats in positioned:
        return _check_double_skip(resume, loader_stats)
    if resume.between_epochs:
        return _check_repeated_order(resume, loader_stats)
    if _has_loop_skipped_ahead(resume, loader_stats):
        return _Problem()
    return _Problem(
        f"Training has resumed without the loader's position, so rows may be repeated or skipped. {resume.advice}",
        _has_lost_mid_epoch_position(resume, loader_stats),
    )


def _fetch_sampling(iteration: Iteration) -> None:
    """Set iteration.sampling while the iterator still exists."""
    iterator = iteration.iterator and iteration.iterator()
    if iteration.sampling is None and iterator is not None:
        iteration.sampling = iterator._describe_sampling()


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
    return has_saved_order and _count_epoch_batches(loader_stats) == saved.batches + 1


def _comparable_progress(resume: _Resume, loader_stats: LoaderTimes) -> Progress | None:
    """Return the checkpoint's Progress if it can prove anything about the loader's iteration, and otherwise None."""
    iteration, progress = _iterations[loader_stats], resume.progress
    if progress is None or iteration.sampling is None or iteration.sampling.data != progress.data:
        return None  # the program may be fine-tuning on other data, or may have removed the rows that were trained on
    if resume.has_custom_loop and iteration.batches_before < resume.batches.get(loader_stats, 0):
        return None  # the program has rolled back the model in a running loop, and continues with the next batches
    return progress


def _is_behind(resume: _Resume, loader_stats: LoaderTimes) -> bool:
    """Report whether the training loop is known to be at a batch that the saved run has already trained on."""
    progress = _comparable_progress(resume, loader_stats)
    if progress is None:
        return False
    position = _iterations[loader_stats].epoch or 0, _count_epoch_batches(loader_stats)
    return position <= (progress.epoch or 0, progress.batches)


def _has_lost_mid_epoch_position(resume: _Resume, loader_stats: LoaderTimes) -> bool:
    """Report whether a loader without a restored position is known not to continue the epoch that was saved."""
    iteration, progress = _iterations[loader_stats], _comparable_progress(resume, loader_stats)
    if progress is None or iteration.sampling is None:
        return False
    epoch, saved_epoch = iteration.epoch or 0, progress.epoch or 0
    may_have_left_epoch = resume.has_custom_loop and not progress.is_in_loop
    if epoch > saved_epoch or (epoch == saved_epoch and may_have_left_epoch):
        return False  # starting a new epoch is right after a break
    has_orders = resume.is_same_rank and iteration.order is not None
    if not iteration.sampling.is_standard:  # only the first batch shows where a custom sampler has started
        has_restarted = has_orders and iteration.order in (progress.order, *_first_orders[:1])
        return has_restarted and _is_behind(resume, loader_stats)
    return _is_behind(resume, loader_stats) or (has_orders and iteration.order != progress.order)


def _check_repeated_order(resume: _Resume, loader_stats: LoaderTimes) -> _Problem:
    """Check that a loader that resumes between epochs without a position does not repeat an earlier shuffle."""
    iteration = _iterations[loader_stats]
    if iteration.order is None:
        return _Problem()
    # If the saved run used the same order more than once, the program would repeat it even without resuming.
    repeats_an_epoch = not iteration.epoch if resume.saved is None else _first_orders.count(iteration.order) == 1
    if not repeats_an_epoch:
        return _Problem()
    can_set_epoch = resume.has_custom_loop and iteration.epoch is not None
    return _Problem(
        "Training has resumed without the loader's position, so the shuffle order of an earlier epoch may be "
        f"repeated. {resume.advice}{_SET_EPOCH_ADVICE if can_set_epoch else ''}",
        _would_have_reshuffled(resume, loader_stats),
    )


def _would_have_reshuffled(resume: _Resume, loader_stats: LoaderTimes) -> bool:
    """Report whether an uninterrupted run is known to use a new order, where the loader repeats an earlier one."""
    iteration, progress = _iterations[loader_stats], _comparable_progress(resume, loader_stats)
    if progress is None or iteration.sampling is None:
        return False
    # An order's checksum covers only the first batch, which two shuffles of a small dataset can have in common.
    if iteration.epoch is None or progress.epoch is None:
        is_repeated = _first_orders[:1] == [iteration.order]
        has_reshuffled = len(_first_orders) > 1
    else:
        is_repeated = iteration.epoch <= progress.epoch
        has_reshuffled = progress.epoch > 0
    # A loader that was created after the checkpoint was loaded may be created again, with the same seed, in each epoch.
    is_kept = loader_stats.created_at < resume.began_at
    return is_repeated and (has_reshuffled or (iteration.sampling.reshuffles and is_kept))


def _check_double_skip(resume: _Resume, loader_stats: LoaderTimes) -> _Problem:
    """Check whether both the loader and the training loop have skipped batches to resume."""
    resumed = _resumed_iterations.get(loader_stats)
    if resumed is None or not resume.has_custom_loop:
        return _Problem()
    taken = _count_batches_since(resumed, loader_stats)
    # A loop that skips more batches than are left has its first training step in a later iteration.
    # Count the batches of the iterations before that one.
    untrained = _iterations[loader_stats].batches_before - resumed.batches_before
    has_run_out = untrained > 0 and not is_peek(untrained, has_batches_left=not resumed.is_finished)
    if taken <= resumed.skipped and not has_run_out:
        return _Problem()
    # A loop that prefetches also holds one extra batch, and one that trains on several batches at once holds more.
    has_skipped_same_count = taken - 1 == resumed.skipped > 1
    return _Problem(
        f"The loader resumed after the {resumed.skipped} batches that were already trained on, but the training loop "
        f"then consumed {taken - 1} more without calling backward. If the training loop skips batches to resume, "
        "remove that code, because it now skips new batches.",
        is_proven=has_skipped_same_count or (has_run_out and untrained <= resumed.skipped),
    )


def _count_epoch_batches(loader_stats: LoaderTimes) -> int:
    """Return the number of batches of the loader's current epoch that the training loop has consumed or skipped."""
    iteration = _iterations[loader_stats]
    skipped = max(iteration.skipped, 0 if iteration.sampling is None else iteration.sampling.skipped)
    return skipped + _count_batches_since(iteration, loader_stats)


def _count_batches_since(iteration: Iteration, loader_stats: LoaderTimes) -> int:
    """Return the number of batches that the training loop has consumed from a loader since `iteration` started."""
    return loader_stats.batches - _iterations[loader_stats].prefetched - iteration.batches_before


def _record_training_step() -> None:
    """Record a training step, and attribute it to the loader that most recently yielded a batch."""
    global _last_training_step, _previous_length
    loader_stats = max(_iterations, key=lambda each: each.delivered_at, default=None)
    if loader_stats is None or loader_stats.batches == _iterations[loader_stats].batches_before:
        return
    iteration = _iterations[loader_stats]
    message, iteration.warning = iteration.warning, ""
    if message:
        warn(message, ResumeWarning)
    is_new = _last_training_step is None or _last_training_step[0] is not iteration
    if is_new:
        _fetch_sampling(iteration)
        _previous_length = None if _last_training_step is None else _last_training_step[1]
    is_recorded = _last_training_step is None and iteration.order in _first_orders  # restored from the checkpoint
    should_record = is_new and not is_recorded and len(_first_orders) < _MAX_ORDERS
    if should_record and iteration.order is not None:
        _first_orders.append(iteration.order)
    _last_training_step = iteration, _count_epoch_batches(loader_stats)


@around
def on_backward(original: Function, self: object, *args: object, **kwargs: object) -> object:
    """Wrap a framework's backward method to record each training step and check loader positions after resuming.

    A checkpoint that a different Accelerator or Fabric has loaded, for example to evaluate it, is not being resumed.
    An Accelerator is identified by its list of DataLoaders, because its load function receives only that list.
    """
    if _resume is not None and _resume.owner in (None, id(getattr(self, "_dataloaders", self))):
        check_positions(only_last=True)
    _record_training_step()
    return original(self, *args, **kwargs)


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
        state = {**state, PROGRESS_KEY: saved_progress}
    return original(self, path, state, *args, **kwargs)


@around
def on_fabric_load(
    original: Function, self: object, path: object, state: Any = None, *args: object, **kwargs: object
) -> object:
    """Wrap Fabric.load to detect that training is resuming, which is assumed if `state` contains an optimizer."""
    rest = original(self, path, state, *args, **kwargs)
    saved_progress = rest.pop(PROGRESS_KEY, None) if isinstance(rest, dict) else None
    if _has_optimizer(state):
        begin_resume(_FABRIC_ADVICE, saved_progress=saved_progress, has_custom_loop=True, owner=self)
    return rest


@around
def on_lightning_advance(original: Function, loop: Any, *args: object, **kwargs: object) -> object:
    """Wrap _TrainingEpochLoop.advance to detect the first batch after resuming."""
    global _resume
    path, counts = loop.trainer.ckpt_path, loop.batch_progress
    taken = counts.total.ready
    if not taken:
        begin_run()
    if path is None or _checked.get(loop) == path:
        return original(loop, *args, **kwargs)
    if taken:
        begin_resume(_LIGHTNING_ADVICE, counts.current.ready == 0, lightning_progress.get(loop.trainer.fit_loop))
    try:
        result = original(loop, *args, **kwargs)
        check_positions()  # a training_step that takes dataloader_iter has fetched its batch only now
        return result
    finally:
        _resume = None
        if counts.total.ready > taken:  # the first call may only trigger validation, without fetching a batch
            _checked[loop] = path


@around
def on_lightning_step(original: Function, loop: Any, *args: object, **kwargs: object) -> object:
    """Wrap Lightning's optimization loops to record each training step and check loader positions after resuming."""
    if _resume is not None and type(loop.trainer.fit_loop._data_fetcher).__name__ != "_DataLoaderIterDataFetcher":
        check_positions()
    _record_training_step()
    return original(loop, *args, **kwargs)
