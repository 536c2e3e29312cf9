"""Decide whether a pass may go on from a saved one, and say why not."""

from __future__ import annotations

from typing import Any

from .._options.warning import warn
from .chain import Chain
from .record import Record
from .streams import has_own_state

_OWN_STATE = "give each rank its own state"


def check_kind(saved: Record, iterable: bool) -> None:
    """Refuse the state of another kind of Dataset."""
    kinds = "a map-style Dataset", "an IterableDataset"
    if saved.iterable != iterable:
        raise ValueError(f"the state is from a loader of {kinds[saved.iterable]}, and this one has {kinds[iterable]}: load its own state")


def has_moved_on(saved: Record, epoch: int | None) -> bool:
    """Report whether the program has set a later epoch than the state's. Refuse an earlier one."""
    snapshots = saved.start, saved.first, saved.now
    epochs = [each.epoch for each in snapshots if each is not None and each.epoch is not None]
    if epoch is None or not epochs:
        return False
    if epoch < min(epochs):
        raise ValueError(f"the state is from epoch {saved.epoch}, and set_epoch({epoch}) was called since: start the loop at epoch {saved.epoch}")
    if epoch > max(epochs) and not saved.over:
        warn(
            f"the state was saved after {saved.given} batches of epoch {saved.epoch}, and set_epoch({epoch}) was called since: "
            f"the rest of epoch {saved.epoch} is left out"
        )
    return epoch > max(epochs)


def of_indexed(saved: Record, replayed: Record, with_other_generators: bool) -> str:
    """Say why the replay of a sampler isn't the saved pass, or return ""."""
    if saved.rank != replayed.rank:  # most checkpoints have the state of one rank, which checks the indices for all
        if saved.world_size != replayed.world_size:
            return _other_world(saved, replayed)
        if with_other_generators:
            return f"the state is from rank {saved.rank}, whose sampler has other seeds than that of rank {replayed.rank}: {_OWN_STATE}"
        return ""
    if (saved.drawn, saved.checksum, saved.length) == (replayed.drawn, replayed.checksum, replayed.length):
        return ""
    if saved.world_size != replayed.world_size:
        return _other_world(saved, replayed)
    if saved.length != replayed.length:
        return f"the state is from an epoch of {saved.length} batches, and now it has {replayed.length}: keep the data and the batch size"
    return (
        f"the sampler's first {saved.drawn} batches differ from those before the state was saved: keep the data, the batch size and "
        f"the sampler's seed, set its epoch before the pass, let it draw from a generator that the loop doesn't use, and {_OWN_STATE}"
    )


def check_iterable(saved: Record, record: Record, dataset: Any) -> None:
    """Refuse a state that the copies of an IterableDataset can't go on from."""
    if saved.world_size != record.world_size:
        raise ValueError(_other_world(saved, record))
    if saved.workers != record.workers:
        raise ValueError(f"the state was saved with num_workers={saved.workers}, and now it is {record.workers}: an IterableDataset needs the same")
    if saved.rank == record.rank:
        return
    has_new_workers = saved.workers > 0 and saved.passes == 0
    draws = any(mark is not None and mark.drew for mark in saved.progress.marks)
    carries_state = has_own_state(dataset) and Chain(dataset).epoch() is None
    if (draws and not (has_new_workers and saved.seeds == record.seeds)) or (carries_state and not has_new_workers):
        raise ValueError(f"the state is from rank {saved.rank}, and doesn't say what the IterableDataset of rank {record.rank} gave: {_OWN_STATE}")


def of_marks(saved: Record, replayed: Record) -> str:
    """Say why the replay of an IterableDataset isn't the saved pass, or return ""."""
    for worker, (then, now) in enumerate(zip(saved.progress.marks, replayed.progress.marks)):
        if then is not None and (now is None or (then.reads, then.checksum) != (now.reads, now.checksum)):
            where = f" in worker {worker}" if saved.workers else ""
            cure = "" if saved.workers else ", or use workers if the loop draws random numbers too"
            return (
                f"the IterableDataset's first {then.reads} batches{where} differ from those before the state was saved: keep the data "
                f"and the batch size, and seed all that is random in it, or give it state_dict and load_state_dict{cure}"
            )
    return ""


def _other_world(saved: Record, record: Record) -> str:
    return (
        f"the state was saved on {saved.world_size} ranks, and now there are {record.world_size}: resume on the same ranks or at the "
        "end of an epoch, or use shardfeed.Loader, which resumes on any"
    )
