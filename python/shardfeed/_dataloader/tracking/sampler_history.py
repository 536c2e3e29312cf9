"""Decide whether resuming must replay the saved iteration, that is, run the samplers through it again.

After a finished epoch, newly created samplers need a replay to reach their saved state. But if the program has already
changed them, for example with set_epoch, a replay could undo that change. To tell these two cases apart, History keeps
checksums of the samplers' state_dicts ("states") from the start of the run and from load_state_dict. It turns them into
Facts, which select a rule in resume_rules.py.

`saved` is always the Record from the checkpoint. These of its fields are used here:

  - epoch: the sampler's `epoch` attribute, or None if it has none.
  - drew: whether the sampler used random numbers for its first batch.
  - over: whether the saved iteration had no batches left.
  - ended: whether, in addition, the sampler's iterator had ended. Breaking out of the loop sets `over` and `ended`.
  - latest_states: the samplers' states at the checkpoint. Old checkpoints have only their checksum.
  - sampler_states.start: each sampler's state when the iteration began, or None for one that could not be saved.
"""

from ..state.record import Record, SamplerStates
from ..state.sampler_stack import SamplerStack
from ..state.sampler_states import Attributes, checksum, checksum_at_saved_epoch, serialize
from .repeated_epochs import counts_epochs_internally
from .resume_rules import Action, Facts, report, rule_for


class History:
    """Checksums of the samplers' earlier states, used to detect whether the program has modified them."""

    def __init__(self) -> None:
        self._fresh_checksum: int | None = None  # the checksum of the samplers' states before the run first iterated
        # The checksum of the samplers' states as load_state_dict left them, including the effect of its replay, if any.
        self._checksum_at_load: int | None = None
        # The samplers' attributes, if load_state_dict has advanced them to the end of the saved iteration.
        self._attributes_at_finish: Attributes | None = None
        self._has_iterated = False

    def load(self, saved: Record, samplers: SamplerStack, rank: int) -> None:
        """Record the samplers' state when a checkpoint is loaded, so that later changes to them can be detected.

        If this rank saved the checkpoint, also restore the checksum that the samplers had before their first use.
        """
        self._checksum_at_load = checksum_at_saved_epoch(samplers, saved)
        self._attributes_at_finish = None
        if saved.rank == rank and saved.sampler_states is not None:
            self._fresh_checksum = saved.sampler_states.fresh_checksum

    def states(self, samplers: SamplerStack) -> SamplerStates | None:
        """Capture the samplers' state_dicts at the start of an iteration. Return None if no sampler is stateful."""
        start = serialize(samplers)
        if not start:
            return None
        if self._fresh_checksum is None:
            self._fresh_checksum = checksum(start)
        return SamplerStates(start, self._fresh_checksum)

    def note_first_batch(self) -> None:
        """Record that the samplers have produced at least one batch."""
        self._has_iterated = True

    def should_finish_epoch(self, saved: Record, samplers: SamplerStack) -> bool:
        """Report whether load_state_dict should advance the samplers to the end of the saved epoch."""
        states = saved.sampler_states
        assert states is not None
        if self._checksum_at_load == states.checkpoint_checksum:  # the samplers already have the saved state
            return False
        if self._checksum_at_load == states.fresh_checksum:  # they are unchanged since their creation
            return True
        if saved.epoch is not None:  # if the program has set an epoch, we can read it and set it again afterwards
            return True
        # Without an `epoch` attribute, a set epoch would be lost. So advance only if the program cannot have set one.
        return not self._program_may_have_set_epoch(samplers)

    def record_replay(self, saved: Record, samplers: SamplerStack, has_finished: bool) -> None:
        """Record the samplers' state after load_state_dict has fast-forwarded them, to detect later changes.

        `has_finished` is True if they reached the end of the saved epoch.
        """
        self._checksum_at_load = checksum_at_saved_epoch(samplers, saved)
        self._attributes_at_finish = Attributes(samplers) if has_finished else None

    def _program_may_have_set_epoch(self, samplers: SamplerStack) -> bool:
        """Report whether a change in the samplers' states may come from the program's call to set_epoch.

        We assume so if a sampler has that method, unless this loader has iterated, which explains the change too.
        """
        return samplers.epoch_sampler is not None and not self._has_iterated

    def needs_replay(self, saved: Record, record: Record, samplers: SamplerStack) -> bool:
        """Report whether resuming requires running the sampler through the checkpointed epoch again."""
        facts = self._collect_facts(saved, record, samplers)
        rule = rule_for(facts)
        if rule.warning:
            restarts_count = facts.is_fresh and facts.changed_in_run and counts_epochs_internally(saved)
            report(rule.warning.format(rank=saved.rank, world_size=saved.world_size), is_known=restarts_count)
        if rule.action is Action.REPLAY_IF_SUSPENDED:  # let an unfinished iterator run the code after its last yield
            is_iterator_suspended = not saved.ended
            return is_iterator_suspended
        return rule.action is Action.REPLAY

    def _collect_facts(self, saved: Record, record: Record, samplers: SamplerStack) -> Facts:
        """Compare the checkpoint with the current samplers, and return the facts that determine how to resume."""
        states = saved.sampler_states
        is_mid_epoch = not saved.over
        if states is None or is_mid_epoch or not saved.has_sampler_states:
            # These two facts are enough here. Computing the remaining ones would call the samplers' state_dict.
            return Facts(mid_epoch=is_mid_epoch, is_stateful=saved.has_sampler_states)
        # The samplers' checksums, from the oldest to the newest.
        fresh_checksum = states.fresh_checksum  # before the saved run's first iteration
        checkpoint_checksum = states.checkpoint_checksum
        current_checksum = checksum_at_saved_epoch(samplers, saved)
        changed_since_load = current_checksum != self._checksum_at_load
        is_untouched = (
            not changed_since_load
            and self._attributes_at_finish is not None
            and self._attributes_at_finish.are_unchanged()
        )
        return Facts(
            stores_full_state=bool(saved.latest_states),
            is_own=record.has_same_rank(saved),  # whether the rank and the world size are unchanged
            shows_epoch=saved.epoch is not None,
            drew=saved.drew,
            changed_in_run=checkpoint_checksum != fresh_checksum,
            changed_in_epoch=checkpoint_checksum != checksum(states.start),
            matches_checkpoint=current_checksum == checkpoint_checksum,
            is_fresh=current_checksum == fresh_checksum,
            matched_at_load=self._checksum_at_load == checkpoint_checksum,
            changed_since_load=changed_since_load,
            finished_at_load=self._attributes_at_finish is not None,
            untouched_since_load=is_untouched,
            may_hide_new_epoch=self._program_may_have_set_epoch(samplers),
        )
