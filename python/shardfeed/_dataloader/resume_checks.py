"""Check that an iteration may resume from a saved one. These functions word the errors, and warn of rows that are lost or repeated."""

from __future__ import annotations

from .._base.hints import UserDataset
from .._base.warning import warn
from .._workers.generators import is_own
from .dataset_state import DatasetState
from .fingerprint import fingerprint
from .history import hides_its_epoch
from .record import Record, Share
from .resume_rules import EPOCH_ADVICE, OWN_STATE_ADVICE, SKIP_ADVICE
from .sampler_stack import SamplerStack
from .sampler_states import checksum
from .shares import Order

_OWN_STATE = "Save and load a separate state for each rank, for example with AllRanks(loader)."
_OTHER_DATA = (
    "The Dataset has changed since the state was saved: its length, the datasets in a ConcatDataset or the indices "
    "of a Subset are different. Use the same data, sort any list of files, and seed random_split."
)


def check_kind(saved: Record, iterable: bool) -> None:
    """Refuse the state of another kind of Dataset."""
    kinds = "a map-style Dataset", "an IterableDataset"
    if saved.iterable != iterable:
        raise ValueError(
            f"The state was saved for {kinds[saved.iterable]}, but this loader reads {kinds[iterable]}. Load the "
            "state that was saved for this loader."
        )


def _epochs(saved: Record) -> list[int]:
    return [each.epoch for each in (saved.start, saved.first, saved.now) if each is not None and each.epoch is not None]


def is_later(saved: Record, epoch: int | None) -> bool:
    """Report whether an epoch comes after that of a state."""
    return epoch is not None and epoch > max(_epochs(saved), default=epoch)


def has_moved_on(saved: Record, epoch: int | None) -> bool:
    """Report whether the program has set a later epoch than the state's. Refuse an earlier one."""
    epochs = _epochs(saved)
    if epoch is None or not epochs:
        return False
    if epoch < min(epochs):
        raise ValueError(
            f"The state was saved in epoch {saved.epoch}, but set_epoch({epoch}) was called after loading it. Start "
            f"the training loop at epoch {saved.epoch}."
        )
    if epoch > max(epochs) and not saved.over:
        warn(
            f"The state was saved after {saved.given} batches of epoch {saved.epoch}, but set_epoch({epoch}) was "
            f"called after loading it, so the rest of epoch {saved.epoch} is skipped. To train on the remaining "
            f"batches, start the training loop at epoch {saved.epoch}. {SKIP_ADVICE}"
        )
    return epoch > max(epochs)


def warn_of_next_epoch(saved: Record, record: Record, samplers: SamplerStack, has_generators: bool) -> None:
    """Warn if the iteration after a finished one is going to repeat earlier rows."""
    if (
        saved.key is not None
        and saved.key[2] == 0
        and saved.epoch is not None
        and samplers.epoch() == saved.epoch
        and not saved.left
    ):
        warn(
            f"The state was saved at the end of epoch {saved.epoch}, but the sampler is still set to that epoch, so "
            f"the epoch will be repeated. Start the training loop at epoch {saved.epoch + 1}, and call set_epoch "
            f"before each epoch. {SKIP_ADVICE}"
        )
    if saved.drew and not has_generators and samplers.epoch_sampler is None:
        warn(
            f"The state was saved by rank {saved.rank}, which uses a different seed, so rank {record.rank} may repeat "
            f"the shuffle order of its first epochs. {OWN_STATE_ADVICE} If the world size must change, use a sampler "
            "with set_epoch, such as DistributedSampler."
        )
    if (
        saved.iterable
        and saved.rank != record.rank
        and (saved.persistent or not saved.workers)
        and carries_state(samplers.outer)
    ):
        warn(
            f"The state was saved by rank {saved.rank}, so the IterableDataset on rank {record.rank} restarts from "
            f"its first epoch. {OWN_STATE_ADVICE}"
        )


def warn_of_sampler(saved: Record, replayed: Record) -> None:
    """Warn if a sampler has given other indices for a finished epoch, though nothing else has changed."""
    if (saved.rank, saved.world_size, saved.length, saved.data) == (
        replayed.rank,
        replayed.world_size,
        replayed.length,
        replayed.data,
    ):
        warn(
            "The sampler did not reproduce the order of the saved epoch, so its next epochs may repeat earlier "
            f"ones.{_of_release(saved)} {EPOCH_ADVICE}"
        )


