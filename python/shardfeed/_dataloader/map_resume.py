"""Resume an iteration over a map-style Dataset from a saved Record.

A sampler's iterator cannot be saved, so we replay it: restore the random number generators (RNGs), call iter(sampler),
and draw (take) as many batches of indices as the saved run had. No samples are read. A checksum of the indices verifies
the replay, and batches that had been prefetched but not delivered become the first tasks.

Throughout, `saved` is the record from the checkpoint, and `record` is the one that the replay rebuilds. The samplers'
"states" are their state_dicts. A Lockstep makes all ranks call iter(sampler) equally often, even if they need different
numbers of attempts.

These fields of a record are used most:

  - drawn, given: the numbers of batches taken from the sampler, and delivered to the training loop.
  - start, first, now: snapshots of the epoch and the RNGs before iter(sampler), before the first next(), and at the
    checkpoint. A snapshot's `own` has the RNGs that belong to the loader and its samplers.
  - latest_states: the samplers' states at the checkpoint.
  - exhausted: the sampler's iterator has ended. left: the training loop broke out early. over: no batches remain to be
    delivered, for whatever reason.
  - record.is_own(saved): the checkpoint is from this rank, with the same world size.

From MapIteration come _indices, which is the sampler's iterator, and _pending, the tasks to submit first.
"""

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import replace

from .._base.warning import warn
from .._random.seeds import borrowing_generators, keeping_seeds
from .._random.states import get_states, set_states
from .._random.threads import owns_generators, settable_torch_generator
from .._running import ranks
from .._workers.copying import copy_row
from . import resume_checks, sampler_states, sampler_trial, shares
from .compact_orders import compact_orders
from .fingerprint import dataset_checksum
from .lockstep import Lockstep
from .map_iteration import END, MapIteration
from .position import Position
from .record import Record, SamplerStates, Share
from .resume_rules import Stage
from .sampler_stack import SamplerStack, TorchLoader


