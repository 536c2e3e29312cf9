"""Convert a state saved by torchdata's StatefulDataLoader (0.10 or 0.11) to a Record, shardfeed's saved position.

torchdata's state counts batches, but has no epoch or checksum. The program sets the epoch after load_state_dict, so the
conversion waits until the next iteration starts. The Record is then resumed like any other. The sampling order is
recovered in one of three ways:

 1. From the random number generator's state before the shuffle, for shuffle=True and torchdata's RandomSampler.
 2. From the sampler's mid-epoch state_dict. The Record then describes only the rest of that epoch.
 3. From the sampler alone, if it is deterministic, as DistributedSampler is.

`samplers` is the loader's SamplerStack. samplers.outer is its batch sampler or, without one, its sampler.
samplers.snapshot() captures the epoch and the states of the random number generators.
"""

from __future__ import annotations

import copy
from collections.abc import Mapping
from itertools import islice
from typing import Any

import torch
from torch.utils.data import SequentialSampler

from .._base.warning import warn
from .._random.seeds import keeping_seeds
from .._random.threads import settable_torch_generator
from . import sampler_states, typed_json
from .fingerprint import dataset_checksum, extend, fingerprint
from .record import Progress, Record
from .sampler_stack import SamplerStack
from .shares import BATCHING, iterates_as

_SHUFFLING = {"shardfeed.EagerRandomSampler", "torchdata.RandomSampler"}
_EXTRA_COMPARED = 32  # extra batches to compare, so that two shuffles do not match by chance
_MAX_COUNTED = 100_000  # the limit when counting a sampler's batches, since it may be infinite
_AT_THE_END = "Finish the epoch with torchdata, then switch to shardfeed"
_WITHOUT_STATE = f"{_AT_THE_END} without loading the loader's state"
_SAME_LOADER = (
    "Use shardfeed.StatefulDataLoader with the same dataset, world size and arguments as the saved run, and change "
    "them only after saving a new checkpoint"
)


def is_of_torchdata(state: object) -> bool:
    """Report whether a state is torchdata's, with or without workers."""
    return isinstance(state, Mapping) and ("_snapshot" in state or "_sampler_iter_yielded" in state)


def _is_distributed(sampler: Any) -> bool:
    """Report whether a sampler that has a state_dict got that method from torchdata's StatefulDistributedSampler."""
    return bool(type(sampler).state_dict.__qualname__ == "StatefulDistributedSampler.state_dict")


def _load_error(problem: str, advice: str) -> ValueError:
    return ValueError(f"Cannot load the state saved by torchdata. {problem} {advice}.")


