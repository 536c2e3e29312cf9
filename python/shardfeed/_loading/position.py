"""Track a Loader's position: where the training loop is, and where the next iteration starts.

An iteration is one `for batch in loader` loop, and a Step describes one batch. A Position is in one of three modes:

- Idle: no state is loaded, and the next iteration starts at batch 0 of self.epoch.
- Loaded: _loaded contains a state from load_state_dict, skip or a pickle. The next iteration starts there, unless
  set_epoch selects a different epoch, which then starts at batch 0. check_epoch refuses that if it is a mistake.
- Running: an iteration has begun, and self.step is the last step delivered to the training loop. self.epoch is already
  the next epoch, so that a new loop after a break does not repeat this one. An endless Stream stays in epoch 0.

After the last batch of an epoch, the state is still in that epoch, with "batch" equal to the epoch's length. A run that
loads this state gets an empty iteration, so its end-of-epoch code still runs. The state moves to the next epoch only
when the loop requests one more batch.

Other terms used in this file:

- Several iterations may run at once, each with an IterationProgress. The position tracks the "owner", which is the
  iteration that most recently started or delivered a batch.
- An evaluation (see _running/loops.py) moves the position like any other iteration. But it first sets a copy aside, to
  which training and state_dict return.
- `settings` are the entries of a state that identify the run, such as "seed" and "order".
- A Stream's state also has "bookmarks", its positions in the files. They are marked "own" if this rank merely continues
  its own run, so that Go does not ask for those of the other ranks.
- With a custom sampler ("own" sampler in names), "order" is a SamplerInfo. It stores the sampler's epoch, whether the
  epoch's last batch was delivered (`last`), and a digest (hash) of the indices so far, which a resume verifies.

Most methods receive the Reader, which manages the Go process that samples the rows. reader.table describes the data,
and its entry "batches" is the length of an epoch. saving.py builds state dicts, and resuming.py interprets them.
"""

import copy
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple

from .._base.peeks import FirstRequest, is_several_steps
from .._base.warning import ResumeWarning, refuse_resume, warn
from .._batches.step import Step
from .._data.fingerprints import split, trim
from .._frameworks import ActiveIteration
from .._options.checks import integer
from .._running.detection import is_evaluating
from .._running.lifetime import OLD_ITERATOR
from .._running.loops import Loop, Loops
from .._running.save_check import Expect, SaveCheck
from .bookmarks import add_own_flag
from .file_checks import accept_fingerprint, with_fingerprint
from .marks import Marks
from .reader import Reader, has_streams, is_endless
from .resuming import ResumePoint, apply_data_change, resume_point, saved_sampler_epoch
from .saving import build_state, run_settings, with_bookmarks, with_own_flag
from .states import BOOKMARKS, OWN_SAMPLER, SamplerInfo, State, sampler_info

# (last delivered step, start of the iteration, settings, sampler's epoch, epoch that the program last set)
_Snapshot = tuple[Step | None, State, State, int | None, int | None]

_HISTORY = 16  # the number of next() calls that state_dict can rewind
_REPEAT_STRIDE = 2**40  # larger than any real epoch number; see Position.seed_epoch

_UNTRACKED_BATCHES = (
    "state_dict() does not track batches from loader.epoch(...), so load_state_dict() will refuse this state. To "
    "skip batches, call loader.skip(n) and iterate over the Loader itself."
)


@dataclass
class IterationProgress:
    """The progress of one iterator over a Loader, kept so that tracking can switch between interleaved iterators."""

    iteration: ActiveIteration
    loop: Loop
    settings: State  # the result of run_settings when the iteration began
    loads: int  # how many states had been loaded when the iteration began
    outer: IterationProgress | None  # the progress of the enclosing loop, if this iteration is nested in another
    step: Step | None = None  # the last step delivered
    batches_delivered: int = 0
    is_running: bool = True
    was_cut_off: bool = False  # whether Loader.close has ended it, rather than the training loop
    is_zipped: bool = False  # whether it began right after another loader's iteration, as for b in zip(a, b)
    chosen_epoch: int | None = None  # its epoch, if the program has set that since the previous iteration


class _FirstIteration(NamedTuple):
    """The first iteration after load_state_dict, with the fields to restore if that iteration was only a peek."""

    progress: IterationProgress
    request: FirstRequest
    loaded: State
    epoch: int
    last_set_epoch: int | None


