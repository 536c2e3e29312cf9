"""Keep a resumed run from repeating earlier epochs, if its sampler hides which epoch it is in.

History remembers the samplers' states at the start of the run and at load_state_dict, from which resume_rules.py decides
whether to replay. It also remembers how earlier iterations began, and warns if one is repeated.
"""

from __future__ import annotations

from .._base.warning import warn
from . import sampler_states
from .record import Record, SamplerStates
from .resume_rules import EPOCH_ADVICE, Action, Facts, rule_for
from .sampler_stack import SamplerStack

_OPENINGS = 8  # to keep. A sampler that has lost its count begins with the first.
_WATCHED = 2  # iterations after a resume. Of many, one may begin like an earlier one by chance.


class History:
    """What a loader knows of the run's earlier iterations, also of those before a resume."""

    def __init__(self) -> None:
        self._origin: int | None = None  # as in SamplerStates
        self._openings: tuple[int, ...] = ()  # as in Record
        self._must_not_repeat: tuple[int, ...] = ()
        self._at_load: int | None = None  # the checksum of the samplers' states after load_state_dict
        self._finished: sampler_states.Attributes | None = (
            None  # if load_state_dict has brought the samplers to the end of the saved iteration
        )
        self._has_iterated = False
        self._since_load = 0  # iterations

    def load(self, saved: Record, samplers: SamplerStack, rank: int) -> None:
        """Take the history of a loaded state."""
        self._at_load = sampler_states.checksum_in(samplers, saved)
        self._finished = None
        self._must_not_repeat = ()
        self._since_load = 0
        if saved.rank != rank:
            return
        self._openings = saved.openings
        if saved.sampler_states is not None:
            self._origin = saved.sampler_states.origin
        lacks_state = saved.sampler_states is not None and None in saved.sampler_states.start
        if hides_its_epoch(saved) or (lacks_state and saved.epoch is None and len(saved.openings) == 1):
            self._must_not_repeat = saved.openings

    def states(self, samplers: SamplerStack) -> SamplerStates | None:
        """Return the samplers' states for an iteration that is about to begin, or None if they have none."""
        start = sampler_states.take(samplers)
        if not start:
            return None
        if self._origin is None:
            self._origin = sampler_states.checksum(start)
        return SamplerStates(start, self._origin)

    def add(self, record: Record, opening: int) -> None:
        """Note the checksum of a new iteration's first batch."""
        self._has_iterated = True
        if opening in self._must_not_repeat and self._since_load < _WATCHED:
            warn(
                "After resuming, the sampler returned the same first batch as in an earlier epoch, so its next "
                "epochs may repeat earlier ones. If the training loop calls set_epoch, save the epoch number with "
                "the checkpoint and continue from it. Otherwise, the sampler's internal epoch counter was not "
                f"restored. {EPOCH_ADVICE}"
            )
            self._must_not_repeat = ()
        self._since_load += 1
        record.openings = self._openings = (*self._openings, opening)[:_OPENINGS]

    def may_finish(self, saved: Record, samplers: SamplerStack) -> bool:
        """Report whether the samplers lack their saved states at the load, and have no hidden epoch that the program may have set."""
        states = saved.sampler_states
        assert states is not None
        return self._at_load != states.now and (
            self._at_load == states.origin or saved.epoch is not None or not self._may_be_set(samplers)
        )

    def note_replay(self, saved: Record, samplers: SamplerStack, has_finished: bool) -> None:
        """Note that load_state_dict has replayed the saved iteration."""
        self._at_load = sampler_states.checksum_in(samplers, saved)
        self._finished = sampler_states.Attributes(samplers) if has_finished else None

    def allow_repeats(self) -> None:
        """Note that the samplers' states decide their order, so an epoch may rightly begin like an earlier one."""
        self._must_not_repeat = ()

    def _may_be_set(self, samplers: SamplerStack) -> bool:
        return samplers.epoch_sampler is not None and not self._has_iterated

    def needs_replay(self, saved: Record, record: Record, samplers: SamplerStack) -> bool:
        """Report whether a saved iteration must be replayed, for its remaining batches or to bring the sampler to its end."""
        rule = rule_for(self._facts(saved, record, samplers))
        if rule.warning:
            warn(rule.warning.format(rank=saved.rank, world_size=saved.world_size))
        return rule.action is Action.REPLAY or (rule.action is Action.REPLAY_UNLESS_ENDED and not saved.ended)

    def _facts(self, saved: Record, record: Record, samplers: SamplerStack) -> Facts:
        states = saved.sampler_states
        if (
            not saved.over or states is None or not saved.has_sampler_states
        ):  # no rule needs more, so don't ask the samplers
            return Facts(is_over=saved.over, has_states=saved.has_sampler_states)
        present = sampler_states.checksum_in(samplers, saved)
        return Facts(
            has_latest_state=bool(saved.latest_states),
            is_own=record.is_own(saved),
            shows_epoch=saved.epoch is not None,
            drew=saved.drew,
            saved_initial_state=states.now == states.origin,
            changed_in_epoch=states.now != sampler_states.checksum(states.start),
            has_saved_state=present == states.now,
            has_initial_state=present == states.origin,
            had_saved_state_at_load=self._at_load == states.now,
            changed_since_load=present != self._at_load,
            finished_at_load=self._finished is not None,
            untouched_since_load=present == self._at_load
            and self._finished is not None
            and self._finished.are_untouched(),
            may_hide_new_epoch=self._may_be_set(samplers),
        )


def hides_its_epoch(saved: Record) -> bool:
    """Report whether each saved iteration began with other rows, though the sampler shows no epoch and drew from no known generator."""
    return saved.epoch is None and not saved.drew and len(set(saved.openings)) == len(saved.openings) > 1
