"""Convert a state saved by torchdata's StatefulDataLoader (0.10 or 0.11) to a Record, shardfeed's saved position.

torchdata's state counts batches, but has no epoch or checksum. The program sets the epoch after load_state_dict, so the
conversion waits until the next iteration starts. The Record is then resumed like any other. The sampling order is
recovered in one of three ways:

 1. From the random number generator's state before the shuffle, for shuffle=True and torchdata's RandomSampler.
 2. From the sampler's mid-epoch state_dict. The Record then describes only the rest of that epoch.
 3. From the sampler alone, if it is deterministic, as DistributedSampler is.

`samplers` is the loader's SamplerStack. samplers.outer is its batch sampler or, without one, its sampler.
samplers.snapshot() captures the epoch and the states of the random number generators.

A Record has three such snapshots: `start` before iter(sampler), `first` before the first next(), and `now` at the
checkpoint. Its `length` is the number of batches per epoch, and `drawn` the number taken from the sampler.

torchdata has a "snapshot" of its own, which contains the sampler's state and may be a few batches older than the
checkpoint. The names that end in _at_snapshot or _since_snapshot refer to that one.
"""

import copy
from collections.abc import Mapping
from itertools import islice
from typing import Any

import torch
from torch.utils.data import SequentialSampler

from ..._base.stand_ins import is_instance
from ..._base.warning import ResumeWarning, warn
from ..._random.seeds import keeping_seeds
from ..._random.threads import settable_torch_generator
from ..state import sampler_states, typed_json
from ..state.fingerprint import dataset_checksum, extend_checksum, full_fingerprint
from ..state.record import Progress, Record
from ..state.sampler_stack import SamplerStack
from .torchdata_format import AT_THE_END, SAME_LOADER, WITHOUT_STATE, load_error, matching_sampler, read_fields

_EXTRA_COMPARED = 32  # extra batches to compare, so that two shuffles do not match by chance
_MAX_COUNTED = 100_000  # the limit when counting a sampler's batches, since it may be infinite


