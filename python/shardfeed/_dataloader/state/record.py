"""The contents of a DataLoader's state_dict, and their serialization.

A Record describes one iteration (one `for batch in loader`). A loader resumes by replaying it: restoring the random
number generators (RNGs) and running the sampler or IterableDataset up to the saved position. A Snapshot contains the
RNG states and the sampler's epoch at one moment.

For example, if the training loop has received 2 batches and the workers have prefetched 2 more, `given` is 2 and
`drawn` is 4.

With an IterableDataset, each worker's position is a Mark. The Mark contains a Bookmark, an earlier point at which the
worker can restart. To resume, the worker restores the Bookmark, and reads forward until it reaches the Mark.

These class and field names are stored in checkpoints, so they must not change, and a new field must have a default.
"""

import base64
import zlib
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from ..._random.states import States
from . import typed_json
from .sampler_stack import Snapshot
from .seed_history import PastIteration, SeedHistory, SeedKey

_VERSION = 1


class Bookmark(NamedTuple):
    """A point from which a worker can restart reading its IterableDataset. It is unrelated to a Stream's bookmarks.

    It has states from up to four moments of the iteration, in this order:

        Moment                     RNGs             Dataset's state_dict
        before iter(dataset)       opening
        before the first batch     first_reading
        at this point              reading          state
        after the last row         ending           end_state
    """

    reads: int  # the number of batches read before this point
    checksum: int  # the checksum of those batches
    opening: Snapshot
    reading: Snapshot | None = None
    state: str | None = None  # if reads is 0, it was taken before iter(dataset) and may be stale
    first_reading: Snapshot | None = None
    end_state: str | None = None  # also set after the first batch, in case the program ends the iteration there
    ending: States | None = None  # only the global RNGs
    at_end: bool = False  # whether nothing is left to read


class Mark(NamedTuple):
    """The position of a worker's IterableDataset: the number of batches read, and their checksum."""

    reads: int
    checksum: int
    bookmark: Bookmark | None  # the latest bookmark; a worker sends None if it is unchanged
    ended: bool = False  # whether the Dataset is exhausted
    drew: bool = False  # whether the first batch used an RNG
    problem: str = ""  # why the Dataset's state_dict cannot be used, or ""


class Progress(NamedTuple):
    """Which batches of an iteration the training loop has received."""

    given: int = 0  # all batches with a lower number have been delivered
    early: frozenset[int] = frozenset()  # with in_order=False, the numbers of later batches that were delivered too
    turn: int = 0  # the worker that produces the next batch, modulo the number of workers
    marks: tuple[Mark | None, ...] = ()  # for an IterableDataset, each worker's position


class Share(NamedTuple):
    """How a sampler shards the global sampling order for one rank. See rank_sharding.py."""

    # The unit that is distributed round-robin: "rows", "batches", or "parts" of each batch. The value is "all" for a
    # single rank without sharding, "unknown" for any other sampler, and "unrecorded" in UNRECORDED_SHARE.
    kind: str
    rank: int = 0  # the sampler's rank, which may differ from the global rank
    ranks: int = 1  # the number of ranks among which the sampler divides the rows
    global_batch: int = 0  # the rows per step, summed over those ranks
    drop_last: bool = False  # the batch sampler's drop_last
    pads: bool = True  # whether rows are repeated so that all ranks have the same number

    @property
    def is_recorded(self) -> bool:
        """Whether the checkpoint stores its sharding. This is for _frameworks, which cannot import this module."""
        return self != UNRECORDED_SHARE


UNRECORDED_SHARE = Share("unrecorded")  # of a checkpoint that stores neither its sharding nor in_order


class SamplerStates(NamedTuple):
    """The serialized state_dicts of the stateful samplers.

    They are taken at three moments: `start`, `first` and `latest`. Each of these lists has one entry per sampler.
    """

    start: list[str | None]  # the states before iter(sampler)
    origin: int  # the stored name of fresh_checksum
    first: list[str | None] | None = None  # the states before the first next(), or None if they equal `start`
    now: int | None = None  # the stored name of checkpoint_checksum
    is_loaded: bool = False  # whether `start` is a mid-epoch state from torchdata, which every replay must load
    latest: list[str | None] | None = None  # the states when the record was saved, or None if they are unknown

    @property
    def fresh_checksum(self) -> int:
        """The checksum of the samplers' state_dicts before their first use, which identifies a fresh sampler."""
        return self.origin

    @property
    def checkpoint_checksum(self) -> int | None:
        """The checksum of the samplers' state_dicts at the time of the checkpoint."""
        return self.now


class DataPart(NamedTuple):
    """Identifies a Subset, a shardfeed.Dataset or a list of paths in a Dataset. See data_parts.py."""

    length: int
    checksum: int = 0  # of the selected rows, or of the base names in their order
    unordered_checksum: int = 0  # of the base names in any order
    files: str = ""  # the fingerprint of a shardfeed.Dataset


class NoPosition(NamedTuple):
    """Takes the place of a Record in a state that describes no iteration. If it would be empty, None is stored."""

    unsaved: str = ""  # why resuming from this state would be wrong, and what to do
    dataset_state: str | None = None  # the Dataset's serialized state_dict


