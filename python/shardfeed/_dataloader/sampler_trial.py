"""Go on from the latest states of samplers that the loop had changed.

Once those states are loaded, there are two iterators to go on with: the one that the replay has left, and a new one.
Which is right depends on what the states hold, so a SamplerTrial draws the rest of the epoch from both, and compares them.

  - If the states have no position, as with only a weight for each row, the new iterator gives a whole epoch. The replayed
    one is right, as long as the replay gave the saved rows. Otherwise nothing can check it, and the user is warned.
  - If they have a position, both give as many batches. The new iterator is then used, as torchdata does. That also
    serves a sampler that adapts to each batch, whose replay gives other rows.
  - If they have a position but no order, the new iterator sorts or shuffles by the latest scores, and not by those of the
    epoch's start. The replay gave the saved rows, so its iterator is right.

Many samplers keep a loaded position until their next iter. In the last case, such a sampler would begin its next epoch in
the middle. So a new iterator runs along, only to use that position up.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from .._base.hints import Index
from .._base.warning import warn
from .._workers.copying import copy_row
from . import sampler_states
from .fingerprint import fingerprint
from .lockstep import Lockstep
from .record import Record
from .resume_rules import Stage
from .sampler_stack import SamplerStack, remaining_items

_ENDLESS = 1 << 24  # batches. An endless sampler may claim any length.
_BEYOND = 1000  # batches to draw beyond the length, or without one

UNCHECKED = (
    "The sampler was restored from its state_dict, but its position could not be verified, so rows may be repeated "
    "or skipped. Use the same sampler seed, and make state_dict and load_state_dict cover everything that determines "
    "the next rows, including the position in the epoch and any random number generators."
)


def load_latest(samplers: SamplerStack, saved: Record) -> None:
    """Give the samplers the epoch and the states that they had when a record was saved."""
    assert saved.now is not None
    samplers.set_epoch(saved.now.epoch)
    if refusal := sampler_states.load(samplers, saved.latest_states, always=True):
        raise ValueError(
            f"Failed to restore the sampler: {refusal}. Its load_state_dict must accept the value returned by its "
            "state_dict."
        )


class SamplerTrial:
    """Finds out what the latest states of a record hold. That uses up the replayed iterator, and moves the samplers."""

    def __init__(self, samplers: SamplerStack, saved: Record, replayed: Iterator[Index], lockstep: Lockstep) -> None:
        self._samplers, self._saved, self._lockstep = samplers, saved, lockstep
        lockstep.enter(Stage.TRIAL)
        length = saved.length or 0
        self._most = _BEYOND + (length if length < _ENDLESS else 0)
        with samplers.undoing_draws():
            self._load()
            self._loads_at_once = sampler_states.take(samplers) == saved.latest_states
            self._rest = self._draw(replayed)
            ending = sampler_states.take(samplers)
            following = len(self._draw(lockstep.new_iterator()))
            self._load()
            new = self._draw(lockstep.new_iterator())
            self._end_alike = ending == sampler_states.take(samplers)
        self._agree = list(map(fingerprint, new)) == list(map(fingerprint, self._rest))
        self._keeps_position = following == len(new) < self._most
        self.has_position = saved.drawn > 0 and len(new) in (len(self._rest), length - saved.drawn)

    def go_on(self, replayed: Iterator[Index], is_exact: bool, leaves: bool) -> Iterator[Index]:
        """Load the states after another replay, and return the iterator for the rest of the epoch.

        is_exact says that the replay gave the saved rows, and leaves that the loop doesn't want the rest.
        """
        samplers, saved = self._samplers, self._saved
        load_latest(samplers, saved)
        if not self.has_position:
            if not is_exact and self._rest and not leaves:
                warn(UNCHECKED)
            return replayed
        is_doubtful = self._loads_at_once and not (self._agree and self._end_alike)  # the new iterator
        if is_doubtful and is_exact and not self._keeps_position:
            return replayed
        lacks_order = is_doubtful and is_exact and not self._agree
        if is_doubtful and not (lacks_order and self._end_alike):
            warn(UNCHECKED)
        self._lockstep.enter(Stage.CONTINUE)
        with samplers.undoing_draws():
            new = self._lockstep.new_iterator()
            if saved.exhausted or (
                leaves and self._keeps_position
            ):  # a generator takes its position only in its first next
                next(new, None)
            elif leaves and self._lockstep.is_active:  # other ranks may start theirs now
                with self._lockstep.without_trace():
                    next(new, None)
        return self._rest_beside(new) if lacks_order else new

    def _load(self) -> None:
        assert self._saved.now is not None
        load_latest(self._samplers, self._saved)
        self._samplers.restore(self._saved.now)

    def _draw(self, batches: Iterator[Index]) -> list[Index]:
        return [copy_row(indices) for indices in islice(remaining_items(batches), self._most)]

    def _rest_beside(self, new: Iterator[Index]) -> Iterator[Index]:
        for indices in self._rest:
            with self._samplers.undoing_draws():
                next(new, None)
            yield indices
        next(new, None)
