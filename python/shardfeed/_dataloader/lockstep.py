"""Make all ranks call iter(sampler) equally often during a resume.

A sampler may make a collective call in __iter__, for example to broadcast rank 0's scores. But the calls that a resume needs
differ between ranks: a rank whose scores have changed must try its saved states, and the others needn't. The ranks can't
agree on a path, since we make no collective call ourselves. So resume_rules.py gives each stage of a resume a fixed number
of calls, and a rank that needs fewer makes up the rest with padding.

A padding call repeats the start of the saved iteration, so it gives the other ranks what they got from this one back then.
It works on copies of the samplers' attributes, and its result is dropped.
"""

from __future__ import annotations

import copy
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import repeat

from .._hints import Index
from .._threads import owns_generators
from .._workers.copying import copy_row
from .._workers.seeds import keeping_seeds
from . import sampler_states, shares
from .record import Record
from .resume_rules import Stage, calls_of_each_stage
from .sampler_stack import SamplerStack

_REPLAYS = Stage.REPLAY, Stage.REPLAY_FROM_STATES, Stage.REPLAY_AFTER_TRIAL


class Lockstep:
    """Counts the calls of iter(sampler) in one resume. It pads them only if the samplers could communicate with other ranks."""

    def __init__(self, samplers: SamplerStack, saved: Record, record: Record) -> None:
        self._samplers, self._saved = samplers, saved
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
        self._initial = sampler_states.Attributes(samplers.members)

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
        with self.on_copies():
            padding = self._begin_padding()
            copies = sampler_states.Attributes(self._samplers.members)

        def after_padding() -> Iterator[Index]:
            nonlocal padding
            with self._undoing_changes():
                copies.restore()
                self._take_first(padding)
                padding = iter(())  # closing a generator may change the sampler
            yield from map(next, repeat(indices))  # iter(indices) would restart a sampler that is its own iterator

        return after_padding()

    @contextmanager
    def on_copies(self) -> Iterator[None]:
        """Within this context, the samplers have copies of the attributes that they had before the resume."""
        with self._undoing_changes():
            self._initial.restore()
            for member in self._samplers.members:
                attributes = getattr(member, "__dict__", {})
                attributes.update({name: self._copy(value) for name, value in attributes.items()})
            yield

    def _pad(self, is_replay: bool) -> None:
        with self.on_copies():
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
    def _undoing_changes(self) -> Iterator[None]:
        """Undo what the code in this context does to the samplers, to the objects that they hold, and to the generators."""
        samplers = self._samplers
        states = sampler_states.take(samplers)
        attributes = sampler_states.Attributes(samplers.members + samplers.held_objects())
        with samplers.undoing_draws(), keeping_seeds():
            try:
                yield
            finally:
                attributes.restore()
        sampler_states.load(samplers, states)  # only if a state has changed, because it lives in an object that we can't copy

    def _copy(self, value: object) -> object:
        """Copy a container or an array. The Dataset, the samplers and all other objects stay the same."""
        if value is self._samplers.dataset or any(value is member for member in self._samplers.members):
            return value
        return copy.copy(value) if isinstance(value, (set, deque)) else copy_row(value)