class Position:
    """The position of one Loader. Pickles contain the attribute names, and older ones rely on the class defaults."""

    # What has happened since the last load_state_dict.
    changed = False  # whether the loaded state had different data or a different global batch size
    _named = False  # whether set_epoch was called
    has_skipped = False  # whether skip was called
    _marks = Marks()  # those of the loaded state
    _predates_marks = False  # whether the loaded state is known to be in a format that has no marks
    _saved_epoch = 0  # the epoch of the loaded state
    _is_rollback = False  # whether the Loader was already used for training when the state was loaded
    _is_epoch_from_framework = False  # whether a framework's hook has chosen the epoch, which needs no check
    _last_chosen_epoch: int | None = None  # the program, in this run or the saved one, sets only later epochs
    _first: _FirstIteration | None = None  # None once that iteration is known not to be a peek
    _undone_peek: IterationProgress | None = None  # the latest iteration that undo_peek took for a peek

    # The running iterations.
    _progress: IterationProgress | None = None  # the owner's progress
    skipper: IterationProgress | None = None  # the iteration that skip interrupted, which continues afterwards
    _chosen_epoch: int | None = None  # the epoch that the program has set for the next iteration
    _is_newly_loaded = False  # whether no iteration has begun since load_state_dict
    _training: Position | None = None  # the position before the evaluations since the last training batch
    _loads = 0  # the number of loads so far, used to detect iterators that predate a load

    # The epoch of a custom sampler. Both are None if the Position counts epochs itself. That happens when no sampler
    # has set_epoch, or when the loaded state does not record the sampler's epoch.
    # Each loop that runs without a new set_epoch call is a "repeat". After sampler.set_epoch(3), the second loop is
    # epoch 4 with repeat=1, while _told is still 3.
    sampler_epoch: int | None = None  # the value that the sampler last reported, which reveals its set_epoch calls
    _told: int | None = None  # the epoch that the program last set, on either the sampler or the Loader

    # Loader.epoch and Loader.batches loops, which do not move the position.
    unfollowed = 0  # the number of batches that a running training loop of that kind has delivered
    numbered_batches = 0  # the number of batches that Loader.batches has delivered for training
    _has_trained = False  # whether a loop over the Loader itself has ended after several batches
    _has_warned = False  # whether _warn_if_untracked has warned

    def __init__(self, sampler_epoch: int | None = None) -> None:
        self.sampler_epoch = sampler_epoch
        self._told = sampler_epoch
        self.epoch = 0  # the epoch of the next iteration
        self.owner: ActiveIteration | None = None  # the iteration that most recently started or delivered a batch
        self.step: Step | None = None  # the last step that the owner delivered
        self._state: State = {"epoch": 0, "batch": 0}  # an iteration's start, reported while self.step is None
        self._settings: State = {}  # the settings that identify the owner's run
        self._loaded: State = {}  # the loaded state, until an iteration consumes it
        self._copied = False  # whether _loaded comes from a pickle

    # Choosing where the next iteration starts.

    def set_epoch(self, epoch: int, is_from_framework: bool = True) -> None:
        """Set the epoch of the next iteration. A loaded state still applies if it was saved in that epoch."""
        if self._training is not None:
            self._training.set_epoch(epoch, is_from_framework)
        # A program that goes back to an epoch, for example to keep one order, may choose the same epoch next time.
        goes_back = epoch < self.epoch and (self._has_trained or self.has_pending_seek())
        self._last_chosen_epoch = epoch - 1 if goes_back else epoch
        self._seek_epoch(epoch)
        self._chosen_epoch = epoch
        self._is_epoch_from_framework = is_from_framework
        self._named = True  # the program has chosen an epoch explicitly
        counts_repeats = self._told is not None
        if counts_repeats and self._next_start_state()["batch"] == 0:
            self._told = epoch  # count repeats from here; in mid-epoch, that would change a resumed epoch's seeds

    def set_sampler_epoch(self, epoch: int | None) -> None:
        """Record the epoch that a custom sampler reports after Loader.set_epoch."""
        self.sampler_epoch = epoch
        if self._training is not None:
            self._training.sampler_epoch = epoch

    def _seek_epoch(self, epoch: int) -> None:
        """Move to the start of epoch or, if the loaded state was saved in that epoch, to the saved batch."""
        self.epoch = epoch
        self.step = None
        self._state = self._next_start_state()

    def _next_start_state(self) -> State:
        """Return the loaded state dict if it was saved in the upcoming epoch, or else the start of that epoch."""
        return self._loaded if self._loaded.get("epoch") == self.epoch else {"epoch": self.epoch, "batch": 0}

    def was_epoch_set(self) -> bool:
        """Report whether set_epoch has been called since the last load_state_dict."""
        return self._named

    def sync_sampler_epoch(self, new_epoch: int | None) -> None:
        """Start the next iteration in new_epoch if the program has set that epoch directly on its custom sampler."""
        previous_epoch = self.sampler_epoch  # what the sampler last reported, or its epoch in the loaded state
        if new_epoch is None or previous_epoch is None:
            return
        if new_epoch == previous_epoch:
            return
        # After a restart, a sampler that is behind the loaded state has just not been given its epoch yet.
        if self._loaded and new_epoch < previous_epoch:
            return
        start = self._next_start_state()
        is_mid_epoch = start["batch"] and not sampler_info(start).last
        if is_mid_epoch:  # keep the loaded position; resuming will verify the sampler's indices against the digest
            return
        if self._loaded:
            self._loaded = {**self._loaded, "epoch": new_epoch, "batch": 0}
        self.sampler_epoch = new_epoch
        self._told = new_epoch  # the program has set this epoch, so repeats are counted from it
        self._chosen_epoch = self._last_chosen_epoch = new_epoch
        self._seek_epoch(new_epoch)

    def prepare_iteration(self, reader: Reader, sampler_epoch: int | None) -> Loop:
        """Decide from which position the next iteration starts, and check it against a loaded state."""
        loop = self.loops.begin()
        if not loop.is_evaluation:
            self.return_to_training()
        self.undo_peek(reader)
        # Before any training, the first batches of an endless Stream may be taken as a validation set.
        may_hold_out = is_endless(reader) and not (self._loaded or self.loops.has_trained or self._active_progress())
        if loop.is_evaluation and not may_hold_out:
            self._set_training_aside()
        self.sync_sampler_epoch(sampler_epoch)
        if not (loop.is_evaluation and self.loops.has_trained):
            self.check_epoch(reader, sampler_epoch)
        elif self._next_start_state()["batch"] and not is_endless(reader):
            loop.ignores_state = True
            self._seek_epoch(self.epoch + 1)
        return loop

    def _set_training_aside(self) -> None:
        """Keep a copy of the position, unless an earlier evaluation has done so."""
        if self._training is None:
            training = copy.copy(self)
            training._history, training.save_check = self._history.copy(), self.save_check
            self._training = training

    def return_to_training(self) -> None:
        """Undo the evaluations since the last training batch."""
        if self._training is not None:
            self.__dict__ = vars(self._training)

    def hide_evaluation(self) -> None:
        """Undo the latest evaluations if the Loader also trains."""
        if self._training is None:
            return
        is_training_open = self._training._active_progress() is not None
        is_evaluation_open = self._active_progress() is not None
        if self.loops.hides_evaluation(is_training_open, is_evaluation_open):
            self.return_to_training()

    def undo_peek(self, reader: Reader) -> None:
        """Restore the loaded state if the iteration that consumed it was only a peek. Call this before the next one."""
        first, self._first = self._first, None
        if first is None or not self._was_peek(first, reader):
            return
        self._undone_peek = first.progress
        self._loaded = first.loaded
        self._told = first.last_set_epoch
        self._is_newly_loaded = True
        self._history.clear()
        if self._chosen_epoch is None:
            self._seek_epoch(first.epoch)
        else:
            self.set_epoch(self._chosen_epoch, self._is_epoch_from_framework)

    def _was_peek(self, first: _FirstIteration, reader: Reader) -> bool:
        """Report whether the first iteration after a load was a peek, and not a training loop with one step left."""
        progress = first.progress
        if progress is not self._progress or progress.step is None or is_several_steps(progress.batches_delivered):
            return False
        may_enclose_this_one = is_endless(reader) or is_evaluating()
        if progress.is_running and may_enclose_this_one:
            return False
        sets_later_epoch = None if self._chosen_epoch is None else self._chosen_epoch > first.epoch
        return first.request.was_peek(progress.iteration._is_in_loop(), sets_later_epoch)

    def check_epoch(self, reader: Reader, sampler_epoch: int | None) -> None:
        """Refuse to start an iteration in an epoch that contradicts the loaded state, and warn if it is doubtful."""
        if not self.has_pending_seek():
            return
        loaded, epoch = self._loaded, self.epoch
        saved_epoch = loaded["epoch"]
        if epoch == saved_epoch:
            self._check_sampler_epoch(sampler_epoch)
            return
        cause = (
            f"The loaded state was saved in epoch {saved_epoch}, but set_epoch({epoch}) was called, so rows would be "
            f'{"repeated" if epoch < saved_epoch else "lost"}. Start the training loop at state["epoch"].'
        )
        way_out = f'To start epoch {epoch} on purpose, load {{**state, "epoch": {epoch}, "batch": 0}}.'
        # Only the marks show whether the saved run iterated several times for each epoch that it set.
        may_count_differently = self._predates_marks and loaded["batch"] == 0
        if self._repeats_an_epoch() and not may_count_differently:
            refuse_resume(f"{cause} {way_out}")
        elif self._leaves_open_epoch(reader):
            refuse_resume(f"{cause} If the loop leaves epochs early, save state_dict(end_epoch=True). {way_out}")
        elif self._repeats_an_epoch() or self._may_have_miscounted(reader):
            warn(
                "The Loader will not resume from the saved position: the loaded state was saved in epoch "
                f'{saved_epoch}, but set_epoch({epoch}) was called. Start the training loop at state["epoch"] instead '
                "of computing the epoch from the step count.",
                ResumeWarning,
            )

    def _check_sampler_epoch(self, current: int | None) -> None:
        """Refuse to start an epoch with a custom sampler that is behind its epoch in the loaded state."""
        loaded, saved = self._loaded, self.sampler_epoch
        if current is None or saved is None or self._is_epoch_from_framework:
            return
        if loaded["batch"] and not sampler_info(loaded).last:  # the digest of the indices verifies the sampler
            return
        is_handwritten = "order" not in loaded or loaded["epoch"] < saved
        if current < saved and not is_handwritten:
            refuse_resume(
                f"The sampler is at epoch {current}, but it had reached epoch {saved} when the state was saved, so "
                'earlier epochs would be repeated. Start the training loop at state["epoch"], and pass that epoch to '
                "set_epoch."
            )

    def _repeats_an_epoch(self) -> bool:
        """Report whether the program has set an epoch that the saved run had already finished."""
        if self._is_epoch_from_framework:
            return False
        # A program that iterates twice after each set_epoch has counted fewer epochs than the Loader.
        last_finished = self._saved_epoch - 1 if self._marks.set_epoch is None else self._marks.set_epoch
        return self.epoch <= min(last_finished, self._saved_epoch - 1)

    def _leaves_open_epoch(self, reader: Reader) -> bool:
        """Report whether the program has set a later epoch, although the saved run was still reading the saved one."""
        # After a rollback or a skip, a program may omit the rest of the epoch to avoid a loss spike.
        may_be_deliberate = self._is_epoch_from_framework or self._is_rollback or self.has_skipped
        if may_be_deliberate or self.epoch < self._loaded["epoch"]:
            return False
        return self._marks.is_open and self._loaded["batch"] > 0 and not self._is_loaded_epoch_finished(reader)

    def _may_have_miscounted(self, reader: Reader) -> bool:
        """Report whether set_epoch may have moved away from the loaded state's epoch by mistake.

        Programs often compute the epoch as steps // len(loader), which is wrong after a configuration change or a skip.
        """
        # An order is "staged" if the data changed earlier in the run.
        if not (self.changed or self.has_skipped or reader.parse_order(self._loaded.get("order")).staged):
            return False
        return not (self.epoch == self._loaded["epoch"] + 1 and self._is_loaded_epoch_finished(reader))

    def _is_loaded_epoch_finished(self, reader: Reader) -> bool:
        if reader.request["OwnSampler"]:
            return sampler_info(self._loaded).last
        return resume_point(self._loaded, reader).batch >= reader.table_of(self._loaded["epoch"])["batches"]

    def start(self, reader: Reader) -> ResumePoint:
        """Return the epoch and batch at which the next iteration over the Loader starts."""
        if not self._loaded:
            return self._endless_stream_start(reader) if is_endless(reader) else ResumePoint(self.epoch, 0)
        state = {**self._loaded, **self._next_start_state()}
        try:
            return resume_point(state, reader)
        except ValueError:
            if not self._copied:
                raise
        start_of_epoch = resume_point({**state, "batch": 0}, reader)  # this raises if the data has changed
        problem = (
            f"This Loader was pickled after {state['batch']} batches, and cannot continue from there with a "
            "different world size."
        )
        if is_several_steps(state["batch"]):
            refuse_resume(
                f"{problem} Use the same global batch size as before or, to repeat those batches, call "
                f'load_state_dict({{"epoch": {self.epoch}, "batch": 0}}).'
            )
        else:  # the program has probably peeked at a batch before it started its ranks
            warn(f"{problem} It will restart epoch {self.epoch} from the beginning.", ResumeWarning)
        return start_of_epoch

    def _endless_stream_start(self, reader: Reader) -> ResumePoint:
        """Return where the next iteration over an endless Stream starts: just after the last delivered batch."""
        state = self.state(reader)
        if not state["batch"] or state["global_batch"] == reader.global_batch():
            return ResumePoint(0, state["batch"])
        try:
            return resume_point(with_own_flag(state), reader)
        except ValueError as error:
            raise ValueError(
                f"The Loader cannot continue its Stream, because the world size changed after {state['batch']} "
                "batches. Initialize the process group before reading the first batch, or create a new Loader. "
                f"Cause: {error}"
            ) from None

    # Tracking an iteration.

    def begin_iteration(
        self,
        iteration: ActiveIteration,
        loop: Loop,
        reader: Reader,
        epoch: int,
        first_batch: int,
        digest: str | None,
        sampler_epoch: int | None,
    ) -> IterationProgress:
        """Start tracking a new iteration, consume any loaded state, and return the iteration's progress record."""
        if self._is_newly_loaded and not is_endless(reader):
            self.save_check.check_not_cycled(is_mid_epoch=first_batch > 0)
        loaded, loaded_epoch = self._loaded, self.epoch
        resumes_at_epoch_end = sampler_info(self._loaded).last and first_batch > 0
        tracks_sampler_epoch = self.sampler_epoch is not None
        if tracks_sampler_epoch:
            self.sampler_epoch = sampler_epoch
        self.epoch = epoch if is_endless(reader) else epoch + 1
        self.owner = iteration
        self.step = None
        self._loaded = {}
        self.skipper = None
        self._settings = run_settings(reader, epoch)
        repeat = _count_repeats(epoch, last_set_epoch=self._told)
        info = SamplerInfo(self.sampler_epoch, last=resumes_at_epoch_end, repeat=repeat)
        self._state = build_state(epoch, first_batch, self._settings, digest, info)
        progress = self._progress = IterationProgress(
            iteration, loop, self._settings, self._loads, outer=self._active_progress()
        )
        if self._is_newly_loaded:
            self._first = _FirstIteration(progress, FirstRequest(), loaded, loaded_epoch, self._told)
            self._is_newly_loaded = False
        progress.chosen_epoch, self._chosen_epoch = self._chosen_epoch, None
        progress.is_zipped = self.save_check.is_other_loader_iterating()
        self.save_check.note_start(progress, lambda: progress.is_running)
        return progress

    def _active_progress(self) -> IterationProgress | None:
        """Return the progress of the iteration that state_dict describes, or None if it is no longer running."""
        return self._progress if self._progress is not None and self._progress.is_running else None

    def record_delivery(self, progress: IterationProgress, step: Step, reader: Reader) -> None:
        """Record that an iterator has delivered a batch, so that state_dict describes that iterator's position."""
        if progress.loads != self._loads:  # another thread loaded a state while this one waited for the batch
            raise RuntimeError(OLD_ITERATOR)
        loop, was_evaluation = progress.loop, progress.loop.is_evaluation
        self.loops.note_batch(loop, step.number + 1, is_several_steps(progress.batches_delivered + 1))
        if was_evaluation and not loop.is_evaluation:
            self._training, self._loaded = None, {}
            self.epoch = step.epoch if is_endless(reader) else max(self.epoch, step.epoch + 1)
        if self._progress is not progress:
            if loop.is_evaluation:
                self._set_training_aside()
            if progress is self._undone_peek and progress.batches_delivered == 1 and self._chosen_epoch is None:
                self.epoch += 1  # it was no peek, so the iteration nested in it counts as an epoch, as in other steps
            self._switch_to(progress)
        progress.step = step
        progress.batches_delivered += 1
        self.advance(step)
        if loop.is_evaluation and self.loops.has_trained:
            return
        reader.record_delivery(step)
        if self.save_check.unconfirmed:
            may_be_peek = not is_several_steps(progress.batches_delivered)
            self.save_check.note_next(progress, has_batch=True, may_be_peek=may_be_peek, epoch=progress.chosen_epoch)

    def record_end(self, progress: IterationProgress) -> None:
        """Record that an iterator has raised StopIteration."""
        was_evaluation = progress.loop.is_evaluation
        self.loops.note_end(progress.loop)
        if was_evaluation and not progress.loop.is_evaluation:
            self._training = None
        self.save_check.note_end(progress, progress.chosen_epoch)

    def _switch_to(self, progress: IterationProgress) -> None:
        """Make `progress` the iteration whose position state_dict reports. A Loader can have several open iterators."""
        self._progress = progress
        self.owner = progress.iteration
        self.step = progress.step
        self._settings = progress.settings

    def advance(self, step: Step | None) -> None:
        """Update the position after a next() call. step describes the delivered batch, or is None at the end."""
        self._history.append(self._snapshot())
        self.step = step
        self.unfollowed = 0
        if step is None:
            self._first = None
            self._seek_epoch(self.epoch)

    def check_not_stale(self, progress: IterationProgress, reader: Reader) -> None:
        """Raise RuntimeError if load_state_dict has moved the position since the given iteration began."""
        step = progress.step
        if progress.loads == self._loads:  # nothing was loaded since the iteration began
            return
        if step is None or step.last:  # only an iteration in the middle of its epoch is checked
            return
        loaded = {**progress.settings, **self._next_start_state()}
        has_custom_sampler = progress.settings["order"] == OWN_SAMPLER  # its saved "order" changes with every batch
        same_order = has_custom_sampler or trim(progress.settings["order"]) == trim(loaded["order"])
        same_run = same_order and not self.changed
        same_position = (loaded["epoch"], loaded["batch"]) == (step.epoch, step.number + 1)
        can_continue = self._loaded and same_run and same_position
        if not can_continue:
            raise RuntimeError(OLD_ITERATOR)
        # The loaded state is exactly where this iteration already is, so the iteration can continue.
        progress.loads = self._loads
        self._loaded = {}
        self.epoch = step.epoch if is_endless(reader) else step.epoch + 1
        self._switch_to(progress)

    @contextmanager
    def track_iteration(self, progress: IterationProgress | None, reader: Reader) -> Iterator[None]:
        """Return a context manager that marks an iteration as finished on exit.

        `progress` is None for a loop over Loader.epoch() or Loader.batches(), which does not affect state_dict.
        """
        try:
            yield
        finally:
            if progress is None:
                self.unfollowed = 0
            else:
                self._end_iteration(progress, reader)

    def _end_iteration(self, progress: IterationProgress, reader: Reader) -> None:
        """Mark an iteration as finished.

        If it only peeked at the data from inside another loop, as next(iter(loader)) does, state_dict goes back to
        reporting the outer loop's position.
        """
        outer, progress.outer = progress.outer, None
        progress.is_running = False
        progress.was_cut_off = reader.lifetime.closed
        # This may run while Python exits, when imported functions such as is_several_steps are already gone.
        self._has_trained = self._has_trained or progress.batches_delivered > 1
        if outer is None or not outer.is_running:
            return
        if is_endless(reader):  # an endless Stream never yields a batch twice
            return
        is_owner = self._progress is progress and self.step is progress.step
        has_one_step = progress.step is not None and not is_several_steps(progress.batches_delivered)
        # An outer iteration with only one batch so far may itself be a peek, whose iterator is still alive.
        was_peek = has_one_step and is_several_steps(outer.batches_delivered)
        if is_owner and was_peek:
            self._history.pop()  # forgets the peek's call of next()
            self._switch_to(outer)

    def seed_epoch(self, epoch: int) -> int:
        """Return the epoch number to use for seeding samples. The result must not change between releases.

        This is normally the epoch itself. It differs if the program iterates again without updating its custom
        sampler's epoch, so that the repeat does not get the same augmentation as the real next epoch:

            sampler.set_epoch(3)
            for batch in loader: ...  # epoch 3, seeded with 3
            for batch in loader: ...  # epoch 4, seeded with 3 + 2**40
            sampler.set_epoch(4)
            for batch in loader: ...  # epoch 4, seeded with 4
        """
        repeat = _count_repeats(epoch, last_set_epoch=self._told)
        if repeat == 0:
            return epoch
        last_set_epoch = epoch - repeat
        return (last_set_epoch + repeat * _REPEAT_STRIDE) % 2**62  # the result fits in an int64

    # Saving the position.

    def save(self, reader: Reader, back: int, end_epoch: bool) -> State:
        """Implement Loader.state_dict. Warn later if training does not continue from the saved position."""
        self.hide_evaluation()
        self.loops.note_save(end_epoch)
        self._warn_if_untracked()
        if not is_endless(reader):
            end_epoch |= not back and self.step is not None and self.step.number + 1 == self.loops.step_limit
            self._record_save_expectation(back, end_epoch)
        elif end_epoch:
            raise ValueError(
                "end_epoch=True cannot be used with an endless Stream, which has no epochs. Call state_dict() without "
                "it, because the next iteration continues after the last batch anyway."
            )
        if end_epoch:
            self._first = None  # the program means to leave the epoch
        state = self.state(reader, back, end_epoch)
        return self._marks_for(state, reader, back).add_to(with_fingerprint(state, reader))

    def _marks_for(self, state: State, reader: Reader, back: int) -> Marks:
        """Return the marks for `state`, which is the position as of `back` next() calls ago."""
        step, *_ = self._snapshot_before(back)
        has_batches_left = not is_endless(reader) and not (step is not None and step.last)
        if self._loaded:
            is_reading = self._marks.is_open or (self.skipper is not None and self.skipper.is_running)
        elif self._progress is not None and (self._progress.iteration._is_in_loop() or self._progress.was_cut_off):
            is_reading = True
        else:  # `back` may rewind into an iteration that has run to its end, or to the loaded state
            is_reading = back > 0 and (self.step is None or (step is None and self._marks.is_open))
        chosen = self._last_chosen_epoch
        has_extra_iterations = chosen is not None and state["batch"] == 0 and state["epoch"] > chosen + 1
        return Marks(
            is_open=state["batch"] > 0 and has_batches_left and is_reading,
            is_untracked=self._is_untracked(),
            set_epoch=chosen if has_extra_iterations else None,
            evaluates=self.loops.evaluates,
            step_limit=0 if is_endless(reader) else self.loops.step_limit,
        )

    def _is_untracked(self) -> bool:
        """Report whether the program trains on Loader.epoch or Loader.batches, so that the position is not its own."""
        active = self._active_progress()
        if active is None and not self._has_trained:
            peeked = 0 if self._progress is None else self._progress.batches_delivered
            return max(self.numbered_batches, self.unfollowed) > peeked
        is_nested_in_training = active is not None and is_several_steps(active.batches_delivered)
        return is_several_steps(self.unfollowed) and not is_nested_in_training

    def _warn_if_untracked(self) -> None:
        """Warn once about a state that is saved inside a Loader.epoch loop. SaveCheck warns about Loader.batches."""
        is_epoch_loop = is_several_steps(self.unfollowed) and not self.numbered_batches
        if is_epoch_loop and self._is_untracked() and not self._has_warned:
            self._has_warned = True
            warn(_UNTRACKED_BATCHES, ResumeWarning)

    def _record_save_expectation(self, back: int, end_epoch: bool) -> None:
        """Record whether the state being saved expects the training loop to continue the current epoch.

        SaveCheck warns later if the loop does otherwise. `back` and `end_epoch` are the arguments of state_dict.
        """
        step, *_ = self._snapshot_before(back)
        progress, check = self._progress, self.save_check
        if step is None or progress is None:
            is_first_batch_interrupted = progress is not None and progress.is_running and progress.step is None
            is_at_start = back or is_first_batch_interrupted  # `back` may rewind to the iteration's start
            check.note_save(progress if is_at_start else None, Expect.NOTHING)
        elif not step.last:
            check.note_save(progress, Expect.STOPS if end_epoch else Expect.CONTINUES)
        elif progress.is_zipped and not end_epoch:
            self._record_save_at_zip_end(progress, step.epoch)
        else:
            check.note_save(progress, Expect.NOTHING)

    def _record_save_at_zip_end(self, progress: IterationProgress, epoch: int) -> None:
        """Check a state saved at the last batch of loader b in zip(a, b), which would resume with an empty iteration.

        zip stops when `a` ends, and never asks `b` again. The empty iteration would therefore come in the next epoch,
        and end it at once, unless set_epoch moves past it.
        """
        may_set_epochs = self._named or self.sampler_epoch is not None
        if progress.is_running or may_set_epochs:
            self.save_check.note_save(progress, Expect.CONTINUES, epoch)
        else:
            self.save_check.warn_abandoned_iteration()

    @cached_property
    def save_check(self) -> SaveCheck:
        """The checker that warns if a saved state would resume incorrectly. Created lazily to avoid pickling it."""
        return SaveCheck()

    @cached_property
    def loops(self) -> Loops:
        """What the iterations have shown about the program. Created lazily, like save_check."""
        return Loops()

    def state(self, reader: Reader, back: int = 0, end_epoch: bool = False) -> State:
        """Return the state dict as of `back` next() calls ago. With end_epoch, skip the rest of a partly read epoch."""
        step, start, settings, sampler_epoch, last_set_epoch = self._snapshot_before(back)
        epoch, batch = _epoch_and_batch(step, start)
        if end_epoch and batch > 0:
            step, start = None, {"epoch": epoch + 1, "batch": 0}
        if step is not None:  # the position is just after the last delivered batch
            info = SamplerInfo(sampler_epoch, last=step.last, repeat=_count_repeats(step.epoch, last_set_epoch))
            return with_bookmarks(build_state(step.epoch, step.number + 1, settings, step.digest, info), reader)

        # The position is the start of an iteration. Look up the rank again, in case a process group now exists.
        place = reader.ranks.find()
        settings = run_settings(reader, start["epoch"], place if place.known else reader.place)
        # A custom sampler's epoch is saved in "order". Epoch 0 can be omitted, since load assumes it by default.
        is_past_first_epoch = sampler_epoch or start["epoch"]
        if settings["order"] == OWN_SAMPLER and is_past_first_epoch:
            settings["order"] = SamplerInfo(sampler_epoch, repeat=_count_repeats(start["epoch"], last_set_epoch)).text()
        # The entries of start take precedence. The two zeros only fix the order of the keys.
        return with_bookmarks({"epoch": 0, "batch": 0, **settings, **start}, reader)

    def _snapshot_before(self, back: int) -> _Snapshot:
        """Return the position as of `back` next() calls ago, or the current position if the history is empty."""
        if not back or not self._history:
            return self._snapshot()
        if back > len(self._history):
            raise ValueError(
                f"back={back} is out of range: state_dict() can currently rewind at most {len(self._history)} batches. "
                f"The Loader keeps the positions of only the last {_HISTORY} batches, and load_state_dict() clears "
                "them."
            )
        return self._history[-back]

    def _snapshot(self) -> _Snapshot:
        """Return a snapshot of the fields that the state dict is computed from."""
        return self.step, self._state, self._settings, self.sampler_epoch, self._told

    @cached_property
    def _history(self) -> deque[_Snapshot]:
        """The position before each recent next() call, which lets state_dict(back=n) rewind."""
        return deque(maxlen=_HISTORY)

    def epoch_and_batch(self) -> tuple[int, int]:
        """Return the state dict's "epoch" and "batch" without calling the reader process."""
        return _epoch_and_batch(self.step, self._state)

    def copy(self, reader: Reader) -> Position:
        """Return a Position for a copied or pickled Loader, which resumes from the current state."""
        self.hide_evaluation()
        other = Position(self.sampler_epoch)
        is_unused = self.owner is None and not self._loaded
        if has_streams(reader) and is_unused:  # let the copy divide the Stream to suit its own world size
            other._seek_epoch(self.epoch)
            return other
        state = self.state(reader)
        if self.step is None:
            # No batch was delivered. Omit the current batch size and rank, which may differ for the copy.
            state = with_bookmarks({"order": state["order"], **self._state}, reader)
        other._loaded = with_own_flag(state)
        other._told = self._told
        other.has_skipped = self.has_skipped
        other._marks = self._marks_for(state, reader, back=0)
        other._saved_epoch, other._last_chosen_epoch = self._saved_epoch, self._last_chosen_epoch
        other._predates_marks = self._predates_marks
        other._is_newly_loaded = self._is_newly_loaded
        other._copied = not self.has_pending_seek()  # a state from load_state_dict counts as such in the copy too
        other._named = self._named and bool(self._loaded)
        other._seek_epoch(other._loaded["epoch"])
        return other

    # Loading a state.

    def load(
        self, state: Mapping[str, Any], reader: Reader, sampler_has_epoch: bool, marks: Marks | None = None
    ) -> None:
        """Validate a state dict, and resume from it. sampler_has_epoch is true if a custom sampler has set_epoch."""
        marks = marks or Marks()
        if marks.is_untracked:
            refuse_resume(
                "The state was saved while the program read loader.epoch() or loader.batches(). state_dict() does not "
                "track those batches, so they would be repeated. Do not load this state. Instead, pass the number of "
                "batches that you have trained on to batches(start=...) or epoch(..., skip=...)."
            )
        is_rollback = self._has_trained or (self._progress is not None and self._progress.batches_delivered > 1)
        loaded = self._set_loaded_state(state, reader)
        self._marks, self._saved_epoch, self._is_rollback = marks, loaded["epoch"], is_rollback
        self._predates_marks = bool(split(reader.table["order"])[0]) and not split(str(state.get("order")))[0]
        self._last_chosen_epoch = marks.set_epoch
        self.loops.load(marks.evaluates, marks.step_limit)
        self._is_epoch_from_framework = False
        self.numbered_batches = 0
        current = run_settings(reader, loaded["epoch"] + 1)  # the saved epoch may still read the old files
        has_custom_sampler = current["order"] == OWN_SAMPLER  # such a run has no "global_batch" setting
        compared_keys = () if has_custom_sampler else ("order", "global_batch")
        self.changed = any(trim(state.get(key, current[key])) != trim(current[key]) for key in compared_keys)
        self._history.clear()
        self._named = False
        self.has_skipped = False
        self._is_newly_loaded = loaded["epoch"] > 0 or loaded["batch"] > 0

        # A state from epoch 4 with repeat=1 means that the program last set epoch 3.
        self.sampler_epoch = saved_sampler_epoch(loaded) if sampler_has_epoch else None
        self._told = None if self.sampler_epoch is None else loaded["epoch"] - sampler_info(loaded).repeat

    def _set_loaded_state(self, state: Mapping[str, Any], reader: Reader) -> State:
        """Validate and store the state to resume from, stop tracking any running iteration, and return that state."""
        loaded = dict(state)
        for name in "epoch", "batch":
            loaded[name] = integer(f"state[{name!r}]", state[name], 0)
        for name in "global_batch", "seed":
            if name in state:
                loaded[name] = integer(f"state[{name!r}]", state[name], 0, 2**64 - 1)
        loaded = accept_fingerprint(loaded, reader)
        if reader.request.get("AllowChanges") and not reader.request["OwnSampler"]:
            loaded = apply_data_change(loaded, reader)
        # This call raises if the state is incompatible.
        resume_point(loaded, reader, world_size_may_change=not reader.place.known)
        if not self._loaded:  # the marks belong to a state that an iteration has consumed
            self._marks, self._saved_epoch = Marks(), 0
        self._loaded = loaded
        self._copied = False
        self._first = self._training = None
        self.owner = None
        self._progress = None
        self.skipper = None
        self._loads += 1
        self.save_check.forget_saves()
        self.unfollowed = 0
        self._seek_epoch(loaded["epoch"])
        return loaded

    def is_loaded(self) -> bool:
        """Report whether the next iteration resumes from a loaded state, or from a Loader pickled in mid-epoch."""
        if not self._loaded:
            return False
        if self._copied:
            return bool(self._loaded["batch"] > 0)
        return True

    def has_pending_seek(self) -> bool:
        """Report whether load_state_dict or skip has set a position that no iteration has used yet."""
        return bool(self._loaded) and not self._copied

    # Skipping batches, which works by loading a later state.

    def skip(self, batches: int, reader: Reader) -> None:
        """Skip the next `batches` batches. Skipping exactly to the end of an epoch does not start the next epoch."""
        state = self.state(reader)
        length = reader.table["batches"]
        if not length:
            raise ValueError("Cannot skip batches because the Loader has no batches (its length is 0).")
        state = with_own_flag(state)
        epoch, batch, _ = resume_point(state, reader)
        # Locate the last skipped batch, rather than the one after it, which may be in the next epoch.
        # With 10 batches per epoch, skipping 6 from batch 4 thus ends at "batch": 10 of the same epoch.
        last_skipped = batch + batches - 1
        first_length = reader.table_of(epoch)["batches"]
        if last_skipped >= first_length:  # count as if this epoch were as long as the later ones
            last_skipped += length - first_length
        epochs_ahead, last_skipped = divmod(last_skipped, length)
        if epochs_ahead and is_endless(reader):
            raise ValueError(f"Cannot skip {batches} batches: an endless Stream supports at most {length} batches.")
        interrupted = self._active_progress() or self.skipper
        destination = {"epoch": epoch + epochs_ahead, "batch": last_skipped + 1}
        self._set_loaded_state({**state, **run_settings(reader, epoch + epochs_ahead), **destination}, reader)
        self._history.clear()
        self.has_skipped = True
        self.skipper = interrupted

    def skip_custom_sampler(self, batches: int, reader: Reader, epoch_length: int | None) -> None:
        """Implement Loader.skip for a custom sampler. Raise RuntimeError if an iteration is in progress."""
        if self.step is not None:
            raise RuntimeError(
                "skip() cannot be called during iteration when a custom sampler is used. Call next() on the iterator "
                "to discard batches, or call skip() right after load_state_dict()."
            )
        epoch, batch, _ = self.start(reader)
        if epoch_length is not None and batch + batches > epoch_length:
            raise ValueError(
                f"Cannot skip {batches} batches: the custom sampler has only {epoch_length - batch} batches left in "
                f"epoch {epoch}. Skip the rest in the next epoch."
            )
        self.move_to(epoch, batch + batches, reader)

    def skip_to(self, batch: int, reader: Reader, epoch_length: int | None) -> None:
        """Start the next iteration at batch number `batch`, unless a loaded state is already past that batch."""
        epoch, start_batch, _ = self.start(reader)
        epoch_was_set = self._named or self.sampler_epoch  # a sampler's epoch of 0 may be just its default
        is_epoch_finished = start_batch == epoch_length
        if is_epoch_finished and batch < start_batch and not epoch_was_set:
            # The program has probably computed `batch` as steps % length. Since the loaded epoch is finished, it means
            # a batch of the next epoch.
            epoch, start_batch = epoch + 1, 0
            self._seek_epoch(epoch)
        if batch > start_batch:
            self.move_to(epoch, batch, reader)

    def move_to(self, epoch: int, batch: int, reader: Reader) -> None:
        """Make the next iteration start at the given epoch and batch number."""
        state: State = {"epoch": epoch, "batch": batch}
        if has_streams(reader):  # keep the bookmarks, which also have the counts of delivered rows
            state[BOOKMARKS] = add_own_flag(self.state(reader)[BOOKMARKS])
        self._set_loaded_state(state, reader)


def _epoch_and_batch(last_step: Step | None, start_state: State) -> tuple[int, int]:
    """Return the (epoch, batch) position just after last_step, or the one in start_state if last_step is None."""
    if last_step is None:
        return start_state["epoch"], start_state["batch"]
    return last_step.epoch, last_step.number + 1


def _count_repeats(epoch: int, last_set_epoch: int | None) -> int:
    """Return how many epochs have passed since the program last called set_epoch for its custom sampler."""
    return 0 if last_set_epoch is None else max(0, epoch - last_set_epoch)
