"""Resume an iteration over a map-style Dataset from a saved Record.

A sampler's iterator cannot be saved, so we replay it: run it again with the saved random number generators (RNGs), up
to the saved position (map_replay.py). The samplers' state_dicts, called "states", allow up to three attempts:

 1. Replay the samplers as the program created them.
 2. If the indices do not match, load the states from the start of the saved iteration, and replay again.
 3. If the training loop had modified the samplers, which no replay can repeat, load their states from the checkpoint.

A sampler may communicate with other ranks in __iter__. A Lockstep therefore makes all ranks call iter(sampler) equally
often, even if they need different numbers of attempts. lockstep.enter announces each stage to it.

`saved` is the record from the checkpoint, and `record` is the one that a replay rebuilds. `mismatch` is the error
message for a replay that does not match, or "". These fields of a record are used most:

  - drawn, given: the numbers of batches taken from the sampler, and delivered to the training loop.
  - checksum, first_checksum, data: checksums of all drawn indices, of the first batch, and of the Dataset's structure.
  - recent: the indices of the most recently drawn batches, by batch number.
  - now: a snapshot of the epoch and the RNGs at the checkpoint. now.own has the RNGs of the loader and its samplers.
  - latest_states: the samplers' states at the checkpoint.
  - exhausted: the sampler's iterator has ended.
  - left: the training loop broke out early.
  - over: no batches remain to be delivered, for whatever reason.
  - record.has_same_rank(saved): the checkpoint is from this rank, with the same world size.

samplers.epoch_sampler is the sampler that has set_epoch, or None. From the base classes come _replay, which rebuilds
the record, _indices, which is the sampler's iterator, and _pending, the tasks to submit first.
"""

from contextlib import nullcontext
from dataclasses import replace

from ..._base.warning import ResumeWarning, warn
from ..._random.seeds import keeping_seeds
from ..._random.threads import settable_torch_generator
from ..._running import ranks
from ..state import rank_sharding, sampler_states
from ..state.fingerprint import checksums_match
from ..state.record import Record, Share
from ..state.sampler_stack import SamplerStack, Snapshot, TorchLoader
from ..tracking import resume_checks, resume_warnings
from ..tracking.position import Position
from ..tracking.resume_rules import Stage
from . import sampler_trial
from .compact_orders import compact_orders
from .lockstep import Lockstep
from .map_replay import ReplayedMapIteration


