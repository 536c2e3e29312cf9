"""Make all ranks call iter(sampler) equally often during a resume.

To resume, a rank replays its sampler: it runs the saved iteration again, possibly several times. The number of attempts
can differ between ranks. That would deadlock a sampler that makes a collective call in __iter__, for example to
broadcast sample weights. The ranks cannot negotiate, because shardfeed makes no collective calls of its own. Instead,
resume_rules.py assigns a fixed number of calls to each stage of resuming, and a rank that makes fewer adds dummy calls.

A dummy call repeats the start of the saved iteration, so the other ranks receive the same data from this rank as in
the saved run. Its result is discarded, and its changes to the samplers are undone (sampler_backup.py).

For example, if a stage allows two calls and this rank makes one, entering the next stage first makes one dummy call.
"""

from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager

from ..._base.hints import Index
from ..._base.warning import ResumeWarning
from ..._random.seeds import keeping_seeds
from ..._random.threads import owns_generators
from ..._running.samplers import remaining_items
from ..state import rank_sharding, sampler_states
from ..state.record import Record
from ..state.sampler_stack import SamplerStack
from ..tracking.position import Position
from ..tracking.resume_rules import Stage, max_calls_per_stage
from .sampler_backup import Backup

_REPLAYS = Stage.REPLAY, Stage.REPLAY_FROM_STATES, Stage.REPLAY_AFTER_TRIAL
_RELOADED = (
    "To resume on multiple ranks, shardfeed had to rewind the sampler with its load_state_dict method. Rows may be "
    "repeated or skipped if that method does not restore the state exactly. If the sampler keeps all of its state in "
    "its instance attributes, shardfeed can rewind it without that method."
)


