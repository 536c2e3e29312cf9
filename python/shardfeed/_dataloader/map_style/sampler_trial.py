"""Resume a stateful sampler that the training loop had modified, for example by updating sample weights.

The loader first replays the sampler (runs it again up to the saved position), and then loads its latest state_dict. It
can now continue with either the replayed iterator or a new one from iter(sampler). The right choice depends on what the
state contains. SamplerTrial finds out by running both iterators to the end of the epoch:

 1. The state has no position, for example only weights. The new iterator then yields a whole epoch, so we use the
    replayed one. If the replay did not reproduce the saved indices, we warn.
 2. The state has a position. Both iterators then yield the same number of batches, and we use the new one, as torchdata
    does. This also works for a sampler that adapts after every batch, and so cannot be replayed.
 3. The state has a position, but not the epoch's order. The new iterator then computes a different order from the
    latest weights. We use the replayed iterator, which reproduced the saved indices.

Many samplers keep a loaded position until the next iter(sampler). In case 3, such a sampler would start its next epoch
in the middle. So we also advance a new iterator, only to consume that position.

`saved` is the Record from the checkpoint. saved.drawn counts the batches taken from the sampler, and saved.exhausted
means that it had none left. lockstep.new_iterator() is iter(sampler), counted so that all ranks can make the same
number of calls. samplers.preserve_state() restores the random number generators and the epoch on exit.
"""

from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from ..._base.hints import Index
from ..._base.warning import ResumeWarning, warn
from ..._running.samplers import remaining_items
from ..._workers.outputs.copying import copy_row
from ..state import sampler_states
from ..state.fingerprint import full_fingerprint
from ..state.record import Record
from ..state.sampler_stack import SamplerStack
from ..tracking.resume_rules import Stage
from .lockstep import Lockstep

_INFINITE_LENGTH = 1 << 24  # a sampler that reports at least this many batches is treated as infinite
_EXTRA_BATCHES = 1000  # how many batches a trial may draw beyond the sampler's length

UNCHECKED = (
    "The sampler was restored from its state_dict, but its position could not be verified, so rows may be repeated or "
    "skipped. Use the same seed, and make sure that state_dict and load_state_dict preserve all sampler state, "
    "including the position in the epoch and any random number generators."
)


def load_latest_states(samplers: SamplerStack, saved: Record) -> None:
    """Restore the samplers' epoch and state_dicts to their values at the time of the checkpoint."""
    latest_snapshot = saved.now
    assert latest_snapshot is not None
    samplers.set_epoch(latest_snapshot.epoch)
    if problem := sampler_states.load(samplers, saved.latest_states, always=True):
        raise ValueError(
            f"Failed to restore the sampler: {problem}. Its load_state_dict must accept the value returned by its "
            "state_dict."
        )


class _Findings(NamedTuple):
    """How the samplers behave after load_state_dict, as observed in a trial run."""

    replayed_batches: list[Index]  # the rest of the epoch, according to the replayed iterator
    has_position: bool  # the state includes a position, as in cases 2 and 3
    keeps_position: bool  # a loaded position stays in the sampler until the next iter(sampler)
    loads_immediately: bool  # load_state_dict takes effect at once, rather than at the next iter(sampler)
    same_batches: bool  # both iterators yielded the same batches
    same_final_states: bool  # both left the samplers in the same states at the end of the epoch


