"""Make all ranks call iter(sampler) equally often during a resume.

A sampler may make a collective call in __iter__, for example to broadcast rank 0's scores. But the calls that a resume needs
differ between ranks: a rank whose scores have changed must try its saved states, and the others needn't. The ranks can't
agree on a path, since we make no collective call ourselves. So resume_rules.py gives each stage of a resume a fixed number
of calls, and a rank that needs fewer makes up the rest with padding.

A padding call repeats the start of the saved iteration, so it gives the other ranks what they got from this one back then.
Its result is dropped, and what it has changed in the samplers is undone (backup.py).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager

from .._base.hints import Index
from .._random.seeds import keeping_seeds
from .._random.threads import owns_generators
from . import sampler_states, shares
from .backup import Backup
from .position import Position
from .record import Record
from .resume_rules import Stage, calls_of_each_stage
from .sampler_stack import SamplerStack, remaining_items

_REPLAYS = Stage.REPLAY, Stage.REPLAY_FROM_STATES, Stage.REPLAY_AFTER_TRIAL
_RELOADED = (
    "To keep the ranks synchronized while resuming, shardfeed made extra calls to iter(sampler), and had to undo "
    "them with the sampler's load_state_dict. Rows may be repeated or skipped if that method does not restore the "
    "state exactly. To avoid this, store the sampler's state in its instance attributes."
)


class Lockstep:
    """Counts the calls of iter(sampler) in one resume. It pads them only if the samplers could communicate with other ranks."""

    def __init__(self, samplers: SamplerStack, position: Position, saved: Record, record: Record) -> None:
        self._samplers, self._position, self._saved = samplers, position, saved
        self._sampler: Iterable[Index] = samplers.outer
        self.is_active = record.world_size > 1 and not shares.has_only_known_samplers(samplers, record.world_size)
        states = saved.sampler_states
        self._start_states = states.start if states is not None and record.is_own(saved) else []
        self._due: dict[Stage, int] = {}  # the calls that are left of each stage
        self._stage = Stage.ORDER
        if not self.is_active:
            return
        self._due = calls_of_each_stage(
            has_states=states is not None,
            has_latest_state=states is not None and states.latest is not None,
            same_world_size=saved.world_size == record.world_size,
            shares_differ=shares.saved_share(saved, record) is not None,
        )
        if not owns_generators():  # outside the main thread, each replay may need a second attempt
            self._due = {stage: 2 * calls if stage in _REPLAYS else calls for stage, calls in self._due.items()}
        self._initial = Backup(samplers)

    def enter(self, stage: Stage) -> None:
        """Begin a stage, after padding the earlier ones."""
        for earlier in Stage:
            if earlier.value >= stage.value:
                break
            for _ in range(self._due.pop(earlier, 0)):
                self._pad(is_replay=earlier in _REPLAYS)
        self._stage = stage

    def count_call(self) -> None:
        """Count a call of iter(sampler) in the current stage."""
        if self._stage in self._due:
            self._due[self._stage] -= 1

    def new_iterator(self) -> Iterator[Index]:
        """Return iter(sampler), and count the call."""
        self.count_call()
        return iter(self._sampler)

    def finish(self, indices: Iterator[Index], starts_now: bool) -> Iterator[Index]:
        """Pad all calls that are left, and return an iterator with the items of indices.

        The body of a generator runs only in its first next. Ranks that continue with a new iterator make that call when they
        next need a batch, so the last padding waits for the same moment, unless starts_now is set.
        """
        self.enter(Stage.CONTINUE)
        if self._due.pop(Stage.CONTINUE, 0) <= 0:
            return indices
        if starts_now:
            self._pad(is_replay=False)
            return indices
        with self.without_trace():
            padding = self._begin_padding()
            during_padding = Backup(self._samplers, self._initial)

        def after_padding() -> Iterator[Index]:
            nonlocal padding
            with self._switched_to(during_padding):
                self._take_first(padding)
                padding = iter(())  # closing a generator may change the sampler
            yield from remaining_items(indices)

        return after_padding()

    def without_trace(self) -> AbstractContextManager[None]:
        """Return a context in which the samplers are as before the resume. Afterwards, they are as they are now."""
        return self._switched_to(self._initial)

    def _pad(self, is_replay: bool) -> None:
        with self.without_trace():
            padding = self._begin_padding()
            if self._saved.first is not None or not is_replay:
                self._take_first(padding)
            del padding  # closing a generator may change the sampler
            if is_replay:  # which also asks for the length, and some samplers agree on that with the other ranks
                self._samplers.length(self._saved.start)

    def _begin_padding(self) -> Iterator[Index]:
        self._samplers.restore(self._saved.start)
        sampler_states.load(self._samplers, self._start_states)
        return iter(self._sampler)

    def _take_first(self, padding: Iterator[Index]) -> None:
        self._samplers.restore(self._saved.first or self._saved.start)
        next(padding, None)

    @contextmanager
    def _switched_to(self, backup: Backup) -> Iterator[None]:
        samplers = self._samplers
        states = sampler_states.take(samplers)
        present = Backup(samplers, backup)
        try:
            with samplers.undoing_draws(), keeping_seeds():
                backup.restore()
                yield
        finally:
            present.restore()
        if (
            sampler_states.take(samplers) != states
        ):  # the state lives where no backup reaches, such as in a class or in C
            sampler_states.load(samplers, states)
            self._position.warn_once(_RELOADED)
