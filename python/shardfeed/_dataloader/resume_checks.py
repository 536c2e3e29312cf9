"""Check that an iteration may resume from a saved one. These functions word the errors, and warn of rows that are lost or repeated."""

from __future__ import annotations

from .._hints import UserDataset
from .._options.warning import warn
from .dataset_state import DatasetState
from .record import Record
from .sampler_stack import SamplerStack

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


def warn_of_next_epoch(saved: Record, record: Record, samplers: SamplerStack, has_generators: bool) -> None:
    """Warn if the iteration after a finished one is going to repeat earlier rows."""
    if saved.key is not None and saved.key[2] == 0 and saved.epoch is not None and samplers.epoch() == saved.epoch and not saved.left:
        warn(
            f"the state is from the end of epoch {saved.epoch}, and the sampler still has that epoch, so this iteration repeats its rows: "
            f"start the loop at epoch {saved.epoch + 1}, and call set_epoch before each epoch"
        )
    if saved.drew and not has_generators and samplers.epoch_sampler is None:
        warn(f"the state is from rank {saved.rank}, whose seeds are others, so rank {record.rank} may repeat its first shuffles: {_OWN_STATE}")
    if saved.iterable and saved.rank != record.rank and (saved.persistent or not saved.workers) and _carries_state(samplers.outer):
        warn(f"the state is from rank {saved.rank}, so the IterableDataset of rank {record.rank} starts as in its first epoch: {_OWN_STATE}")


def warn_of_sampler(saved: Record, replayed: Record) -> None:
    """Warn if a sampler has given other indices for a finished epoch, though nothing else has changed."""
    if (saved.rank, saved.world_size, saved.length, saved.data) == (replayed.rank, replayed.world_size, replayed.length, replayed.data):
        warn("the sampler doesn't give the saved epoch again, so its next epochs may repeat earlier ones: give it set_epoch and an attribute epoch")


def of_sampler(saved: Record, replayed: Record, with_other_generators: bool) -> str:
    """Say why the replay of a sampler differs from the saved iteration, or return "".

    with_other_generators says that the sampler draws, and that the saved generators aren't this rank's.
    """
    if saved.rank != replayed.rank:  # most checkpoints have only one rank's state, and that rank checks the indices for all
        if saved.world_size != replayed.world_size:
            return _other_world(saved, replayed)
        if with_other_generators:
            return f"the state is from rank {saved.rank}, whose sampler has other seeds than that of rank {replayed.rank}: {_OWN_STATE}"
        return ""
    if (saved.drawn, saved.checksum, saved.length, saved.data) == (replayed.drawn, replayed.checksum, replayed.length, replayed.data):
        return ""
    if saved.world_size != replayed.world_size:
        return _other_world(saved, replayed)
    if saved.length != replayed.length:
        return f"the state is from an epoch of {saved.length} batches, and now it has {replayed.length}: keep the data, the batch size and the ranks"
    if saved.data != replayed.data:
        return (
            "the Dataset differs from the one before the state was saved, in its length, the parts of a ConcatDataset or the rows of "
            "a Subset: keep the data, sort a list of files, and seed random_split"
        )
    return (
        f"the sampler's first {saved.drawn} batches differ from those before the state was saved: keep the data, the batch size, the "
        f"ranks and the sampler's seed, set its epoch before iterating, let it draw from a generator that the loop doesn't use, "
        f"and {_OWN_STATE}"
    )


def check_iterable(saved: Record, record: Record, dataset: UserDataset) -> None:
    """Raise ValueError if a state doesn't fit the ranks and workers that read an IterableDataset now."""
    if saved.world_size != record.world_size:
        raise ValueError(_other_world(saved, record))
    if saved.workers != record.workers:
        raise ValueError(f"the state was saved with num_workers={saved.workers}, and now it is {record.workers}: an IterableDataset needs the same")
    if saved.rank == record.rank:
        return
    has_new_workers = saved.workers > 0 and saved.passes == 0
    draws = any(mark is not None and mark.drew for mark in saved.progress.marks)
    if (draws and not (has_new_workers and saved.seeds == record.seeds)) or (_carries_state(dataset) and not has_new_workers):
        raise ValueError(f"the state is from rank {saved.rank}, and doesn't say what the IterableDataset of rank {record.rank} gave: {_OWN_STATE}")


def of_marks(saved: Record, replayed: Record) -> str:
    """Say why the replay of an IterableDataset differs from the saved iteration, or return ""."""
    for worker, (then, now) in enumerate(zip(saved.progress.marks, replayed.progress.marks)):
        if then is not None and (now is None or (then.reads, then.checksum) != (now.reads, now.checksum)):
            where = f" in worker {worker}" if saved.workers else ""
            cure = "" if saved.workers else ", or use workers if the loop draws random numbers too"
            return (
                f"the IterableDataset's first {then.reads} batches{where} differ from those before the state was saved: keep the data "
                f"and the batch size, and seed all that is random in it, or give it state_dict and load_state_dict{cure}"
            )
    return ""


def _carries_state(dataset: UserDataset) -> bool:
    """Report whether only its own state tells an IterableDataset which epoch it is in."""
    return DatasetState(dataset).is_usable and SamplerStack(dataset).epoch_sampler is None


def _other_world(saved: Record, record: Record) -> str:
    return (
        f"the state was saved on {saved.world_size} ranks, and now there are {record.world_size}: resume on the same ranks or at the "
        "end of an epoch, or use shardfeed.Loader, which resumes on any"
    )