class SamplerTrial:
    """Tests whether a sampler's state includes its position. Creating it exhausts `replayed` and advances samplers."""

    def __init__(self, samplers: SamplerStack, saved: Record, replayed: Iterator[Index], lockstep: Lockstep) -> None:
        self._samplers = samplers
        self._saved = saved
        self._lockstep = lockstep
        self._epoch_length = saved.length or 0
        self._max_batches = _EXTRA_BATCHES + (self._epoch_length if self._epoch_length < _INFINITE_LENGTH else 0)
        self.findings = self._compare_iterators(replayed)

    def _compare_iterators(self, replayed: Iterator[Index]) -> _Findings:
        """Find out whether the sampler's state_dict restores its position within the epoch.

        To do so, compare the rest of `replayed`, an iterator that was fast-forwarded to the checkpoint, with a new
        iterator created after load_state_dict.
        """
        samplers, saved, lockstep = self._samplers, self._saved, self._lockstep
        lockstep.enter(Stage.TRIAL)
        with samplers.preserve_state():
            # Finish the epoch with the replayed iterator, and measure the epoch that follows it.
            self._load_latest_states_and_rngs()
            loads_immediately = sampler_states.serialize(samplers) == saved.latest_states
            replayed_batches = self._remaining_batches(replayed)
            final_states = sampler_states.serialize(samplers)
            next_epoch_length = len(self._remaining_batches(lockstep.new_iterator()))
            # Finish the epoch again, with a new iterator.
            self._load_latest_states_and_rngs()
            new_batches = self._remaining_batches(lockstep.new_iterator())
            same_final_states = final_states == sampler_states.serialize(samplers)
        same_batches = list(map(full_fingerprint, new_batches)) == list(map(full_fingerprint, replayed_batches))
        # Suppose that 4 of 10 batches were drawn before saving. If the state has a position, the new iterator yields 6.
        new_count = len(new_batches)
        yields_only_remainder = new_count in (len(replayed_batches), self._epoch_length - saved.drawn)
        has_position = saved.drawn > 0 and yields_only_remainder
        # If the following epoch also had only 6, the sampler had kept the position. Two counts that were both cut off
        # at _max_batches prove nothing.
        keeps_position = next_epoch_length == new_count and new_count < self._max_batches
        return _Findings(
            replayed_batches, has_position, keeps_position, loads_immediately, same_batches, same_final_states
        )

    def choose_iterator(self, replayed: Iterator[Index], is_exact: bool, skips_remaining: bool) -> Iterator[Index]:
        """Load the latest states, and return the iterator for the rest of the epoch.

        `replayed` must come from a fresh replay, and `is_exact` means that this replay reproduced the saved indices.
        `skips_remaining` means that the training loop will skip the rest of the epoch.
        """
        load_latest_states(self._samplers, self._saved)
        if not self.findings.has_position:  # case 1: a new iterator would start the epoch over
            will_deliver_batches = bool(self.findings.replayed_batches) and not skips_remaining
            if will_deliver_batches and not is_exact:
                warn(UNCHECKED, ResumeWarning)
            return replayed

        # Case 2: use the new iterator if both agree, or if the replayed one never saw the state and so proves nothing.
        iterators_agree = self.findings.same_batches and self.findings.same_final_states
        only_new_iterator_sees_state = not self.findings.loads_immediately
        if iterators_agree or only_new_iterator_sees_state:
            return self._start_new_iterator(skips_remaining)

        # Either the batches or the final states differ, so the state is incomplete. Prefer the replay, if it was exact.
        if not is_exact:
            warn(UNCHECKED, ResumeWarning)
            return self._start_new_iterator(skips_remaining)
        return self._keep_replayed_order(replayed, skips_remaining)

    def _keep_replayed_order(self, replayed: Iterator[Index], skips_remaining: bool) -> Iterator[Index]:
        """Return an iterator that yields the same batches as `replayed`, the fast-forwarded sampler iterator.

        Some samplers apply a loaded position to their next iterator. In that case, create one now, so that the next
        epoch starts at its first batch.
        """
        if not self.findings.keeps_position:  # the loaded position will not affect the next epoch
            return replayed

        # A recomputed order would explain different batches, but not different states at the end of the epoch.
        if not self.findings.same_final_states:
            warn(UNCHECKED, ResumeWarning)
        new = self._start_new_iterator(skips_remaining)  # only a new iterator consumes the loaded position
        if self.findings.same_batches:  # only the final states differed, so `new` has the replayed order too
            return new
        return self._replay_while_advancing(new)

    def _start_new_iterator(self, skips_remaining: bool) -> Iterator[Index]:
        """Return a new sampler iterator that continues from the loaded state.

        If the training loop will not read it, advance it now, so that the loaded position does not carry over into the
        next epoch.
        """
        self._lockstep.enter(Stage.CONTINUE)
        with self._samplers.preserve_state():
            new = self._lockstep.new_iterator()
            must_consume_position = self._saved.exhausted or (skips_remaining and self.findings.keeps_position)
            if must_consume_position:
                # This call is made for its effect: a generator function reads its position only at the first next().
                next(new, None)
            elif skips_remaining and self._lockstep.is_active:
                # This call must have no effect. It only matches the one above, which other ranks may make. It runs on
                # the samplers as they were before resuming began, and their current state is restored afterwards.
                with self._lockstep.temporarily_reset():
                    next(new, None)
        return new

    def _load_latest_states_and_rngs(self) -> None:
        """Restore the samplers' epoch, their state_dicts and all RNGs to the time of the checkpoint."""
        latest_snapshot = self._saved.now
        assert latest_snapshot is not None
        load_latest_states(self._samplers, self._saved)
        self._samplers.restore(latest_snapshot)

    def _remaining_batches(self, batches: Iterator[Index]) -> list[Index]:
        """Return copies of the iterator's remaining batches, at most self._max_batches of them."""
        return [copy_row(indices) for indices in islice(remaining_items(batches), self._max_batches)]

    def _replay_while_advancing(self, new_iterator: Iterator[Index]) -> Iterator[Index]:
        """Yield the epoch's remaining batches, which were recorded from the fast-forwarded iterator.

        Advance `new_iterator` once per batch and discard its output, so that the sampler also reaches the end of its
        epoch.
        """
        for indices in self.findings.replayed_batches:
            with self._samplers.preserve_state():
                next(new_iterator, None)
            yield indices
        next(new_iterator, None)  # let it reach its end too
