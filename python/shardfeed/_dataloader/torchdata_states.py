"""Turn a state of torchdata's StatefulDataLoader, version 0.10 or 0.11, into a Record.

Such a state counts batches, and has neither an epoch nor a checksum. The program sets the epoch after load_state_dict, so
the Record is made only when the next iteration begins. It is then replayed like any other. The order comes from:

  - the generator's state before the shuffle, for shuffle=True and torchdata's RandomSampler;
  - the sampler's own state, which is from within the epoch. The Record then describes only the rest of that epoch;
  - or the sampler alone, if it gives the same order twice, as DistributedSampler does.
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
from .fingerprint import extend, fingerprint, of_dataset
from .record import Progress, Record
from .sampler_stack import SamplerStack
from .shares import BATCHING, iterates_as

_SHUFFLING = {"shardfeed.EagerRandomSampler", "torchdata.RandomSampler"}
_COMPARED = 32  # further batches to draw, so that two shuffles don't agree by chance
_MOST_COUNTED = 100_000  # batches. An endless sampler may claim any length.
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
    """A loaded state that no iteration has used yet. With workers, it is a snapshot and a number of later batches."""

    def __init__(self, state: Mapping[str, Any], samplers: SamplerStack) -> None:
        self.state = state = copy.deepcopy(dict(state))
        try:
            main = state["_snapshot"]["_main_snapshot"] if "_snapshot" in state else state
            readers = list(state["_snapshot"]["_worker_snapshots"].values()) if "_snapshot" in state else [state]
            self._at_snapshot = int(main["_sampler_iter_yielded"])
            self.given = self._at_snapshot + (state["_steps_since_snapshot"] if "_snapshot" in state else 0)
            self.left = bool(state["_iterator_finished"])  # as in Record
            self._base_seed = main.get("_base_seed")  # only with workers
            self._of_sampler = main["_index_sampler_state"]
            self._of_iterator = main["_sampler_iter_state"]
        except (KeyError, TypeError, AttributeError) as error:
            raise _load_error(
                f"The state is corrupt, or was not saved by torchdata 0.10 or 0.11 ({error!r}).", _WITHOUT_STATE
            ) from None
        if samplers.outer is samplers.dataset or any(reader.get("fetcher_state") is not None for reader in readers):
            raise _load_error(
                "Loading a torchdata state requires a map-style Dataset; IterableDataset is not supported.",
                _WITHOUT_STATE,
            )
        if any(reader.get("dataset_state") is not None for reader in readers):
            raise _load_error(
                "The saved state includes the Dataset's state_dict, which shardfeed does not load.",
                f"Save the Dataset's state yourself. {_WITHOUT_STATE}",
            )
        # torchdata's BatchSampler wraps the states of its sampler. Version 0.11 has moved its state to its iterator.
        self._rows: int | None = None
        self._is_old = self._of_iterator is None
        of_batches = self._of_sampler if self._is_old else self._of_iterator
        may_wrap = not self._is_old or iterates_as(samplers.outer, BATCHING)
        if may_wrap and isinstance(of_batches, Mapping) and "samples_yielded" in of_batches:
            if not self._is_old and self._of_sampler is not None:
                raise _load_error(
                    "Restoring the states of both a batch sampler and its iterator is not supported.", _WITHOUT_STATE
                )
            self._rows = of_batches["samples_yielded"]
            self._of_sampler = of_batches.get("sampler_state")
            self._of_iterator = of_batches.get("sampler_iter_state")
        self._sampler(samplers)

    def advance_epoch(self, samplers: SamplerStack) -> None:
        """Give the sampler the saved epoch, unless it has a later one. Newer versions of torchdata save a distributed sampler's."""
        saved, present = self._saved_epoch(samplers), samplers.epoch()
        if saved is not None and present is not None:
            samplers.set_epoch(max(saved, present))

    def _saved_epoch(self, samplers: SamplerStack) -> int | None:
        has_epoch = isinstance(self._of_sampler, Mapping) and "epoch" in self._of_sampler
        return int(self._of_sampler["epoch"]) if has_epoch and _is_distributed(self._sampler(samplers)) else None

    def fill(self, record: Record, samplers: SamplerStack) -> None:
        """Give a new Record this position, or raise ValueError if the state doesn't determine the remaining rows."""
        sampler = self._sampler(samplers)
        self.advance_epoch(samplers)  # again, since a framework may have set its own count, which starts at 0
        of_program, saved_epoch = samplers.epoch(), self._saved_epoch(samplers)
        if saved_epoch is not None:
            samplers.set_epoch(saved_epoch)
            record.start = samplers.snapshot()
        if record.sampler_states is not None:  # they are this process's, so no replay may load them
            record.sampler_states = record.sampler_states._replace(start=[])
        record.length = samplers.length(record.start)
        record.data = of_dataset(samplers.dataset)
        record.base_seed = torch.initial_seed() >> 1 if self._base_seed is None else self._base_seed
        if not self.left:
            self._check_counts(record, samplers)
        with settable_torch_generator(), keeping_seeds():
            if self._of_iterator is not None:
                sampler.generator.set_state(self._of_iterator["generator"].cpu())
                self._draw(record, samplers, self.given, 0)
            elif self._of_sampler is not None and not _is_distributed(sampler):
                self._load_sampler(record, samplers, sampler)
            elif not self.left:
                self._draw_twice(record, samplers, sampler)
            elif samplers.epoch_sampler is None and not isinstance(sampler, (SequentialSampler, list, range)):
                warn(
                    f"The state saved by torchdata does not record the shuffle order of {type(sampler).__name__}, so "
                    "earlier shuffles may repeat. The state is from the end of an epoch, so you do not need to load "
                    "it. Instead, restore the random number generator that shuffles the rows, or set a new seed."
                )
        record.left = self.left
        record.now = samplers.snapshot()
        if saved_epoch is not None:
            samplers.set_epoch(of_program)

    def _sampler(self, samplers: SamplerStack) -> Any:
        """Return the sampler that the saved states belong to, and check that it is of the saved kind."""
        sampler: Any = samplers.outer if self._rows is None else getattr(samplers.outer, "sampler", None)
        has_shuffle = isinstance(self._of_iterator, Mapping) and set(self._of_iterator) == {"generator", "yielded"}
        if self._of_iterator is not None and (not has_shuffle or self._of_sampler is not None):
            raise _load_error("Restoring the state of a custom sampler iterator is not supported.", _WITHOUT_STATE)
        lacks_method = self._of_sampler is not None and not any(
            sampler is each for each in sampler_states.stateful(samplers)
        )
        if sampler is None or lacks_method or has_shuffle != iterates_as(sampler, _SHUFFLING):
            raise _load_error("The state was saved with a different type of sampler.", _SAME_LOADER)
        if has_shuffle and self._is_old and sampler.generator is samplers.generator:
            raise _load_error(
                "The state was saved by torchdata 0.10, which shuffles differently when the generator argument is set.",
                _WITHOUT_STATE,
            )
        return sampler

    def _check_counts(self, record: Record, samplers: SamplerStack) -> None:
        if record.length is not None and self.given > record.length:
            raise _load_error(
                f"The state was saved at batch {self.given}, but an epoch now has only {record.length} batches.",
                _SAME_LOADER,
            )
        if self._rows is not None and self._at_snapshot:
            size = samplers.outer.batch_size
            if self._rows not in (self._at_snapshot * size, samplers.length(record.start, samplers.outer.sampler)):
                raise _load_error(
                    f"The state was saved after {self._rows} rows in {self._at_snapshot} batches, which does not "
                    f"match batch_size={size}.",
                    _SAME_LOADER,
                )
        if not record.in_order and self.given not in (0, record.length):
            raise _load_error(
                "With in_order=False, the saved state does not record which batches were consumed.", _AT_THE_END
            )

    def _draw(self, record: Record, samplers: SamplerStack, given: int, ahead: int) -> None:
        """Run the samplers as the saved iteration did, for given + ahead batches, and note that in the record."""
        record.start = samplers.snapshot()
        batches = iter(samplers.outer)
        if self._base_seed is None:  # without workers, it is drawn after the shuffle, and maybe from the same generator
            record.base_seed = int(torch.empty((), dtype=torch.int64).random_(generator=samplers.generator))
        record.first = samplers.snapshot()
        record.progress = Progress(given)
        record.drawn = record.checksum = 0
        for indices in islice(batches, given + ahead + self.left):
            record.drawn += 1
            record.checksum = extend(record.checksum, fingerprint(indices))

    def _draw_twice(self, record: Record, samplers: SamplerStack, sampler: object) -> None:
        """Draw from a sampler that has no state, and refuse it if each iteration has another order."""
        self._draw(record, samplers, self.given, _COMPARED if self.given else 0)
        checksum = record.checksum
        if samplers.epoch() is not None:
            samplers.epoch_sampler.set_epoch(record.epoch)  # which may seed its generator
        with samplers.undoing_draws():
            again = copy.copy(record)
            self._draw(again, samplers, record.drawn, 0)
        if again.checksum != checksum:
            raise _load_error(
                f"The saved state does not record how {type(sampler).__name__} shuffled this epoch.",
                f"{_AT_THE_END}. Alternatively, start a new epoch without loading the state",
            )

    def _load_sampler(self, record: Record, samplers: SamplerStack, sampler: Any) -> None:
        """Go on from a sampler's own state."""
        try:
            text = typed_json.dumps(self._of_sampler)
        except (TypeError, ValueError) as error:
            raise _load_error(f"The sampler's state cannot be serialized ({error}).", _WITHOUT_STATE) from None
        epoch = samplers.epoch()
        sampler.load_state_dict(typed_json.loads(text))
        # A state may have no position, or may already point into the next epoch. Both give more batches than are left.
        most = min(record.length or _MOST_COUNTED, _MOST_COUNTED) + 1
        before = samplers.snapshot()
        rest = sum(1 for _ in islice(samplers.outer, most))
        length = self.given if self.left else record.length
        starts_again = length is not None and self._at_snapshot > 0 and length - self._at_snapshot < rest < most
        if starts_again and self.given != length:
            raise _load_error(
                f"The saved state does not record the position of {type(sampler).__name__} within its epoch.",
                _AT_THE_END,
            )
        self.left = self.left or starts_again
        if (
            not self.left or rest != self.given - self._at_snapshot
        ):  # else the count has brought the sampler to the epoch's end
            samplers.restore(before)
            sampler.load_state_dict(typed_json.loads(text))
        if not self.left:
            assert record.sampler_states is not None
            start = [text if each is sampler else None for each in sampler_states.stateful(samplers)]
            record.sampler_states = record.sampler_states._replace(start=start, is_loaded=True)
            self._draw(record, samplers, self.given - self._at_snapshot, 1)
        elif epoch is not None:
            samplers.set_epoch(max(epoch, samplers.epoch() or 0))  # the program may have set the next one
