"""What a state_dict holds. The package comment explains how it is replayed.

The names of these classes and their fields are stored, so they must not change, and a new field needs a default.
"""

from __future__ import annotations

import base64
import zlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from .._random.states import States
from . import typed_json
from .sampler_stack import Snapshot

_VERSION = 1


class Bookmark(NamedTuple):
    """A point from which a worker's copy of an IterableDataset can be read again. It isn't the bookmark of a Stream."""

    reads: int  # batches that the copy had read before this point
    checksum: int  # of those batches
    opening: Snapshot  # the generators before iter(dataset), at the start of the iteration
    reading: Snapshot | None = None  # the generators before the next batch was read
    state: str | None = (
        None  # the Dataset's own state_dict. With reads 0, it is from before iter(dataset), and may be stale.
    )
    first_reading: Snapshot | None = None  # the generators before the first batch of the iteration was read
    end_state: str | None = (
        None  # the Dataset's state_dict after its last row, or after the first batch if that is all so far
    )
    ending: States | None = None  # the global generators after its last row
    at_end: bool = False  # nothing is left to read


class Mark(NamedTuple):
    """How far a worker's copy of an IterableDataset has been read: the number of batches, and a checksum of them all."""

    reads: int
    checksum: int
    bookmark: Bookmark | None  # the latest. A reader sends None if it has made no new one.
    ended: bool = False
    drew: bool = False  # whether the first batch drew from a generator
    problem: str = ""  # DatasetState.problem


class Progress(NamedTuple):
    """Which batches of an iteration the loop has got."""

    given: int = 0  # the loop has got all batches with a lower number
    early: frozenset[int] = frozenset()  # the numbers of later batches that it has got too, with in_order=False
    turn: int = 0  # the worker that makes the next batch, modulo their number
    marks: tuple[Mark | None, ...] = ()  # of an IterableDataset, by worker


class Share(NamedTuple):
    """How a rank gets its batches from one order of all rows. shares.py explains it."""

    # What is dealt to the ranks in turn: "rows", "batches" or the "parts" of each batch. It is "all" if there is
    # one rank and no sharding, and "unknown" for any other sampler.
    kind: str
    rank: int = 0  # as the sampler counts ranks
    ranks: int = 1
    global_batch: int = 0
    drop_last: bool = False  # of the batch sampler
    pads: bool = True  # whether rows are repeated so that all ranks have as many


class SamplerStates(NamedTuple):
    """The samplers' own states, as sampler_states.take returns them, at the moments of a Record's snapshots."""

    start: list[str | None]
    origin: int  # a checksum of those before the run's first iteration; it identifies a new process
    first: list[str | None] | None = None  # None if they equal start
    now: int | None = None  # a checksum of latest
    is_loaded: bool = False  # whether start is torchdata's, from within an epoch, so that each replay must load it
    latest: list[str | None] | None = None  # at the moment of the snapshot now. A state of v0.5.0 lacks them.


@dataclass
class Record:
    """All that is needed to replay an iteration, and to check the replay."""

    iterable: bool
    rank: int
    world_size: int
    workers: int
    persistent: bool
    seeds: list[int]  # from Position.seeds. They tell whether two ranks have the same generators.
    base_seed: int  # which PyTorch draws for the workers
    shared_seed: int | None  # which PyTorch draws for DataPipes, and all ranks share
    passes: int  # the number of earlier iterations of the same persistent workers
    start: Snapshot  # before the last iter(sampler)
    progress: Progress = Progress()
    drawn: int = 0  # batches that the sampler has yielded, or an IterableDataset has given
    now: Snapshot | None = None  # when the state was saved, or the next iteration began
    origins: dict[str, list[int]] | None = None  # Shuffling.origins
    left: bool = False  # whether the loop has left the iteration before its end
    framework_epoch: int | None = (
        None  # what Accelerate or Fabric has passed to set_epoch, if the sampler doesn't show it
    )

    # Of a map-style Dataset.
    length: int | None = (
        None  # of the epoch, in batches. It is computed only for a state, since len(sampler) may be slow.
    )
    data: int | None = None  # a checksum of the Dataset, also computed only for a state
    first: Snapshot | None = None  # before the first next on the sampler's iterator
    epochs: dict[int, int] = field(
        default_factory=dict
    )  # the sampler's epochs that were set during the iteration, by the number of the next batch
    checksum: int = 0  # of the indices of all drawn batches
    exhausted: bool = False  # whether the sampler's iterator has ended
    drew: bool = False  # whether the sampler drew from a generator for its first batch
    key: tuple[int, int, int] | None = None  # ROOT, EPOCH and REPEAT of the batches' seeds, as in map_reader.py
    share: Share | None = None
    in_order: bool = True  # whether the loader gives its batches in the sampler's order
    sampler_states: SamplerStates | None = None  # None if no sampler has a state_dict
    first_checksum: int | None = None  # a checksum of the first batch
    recent: dict[int, Any] = field(
        default_factory=dict
    )  # with sampler_states, the indices of the latest batches, by number
    openings: tuple[
        int, ...
    ] = ()  # a checksum of the first batch of each of the run's first iterations, up to this one

    # For an IterableDataset with a state_dict: each worker's last mark in the previous iteration.
    previous: tuple[Mark | None, ...] = ()

    @property
    def given(self) -> int:
        """The number of batches that the loop has got."""
        return self.progress.given

    @property
    def epoch(self) -> int | None:
        """The epoch of the sampler or IterableDataset in this iteration, if it shows one."""
        return (self.first or self.start).epoch

    @property
    def next_epoch(self) -> int | None:
        """The epoch in which a resumed loop goes on, if it sets a new epoch for each iteration."""
        return self.epoch + 1 if self.epoch is not None and self.over else self.epoch

    @property
    def has_sampler_states(self) -> bool:
        """Whether the state of a sampler could be stored."""
        return self.sampler_states is not None and any(self.sampler_states.start + self.latest_states)

    @property
    def latest_states(self) -> list[str | None]:
        """The samplers' states when the record was saved, or [] if it has none."""
        latest = None if self.sampler_states is None else self.sampler_states.latest
        return latest if latest and any(latest) else []

    def is_own(self, saved: Record) -> bool:
        """Report whether a saved record is that of the same rank, among as many ranks."""
        same_share = (
            saved.share is None
            or self.share is None
            or (saved.share.rank, saved.share.ranks) == (self.share.rank, self.share.ranks)
        )
        return (saved.rank, saved.world_size) == (self.rank, self.world_size) and same_share

    @property
    def ended(self) -> bool:
        """Whether the data has ended and the loop has got all batches, or the loop has left the iteration."""
        if self.left:
            return True
        if self.iterable:
            return all(mark is not None and mark.ended for mark in self.progress.marks)
        return self.exhausted and self.given >= self.drawn

    @property
    def over(self) -> bool:
        """Whether the iteration has ended, or the loop has got len(loader) batches without asking for another."""
        return self.ended or self.given == self.length