class ResumedMapIteration(ReplayedMapIteration):
    """A MapIteration that starts at a saved position. Call resume before begin."""

    _attributes: sampler_states.Attributes  # the samplers' attributes before the first replay

    @compact_orders()
    def resume(self, saved: Record, may_be_empty: bool) -> bool:
        """Replay a saved iteration. Return True to continue it, or False if the next epoch must start instead.

        Raise ValueError if the replay does not match. With `may_be_empty`, continue even if no batches are left.
        """
        assert saved.now is not None
        samplers = self._samplers
        program_state = samplers.snapshot()  # the epoch and the RNGs as the program has set them
        # Whether the saved RNG states apply to this rank, because it saved them or shares them with the rank that did.
        use_saved_rngs = self._position.seeds.can_use_saved_rngs(saved, samplers)
        try:
            # The saved sharding, only if the world size has changed.
            old_share = rank_sharding.saved_share(saved, self.record)
            mismatch = self._seek(saved, old_share, use_saved_rngs, program_state)
            is_over = self._is_epoch_finished(saved, mismatch, is_resharded=old_share is not None)
            can_continue = may_be_empty or not is_over
            if can_continue:
                resume_checks.check_epoch_is_not_earlier(saved, program_state.epoch)
                if not resume_checks.is_later_epoch(saved, program_state.epoch):
                    if mismatch:  # a mismatch is an error only if the saved iteration continues
                        raise ValueError(mismatch)
                    return True
                # Without a length, the sampler may be infinite, and the program decides where its epochs end.
                is_known = not is_over and saved.length is not None
                resume_checks.check_skipped_rest(saved, program_state.epoch, is_known)
            # The next epoch starts. A mismatch still matters if that epoch depends on the saved one.
            depends_on_history = samplers.epoch_sampler is None or saved.has_sampler_states
            if mismatch and is_over and depends_on_history:
                resume_warnings.report_sampler_mismatch(saved, self.record, samplers)
        except BaseException:
            samplers.restore(program_state)
            raise
        self._reapply_program_changes(program_state, at_save=saved.now)
        return False

    def _reapply_program_changes(self, program_state: Snapshot, at_save: Snapshot) -> None:
        """Reapply any epoch number or sampler RNG state that the program set after calling load_state_dict."""
        if program_state.epoch != at_save.epoch:
            self._samplers.set_epoch(program_state.epoch)
        if program_state.own != at_save.own:
            self._samplers.set_own_rng_states(program_state.own)

    def _seek(self, saved: Record, old_share: Share | None, use_saved_rngs: bool, program_state: Snapshot) -> str:
        """Fast-forward the samplers to the checkpoint's position. Return an error message, or "" on success."""
        assert saved.now is not None
        skips_remaining = saved.left or resume_checks.is_later_epoch(saved, program_state.epoch)  # of the saved epoch
        self._lockstep = Lockstep(self._samplers, self._position, saved, self.record)
        # `openings` has checksums of the first batches of earlier epochs, which apply only to the rank that saved them.
        self.record.openings = saved.openings if saved.rank == self.record.rank else ()
        if old_share is None:
            mismatch = self._replay_and_check(saved, use_saved_rngs, skips_remaining)
        else:
            mismatch = self._replay_resharded(saved, old_share, use_saved_rngs)
        needs_no_more_indices = saved.exhausted or saved.over or skips_remaining
        # Make the Lockstep's remaining calls. It defers the last one to the next batch, unless none will be drawn.
        self._indices = self._lockstep.finish(self._indices, starts_now=needs_no_more_indices)
        self._samplers.set_own_rng_states(saved.now.own if use_saved_rngs else program_state.own)
        return mismatch

    def _is_epoch_finished(self, saved: Record, mismatch: str, is_resharded: bool) -> bool:
        """Report whether the resumed epoch has no batches left. This may prefetch one batch from the sampler."""
        if mismatch:  # a failed replay cannot show whether batches are left
            return saved.over
        has_more = not saved.left and self._has_next_batch()
        if is_resharded:
            # A new world size may make the epoch a step longer or shorter. Trust the saved record over has_more, so
            # that the training loop sees the end of this epoch exactly once.
            return saved.over
        return not has_more

    def _has_next_batch(self) -> bool:
        """Report whether the epoch has another batch, prefetching its indices from the sampler if necessary."""
        if self.record.first is None:  # the saved run had not started the epoch, so all of it is left
            return True
        task = self.next_task()
        if task is not None:
            self._pending.appendleft(task)
        return task is not None

    def _replay_and_check(self, saved: Record, use_saved_rngs: bool, skips_remaining: bool) -> str:
        """Make up to three attempts to reproduce the saved iteration. Return an error message, or "" on success.

        `use_saved_rngs` means that the saved RNG states apply to this rank. `skips_remaining` means that the training
        loop will skip the rest of the epoch.
        """
        samplers, record, lockstep = self._samplers, self.record, self._lockstep
        self._attributes = sampler_states.Attributes(samplers)
        may_load_states = saved.has_sampler_states and record.has_same_rank(saved)
        # The Lockstep is active if the sampler may communicate. Attempt 1 is then unreliable even if it matches, since
        # the sampler may have received data from a rank whose state is not loaded yet. So undo it, and make attempt 2.
        must_replay_from_states = may_load_states and lockstep.is_active and bool(saved.latest_states)

        # Attempt 1: replay the samplers as the program created them.
        lockstep.enter(Stage.REPLAY)
        with lockstep.temporarily_reset() if must_replay_from_states else nullcontext():
            used_rng = self._replay(saved)  # rebuilds `record` in place
            states_differed = may_load_states and sampler_states.differ_from_saved(samplers, saved)
            if must_replay_from_states:
                self._indices = iter(())  # close the iterator here, where its side effects are undone
        mismatch = resume_checks.sampler_mismatch(saved, record, with_other_generators=used_rng and not use_saved_rngs)

        same_dataset = checksums_match(saved.data, record.data)
        if may_load_states and same_dataset:
            # Attempt 2: replay from the samplers' states at the start of the saved iteration.
            needs_states = must_replay_from_states or bool(mismatch)
            if needs_states or sampler_states.may_match_by_chance(saved, record, states_differed):
                self._replay_from_states(saved, Stage.REPLAY_FROM_STATES)
                mismatch = resume_checks.sampler_mismatch(saved, record, with_other_generators=False)
            # Attempt 3: continue from the samplers' states at the time of the checkpoint.
            if self._needs_latest_states(saved, mismatch, states_differed):
                return self._resume_from_latest_states(saved, mismatch, skips_remaining)

        is_other_ranks_finished_epoch = saved.over and not record.has_same_rank(saved)
        leave_to_caller = bool(mismatch) and not is_other_ranks_finished_epoch  # self.resume() may raise or warn
        # In the other cases, report here if the saved states were not reached.
        if not leave_to_caller and sampler_states.differ_from_saved(samplers, saved):
            resume_warnings.report_sampler_state_lost(saved, record, samplers)
        return mismatch

    def _replay_resharded(self, saved: Record, share: Share, use_saved_rngs: bool) -> str:
        """Fast-forward the samplers after a change in world size. Return an error message, or "" on success."""
        record = self.record
        self._lockstep.count_iter_call()  # creating the Order calls iter(sampler)
        with settable_torch_generator(), keeping_seeds():
            order = rank_sharding.Order(self._samplers, saved, record.world_size)
        # Convert the position to a new global batch size, unless a framework keeps its own count of steps.
        resized = None if self._position.is_in_framework else rank_sharding.rescale_position(saved, record)
        self._lockstep.enter(Stage.REPLAY)
        used_rng = self._replay(resized or saved)
        with_other_generators = used_rng and not use_saved_rngs
        return resume_checks.resharding_mismatch(
            saved, share, record, order, with_other_generators, is_resized=resized is not None
        )

    def _needs_latest_states(self, saved: Record, mismatch: str, states_differed: bool) -> bool:
        """Report whether the training loop appears to have modified the samplers during the saved iteration.

        `states_differed` means that after attempt 1, the samplers' states differed from those in the checkpoint.
        """
        if not saved.latest_states:
            return False
        if not mismatch:  # the indices match, so only the states can reveal a modification
            return sampler_states.differ_from_saved(self._samplers, saved)
        if saved.share != self.record.share:  # different sharding or batching explains the mismatch
            return False
        # After a finished epoch, the training loop may have called set_epoch for the next one before it saved.
        may_have_next_epoch = saved.over and self._samplers.epoch_sampler is not None
        if states_differed or may_have_next_epoch:
            return True
        # If the states match but even the first batch does not, the cause is a different seed or sampler.
        return checksums_match(saved.first_checksum, self.record.first_checksum)

    def _replay_from_states(self, saved: Record, stage: Stage) -> None:
        """Load the samplers' state_dicts from the start of the saved epoch, and fast-forward to the checkpoint."""
        self._indices = iter(())  # close the earlier attempt's iterator
        self._lockstep.enter(stage)
        if saved.latest_states:  # undo earlier replays' changes to counters that state_dict does not cover
            self._attributes.restore()
        self._replay(saved, saved.sampler_states)
        if saved.first_checksum is not None and not checksums_match(saved.first_checksum, self.record.first_checksum):
            # The states may have contained a position in the previous epoch, so that the replay only finished that
            # epoch. Replay once more, without loading them again.
            self._replay(saved)

    def _resume_from_latest_states(self, saved: Record, mismatch: str, skips_remaining: bool) -> str:
        """Resume by loading the samplers' state_dicts as of the checkpoint. Return an error message or ""."""
        samplers, record = self._samplers, self.record
        # The trial runs this iterator to its end. Use an empty one if the saved run had drawn nothing, because starting
        # the real one could make a collective call that the other ranks do not make.
        replayed = iter(()) if saved.first is None else self._indices
        # The trial finds out whether the latest states include a position. It advances the samplers, so replay again.
        trial = sampler_trial.SamplerTrial(samplers, saved, replayed, self._lockstep)
        self._replay_from_states(saved, Stage.REPLAY_AFTER_TRIAL)
        is_exact = saved.drawn == record.drawn and checksums_match(saved.checksum, record.checksum)
        first_batch_matches = checksums_match(saved.first_checksum, record.first_checksum)
        if samplers.epoch_sampler is None:
            self._check_later_epochs(saved, first_batch_matches)
        if not is_exact:
            # The replay produced different indices, so the prefetched batches must come from the saved record.
            prefetched = self._undelivered_batches(saved)
            if not all(number in saved.recent for number in prefetched):
                return self._describe_failure(saved, mismatch)
            # If even the first batch differs, the rest of the epoch can only come from a position in the states.
            if not first_batch_matches and not saved.over:
                if not trial.findings.has_position:
                    return self._describe_failure(saved, mismatch)
                warn(sampler_trial.UNCHECKED, ResumeWarning)
            self._use_saved_indices(saved, prefetched)
        self._indices = trial.choose_iterator(self._indices, is_exact, skips_remaining)
        record.length = saved.length
        return ""

    def _describe_failure(self, saved: Record, earlier_mismatch: str) -> str:
        """Return the error message for a failed resume, preferring `earlier_mismatch` if it is not empty."""
        return earlier_mismatch or resume_checks.sampler_mismatch(saved, self.record, with_other_generators=False)

    def _check_later_epochs(self, saved: Record, first_batch_matches: bool) -> None:
        """Report if a sampler without set_epoch may repeat earlier epochs, or disable that check if it cannot.

        Such a sampler's epochs differ only through its state, which was restored correctly if `first_batch_matches`.
        """
        if first_batch_matches:  # the states restore the order
            self._position.repeated_epochs.allow_repeats()
        elif saved.over:
            resume_warnings.report_sampler_mismatch(saved, self.record, self._samplers)

    def _undelivered_batches(self, saved: Record) -> list[int]:
        """Return the batch numbers that had been prefetched but not yet consumed when the checkpoint was saved."""
        delivered_early = self.record.progress.early  # with in_order=False
        return [number for number in range(self.record.given, saved.drawn) if number not in delivered_early]


