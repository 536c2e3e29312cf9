"""Check that the ranks which divide a Loader's rows among them have the same data and the same order.

Each rank computes its share of an epoch by itself. If the ranks disagree, the shares overlap, and some rows are in none
of them. So the first rank to iterate publishes its settings in the process group's key-value store, and the others
compare theirs with those. This never waits.

Some Loaders exist on one rank only, so the ranks cannot simply number theirs. A Loader is instead identified by the
lines that created it, and by how many Loaders those lines had created before. _confirm_seed covers differing lines.

A custom sampler divides the rows by itself, so there the ranks compare their first batches: see ShardingCheck.
"""

import json
import os
from collections import Counter
from collections.abc import Generator
from contextlib import closing
from hashlib import blake2b
from itertools import islice
from typing import Any

from .._base.call_stack import calling_lines
from .._batches.step import Step
from .._data import fingerprints
from .._running import detection
from .._running.gathering import set_if_absent
from .._running.numbered.sharding import ShardingCheck
from .._running.stats import Times
from .reader import Reader
from .sampler import OwnSampler

_Batches = Generator[tuple[Step, Any]]

_CALLERS = 4  # enough to see past a program's helper functions; the outermost frames depend on how a rank was started
_EARLY_BATCHES = 100  # more than a rank can read before its first optimizer step, which waits for rank 0
_WAIT_SECONDS = 10  # for rank 0, which may first read another Loader by itself
_OWN_DATA = "If each rank should read all rows of its own data, pass rank=0, world_size=1."

_created = Counter[str]()


def new_key(world_size: int | None) -> str:
    """Return the key of a Loader that is being created with the given world_size argument."""
    origin = ascii([calling_lines()[:_CALLERS], world_size])
    _created[origin] += 1
    return blake2b(f"{origin} {_created[origin]}".encode(), digest_size=16).hexdigest()


def check(key: str, reader: Reader) -> None:
    """Raise ValueError if another rank has created the Loader `key` with different data, order or seed."""
    rank, processes = detection.torch_rank_and_size() or (0, 1)
    world_size = reader.place.world_size
    # A smaller world size that the program has chosen may belong to one of several groups, each with its own data.
    may_be_subgroup = world_size != processes and reader.ranks.has_argument()
    if world_size == 1 or may_be_subgroup:
        return
    is_shuffled = reader.request["Order"] != "sequential"
    files, order = fingerprints.split(reader.initial_order)
    own = {
        "rank": rank,
        "files": files,
        "order": _without_paths(order),
        "seed": reader.request["Seed"] if is_shuffled else None,
    }
    attempt = os.environ.get("TORCHELASTIC_RESTART_COUNT", "0")  # torchrun's store outlives the ranks
    other = set_if_absent(f"loader/{attempt}/{world_size}/{key}", own) or own
    data_key = f"data/{attempt}/{world_size}/{own['order']}"
    if rank == 0:
        set_if_absent(data_key, own)
        set_if_absent(f"{data_key}/{own['seed']}", True)
    elif is_shuffled and other["rank"] != 0:
        reader.unconfirmed_seed = data_key, own
    if other["rank"] != rank:
        _compare(own, other, reader)


def _confirm_seed(batches: _Batches, reader: Reader, data_key: str, own: dict[str, Any]) -> _Batches:
    """Yield `batches`. After the early ones, raise ValueError if rank 0 reads the same data only with other seeds."""
    with closing(batches):
        yield from islice(batches, _EARLY_BATCHES)
        if set_if_absent(f"{data_key}/{own['seed']}", False, _WAIT_SECONDS) is False:
            other = set_if_absent(data_key, own) or own
            if other["rank"] == 0:
                _compare(own, other, reader)
        reader.unconfirmed_seed = None
        yield from batches


def _compare(own: dict[str, Any], other: dict[str, Any], reader: Reader) -> None:
    if problem := _difference(own, other, reader):
        raise ValueError(f"The ranks cannot divide the Loader's rows without repeating and missing some. {problem}")


def _without_paths(order: str) -> str:
    """Remove the names of directories and files from the "order" of a state, since each rank may read its own copy."""
    name, separator, text = order.partition(' {"')
    if not separator:
        return order.partition("; the sources ")[0]
    history = json.loads(separator + text)
    for source in history["sources"]:
        for key in "path", "paths", "listing":
            source.pop(key, None)
    return f"{name} {json.dumps(history)}"


def _difference(own: dict[str, Any], other: dict[str, Any], reader: Reader) -> str:
    """Describe how the settings of two ranks differ, and what to do. Return "" if they match."""
    if change := fingerprints.mismatch(reader.calls(), other["files"], own["files"]):
        return (
            f"Rank {own['rank']} has different files than rank {other['rank']}: {change}. Give the Loader the same "
            f"files on all ranks. {_OWN_DATA}"
        )
    if own["order"] != other["order"]:
        return (
            f"Rank {own['rank']} has the data and order {own['order']!r:.200}, but rank {other['rank']} has "
            f"{other['order']!r:.200}. Give the Loader the same data and options on all ranks. {_OWN_DATA}"
        )
    if own["seed"] != other["seed"]:
        return (
            f"Rank {own['rank']} has seed={own['seed']}, but rank {other['rank']} has seed={other['seed']}. Pass the "
            "same seed on all ranks, which still get different rows and augmentation. To resume a run that had "
            f"different seeds, use rank 0's seed and state on all ranks. {_OWN_DATA}"
        )
    return ""


def sharding_check(reader: Reader, sampler: OwnSampler, times: Times, is_numbered: bool) -> ShardingCheck | None:
    """Return a check that `sampler` yields different rows on each rank, or None if this is the only rank."""
    rank, world_size, _ = reader.place
    if world_size == 1:
        return None
    place = sampler.declared_rank(default=rank), world_size
    return ShardingCheck(reader.source.dataset, reader.table["rows"], place, times, is_numbered)


def compare_with_ranks(batches: _Batches, reader: Reader, sharding: ShardingCheck | None) -> _Batches:
    """Pass the first of `batches` to `sharding` as they are read, or confirm the seed if `check` could not."""

    def compared(sharding: ShardingCheck) -> _Batches:
        with closing(batches):
            for step, batch in batches:
                sharding.note_batch(step.epoch, step.number, step.samples, batch)
                yield step, batch
                del batch  # lets the batch buffer be reused

    if reader.unconfirmed_seed is not None:
        return _confirm_seed(batches, reader, *reader.unconfirmed_seed)
    return batches if sharding is None or sharding.is_done else compared(sharding)