def warn_of_lost_states(saved: Record, replayed: Record) -> None:
    """Warn that a replay has left the samplers with other states than the saved ones, which this rank can't load."""
    advice = OWN_STATE_ADVICE
    if replayed.is_own(saved):
        advice = (
            "shardfeed v0.5.0 did not save these changes. To keep them, resume from a checkpoint saved by a later "
            "version."
        )
    warn(
        f"The sampler's state_dict differs from the one that rank {saved.rank} saved, so changes that the training "
        f"loop made to the sampler are lost. {advice}"
    )


def of_sampler(saved: Record, replayed: Record, with_other_generators: bool) -> str:
    """Say why the replay of a sampler differs from the saved iteration, or return "".

    with_other_generators says that the sampler draws, and that the saved generators aren't this rank's.
    """
    if (
        saved.rank != replayed.rank
    ):  # most checkpoints have only one rank's state, and that rank checks the indices for all
        if saved.world_size != replayed.world_size:
            return _other_world(saved, replayed)
        if with_other_generators:
            return _other_seeds(saved, replayed)
        return _of_other_states(saved, replayed)
    if (saved.drawn, saved.checksum, saved.length, saved.data) == (
        replayed.drawn,
        replayed.checksum,
        replayed.length,
        replayed.data,
    ):
        return ""
    if saved.world_size != replayed.world_size:
        return _other_world(saved, replayed)
    if saved.length != replayed.length:
        return (
            f"The state was saved with {saved.length} batches per epoch, but the loader now has {replayed.length}. "
            "Resume with the same dataset, batch size and world size."
        )
    if saved.data != replayed.data:
        return _OTHER_DATA
    return (
        f"The sampler's first {saved.drawn} batches do not match the saved run. Resume with the same dataset, batch "
        "size, world size and sampler seed. Call set_epoch before iterating, and do not share the sampler's random "
        f"number generator with the training loop. {_OWN_STATE} A sampler that counts epochs internally must "
        f"implement state_dict and load_state_dict using built-in types.{_of_release(saved)}"
    )


def _of_release(saved: Record) -> str:
    is_old = saved.has_sampler_states and saved.sampler_states is not None and saved.sampler_states.latest is None
    if not is_old:
        return ""
    return " This state is from shardfeed v0.5.0, which did not save the training loop's changes to a sampler."


def _of_other_states(saved: Record, replayed: Record) -> str:
    """Compare the samplers' own states with another rank's. That rank may load its states, so its check no longer holds for all."""
    then, now = saved.sampler_states, replayed.sampler_states
    if then is None or now is None or then.start == now.start or saved.checksum == replayed.checksum:
        return ""
    if saved.over and saved.epoch is not None:  # no rows are left, and the program sets the next epoch
        return ""
    problem = (
        f"The state was saved by rank {saved.rank}, whose sampler had a different state_dict than the sampler on rank "
        f"{replayed.rank}"
    )
    if checksum(now.start) == then.origin and hides_its_epoch(saved):
        return f"{problem}. {_OWN_STATE}"
    if (
        saved.epoch is None or checksum(now.start) != then.origin
    ):  # else they differ only in what an earlier epoch has left
        warn(f"{problem}, so this rank may receive different rows than in an uninterrupted run. {OWN_STATE_ADVICE}")
    return ""


def of_other_ranks(
    saved: Record, then: Share, replayed: Record, order: Order, with_other_generators: bool, is_resized: bool
) -> str:
    """Say why an iteration that had the share then can't go on with the present ranks, or return "". See shares.py."""
    now = replayed.share
    assert now is not None
    if (saved.drawn, saved.checksum, saved.length, saved.data) == (
        replayed.drawn,
        replayed.checksum,
        replayed.length,
        replayed.data,
    ) and now.ranks == 1:
        return ""  # each rank reads all rows
    ranks = f"Cannot resume mid-epoch after the world size changed from {then.ranks} to {now.ranks}"
    if not is_resized and (then.global_batch != now.global_batch or now.global_batch % then.ranks):
        size = "" if saved.share is None else f" of {then.global_batch}"
        return (
            f"{ranks}: the global batch size is now {now.global_batch}. Set batch_size to keep the saved global batch "
            f"size{size}, or resume from the end of an epoch."
        )
    in_order = replayed.in_order if saved.share is None else saved.in_order
    if saved.progress.early or (not in_order and then.ranks > 1):
        return (
            f"{ranks}: with in_order=False, the ranks may have consumed batches from different steps. Resume with the "
            "same world size, or from the end of an epoch."
        )
    if saved.data != replayed.data:
        return _OTHER_DATA
    if with_other_generators:
        return _other_seeds(saved, replayed)
    if not order.gives(then, saved) or not order.gives(now, replayed):
        return (
            f"{ranks}: the sampling order does not match the saved run. Use the same sampler, seed and global batch "
            "size, or resume from the end of an epoch."
        )
    if is_resized:
        warn(
            f"The state was saved with a world size of {then.ranks} and a global batch size of {then.global_batch}, "
            f"but now these are {now.ranks} and {now.global_batch}. An epoch now has {replayed.length} steps instead "
            f"of {saved.length}, and this one resumes after step {replayed.given}. To keep the steps unchanged, set "
            f"batch_size so that the global batch size is {then.global_batch}. Otherwise, adjust gradient "
            "accumulation and everything that counts steps, such as the learning rate schedule."
        )
    return ""


