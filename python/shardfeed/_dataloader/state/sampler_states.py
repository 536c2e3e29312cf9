"""Save and load the state_dicts of stateful samplers.

A loader normally resumes by replaying: running the sampler through the saved iteration again. That fails if the order
depends on internal state, such as an epoch counter. So the saved Record also contains the samplers' states from the
start of the iteration.

These states are loaded only after a plain replay has failed, because many also include a position. For example, before
its second epoch, the state of torchdata's sampler says that all rows have been yielded. Loading it would produce an
empty epoch.

The training loop may also modify a sampler, for example by reporting losses to a curriculum. A replay cannot repeat
that, so the Record contains the latest states too. sampler_trial.py continues from those.

A rank never loads another rank's states, since they may contain that rank's indices.

`samplers` is the loader's SamplerStack: its sampler and those nested in it. "States" are a list with one serialized
state_dict for each stateful sampler. Record.sampler_states has these fields, among others:

    start    the states at the start of the saved iteration
    latest   the states when the Record was saved
    now      the checksum of `latest`
    origin   the checksum of the states at the start of the run

Record.now is separate: it has the sampler's epoch and the random number generators when the Record was saved.
"""

import pickle
from contextlib import suppress
from typing import Any
from zlib import crc32

from . import typed_json
from .dataset_state import DatasetState, has_state
from .record import Record
from .sampler_stack import SamplerStack


def stateful_samplers(samplers: SamplerStack) -> list[Any]:
    """Return the samplers that have state_dict and load_state_dict."""
    is_iterable_dataset = samplers.outer is samplers.dataset  # such a Dataset takes the place of the outermost sampler
    if is_iterable_dataset:  # iterable_cursor.py handles its state
        return []
    return [member for member in samplers.members if has_state(type(member))]


def serialize(samplers: SamplerStack) -> list[str | None]:
    """Return the serialized state of each stateful sampler, with None for a state that cannot be serialized."""
    return [_serialized_state(sampler) for sampler in stateful_samplers(samplers)]


def _serialized_state(sampler: Any) -> str | None:
    """Return a sampler's state_dict as a string, or None on failure."""
    # Despite its name, DatasetState serializes any object with a state_dict.
    return DatasetState(sampler).save_for_rewind()


def load(samplers: SamplerStack, states: list[str | None], always: bool = False) -> str:
    """Call load_state_dict on each stateful sampler. Return an error message, or "" on success.

    A sampler that is already in the requested state is skipped, unless `always` is True.
    """
    problem = ""
    for sampler, state in zip(stateful_samplers(samplers), states):
        if state is not None and (always or state != _serialized_state(sampler)):
            try:
                sampler.load_state_dict(typed_json.loads(state))
            except Exception as error:
                problem = f"{type(sampler).__name__}.load_state_dict raised {error!r}"
    return problem


def checksum(states: list[str | None]) -> int:
    """Return a checksum of the samplers' serialized states. The result is stored in checkpoints."""
    return crc32(repr(states).encode())


def save_latest_states(samplers: SamplerStack, record: Record) -> str:
    """Store the samplers' current state_dicts in `record`. Return an error message, or "" on success."""
    if record.sampler_states is None:
        return ""
    serializers = [DatasetState(sampler) for sampler in stateful_samplers(samplers)]
    latest = [serializer.save() if serializer.is_usable else None for serializer in serializers]
    record.sampler_states = record.sampler_states._replace(now=checksum(latest), latest=latest)
    return next((serializer.problem for serializer in serializers if serializer.problem), "")


def pickled_checksum(samplers: SamplerStack) -> int | None:
    """Return a checksum of state_dicts that typed_json cannot store, or None if pickle cannot store them either."""
    with suppress(Exception):
        return crc32(pickle.dumps([sampler.state_dict() for sampler in stateful_samplers(samplers)], protocol=4))
    return None


def checksum_at_saved_epoch(samplers: SamplerStack, saved: Record) -> int | None:
    """Return a checksum of the samplers' state_dicts, with their epoch temporarily set to the checkpoint's."""
    if saved.sampler_states is None or saved.now is None:
        return None
    with samplers.preserve_state():  # restores the epoch and the random number generators afterwards
        samplers.set_epoch(saved.now.epoch)
        states = serialize(samplers)
    if None in (saved.sampler_states.latest or saved.sampler_states.start):
        # The checkpoint may have None in place of a state with CUDA tensors.
        states = [None if typed_json.has_cuda_tensor(state or "") else state for state in states]
    return checksum(states)


def differ_from_saved(samplers: SamplerStack, saved: Record) -> bool:
    """Report whether the samplers' current state_dicts differ from those in the checkpoint `saved`."""
    if saved.sampler_states is None:
        return False
    if not saved.has_sampler_states:  # the field is set, but it contains no serialized state
        return False
    saved_checksum = saved.sampler_states.checkpoint_checksum  # another name for sampler_states.now
    current_checksum = checksum_at_saved_epoch(samplers, saved)
    return saved_checksum is not None and saved_checksum != current_checksum


def may_match_by_chance(saved: Record, replayed: Record, states_differed: bool) -> bool:
    """Report whether a replay started from the wrong sampler states, so that matching batches may be a coincidence.

    `states_differed` is whether the samplers' states after the replay differed from the latest saved ones.
    """
    expected, actual = saved.sampler_states, replayed.sampler_states
    if expected is None or actual is None:
        return False
    has_latest_states = bool(saved.latest_states)
    if not has_latest_states:  # an old checkpoint, or states that could not be saved
        return False
    if expected.start == actual.start:
        return False
    # Different starting states are harmless only if the replay began with a new sampler and ended in the saved state.
    began_fresh = checksum(actual.start) == expected.origin
    is_harmless = began_fresh and not states_differed
    return not is_harmless


class Attributes:
    """A shallow copy of the samplers' attributes, which may include values that state_dict omits, such as counters."""

    def __init__(self, samplers: SamplerStack) -> None:
        # For each sampler, its live __dict__ and a copy of it.
        self._pairs = [
            (vars(each), dict(vars(each))) for each in stateful_samplers(samplers) if hasattr(each, "__dict__")
        ]

    def restore(self) -> None:
        """Reset each sampler's attributes to their saved values."""
        for live, copied in self._pairs:
            live.clear()
            live.update(copied)

    def are_unchanged(self) -> bool:
        """Report whether no sampler attribute has been reassigned since this copy was made."""
        return all(_value_ids(live) == _value_ids(copied) for live, copied in self._pairs)


def _value_ids(attributes: dict[str, Any]) -> list[int]:
    return list(map(id, attributes.values()))