_CLASSES = Bookmark, Mark, Progress, Record, SamplerStates, Share, Snapshot, States


def to_state(record: Record | None) -> dict[str, Any]:
    """Return a state_dict. The record is one value, since torch.distributed.checkpoint may take each key from another rank."""
    text = typed_json.dumps(record, _CLASSES)
    return {"version": _VERSION, "position": base64.b64encode(zlib.compress(text.encode(), 1)).decode()}


def batches_to_compare(state: Mapping[str, Any]) -> int | None:
    """Return the number of batches that all ranks must have got if one has this state, or None if they may differ."""
    record = from_state(state)
    if record is None:
        return 0
    return None if record.iterable or record.over else record.given  # the ranks' data may end at different batches


def of_all_ranks(states: Mapping[int, tuple[Mapping[str, Any], int | None]]) -> dict[str, Any]:
    """Return one state for those of some ranks, each with its batches_to_compare. Its position is "0:record 1:record …"."""
    ranks = {batches: rank for rank, (_, batches) in reversed(list(states.items())) if batches is not None}
    if len(ranks) > 1:
        least, most = min(ranks), max(ranks)
        raise ValueError(
            f"All ranks must save their state after the same step, but rank {ranks[most]} has consumed {most} batches "
            f"and rank {ranks[least]} has consumed {least}."
        )
    positions = {rank: state["position"] for rank, (state, _) in states.items()}
    if len(set(positions.values())) == 1:
        return {"version": _VERSION, "position": next(iter(positions.values()))}
    return {"version": _VERSION, "position": " ".join(f"{rank}:{position}" for rank, position in positions.items())}


def _of_rank(position: str, rank: int) -> str:
    """Undo of_all_ranks for one rank. A rank that the saved run didn't have gets the first record."""
    if not isinstance(position, str) or ":" not in position:
        return position
    records = dict(word.split(":") for word in position.split())
    return records.get(str(rank), next(iter(records.values())))


def from_state(state: Mapping[str, Any], rank: int = 0) -> Record | None:
    """Return the record that a rank loads from a state_dict, or None for that of a loader that hasn't begun."""
    if not isinstance(state, Mapping):
        raise TypeError(f"Expected a dict returned by state_dict(), but got {type(state).__name__}.")
    if "version" not in state or "position" not in state:
        raise ValueError(
            f"Expected a dict returned by shardfeed.DataLoader.state_dict(), but got one with the keys {list(state)}."
        )
    if state["version"] != _VERSION:
        raise ValueError(
            f"The saved state has format version {state['version']!r}, but this release supports only version "
            f"{_VERSION}. Upgrade shardfeed."
        )
    try:
        record = typed_json.loads(
            zlib.decompress(base64.b64decode(_of_rank(state["position"], rank))).decode(), _CLASSES
        )
        if record is not None and not (isinstance(record, Record) and isinstance(record.now, Snapshot)):
            raise ValueError("the 'position' field does not contain a valid iteration record")
    except (ValueError, TypeError, KeyError, zlib.error) as error:
        raise ValueError(f"The saved state is corrupt ({error}). Load an earlier checkpoint.") from None
    return record