@dataclass
class Record:
    """The progress of one iteration over a DataLoader, with everything needed to resume and verify it.

    It has Snapshots from up to three moments, in this order: `start`, `first` and `now`.
    """

    iterable: bool  # whether the Dataset is an IterableDataset
    rank: int
    world_size: int
    workers: int  # num_workers
    persistent: bool  # persistent_workers
    seeds: list[int]  # the result of RunSeeds.rng_seeds, which shows whether two ranks are seeded identically
    base_seed: int  # the seed from which PyTorch derives the workers' seeds
    shared_seed: int | None  # PyTorch's seed for DataPipes, shared by all ranks
    passes: int  # the number of earlier iterations of the same persistent workers
    start: Snapshot  # taken before the last iter(sampler)
    progress: Progress = Progress()
    drawn: int = 0  # the number of batches taken from the sampler or IterableDataset, which may exceed `given`
    now: Snapshot | None = None  # taken when the state was saved, or when the next iteration began
    origins: dict[str, list[int]] | None = None  # checksums of the global RNGs at the start of the run (shuffling.py)
    left: bool = False  # whether the training loop broke out of the iteration early
    # The epoch that Accelerate or Fabric passed to set_epoch, if the sampler has no `epoch` attribute.
    framework_epoch: int | None = None
    was_open: bool = False  # whether the state was saved inside the loop, or while the program kept the iterator
    follows_peek: bool = False  # whether the program peeked or evaluated between an earlier epoch and this one
    evaluates: bool = False  # whether the program both trains and evaluates on the loader
    step_limit: int = 0  # the number of batches after which the program leaves each epoch, or 0
    is_unseeded: bool = False  # whether this is an evaluation without workers, whose batches are not seeded
    unsaved: str = ""  # why resuming from this record would be wrong, and what to do
    # If the reason is a sampler's state_dict, its checksum. That shows whether the program has restored it by itself.
    unsaved_checksum: int | None = None

    # The following fields are for a map-style Dataset.
    length: int | None = None  # batches per epoch; computed only when saving, since len(sampler) may be slow
    data: int | None = None  # a checksum of the Dataset, also computed only when saving
    data_parts: dict[str, DataPart] | None = None  # what identifies the data, also computed only when saving
    data_varies: bool = False  # whether the program has changed those parts during the run
    dataset_state: str | None = None  # the Dataset's serialized state_dict, which only a StatefulDataLoader saves
    first: Snapshot | None = None  # taken before the first next() on the sampler's iterator
    # Epochs that were set on the sampler during the iteration, keyed by the number of the next batch.
    epochs: dict[int, int] = field(default_factory=dict)
    checksum: int = 0  # the checksum of the indices of all drawn batches
    exhausted: bool = False  # whether the sampler's iterator has ended
    drew: bool = False  # whether the sampler used an RNG for its first batch
    # The three numbers from which batch_seeds.py derives the batches' seeds: a seed of torch, a number that identifies
    # the epoch, and a count of the immediately preceding iterations with that epoch.
    key: tuple[int, int, int] | None = None
    seed_history: SeedHistory | None = None  # corrections to `key`
    share: Share = UNRECORDED_SHARE  # how the sampler shards the rows
    in_order: bool = True  # whether the loader yields its batches in the sampler's order
    sampler_states: SamplerStates | None = None  # None if no sampler has a state_dict
    first_checksum: int | None = None  # a checksum of the first batch
    # For stateful samplers, the indices of the most recent batches, keyed by batch number.
    recent: dict[int, Any] = field(default_factory=dict)
    # The first_checksum of each of the run's first few iterations, used to detect repeated epochs (repeated_epochs.py).
    openings: tuple[int, ...] = ()

    # For an IterableDataset with a state_dict: each worker's last mark in the previous iteration.
    previous: tuple[Mark | None, ...] = ()

    @property
    def given(self) -> int:
        """The number of batches given to the training loop so far."""
        return self.progress.given

    @property
    def epoch(self) -> int | None:
        """The `epoch` attribute of the sampler or IterableDataset in this iteration, if it has one."""
        return (self.first or self.start).epoch

    @property
    def next_epoch(self) -> int | None:
        """The epoch to resume in: the saved epoch, or the next one if it had finished. None if unknown."""
        return self.epoch + 1 if self.epoch is not None and self.over else self.epoch

    @property
    def has_sampler_states(self) -> bool:
        """Whether this record contains at least one sampler's state_dict."""
        return self.sampler_states is not None and any(self.sampler_states.start + self.latest_states)

    @property
    def latest_states(self) -> list[str | None]:
        """The samplers' serialized state_dicts at the time of the checkpoint, or [] if none were saved."""
        latest = None if self.sampler_states is None else self.sampler_states.latest
        return latest if latest and any(latest) else []

    @property
    def lacks_latest_states(self) -> bool:
        """Whether this checkpoint has the samplers' starting states, but only a checksum of their latest ones."""
        return self.sampler_states is not None and self.sampler_states.latest is None and self.has_sampler_states

    def has_same_rank(self, saved: Record) -> bool:
        """Report whether both records have the same rank and world size, in the process group and in the sampler."""
        if saved.rank != self.rank or saved.world_size != self.world_size:
            return False
        if UNRECORDED_SHARE in (saved.share, self.share):  # the samplers cannot be compared
            return True
        return saved.share.rank == self.share.rank and saved.share.ranks == self.share.ranks

    @property
    def ended(self) -> bool:
        """Whether the iteration has stopped, because the data ran out or the training loop exited early."""
        if self.left:
            return True
        if self.iterable:
            return all(mark is not None and mark.ended for mark in self.progress.marks)
        return self.exhausted and self.given >= self.drawn

    @property
    def over(self) -> bool:
        """Whether the epoch is over: no batches are left, even if StopIteration has not been raised yet."""
        return self.ended or self.given == self.length