class TorchdataState:
    """A loaded torchdata state that has not been converted yet.

    With workers, torchdata saves the sampler's state only periodically, under the key "_snapshot", and counts the
    batches delivered since. Names that end in _at_snapshot or _since_snapshot refer to that moment.
    """

    def __init__(self, state: Mapping[str, Any], samplers: SamplerStack) -> None:
        self.state = state = copy.deepcopy(dict(state))
        try:
            has_workers = "_snapshot" in state
            if has_workers:
                main = state["_snapshot"]["_main_snapshot"]
                readers = list(state["_snapshot"]["_worker_snapshots"].values())
            else:
                main = state
                readers = [state]
            self._batches_at_snapshot = int(main["_sampler_iter_yielded"])
            # The number of batches that the training loop had received.
            self.given = self._batches_at_snapshot + (state["_steps_since_snapshot"] if has_workers else 0)
            # Whether the training loop had left the saved iteration, that is, the iteration had finished.
            self.left = bool(state["_iterator_finished"])
            self._base_seed = main.get("_base_seed")  # saved only by a loader with workers
            self._sampler_state = main["_index_sampler_state"]
            self._iterator_state = main["_sampler_iter_state"]
        except (KeyError, TypeError, AttributeError) as error:
            raise _load_error(
                f"The state is corrupt, or was not saved by torchdata 0.10 or 0.11 ({error!r}).", _WITHOUT_STATE
            ) from None
        is_iterable = samplers.outer is samplers.dataset  # an IterableDataset takes the place of the sampler
        if is_iterable or any(reader.get("fetcher_state") is not None for reader in readers):
            raise _load_error(
                "Loading a torchdata state requires a map-style Dataset; IterableDataset is not supported.",
                _WITHOUT_STATE,
            )
        if any(reader.get("dataset_state") is not None for reader in readers):
            raise _load_error(
                "The saved state includes the Dataset's state_dict, which shardfeed does not load.",
                f"Save the Dataset's state yourself. {_WITHOUT_STATE}",
            )
        # The number of rows that torchdata's BatchSampler had yielded, or None if the saved loader did not use one.
        self._rows_at_snapshot: int | None = None
        self._is_v0_10 = self._iterator_state is None
        # This may set _rows_at_snapshot, and replace _sampler_state and _iterator_state.
        self._unwrap_batch_sampler_state(samplers)
        self._matching_sampler(samplers)  # fail early if the sampler does not match

    def _unwrap_batch_sampler_state(self, samplers: SamplerStack) -> None:
        """If the states are those of torchdata's BatchSampler, replace them with its sampler's, which they contain.

        In version 0.10, the enclosing state belongs to the batch sampler, and in 0.11 to its iterator.
        """
        batch_state = self._sampler_state if self._is_v0_10 else self._iterator_state
        # In 0.10, a custom batch sampler's own state is stored in the same place, and must not be unwrapped.
        may_wrap = not self._is_v0_10 or iterates_as(samplers.outer, BATCHING)
        if may_wrap and isinstance(batch_state, Mapping) and "samples_yielded" in batch_state:
            if not self._is_v0_10 and self._sampler_state is not None:
                raise _load_error(
                    "Restoring the states of both a batch sampler and its iterator is not supported.", _WITHOUT_STATE
                )
            self._rows_at_snapshot = batch_state["samples_yielded"]
            self._sampler_state = batch_state.get("sampler_state")
            self._iterator_state = batch_state.get("sampler_iter_state")

    def advance_epoch(self, samplers: SamplerStack) -> None:
        """Advance the sampler to the saved epoch, which newer versions of torchdata store for distributed samplers."""
        saved, present = self._saved_epoch(samplers), samplers.epoch()
        if saved is not None and present is not None:
            samplers.set_epoch(max(saved, present))

    def _saved_epoch(self, samplers: SamplerStack) -> int | None:
        """Return the epoch in the state of a StatefulDistributedSampler, or None if there is none."""
        has_epoch = isinstance(self._sampler_state, Mapping) and "epoch" in self._sampler_state
        if has_epoch and _is_distributed(self._matching_sampler(samplers)):
            return int(self._sampler_state["epoch"])
        return None

    def fill(self, record: Record, samplers: SamplerStack) -> None:
        """Write this position to a new Record. Raise ValueError if the state does not determine the remaining rows."""
        sampler = self._matching_sampler(samplers)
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
        if self._base_seed is None:
            record.base_seed = torch.initial_seed() >> 1  # the shift makes an unsigned 64-bit seed fit in an int64
        else:
            record.base_seed = self._base_seed
        if not self.left:
            self._check_counts(record, samplers)
        # Recover the order, in one of the three ways listed at the top. The global generators are restored afterwards.
        with settable_torch_generator(), keeping_seeds():
            if self._iterator_state is not None:  # case 1
                sampler.generator.set_state(self._iterator_state["generator"].cpu())
                self._draw(record, samplers, self.given, ahead=0)
            elif self._sampler_state is not None and not _is_distributed(sampler):  # case 2
                self._load_sampler(record, samplers, sampler)  # sets self.left if the epoch turns out to be over
            elif not self.left:  # case 3
                self._draw_twice(record, samplers, sampler)
            elif samplers.epoch_sampler is None and not isinstance(sampler, (SequentialSampler, list, range)):
                # The epoch is over, so there is no order to recover. But this sampler may shuffle without set_epoch.
                warn(
                    f"The state saved by torchdata does not record the shuffle order of {type(sampler).__name__}, so "
                    "earlier shuffles may repeat. To avoid this, restore the random number generator that shuffles the "
                    "rows, or set a new seed. Because the state is from the end of an epoch, you do not need to "
                    "load it."
                )
        record.left = self.left
        record.now = samplers.snapshot()
        if saved_epoch is not None:
            samplers.set_epoch(program_epoch)

    def _matching_sampler(self, samplers: SamplerStack) -> Any:
        """Return the sampler that the saved states belong to, and check that it is of the saved kind."""
        sampler: Any = samplers.outer if self._rows_at_snapshot is None else getattr(samplers.outer, "sampler", None)
        shuffle_keys = {"generator", "yielded"}  # the state of the iterator of torchdata's RandomSampler
        has_shuffle = isinstance(self._iterator_state, Mapping) and set(self._iterator_state) == shuffle_keys
        has_only_shuffle = has_shuffle and self._sampler_state is None
        if self._iterator_state is not None and not has_only_shuffle:
            raise _load_error("Restoring the state of a custom sampler iterator is not supported.", _WITHOUT_STATE)
        cannot_load_state = self._sampler_state is not None and not any(
            sampler is each for each in sampler_states.stateful(samplers)
        )
        if sampler is None or cannot_load_state or has_shuffle != iterates_as(sampler, _SHUFFLING):
            raise _load_error("The state was saved with a different type of sampler.", _SAME_LOADER)
        if has_shuffle and self._is_v0_10 and sampler.generator is samplers.generator:
            raise _load_error(
                "The state was saved by torchdata 0.10, which shuffles differently when the generator argument is set.",
                _WITHOUT_STATE,
            )
        return sampler

    def _check_counts(self, record: Record, samplers: SamplerStack) -> None:
        """Raise ValueError if the saved numbers of batches and rows do not identify a position in this loader."""
        if record.length is not None and self.given > record.length:
            raise _load_error(
                f"The state was saved at batch {self.given}, but an epoch now has only {record.length} batches.",
                _SAME_LOADER,
            )
        if self._rows_at_snapshot is not None and self._batches_at_snapshot:
            size = samplers.outer.batch_size
            rows_per_epoch = samplers.length(record.start, samplers.outer.sampler)
            # All batches were full, unless the epoch's last row was reached.
            if self._rows_at_snapshot not in (self._batches_at_snapshot * size, rows_per_epoch):
                raise _load_error(
                    f"The state was saved after {self._rows_at_snapshot} rows in {self._batches_at_snapshot} batches, "
                    f"which does not match batch_size={size}.",
                    _SAME_LOADER,
                )
        if not record.in_order and self.given not in (0, record.length):
            raise _load_error(
                "With in_order=False, the saved state does not record which batches were consumed.", _AT_THE_END
            )

    def _draw(self, record: Record, samplers: SamplerStack, given: int, ahead: int) -> None:
        """Run the samplers as the saved iteration did, and store the generator states and checksum in the record.

        The first `given` batches count as delivered, and `ahead` more as prefetched.
        """
        record.start = samplers.snapshot()
        batches = iter(samplers.outer)
        if self._base_seed is None:
            # Without workers, torchdata draws the base seed after the shuffle, possibly from the same generator.
            record.base_seed = int(torch.empty((), dtype=torch.int64).random_(generator=samplers.generator))
        record.first = samplers.snapshot()
        record.progress = Progress(given)
        record.drawn = record.checksum = 0
        final_call = 1 if self.left else 0  # a finished iteration also reached StopIteration
        for indices in islice(batches, given + ahead + final_call):
            record.drawn += 1
            record.checksum = extend(record.checksum, fingerprint(indices))

    def _draw_twice(self, record: Record, samplers: SamplerStack, sampler: object) -> None:
        """Run a stateless sampler twice, and raise ValueError if the two orders differ."""
        self._draw(record, samplers, self.given, ahead=_EXTRA_COMPARED if self.given else 0)
        checksum = record.checksum
        if samplers.epoch() is not None:
            samplers.epoch_sampler.set_epoch(record.epoch)  # set_epoch may reseed the sampler's generator
        with samplers.undoing_draws():
            again = copy.copy(record)
            self._draw(again, samplers, record.drawn, ahead=0)
        if again.checksum != checksum:
            raise _load_error(
                f"The saved state does not record how {type(sampler).__name__} shuffled this epoch.",
                f"{_AT_THE_END}. Alternatively, start a new epoch without loading the state",
            )

    def _load_sampler(self, record: Record, samplers: SamplerStack, sampler: Any) -> None:
        """Restore the position by loading the sampler's state_dict."""
        try:
            serialized_state = typed_json.dumps(self._sampler_state)
        except (TypeError, ValueError) as error:
            raise _load_error(f"The sampler's state cannot be serialized ({error}).", _WITHOUT_STATE) from None
        epoch = samplers.epoch()
        sampler.load_state_dict(typed_json.loads(serialized_state))
        # Count the batches that the sampler now yields. If there are more than the epoch had left, it has started over:
        # its state either has no position, or already points to the next epoch.
        # For example, after 4 of 10 batches, it should yield 6. A count that reaches the limit proves nothing.
        limit = min(record.length or _MAX_COUNTED, _MAX_COUNTED) + 1
        before = samplers.snapshot()
        remaining = sum(1 for _ in islice(samplers.outer, limit))
        epoch_length = self.given if self.left else record.length  # a finished iteration has delivered every batch
        starts_again = False
        if epoch_length is not None and self._batches_at_snapshot > 0:
            expected_remaining = epoch_length - self._batches_at_snapshot
            starts_again = expected_remaining < remaining < limit
        if starts_again and self.given != epoch_length:  # starting over is correct only after the epoch's last batch
            raise _load_error(
                f"The saved state does not record the position of {type(sampler).__name__} within its epoch.",
                _AT_THE_END,
            )
        self.left = self.left or starts_again
        # Counting has run the sampler to its end, so rewind it. The exception is a finished iteration for which we
        # counted exactly the batches delivered since the snapshot: the sampler is then where the saved run stopped.
        batches_since_snapshot = self.given - self._batches_at_snapshot
        is_at_saved_end = self.left and remaining == batches_since_snapshot
        if not is_at_saved_end:
            samplers.restore(before)
            sampler.load_state_dict(typed_json.loads(serialized_state))
        if not self.left:
            # Describe the rest of the epoch as an iteration of its own, which starts by loading this state.
            assert record.sampler_states is not None
            start = [serialized_state if each is sampler else None for each in sampler_states.stateful(samplers)]
            record.sampler_states = record.sampler_states._replace(start=start, is_loaded=True)
            self._draw(record, samplers, batches_since_snapshot, ahead=1)
        elif epoch is not None:
            samplers.set_epoch(max(epoch, samplers.epoch() or 0))  # the program may have set the next one