class Lockstep:
    """Counts iter(sampler) calls while resuming, and adds dummy calls if the sampler may communicate across ranks.

    `saved` is the record from the checkpoint, and `record` describes the new iteration on this rank. saved.start has
    the states of the random number generators from before iter(sampler). saved.first has those from before the first
    next(), or is None if the saved run had not called next() yet.
    """

    def __init__(self, samplers: SamplerStack, position: Position, saved: Record, record: Record) -> None:
        self._samplers = samplers
        self._position = position
        self._saved = saved
        self._outer_sampler: Iterable[Index] = samplers.outer
        # Dummy calls are needed only with several ranks and a custom sampler.
        self.is_active = record.world_size > 1 and not rank_sharding.has_only_known_samplers(
            samplers, record.world_size
        )
        states = saved.sampler_states
        # The state_dicts that a dummy call loads. A rank may load only the ones that it saved itself.
        self._start_states = states.start if states is not None and record.has_same_rank(saved) else []
        self._calls_left: dict[Stage, int] = {}  # the number of calls still to make in each stage
        self._stage = Stage.ORDER  # the first stage
        if not self.is_active:
            return
        self._calls_left = max_calls_per_stage(
            is_stateful=states is not None,
            stores_full_state=states is not None and states.latest is not None,
            same_world_size=saved.world_size == record.world_size,
            shares_differ=rank_sharding.saved_share(saved, record) is not None,
        )
        # Normally only the main thread may set the global generators. Elsewhere, each replay may need a second attempt.
        if not owns_generators():
            for stage in _REPLAYS:
                if stage in self._calls_left:
                    self._calls_left[stage] *= 2
        self._initial = Backup(samplers)  # the samplers before any replay; every dummy call starts from here

    def enter(self, stage: Stage) -> None:
        """Move on to the given stage of resuming.

        All ranks must call iter(sampler) equally often, so first make any calls that this rank skipped in earlier
        stages.
        """
        for earlier in Stage:
            if earlier.value >= stage.value:
                break
            for _ in range(self._calls_left.pop(earlier, 0)):
                self._make_dummy_call(is_replay=earlier in _REPLAYS)
        self._stage = stage

    def count_iter_call(self) -> None:
        """Record one iter(sampler) call, so that all ranks can end up making the same number of calls."""
        if self._stage in self._calls_left:
            self._calls_left[self._stage] -= 1

    def new_iterator(self) -> Iterator[Index]:
        """Return iter(sampler), counting the call so that all ranks can make the same number of calls."""
        self.count_iter_call()
        return iter(self._outer_sampler)

    def finish(self, indices: Iterator[Index], starts_now: bool) -> Iterator[Index]:
        """Make all remaining dummy calls, and return an iterator over `indices`, this rank's remaining batches.

        The last stage, CONTINUE, needs at most one dummy call, which consists of iter(sampler) and one next(). With
        `starts_now`, both happen now. Otherwise the next() is delayed until the returned iterator is first advanced.
        """
        self.enter(Stage.CONTINUE)
        needs_dummy_call = self._calls_left.pop(Stage.CONTINUE, 0) > 0
        if not needs_dummy_call:
            return indices
        if starts_now:
            self._make_dummy_call(is_replay=False)
            return indices
        return self._make_lazy_dummy_call(indices)

    def _make_lazy_dummy_call(self, indices: Iterator[Index]) -> Iterator[Index]:
        """Call iter(sampler) now. Return an iterator that makes the first next() call, and then yields `indices`.

        This matches a rank that makes the call for real, to continue the epoch. If __iter__ is a generator function,
        that rank's collective call happens only when its first batch is requested.
        """
        with self.temporarily_reset():
            dummy_iterator = self._new_dummy_iterator()
            # Keep the samplers' state from just after iter(sampler), for the delayed next().
            after_iter = Backup(self._samplers, earlier=self._initial)  # also covers every object in _initial

        def advance_then_yield() -> Iterator[Index]:
            nonlocal dummy_iterator
            with self._temporarily_restore(after_iter):
                self._discard_first_batch(dummy_iterator)
                dummy_iterator = iter(())  # close the generator here, where its side effects are undone
            yield from remaining_items(indices)

        return advance_then_yield()

    def temporarily_reset(self) -> AbstractContextManager[None]:
        """Return a context that temporarily resets the samplers to their state before resuming began."""
        return self._temporarily_restore(self._initial)

    def _make_dummy_call(self, is_replay: bool) -> None:
        """Start and discard a sampler iterator, to match any collective calls that other ranks make.

        With `is_replay`, also match the next() and len() calls of a rank that replays the saved iteration.
        """
        with self.temporarily_reset():
            dummy_iterator = self._new_dummy_iterator()
            # A replay calls next() only if the saved run had called it. All other stages always do.
            calls_next = not is_replay or self._saved.first is not None
            if calls_next:
                self._discard_first_batch(dummy_iterator)
            del dummy_iterator  # close the generator here, where its side effects are undone
            if is_replay:  # a replay also calls len(sampler), which may be a collective call too
                self._samplers.length(self._saved.start)

    def _new_dummy_iterator(self) -> Iterator[Index]:
        """Restore the RNG and sampler states from the start of the saved epoch, and return iter(sampler)."""
        self._samplers.restore(self._saved.start)
        sampler_states.load(self._samplers, self._start_states)
        return iter(self._outer_sampler)

    def _discard_first_batch(self, dummy_iterator: Iterator[Index]) -> None:
        """Advance `dummy_iterator` once, with the RNG states that the saved run had before its first batch."""
        self._samplers.restore(self._saved.first or self._saved.start)
        next(dummy_iterator, None)

    @contextmanager
    def _temporarily_restore(self, backup: Backup) -> Iterator[None]:
        """Restore a backup for the duration of the context, then return the samplers to their current state."""
        samplers = self._samplers
        states = sampler_states.serialize(samplers)
        present = Backup(samplers, earlier=backup)  # also covers every object that backup.restore() may overwrite
        try:
            with samplers.preserve_state(), keeping_seeds():  # these restore the random number generators afterwards
                backup.restore()
                yield
        finally:
            present.restore()
        if sampler_states.serialize(samplers) != states:
            # The backup missed part of the state, which may be in a class attribute or a C extension.
            sampler_states.load(samplers, states)
            self._position.warn_once(_RELOADED, ResumeWarning)