_CLASSES = (
    Bookmark,
    DataPart,
    Mark,
    NoPosition,
    PastIteration,
    Progress,
    Record,
    SamplerStates,
    SeedHistory,
    SeedKey,
    Share,
    Snapshot,
    States,
)


def to_state(record: Record | NoPosition | None) -> dict[str, Any]:
    """Encode a record as a state_dict.

    The record is a single value, because torch.distributed.checkpoint may take each key from a different rank.
    """
    if isinstance(record, Record) and record.share == UNRECORDED_SHARE:  # a loaded state that is saved again
        record = replace(record, share=None)  # type: ignore[arg-type]
    text = typed_json.dumps(None if record == NoPosition() else record, _CLASSES)
    return {"version": _VERSION, "position": base64.b64encode(zlib.compress(text.encode(), 1)).decode()}


def from_state(state: Mapping[str, Any], rank: int = 0) -> Record | NoPosition:
    """Decode a rank's record from a state_dict."""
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
        compressed = base64.b64decode(_record_for_rank(state["position"], rank))
        record: Record | NoPosition | None = typed_json.loads(zlib.decompress(compressed).decode(), _CLASSES)
        if record is None or isinstance(record, NoPosition):
            return record or NoPosition()
        is_complete = isinstance(record, Record) and isinstance(record.now, Snapshot)
        if not is_complete:
            raise ValueError("the 'position' entry of the state_dict is incomplete or has the wrong type")
    except (ValueError, TypeError, KeyError, zlib.error) as error:
        raise ValueError(f"The saved state is corrupt ({error}). Load an earlier checkpoint.") from None
    return _migrate(record)


def _migrate(record: Record) -> Record:
    """Convert a decoded record of any release to the current form.

    A field that a release did not store has its default. Where the missing value cannot be derived, the default says
    that it is unknown:

        Field                   Last release without it   Default
        share, in_order         v0.4.0                    UNRECORDED_SHARE, which is stored as None
        sampler_states.latest   v0.5.0                    None: see lacks_latest_states
        data_parts              v0.12.0                   None
        seed_history            v0.12.0                   None, which means no corrections
    """
    return replace(record, share=record.share or UNRECORDED_SHARE)


def _record_for_rank(position: str, rank: int) -> str:
    """Extract one rank's record from a merged position, which has the form "0:record 1:record ...".

    A rank that was not in the saved run gets the first record.
    """
    is_merged = isinstance(position, str) and ":" in position
    if not is_merged:  # a single record, or a corrupt value that the caller will report
        return position
    records = dict(word.split(":") for word in position.split())
    return records.get(str(rank), next(iter(records.values())))


def comparable_batch_count(state: Mapping[str, Any]) -> int | None:
    """Return the number of batches consumed in `state`, for checking that all ranks saved at the same step.

    Return None if the number may legitimately differ between ranks.
    """
    record = from_state(state)
    if isinstance(record, NoPosition):
        return 0
    if record.iterable or record.over:  # the ranks' data may end at different batches
        return None
    return record.given


def merge_rank_states(states: Mapping[int, tuple[Mapping[str, Any], int | None]]) -> dict[str, Any]:
    """Merge the states of several ranks into one, whose position has the form "0:record 1:record ...".

    `states` maps each rank to its state and the result of comparable_batch_count.
    """
    rank_by_count: dict[int, int] = {}  # the first rank with each batch count
    for rank, (_, batches) in states.items():
        if batches is not None:
            rank_by_count.setdefault(batches, rank)
    if len(rank_by_count) > 1:
        least, most = min(rank_by_count), max(rank_by_count)
        raise ValueError(
            f"All ranks must save their state after the same step, but rank {rank_by_count[most]} has consumed {most} "
            f"batches and rank {rank_by_count[least]} has consumed {least}."
        )
    positions = {rank: state["position"] for rank, (state, _) in states.items()}
    if len(set(positions.values())) == 1:  # identical positions are stored once, without a rank
        return {"version": _VERSION, "position": next(iter(positions.values()))}
    return {"version": _VERSION, "position": " ".join(f"{rank}:{position}" for rank, position in positions.items())}