def _other_seeds(saved: Record, replayed: Record) -> str:
    return (
        f"The state was saved by rank {saved.rank}, whose sampler is seeded differently from the sampler on rank "
        f"{replayed.rank}. {_OWN_STATE}"
    )


def check_iterable(saved: Record, record: Record, dataset: UserDataset) -> None:
    """Raise ValueError if a state doesn't fit the ranks and workers that read an IterableDataset now."""
    if saved.world_size != record.world_size:
        raise ValueError(_other_world(saved, record))
    if saved.workers != record.workers:
        raise ValueError(
            f"The state was saved with num_workers={saved.workers}, but the loader has num_workers={record.workers}. "
            "Resuming an IterableDataset requires the same number of workers."
        )
    if saved.rank == record.rank:
        return
    has_new_workers = saved.workers > 0 and saved.passes == 0
    draws = any(mark is not None and mark.drew for mark in saved.progress.marks)
    if (draws and not (has_new_workers and saved.seeds == record.seeds)) or (
        carries_state(dataset) and not has_new_workers
    ):
        raise ValueError(
            f"The state was saved by rank {saved.rank}, and cannot restore the position of the IterableDataset on "
            f"rank {record.rank}. {_OWN_STATE}"
        )


def of_marks(saved: Record, replayed: Record) -> str:
    """Say why the replay of an IterableDataset differs from the saved iteration, or return ""."""
    for worker, (then, now) in enumerate(zip(saved.progress.marks, replayed.progress.marks)):
        if then is not None and (now is None or (then.reads, then.checksum) != (now.reads, now.checksum)):
            where = f" in worker {worker}" if saved.workers else ""
            advice = "" if saved.workers else " If the training loop also uses random numbers, set num_workers > 0."
            return (
                f"The IterableDataset's first {then.reads} batches{where} do not match the saved run. Use the same "
                "data and batch size, and either seed all of the Dataset's random number generators or implement "
                f"state_dict and load_state_dict.{advice}"
            )
    return ""


def carries_state(dataset: UserDataset) -> bool:
    """Report whether only its own state tells an IterableDataset which epoch it is in."""
    return DatasetState(dataset).is_usable and SamplerStack(dataset).epoch_sampler is None


def order_of(record: Record, samplers: SamplerStack) -> int | None:
    """Return a checksum that identifies the shuffle of an iteration that has begun, or None if nothing suggests that it shuffles."""
    if record.iterable:  # its batches are in the workers, so go by what it may shuffle with
        return fingerprint([record.base_seed if record.epoch is None else record.epoch])
    shuffles_by_epoch = samplers.epoch_sampler is not None and getattr(samplers.epoch_sampler, "shuffle", True)
    signs_of_shuffling = [
        record.drew,
        shuffles_by_epoch,
        any(is_own(value) for value in samplers.attribute_values()),
        samplers.epoch_sampler is None and record.sampler_states is not None,  # its state may count the epochs
    ]
    return record.first_checksum if any(signs_of_shuffling) else None


def _other_world(saved: Record, record: Record) -> str:
    return (
        f"The state was saved with a world size of {saved.world_size}, but the world size is now {record.world_size}. "
        "Resume with the same world size, or from the end of an epoch. Changing the world size mid-epoch requires a "
        "DistributedSampler whose __iter__ is not overridden, Accelerate's sharding, or shardfeed.Loader."
    )