class TorchdataState:
    """A loaded torchdata state that has not been converted yet."""

    def __init__(self, state: Mapping[str, Any], samplers: SamplerStack) -> None:
        self.state = copy.deepcopy(dict(state))
        self._fields = read_fields(self.state, samplers)
        # These two attributes have the same meaning as in a Record.
        self.given = self._fields.given  # the number of batches that the training loop had received
        self.left = self._fields.is_finished  # whether the training loop had left the iteration, as it does at the end
        matching_sampler(self._fields, samplers)  # fail early if the sampler does not match

    def advance_epoch(self, samplers: SamplerStack) -> None:
        """Advance the sampler to the saved epoch, which newer versions of torchdata store for distributed samplers."""
        saved, present = self._saved_epoch(samplers), samplers.epoch()
        if saved is not None and present is not None:
            samplers.set_epoch(max(saved, present))

    def _saved_epoch(self, samplers: SamplerStack) -> int | None:
        """Return the epoch in the state of a StatefulDistributedSampler, or None if there is none."""
        has_epoch = isinstance(self._fields.sampler_state, Mapping) and "epoch" in self._fields.sampler_state
        if has_epoch and _is_distributed(matching_sampler(self._fields, samplers)):
            return int(self._fields.sampler_state["epoch"])
        return None

    def fill_record(self, record: Record, samplers: SamplerStack) -> None:
        """Convert torchdata's saved position into `record`. Raise ValueError if the epoch can't be reconstructed."""
        sampler = matching_sampler(self._fields, samplers)
        self.advance_epoch(samplers)  # a framework may have reset the epoch to 0 since load_state_dict
        # Switch to the saved epoch while recovering its order. The program's epoch is restored at the end.
        program_epoch = samplers.epoch()
        saved_epoch = self._saved_epoch(samplers)
        if saved_epoch is not None:
            samplers.set_epoch(saved_epoch)
            record.start = samplers.snapshot()
        if record.sampler_states is not None:
            # A new Record has the samplers' current states. Clear them, so that resuming does not load them as saved.
            record.sampler_states = record.sampler_states._replace(start=[])
        record.length = samplers.length(record.start)
        record.data = dataset_checksum(samplers.dataset)
        if self._fields.base_seed is None:  # torchdata saves the workers' base seed only if there are workers
            record.base_seed = torch.initial_seed() >> 1  # the shift makes an unsigned 64-bit seed fit in an int64
        else:
            record.base_seed = self._fields.base_seed
        if not self.left:
            self._check_counts(record, samplers)
        with settable_torch_generator(), keeping_seeds():  # restores the global generators afterwards
            self._recover_order(record, samplers, sampler)
        record.left = self.left
        record.now = samplers.snapshot()
        if saved_epoch is not None:
            samplers.set_epoch(program_epoch)

    def _recover_order(self, record: Record, samplers: SamplerStack, sampler: Any) -> None:
        """Reconstruct the saved epoch's sample order from an RNG state, a state_dict or a deterministic sampler."""
        if self._fields.iterator_state is not None:  # case 1: the sampler's iterator has saved its generator
            sampler.generator.set_state(self._fields.iterator_state["generator"].cpu())
            self._run_sampler(record, samplers, self.given, ahead=0)
        elif self._fields.sampler_state is not None and not _is_distributed(sampler):  # case 2
            self._load_sampler(record, samplers, sampler)  # sets self.left if the epoch turns out to be over
        elif not self.left:  # case 3, in the middle of an epoch
            self._check_order_is_reproducible(record, samplers, sampler)
        elif samplers.epoch_sampler is None and not is_instance(sampler, (SequentialSampler, list, range)):
            # The epoch is over, so there is no order to recover. But this sampler may shuffle without set_epoch.
            warn(
                f"The state saved by torchdata does not record the shuffle order of {type(sampler).__name__}, so the "
                "next epochs may repeat the order of earlier ones. To avoid this, set a new seed, or restore the "
                "random number generator that shuffles the rows. The state was saved between epochs, so you do not "
                "need to load it.",
                ResumeWarning,
            )

    def _check_counts(self, record: Record, samplers: SamplerStack) -> None:
        """Raise ValueError if the checkpoint's batch and row counts are not a valid position for this loader."""
        if record.length is not None and self.given > record.length:
            raise load_error(
                f"The state was saved at batch {self.given}, but an epoch now has only {record.length} batches.",
                SAME_LOADER,
            )
        rows, batches = self._fields.rows_at_snapshot, self._fields.batches_at_snapshot
        if rows is not None and batches:
            size = samplers.outer.batch_size
            rows_per_epoch = samplers.length(record.start, samplers.outer.sampler)
            # Either all batches were full, or the epoch had ended with a short one.
            rows_match = rows in (batches * size, rows_per_epoch)
            if not rows_match:
                raise load_error(
                    f"The state was saved after {rows} rows in {batches} batches, which does not match "
                    f"batch_size={size}.",
                    SAME_LOADER,
                )
        if not record.in_order and self.given not in (0, record.length):
            raise load_error(
                "With in_order=False, the saved state does not record which batches were consumed.", AT_THE_END
            )

    def _run_sampler(self, record: Record, samplers: SamplerStack, given: int, ahead: int) -> None:
        """Run the samplers as the saved iteration did, and store the generator states and checksum in the record.

        The first `given` batches count as delivered, and `ahead` more as prefetched.
        """
        record.start = samplers.snapshot()
        batches = iter(samplers.outer)
        had_no_workers = self._fields.base_seed is None  # only a loader with workers saves a base seed
        if had_no_workers:
            # Without workers, torchdata draws the base seed after the shuffle, possibly from the same generator.
            record.base_seed = int(torch.empty((), dtype=torch.int64).random_(generator=samplers.generator))
        record.first = samplers.snapshot()
        record.progress = Progress(given)
        record.drawn = record.checksum = 0
        final_call = 1 if self.left else 0  # a finished iteration also reached StopIteration
        for indices in islice(batches, given + ahead + final_call):
            record.drawn += 1
            record.checksum = extend_checksum(record.checksum, full_fingerprint(indices))

    def _check_order_is_reproducible(self, record: Record, samplers: SamplerStack, sampler: object) -> None:
        """Run a stateless sampler twice, and raise ValueError if the two orders differ."""
        self._run_sampler(record, samplers, self.given, ahead=_EXTRA_COMPARED if self.given else 0)
        checksum = record.checksum
        if samplers.epoch() is not None:
            samplers.epoch_sampler.set_epoch(record.epoch)  # set_epoch may reseed the sampler's generator
        with samplers.preserve_state():
            again = copy.copy(record)
            self._run_sampler(again, samplers, record.drawn, ahead=0)
        if again.checksum != checksum:
            raise load_error(
                f"The saved state does not record how {type(sampler).__name__} shuffled this epoch.",
                f"{AT_THE_END}. To switch now, do not load the state, and start a new epoch",
            )

    def _load_sampler(self, record: Record, samplers: SamplerStack, sampler: Any) -> None:
        """Restore the position by loading the sampler's state_dict.

        A state saved right after the last batch may not be marked as finished. If the sampler shows that the epoch is
        over, set self.left, as if the training loop had already exited the iteration.
        """
        try:
            serialized_state = typed_json.dumps(self._fields.sampler_state)
        except (TypeError, ValueError) as error:
            raise load_error(f"The sampler's state cannot be serialized ({error}).", WITHOUT_STATE) from None
        epoch_before_load = samplers.epoch()
        sampler.load_state_dict(typed_json.loads(serialized_state))
        after_load = samplers.snapshot()

        def undo_counting() -> None:
            samplers.restore(after_load)
            sampler.load_state_dict(typed_json.loads(serialized_state))

        # Count the sampler's remaining batches, to find out whether the epoch is over. This advances the sampler.
        limit = min(record.length or _MAX_COUNTED, _MAX_COUNTED) + 1
        remaining = sum(1 for _ in islice(samplers.outer, limit))
        is_count_complete = remaining < limit
        is_marked_finished = self.left
        epoch_length = self.given if is_marked_finished else record.length  # if finished, every batch was delivered
        if is_count_complete and self._starts_over(remaining, epoch_length):
            if self.given != epoch_length:  # starting over is correct only after a complete epoch
                raise load_error(
                    f"The saved state does not record the position of {type(sampler).__name__} within its epoch.",
                    AT_THE_END,
                )
            self.left = True

        is_epoch_over = self.left  # marked as finished, or found to be so just above
        if not is_epoch_over:
            undo_counting()
            self._record_remaining_batches(record, samplers, sampler, serialized_state)
            return

        # The epoch is over. If torchdata took its snapshot after 8 of 10 batches and then delivered the other 2,
        # counting those 2 has brought the sampler to where the saved run stopped.
        is_at_saved_end = remaining == self._batches_since_snapshot()
        if not is_at_saved_end:
            undo_counting()
        if epoch_before_load is not None:  # the program may already have set the next epoch, so keep the later one
            samplers.set_epoch(max(epoch_before_load, samplers.epoch() or 0))

    def _starts_over(self, remaining: int, epoch_length: int | None) -> bool:
        """Report whether the loaded sampler starts a new epoch, rather than continuing the saved one.

        For example, after 4 of 10 batches, 6 should remain. If `remaining` is larger, the sampler has started over.
        """
        if epoch_length is None or self._fields.batches_at_snapshot <= 0:  # a new epoch cannot be recognized
            return False
        return remaining > epoch_length - self._fields.batches_at_snapshot

    def _batches_since_snapshot(self) -> int:
        return self.given - self._fields.batches_at_snapshot

    def _record_remaining_batches(self, record: Record, samplers: SamplerStack, sampler: Any, state: str) -> None:
        """Fill in `record` as if the epoch contained only the batches that `sampler` yields after loading `state`."""
        assert record.sampler_states is not None
        start = [state if each is sampler else None for each in sampler_states.stateful_samplers(samplers)]
        record.sampler_states = record.sampler_states._replace(start=start, is_loaded=True)
        self._run_sampler(record, samplers, self._batches_since_snapshot(), ahead=1)


def _is_distributed(sampler: Any) -> bool:
    """Report whether the sampler's state_dict method comes from torchdata's StatefulDistributedSampler."""
    return bool(type(sampler).state_dict.__qualname__ == "StatefulDistributedSampler.state_dict")