class ResumedMapIteration(MapIteration):
    """A MapIteration that starts at a saved position. Call resume before begin."""

    _lockstep: Lockstep  # set by resume
    _attributes: sampler_states.Attributes  # the samplers' attributes before the first replay

    @compact_orders()
    def resume(self, saved: Record, may_be_empty: bool) -> bool:
        """Replay a saved iteration. Return True to continue it, or False if the next epoch must start instead.

        Raise ValueError if the replay does not match. With `may_be_empty`, continue even if no batches are left.
        """
        assert saved.now is not None
        samplers = self._samplers
        program_state = samplers.snapshot()
        # Whether the saved RNG states apply to this rank, because it saved them or shares them with the rank that did.
        has_generators = self._position.has_generators_of(saved, samplers)
        try:
            # Replay. If the world size has changed, saved_sharding says which rows the saved rank read.
            saved_sharding = shares.saved_share(saved, self.record)
            skips_rest = saved.left or resume_checks.is_later(saved, program_state.epoch)
            self._lockstep = Lockstep(samplers, self._position, saved, self.record)
            problem = self._replay_and_check(saved, saved_sharding, has_generators, skips_rest)
            self._indices = self._lockstep.finish(self._indices, starts_now=saved.exhausted or saved.over or skips_rest)
            samplers.set_own_states(saved.now.own if has_generators else program_state.own)

            # Decide whether the saved iteration continues. Only then is a mismatch an error.
            has_more = not problem and not saved.left and self._has_more()
            if problem or saved_sharding is not None:
                # A failed replay cannot show whether batches are left. Nor can one with a new world size, which may
                # make the epoch a step longer or shorter. Trust the saved record, so that the epoch ends exactly once.
                is_over = saved.over
            else:
                is_over = not has_more
            can_continue = may_be_empty or not is_over
            if can_continue and not resume_checks.has_set_later_epoch(saved, program_state.epoch):
                if problem:
                    raise ValueError(problem)
                return True
            # A mismatch still deserves a warning if the sampler's next epochs depend on this one.
            depends_on_history = samplers.epoch_sampler is None or saved.has_sampler_states
            if problem and is_over and depends_on_history:
                resume_checks.warn_of_sampler(saved, self.record)
        except BaseException:
            samplers.restore(program_state)
            raise
        # The next epoch begins. An epoch or generator that the program has set since load_state_dict applies to it.
        if program_state.epoch != saved.now.epoch:
            samplers.set_epoch(program_state.epoch)
        if program_state.own != saved.now.own:
            samplers.set_own_states(program_state.own)
        return False

    def _replay_and_check(self, saved: Record, share: Share | None, has_generators: bool, skips_rest: bool) -> str:
        """Replay a saved iteration, and return an error message if it does not match, or else "".

        `share` describes the saved rank's sharding if the world size has changed. `has_generators` means that the saved
        RNG states apply to this rank. `skips_rest` means that the training loop will skip the rest of the epoch.
        """
        self.record.openings = saved.openings if saved.rank == self.record.rank else ()
        if share is not None:
            return self._replay_resharded(saved, share, has_generators)
        samplers, record, lockstep = self._samplers, self.record, self._lockstep
        self._attributes = sampler_states.Attributes(samplers)
        may_load_states = saved.has_sampler_states and record.is_own(saved)
        # A sampler that communicates may receive data from a rank whose state is not loaded yet, and still yield the
        # right first batches. For such samplers, always undo attempt 1 and make attempt 2.
        must_replay_from_states = may_load_states and lockstep.is_active and bool(saved.latest_states)

        # Attempt 1: replay the samplers as the program created them.
        lockstep.enter(Stage.REPLAY)
        with lockstep.temporarily_reset() if must_replay_from_states else nullcontext():
            used_rng = self._replay(saved)  # every replay rebuilds record, _indices and _pending
            was_changed = may_load_states and sampler_states.differ(samplers, saved)
            if must_replay_from_states:
                self._indices = iter(())  # close the iterator here, where its side effects are undone
        problem = resume_checks.sampler_mismatch(saved, record, with_other_generators=used_rng and not has_generators)

        same_dataset = saved.data == record.data
        if may_load_states and same_dataset:
            # Attempt 2: replay from the samplers' states at the start of the saved iteration.
            if must_replay_from_states or problem or sampler_states.may_agree_by_chance(saved, record, was_changed):
                self._replay_from_states(saved, Stage.REPLAY_FROM_STATES)
                problem = resume_checks.sampler_mismatch(saved, record, with_other_generators=False)
            # Attempt 3: continue from the samplers' states at the time of the checkpoint.
            if self._needs_latest_states(saved, problem, was_changed):
                return self._continue_from_latest(saved, problem, skips_rest)

        # If the run can proceed although the samplers are not in the saved states, warn. A mismatch does not stop it
        # after another rank's finished epoch, since none of those batches will be delivered.
        is_other_ranks_finished_epoch = saved.over and not record.is_own(saved)
        can_proceed = not problem or is_other_ranks_finished_epoch
        if can_proceed and sampler_states.differ(samplers, saved):
            resume_checks.warn_of_lost_states(saved, record)
        return problem

    def _replay_resharded(self, saved: Record, share: Share, has_generators: bool) -> str:
        """Replay after the world size has changed (see shares.py). Return an error message, or ""."""
        record = self.record
        self._lockstep.count_call()  # creating the Order calls iter(sampler)
        with settable_torch_generator(), keeping_seeds():
            order = shares.Order(self._samplers, saved, record.world_size)
        # Convert the position to a new global batch size, unless a framework keeps its own count of steps.
        resized = None if self._position.is_in_framework else shares.rescale_position(saved, record)
        self._lockstep.enter(Stage.REPLAY)
        used_rng = self._replay(resized or saved)
        return resume_checks.resharding_mismatch(
            saved, share, record, order, used_rng and not has_generators, resized is not None
        )

    def _needs_latest_states(self, saved: Record, problem: str, was_changed: bool) -> bool:
        """Report whether the training loop appears to have modified the samplers during the saved iteration.

        `problem` is the last replay's error message. `was_changed` means that after attempt 1, the samplers' states
        differed from those in the checkpoint.
        """
        if not saved.latest_states:
            return False
        if not problem:
            return sampler_states.differ(self._samplers, saved)
        if saved.share != self.record.share:  # different sharding or batching explains the mismatch
            return False
        # After a finished epoch, the training loop may have called set_epoch for the next one before it saved.
        may_have_next_epoch = saved.over and self._samplers.epoch_sampler is not None
        if was_changed or may_have_next_epoch:
            return True
        # If the states match but even the first batch does not, the cause is a different seed or sampler.
        return saved.first_checksum == self.record.first_checksum

    def _replay_from_states(self, saved: Record, stage: Stage) -> None:
        """Replay with the samplers' states from before the saved iteration."""
        self._indices = iter(())
        self._lockstep.enter(stage)
        if saved.latest_states:  # undo earlier replays' changes to counters that state_dict does not cover
            self._attributes.restore()
        self._replay(saved, saved.sampler_states)
        if saved.first_checksum is not None and saved.first_checksum != self.record.first_checksum:
            # The states may have contained a position in the previous epoch. The replay has consumed it, so try again.
            self._replay(saved)

    def _continue_from_latest(self, saved: Record, problem: str, skips_rest: bool) -> str:
        """Continue from the samplers' latest states (see sampler_trial.py). Return an error message, or ""."""
        samplers, record = self._samplers, self.record
        # If the saved run had not started its iterator, starting it here would be a call that other ranks do not make.
        replayed = iter(()) if saved.first is None else self._indices
        # The trial finds out whether the latest states include a position. It advances the samplers, so replay again.
        trial = sampler_trial.SamplerTrial(samplers, saved, replayed, self._lockstep)
        self._replay_from_states(saved, Stage.REPLAY_AFTER_TRIAL)
        is_exact = (saved.drawn, saved.checksum) == (record.drawn, record.checksum)
        same_first_batch = saved.first_checksum == record.first_checksum
        if samplers.epoch_sampler is None:  # without set_epoch, later epochs depend on the samplers' states
            if same_first_batch:  # the states restore the order, so turn off the warning about repeated epochs
                self._position.history.allow_repeats()
            elif saved.over:  # they do not, so later epochs may repeat earlier ones
                resume_checks.warn_of_sampler(saved, record)
        if not is_exact:
            # The replay produced different indices, so the prefetched batches must come from the saved record.
            wanted = [number for number in range(record.given, saved.drawn) if number not in record.progress.early]
            # If even the first batch differs, nothing confirms the order of the remaining ones.
            is_unchecked = not same_first_batch and not saved.over
            has_saved_indices = all(number in saved.recent for number in wanted)
            is_position_unknown = is_unchecked and not trial.has_position
            if not has_saved_indices or is_position_unknown:
                return problem or resume_checks.sampler_mismatch(saved, record, with_other_generators=False)
            if is_unchecked:
                warn(sampler_trial.UNCHECKED)
            self._take_saved_draws(saved, wanted)
        self._indices = trial.choose_iterator(self._indices, is_exact, skips_rest)
        record.length = saved.length
        return ""

    def _take_saved_draws(self, saved: Record, wanted: list[int]) -> None:
        """Replace the replayed batches with the saved ones. `wanted` lists the numbers of the undelivered batches."""
        record = self.record
        record.key = saved.key
        self._pending.clear()
        for number in wanted:
            record.drawn = number  # _task takes the batch's number from here
            self._pending.append(self._task(saved.recent[number]))
        record.drawn = saved.drawn
        record.checksum = saved.checksum
        record.first_checksum = saved.first_checksum
        record.exhausted = saved.exhausted
        record.sampler_states = saved.sampler_states

    def _replay(self, saved: Record, states: SamplerStates | None = None) -> bool:
        """Replay the saved iteration from any thread, and report whether the sampler used an RNG.

        Outside the main thread, the first attempt sets only a thread-private torch RNG. If the indices do not match,
        the sampler may use Python's or numpy's global RNG, so a second attempt borrows those too.
        """
        if owns_generators():
            return self._replay_once(saved, states)
        record = self.record
        program_states = get_states()
        used_rng = self._replay_once(saved, states)
        if (record.drawn, record.checksum) == (saved.drawn, saved.checksum):
            return used_rng
        if record.rank != saved.rank and get_states()._replace(torch=None) == program_states._replace(torch=None):
            return used_rng  # another rank's checksum is expected to differ, and no shared RNG was used
        first_attempt_checksum = record.checksum
        with borrowing_generators("sampler"):
            used_rng = self._replay_once(saved, states)
            if record.checksum != first_attempt_checksum:
                # The first attempt consumed numbers from the program's RNGs, so undo that.
                set_states(program_states)
        return used_rng

    def _replay_once(self, saved: Record, states: SamplerStates | None = None) -> bool:
        """Restore the saved RNG states and draw the saved batches again. Report whether the sampler used an RNG.

        If `states` is passed, it is loaded into the samplers first.
        """
        samplers, record = self._samplers, self.record
        self._indices = iter(())  # an earlier replay's generator may change its sampler when it is closed
        self._pending.clear()
        record.drawn = record.checksum = 0
        record.first_checksum = None
        record.progress = saved.progress._replace(given=max(saved.given, samplers.skip))
        root = self._position.root(samplers)  # read the seed before the replay sets another rank's RNG states
        with settable_torch_generator(), keeping_seeds():
            # Repeat the call to iter(sampler).
            samplers.restore(saved.start)
            if saved.sampler_states is not None and saved.sampler_states.is_loaded and record.is_own(saved):
                # The state was converted from torchdata, and starts in the middle of the epoch.
                sampler_states.load(samplers, saved.sampler_states.start, always=True)
                record.sampler_states = saved.sampler_states
                states = None  # nothing more is to be loaded below
            else:
                if states is not None:
                    sampler_states.load(samplers, states.start)
                record.sampler_states = self._position.history.states(samplers)
            before = samplers.snapshot()
            self._indices = self._lockstep.new_iterator()
            used_rng = samplers.snapshot().has_drawn_since(before)

            # Repeat the calls to next(), if the saved run had made any.
            if saved.first is not None:
                samplers.restore(saved.first)
                if states is not None and states.first is not None:
                    sampler_states.load(samplers, states.first)
                first = self._note_first()
                self._epoch = saved.epoch
                self._draw_again(saved, root)
                used_rng = used_rng or samplers.snapshot().has_drawn_since(first)
        record.length = samplers.length(saved.start)
        record.data = dataset_checksum(samplers.dataset)
        return used_rng

    def _has_more(self) -> bool:
        """Report whether a batch is left. It draws that batch, and keeps it as the next task."""
        if self.record.first is None:  # the saved run had not started the epoch
            return True
        task = self.task()
        if task is not None:
            self._pending.appendleft(task)
        return task is not None

    def _draw_again(self, saved: Record, root: int) -> None:
        """Draw the saved iteration's batches again, and queue those that had not been delivered.

        `root` is this rank's seed for the run. If a different rank saved the state and the sampler has set_epoch, it
        replaces that rank's seed in record.key, from which the batches' seeds are derived.
        """
        record = self.record
        keeps_saved_key = saved.rank == record.rank or self._samplers.epoch_sampler is None
        next_calls = saved.drawn + 1 if saved.exhausted else saved.drawn  # the extra call raised StopIteration
        for number in range(next_calls):
            self._samplers.set_epoch(saved.epochs.get(number))
            indices = self._next_indices()
            if indices is END:
                return
            if number == 0 and saved.key is not None:
                if keeps_saved_key:
                    record.key = saved.key
                else:
                    _, _, repeat = saved.key
                    record.key = root, self._epoch_for_seeds(indices), repeat
            task = self._task(indices)
            if number >= record.progress.given and number not in record.progress.early:
                # Copy the indices, since the sampler may reuse its list.
                self._pending.append(task._replace(indices=copy_row(indices)))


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
        saved, rank=rank, world_size=world_size, share=shares.share_of(samplers, world_size)[0], epochs={}, recent={}
    )
    # Ranks may decide differently here, for example if their epochs differ in length. A rank that does not replay
    # makes dummy calls to iter(sampler) instead ("padding"), in case the sampler makes collective calls.
    can_finish = saved.over and bool(saved.latest_states) and record.is_own(saved)
    if can_finish and position.history.may_finish(saved, samplers):
        with keeping_seeds():
            iteration = ResumedMapIteration(loader, samplers, position, record, unrestored_generators=[])
            has_more = iteration.resume(saved, may_be_empty=False)
            del iteration  # close the sampler's iterator here, where its effects on the seeds are undone
        position.history.note_replay(saved, samplers, has_finished=not has_more)
    else:
        pad_whole_replay(samplers, position, saved, record)


def pad_whole_replay(samplers: SamplerStack, position: Position, saved: Record, record: Record) -> None:
    """Call iter(sampler) as often as the other ranks may, on a rank that doesn't replay the saved iteration."""
    if not saved.iterable:
        with compact_orders():
            Lockstep(samplers, position, saved, record).finish(iter(()), starts_now=True)
