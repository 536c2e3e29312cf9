"""Check a saved state against what training does next, so that a wrong checkpoint is reported before it is needed.

A loader infers its position from its latest iteration (one `for batch in loader`). It cannot know whether the program
will continue that iteration, but it sees the answer a moment later. So each state_dict() leaves an expectation here,
which the following next() calls confirm or contradict.

Loader and DataLoader each have an object that describes an iteration. This module uses only its identity.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple
from weakref import WeakSet, ref

from .._base.warning import ResumeWarning, refuse_resume, warn
from .cycles import is_cycled
from .detection import is_evaluating

_USE_BATCHES = "read the data with loader.batches(start=step), and save only the step number"
_FIXES = (
    f"To resume exactly, {_USE_BATCHES}. Alternatively, save before any peek with next(iter(loader)), and call "
    "state_dict(end_epoch=True) if the rest of the epoch will not be read."
)
_OTHER_ITERATOR = (
    "After state_dict() saved the position of one iterator, training continued with another iterator over the same "
    f"loader. Resuming from that state would lose or repeat rows. {_FIXES}"
)
_ABANDONED = (
    "state_dict() saved the position of an iteration that the program left unfinished, as happens with break, zip() "
    f"or a peek. A resumed run would finish that iteration first, and so lose or repeat rows. {_FIXES}"
)
_LEFT_AT_LAST_BATCH = (
    "state_dict() was called at an epoch's last batch, and the program then left the iteration, as happens with break "
    "or zip(). A resumed run would finish that iteration, which advances the sampler's generator. Later epochs would "
    "then be shuffled differently. Call state_dict(end_epoch=True) after the loop instead, and first delete any "
    f"variable that holds the iterator. Alternatively, {_USE_BATCHES}."
)
_NOT_ENDED = (
    "Training continued with the same epoch after state_dict(end_epoch=True), or after state_dict() at the batch where "
    "the previous epoch was left. Resuming from that state would lose the rest of the epoch. Pass end_epoch=True after "
    f"each epoch's last step, and only there, or {_USE_BATCHES}."
)
_ONLY_NUMBERED = (
    "state_dict() does not track the batches from batches(), so this state describes the start of the run. Save the "
    "number of batches that you have trained on instead, and pass it to batches() as start."
)
_CYCLED = (
    "itertools.cycle(loader) cannot resume exactly, because it stores the batches of one iteration and repeats only "
    f"those. Instead of cycle(), {_USE_BATCHES}."
)
_CYCLED_REST = (
    "itertools.cycle(loader) would repeat only the rest of the saved epoch, because it stores the batches of one "
    "iteration. Replace it with itertools.chain.from_iterable(itertools.repeat(loader)), which iterates again for "
    f"each epoch. Alternatively, {_USE_BATCHES}."
)

_MAX_SAVES = 4  # the number of unconfirmed states to remember


class Expect(Enum):
    """What a saved state assumes about its iteration."""

    CONTINUES = 1  # the program requests another batch from the iteration
    STOPS = 2  # the program reads none of its remaining batches, as end_epoch=True says
    NOTHING = 3  # either is fine, for example because it has no batches left
    RUNS_TO_END = 4  # the program reaches its StopIteration, because the next shuffle depends on that call


class _StartedIteration(NamedTuple):
    iteration: object
    is_open: Callable[[], bool]  # reports whether the program can still continue the iteration


@dataclass
class _PendingSave:
    iteration: object
    expect: Expect
    epoch: int | None  # the saved epoch, if setting a later one makes a resumed run skip the saved iteration
    started: list[_StartedIteration]  # the iterations that had begun when the state was saved
    generators: object  # the saved states of the sampler's generators, or None once they have been compared
    report: Callable[[str], None] | None  # receives the message instead of a warning, if the state is contradicted
    has_extra_batch: bool = False  # whether the iteration has returned one more batch, despite Expect.STOPS


class SaveCheck:
    """Warns once if a loader's saved state would resume at a different position than where training continues."""

    _last_to_start: ref[SaveCheck] | None = None  # the check of the loader that has most recently begun an iteration

    def __init__(self) -> None:
        self.unconfirmed: list[_PendingSave] = []  # while this is empty, the loader may omit its calls of note_next
        self._started: list[_StartedIteration] = []
        self._iterators: WeakSet[object] = WeakSet()
        self._has_iterated = False
        self._has_numbered_batches = False
        self._is_enabled = True
        self._report: Callable[[str], None] | None = None

    def disable(self) -> None:
        """Stop checking saved states, for example because a framework corrects them when it loads a checkpoint."""
        self._is_enabled = False
        self.forget_saves()

    @contextmanager
    def ignoring_saves(self) -> Iterator[None]:
        """Within this context, do not check saved states. Use it when a framework will correct the state on loading."""
        was_enabled, self._is_enabled = self._is_enabled, False
        try:
            yield
        finally:
            self._is_enabled = was_enabled

    @contextmanager
    def reporting_to(self, report: Callable[[str], None]) -> Iterator[None]:
        """Return a context manager that redirects warnings about states saved inside it to the `report` callback."""
        self._report = report
        try:
            yield
        finally:
            self._report = None

    def forget_saves(self) -> None:
        """Stop checking the states saved so far, because the program has deliberately changed the loader's position."""
        self.unconfirmed = []

    def expects_early_end(self) -> bool:
        """Report whether the program has just called state_dict(end_epoch=True) in the middle of an epoch."""
        return any(save.expect is Expect.STOPS for save in self.unconfirmed)

    def note_generators(self, rng_states: object) -> None:
        """Record the sampler's RNG states just before an iteration begins, to detect reseeding since the last save."""
        for save in self.unconfirmed:
            # If the program has set them since the save, then the next shuffle is independent of the last.
            was_reseeded = save.generators is not None and save.generators != rng_states
            if was_reseeded and save.expect is Expect.RUNS_TO_END:
                save.expect = Expect.NOTHING
            save.generators = None

    @property
    def has_numbered_batches(self) -> bool:
        """Whether the program has used loader.batches()."""
        return self._has_numbered_batches

    def note_numbered_batches(self) -> None:
        """Record that the program uses loader.batches(), whose progress state_dict does not track."""
        self._has_numbered_batches = True

    def note_iterator(self, iterator: object) -> None:
        """Remember an iterator over the loader, in order to detect later whether itertools.cycle wraps it."""
        self._iterators.add(iterator)

    def note_start(self, iteration: object, is_open: Callable[[], bool]) -> None:
        """Record that an iteration over the loader has started. is_open reports whether it can still be continued."""
        self._started = [*(each for each in self._started if each.is_open()), _StartedIteration(iteration, is_open)]
        self._has_iterated = True
        SaveCheck._last_to_start = ref(self)

    def is_other_loader_iterating(self) -> bool:
        """Report whether a different loader was the last to start iterating and is still active, as in zip(a, b)."""
        other = None if SaveCheck._last_to_start is None else SaveCheck._last_to_start()
        if other is None or other is self:
            return False
        return any(each.is_open() for each in other._started)

    def note_end(self, iteration: object, epoch: int | None) -> None:
        """Record that an iteration is exhausted. epoch is the value that the program passed to set_epoch, if any."""
        self._started = [each for each in self._started if each.iteration is not iteration]
        self.note_next(iteration, has_batch=False, may_be_peek=False, epoch=epoch)

    def note_save(self, iteration: object, expect: Expect, epoch: int | None = None, generators: object = None) -> None:
        """Record a state_dict call, in order to warn later if training does not continue from the saved position.

        `iteration` is the loop whose position was saved, or None. `expect` says whether that loop should continue.
        """
        if not self._is_enabled:
            return
        if self._has_numbered_batches and not self._has_iterated:
            warn(_ONLY_NUMBERED, ResumeWarning)
        # A state replaces an earlier one from the same position.
        earlier = [save for save in self.unconfirmed if save.iteration is not iteration or save.has_extra_batch]
        latest = _PendingSave(iteration, expect, epoch, self._started, generators, self._report)
        self.unconfirmed = [*earlier, latest][-_MAX_SAVES:]

    def note_next(self, iteration: object, has_batch: bool, may_be_peek: bool, epoch: int | None = None) -> None:
        """Warn if this next() call shows that a recently saved state would resume at the wrong position.

        epoch is the value that the program passed to set_epoch, if any.
        """
        saves, self.unconfirmed = self.unconfirmed, []
        for save in saves:
            report = save.report or self._warn_once
            if iteration is save.iteration:
                self._warn_if_epoch_continues(save, has_batch)
            elif has_batch and any(each.iteration is iteration for each in save.started):
                report(_OTHER_ITERATOR)
            elif may_be_peek or _is_open(save) or is_evaluating():
                self.unconfirmed.append(save)
            elif save.expect is Expect.CONTINUES and not _is_later(epoch, save.epoch):
                report(_ABANDONED)
            elif save.expect is Expect.RUNS_TO_END:
                report(_LEFT_AT_LAST_BATCH)

    def _warn_if_epoch_continues(self, save: _PendingSave, has_batch: bool) -> None:
        """Warn if the program keeps reading from an iterator after saving its state with end_epoch=True."""
        if save.has_extra_batch:
            self._warn_once(_NOT_ENDED)
        elif save.expect is Expect.STOPS and has_batch:
            # One more batch proves nothing: zip() discards one, and so does a break at the top of the loop.
            save.has_extra_batch = True
            self.unconfirmed.append(save)

    def warn_abandoned_iteration(self) -> None:
        """Warn that a saved state would resume an iteration that the program has abandoned."""
        self._warn_once(_ABANDONED)

    def check_not_cycled(self, is_mid_epoch: bool) -> None:
        """Raise ValueError if itertools.cycle would repeat the rest of a resumed epoch, and warn if a whole epoch.

        This scans the heap, so call it only once per load_state_dict.
        """
        if not is_cycled(self._iterators):
            return
        if is_mid_epoch:
            refuse_resume(_CYCLED_REST)
        else:
            warn(_CYCLED, ResumeWarning)

    def _warn_once(self, message: str) -> None:
        if self._is_enabled:
            warn(message, ResumeWarning)
            self.disable()


def _is_open(save: _PendingSave) -> bool:
    return any(each.iteration is save.iteration and each.is_open() for each in save.started)


def _is_later(epoch: int | None, saved_epoch: int | None) -> bool:
    return epoch is not None and saved_epoch is not None and epoch > saved_epoch