def replay_finished_epoch(loader: TorchLoader, samplers: SamplerStack, position: Position) -> None:
    """If a newly loaded state is from the end of an epoch, advance stateful samplers to that point immediately.

    The program may modify the samplers before the next iteration, and those changes must apply on top of the restored
    state.
    """
    saved = position.loaded
    if saved is None or saved.sampler_states is None or saved.sampler_states.latest is None:
        return
    rank, world_size = ranks.rank_and_world_size()
    record = replace(
        saved,
        rank=rank,
        world_size=world_size,
        share=rank_sharding.share_of(samplers, world_size),
        epochs={},
        recent={},
    )
    # Ranks may decide differently here, for example if their epochs differ in length. A rank that does not replay
    # makes dummy calls to iter(sampler) instead, in case the sampler makes collective calls.
    can_finish = saved.over and bool(saved.latest_states) and record.has_same_rank(saved)
    if can_finish and position.history.should_finish_epoch(saved, samplers):
        with keeping_seeds():
            iteration = ResumedMapIteration(loader, samplers, position, record, unrestored_generators=[])
            has_more = iteration.resume(saved, may_be_empty=False)
            del iteration  # close the sampler's iterator here, where its effects on the seeds are undone
        position.history.record_replay(saved, samplers, has_finished=not has_more)
    else:
        make_dummy_iter_calls(samplers, position, saved, record)


def make_dummy_iter_calls(samplers: SamplerStack, position: Position, saved: Record, record: Record) -> None:
    """Call iter(sampler) as often as other ranks do when resuming, so that collective operations in it don't hang."""
    if not saved.iterable:
        with compact_orders():
            Lockstep(samplers, position, saved, record).finish(iter(()), starts_now=True)
