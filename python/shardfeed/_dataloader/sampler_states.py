"""Use the state_dict and load_state_dict of samplers, where a replay alone gives other rows or another state.

A sampler may hide what decides its order, such as a count of its iterations. So a Record has the samplers' states from
before its iteration. They are loaded only after a replay has failed, because many hold a position too: before its second
epoch, the state of torchdata's sampler says that all rows have been yielded, and loading it would give an empty epoch.

The loop may also change a sampler, as when it reports scores to a curriculum. No replay repeats that, so a Record has
the latest states too. sampler_trial.py explains how an iteration goes on from those.

A rank never loads another rank's states, since they may hold that rank's rows.
"""

from __future__ import annotations

from typing import Any
from zlib import crc32

from . import typed_json
from .dataset_state import DatasetState, has_state
from .record import Record
from .sampler_stack import SamplerStack


def take(samplers: SamplerStack) -> list[str | None]:
    """Return the state of each sampler that has the two methods, or None for one that can't be stored."""
    return [DatasetState(sampler).take_opening() for sampler in stateful(samplers)]


def load(samplers: SamplerStack, states: list[str | None], always: bool = False) -> str:
    """Load the states that differ from the present ones, or all with always. Say why a sampler has refused its state, or return ""."""
    refusal = ""
    for sampler, state in zip(stateful(samplers), states):
        if state is not None and (always or state != DatasetState(sampler).take_opening()):
            try:
                sampler.load_state_dict(typed_json.loads(state))
            except Exception as error:
                refusal = f"{type(sampler).__name__}.load_state_dict raised {error!r}"
    return refusal


def checksum(states: list[str | None]) -> int:
    """Return a checksum of a result of take. Records store it."""
    return crc32(repr(states).encode())


def note_now(samplers: SamplerStack, record: Record) -> str:
    """Put the present states into a record. Say why one can't be stored, or return ""."""
    if record.sampler_states is None:
        return ""
    owners = [DatasetState(sampler) for sampler in stateful(samplers)]
    latest = [owner.take() if owner.is_usable else None for owner in owners]
    record.sampler_states = record.sampler_states._replace(now=checksum(latest), latest=latest)
    return next((owner.problem for owner in owners if owner.problem), "")


def checksum_in(samplers: SamplerStack, saved: Record) -> int | None:
    """Return the checksum of the present states, with the epoch that the sampler showed when a record was saved."""
    if saved.sampler_states is None or saved.now is None:
        return None
    with samplers.undoing_draws():
        samplers.set_epoch(saved.now.epoch)
        return checksum(take(samplers))


def differ(samplers: SamplerStack, saved: Record) -> bool:
    """Report whether the samplers have other states than when a record was saved."""
    states = saved.sampler_states
    return states is not None and saved.has_sampler_states and states.now not in (None, checksum_in(samplers, saved))


def may_agree_by_chance(saved: Record, replayed: Record, was_changed: bool) -> bool:
    """Report whether a replay began with other scores than the saved iteration. Its first batches may be right all the same."""
    then, now = saved.sampler_states, replayed.sampler_states
    if then is None or now is None or not saved.latest_states or then.start == now.start:
        return False
    return was_changed or checksum(now.start) != then.origin


class Attributes:
    """A shallow copy of the samplers' attributes. They may have more than the states, such as a count of iterations."""

    def __init__(self, samplers: SamplerStack) -> None:
        self._pairs = [(vars(each), dict(vars(each))) for each in stateful(samplers) if hasattr(each, "__dict__")]

    def restore(self) -> None:
        """Set the attributes back."""
        for present, copy in self._pairs:
            present.clear()
            present.update(copy)

    def are_untouched(self) -> bool:
        """Report whether no attribute has got another value."""
        return all(list(map(id, present.values())) == list(map(id, copy.values())) for present, copy in self._pairs)


def stateful(samplers: SamplerStack) -> list[Any]:
    """Return the samplers that have state_dict and load_state_dict."""
    if samplers.outer is samplers.dataset:  # an IterableDataset has its own way: see iterable_reader.py
        return []
    return [member for member in samplers.members if has_state(type(member))]
