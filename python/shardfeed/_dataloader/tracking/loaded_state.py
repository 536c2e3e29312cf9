"""Remember how load_state_dict left a loader, in order to recognize what the program does before it iterates."""

import inspect
from typing import Any, NamedTuple

import torch

from ..._base.peeks import FirstRequest
from ..._running.samplers import instance_dict
from ..state import data_parts
from ..state.dataset_state import has_state
from ..state.record import Record
from ..state.sampler_stack import SamplerStack


class FirstIterator(NamedTuple):
    """The iteration that has consumed a loaded state, and may turn out to be a peek such as next(iter(loader))."""

    saved: Record  # the loaded state
    record: Record  # the iteration's own progress
    first_batch: int  # the value of record.given when it began
    request: FirstRequest


def may_load_again(saved: Record) -> bool:
    """Report whether a state should be restored if a peek or an evaluation has consumed it."""
    if not saved.over:
        return True
    # Between epochs, a peek takes nothing from the next epoch, and only changes its shuffle. That is part of the run if
    # the program peeks regularly. Restoring a stateful sampler could undo the program's changes to it.
    peeks_regularly = saved.follows_peek or (saved.left and saved.given == 1)
    return not peeks_regularly and saved.sampler_states is None


class _LoadedEpoch(int):
    """An epoch number that is recognizable by its identity, so that set_epoch with the same number is noticed."""

    was_kept = False  # whether the sampler still had this object when an iteration began

    def __reduce__(self) -> tuple[type, tuple[int]]:
        return int, (int(self),)


class AtLoad:
    """The samplers' epoch, the random number generators and the data, just after the Record `saved` was loaded."""

    def __init__(self, saved: Record, samplers: SamplerStack) -> None:
        self._snapshot = samplers.snapshot()
        self._data = data_parts.describe(samplers.dataset) if saved.data_parts else None
        self._attributes: dict[str, Any] = instance_dict(samplers.epoch_sampler)
        self._marker: _LoadedEpoch | None = None
        # A loop that starts at epoch 0 again repeats that epoch, but a loop that never calls set_epoch is resumed
        # exactly. Both leave the same number in the sampler. A state_dict must not contain the marker.
        epoch: Any = inspect.getattr_static(samplers.epoch_sampler, "epoch", None)  # a property cannot be marked
        is_ambiguous = saved.over and type(epoch) in (int, _LoadedEpoch) and epoch in (saved.epoch, saved.next_epoch)
        if is_ambiguous and not has_state(samplers.epoch_sampler):
            self._marker = epoch if isinstance(epoch, _LoadedEpoch) else _LoadedEpoch(epoch)
            self._attributes["epoch"] = self._marker
        self.was_epoch_set = False  # whether the program is known to have called set_epoch; see begin_iteration
        # A loop that counts epochs at StopIteration expects an empty iteration after such a state.
        is_at_last_batch = saved.over and saved.was_open and not saved.left
        self._uncounted_epoch = saved.next_epoch if is_at_last_batch and self._marker is not None else None
        self._has_begun = False

    def begin_iteration(self, samplers: SamplerStack) -> None:
        """Set was_epoch_set, and give the sampler a plain number again."""
        marker = self._marker
        is_intact = self._attributes.get("epoch") is marker
        if marker is not None and is_intact:
            marker.was_kept = True  # another loader may share the sampler
            self._attributes["epoch"] = int(marker)
        was_marker_replaced = marker is not None and not marker.was_kept
        self.was_epoch_set = was_marker_replaced or samplers.epoch() != self._snapshot.epoch
        if self.was_epoch_set and not self._has_begun:
            self._uncounted_epoch = None
        self._has_begun = True

    def is_count_behind(self, samplers: SamplerStack) -> bool:
        """Report whether the program has taken the first epoch since the load, which just ended, for the saved one."""
        uncounted_epoch, self._uncounted_epoch = self._uncounted_epoch, None
        return uncounted_epoch is not None and uncounted_epoch == samplers.epoch()

    def has_unrestored_rngs(self, samplers: SamplerStack) -> bool:
        """Report whether the generators that shuffle are evidently as they were at the start of the run."""
        if samplers.snapshot().rng_changed_since(self._snapshot):  # the program may have seeded or restored them
            return False
        return all(map(_may_be_newly_seeded, samplers.generators() or [torch.default_generator]))

    def was_data_changed(self, samplers: SamplerStack) -> bool:
        """Report whether the program has since changed the Dataset's files or the indices of a Subset."""
        return data_parts.describe(samplers.dataset) != self._data


def _may_be_newly_seeded(generator: object) -> bool:
    """Report whether a generator is unused since it was seeded, or is of a type that does not remember its seed."""
    if not isinstance(generator, torch.Generator):
        return True
    seeded = torch.Generator(generator.device).manual_seed(generator.initial_seed())
    return torch.equal(seeded.get_state(), generator.get_state())
