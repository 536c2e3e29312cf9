"""Check that a loader can resume from a saved state, and explain the mismatch if it cannot.

Most functions compare two Records (record.py). `saved` comes from the checkpoint. `record` describes the new iteration,
and is called `replayed` once the sampler or Dataset has been run again up to the saved position. Functions named
*_mismatch return an error message, or "" if there is no problem, so that the caller can try another way to resume.

The record fields that are compared:

  - given, drawn: the numbers of batches delivered to the training loop, and taken from the sampler.
  - checksum, data: checksums of the drawn indices, and of the Dataset's structure.
  - length: the number of batches per epoch.
  - epoch: the sampler's `epoch` attribute, or None if it has none.
  - share: how the sampler divides the rows among `ranks` ranks. global_batch is the rows per step, over all of them.
  - over: whether the iteration has no batches left.
  - progress.marks: for an IterableDataset, how far each worker has read. mark.drew means that it used random numbers.
"""

from ..._base.devices import is_cuda_in_use
from ..._base.hints import UserDataset
from ..._base.warning import ResumeWarning, refuse_resume, warn
from ..state import data_parts
from ..state.dataset_state import DatasetState
from ..state.fingerprint import LOW_BITS, checksums_match, dataset_checksum
from ..state.rank_sharding import Order, has_only_known_samplers
from ..state.record import UNRECORDED_SHARE, Mark, Record, Share
from ..state.sampler_stack import SamplerStack
from ..state.sampler_states import checksum, pickled_checksum
from .loaded_state import AtLoad
from .repeated_epochs import counts_epochs_internally
from .resume_rules import OWN_STATE_ADVICE, SKIP_ADVICE, report

_SAVE_PER_RANK = "Save and load a separate state for each rank, for example with AllRanks(loader)."
_CUDA_ADVICE = (
    "The global CUDA generator is not saved. To draw random numbers on the GPU, use a "
    'torch.Generator("cuda") that is an attribute of the sampler or IterableDataset.'
)
_GPU_VALUES_UNSAVED = (
    "The resumed rows cannot be verified, because the indices or batches are on the GPU, and the saved state does not "
    "record their values. If they are shuffled on the GPU, rows may be repeated or lost in this epoch."
)
_GPU_VALUES_DIFFER = (
    "The IterableDataset's batches on the GPU have different values than in the saved run. Unless only their "
    f"augmentation differs, rows may be repeated or lost in this epoch. {_CUDA_ADVICE}"
)
_DATASET_CHANGED = (
    "The Dataset has changed since the state was saved: its length, the datasets in a ConcatDataset or the indices "
    "of a Subset are different. Use the same data, sort any list of files, and seed random_split. If the rows change "
    "on purpose, do not load this state."
)


def check_dataset_style(saved: Record, iterable: bool) -> None:
    """Raise ValueError if the state is for a map-style Dataset and the loader's is iterable, or the reverse."""
    kinds = {False: "a map-style Dataset", True: "an IterableDataset"}
    if saved.iterable != iterable:
        raise ValueError(
            f"The state was saved for {kinds[saved.iterable]}, but this loader reads {kinds[iterable]}. Load the "
            "state that was saved for this loader."
        )


def check_complete(saved: Record, samplers: SamplerStack) -> None:
    """Raise ValueError if the saving run knew that its state was incomplete, unless the program has made up for it."""
    is_restored = saved.unsaved_checksum is not None and saved.unsaved_checksum == pickled_checksum(samplers)
    if saved.unsaved and not is_restored:
        refuse_resume(saved.unsaved)


def check_data(saved: Record, record: Record, samplers: SamplerStack, at_load: AtLoad, starts_next_epoch: bool) -> None:
    """Raise ValueError if a map-style Dataset has its saved length, but other files or another split.

    A new epoch may have new files, or the same ones in another order, unless that changes which rows are held out. It
    may also have a new split, if the program evidently chooses one for each epoch. But the columns of a matrix must
    stay the same.
    """
    if saved.data_parts is None and not saved.iterable:
        _check_without_data_parts(saved, samplers.dataset, starts_next_epoch)
    data_parts.check_meanings(saved.data_parts or {}, samplers.dataset)
    # Each rank may have its own files or Subset, and a different world size then divides them differently.
    is_sharded = saved.share.ranks > 1 or record.share.ranks > 1
    is_comparable = saved.rank == record.rank and (saved.world_size == record.world_size or is_sharded)
    if not saved.data_parts or not is_comparable:
        return
    samples_all_rows = has_only_known_samplers(samplers, record.world_size)
    changes = list(data_parts.find_changes(saved.data_parts, samplers.dataset, samples_all_rows))
    if not starts_next_epoch:
        # A difference in the structure has its own error, once the sampler has been replayed.
        if changes and checksums_match(saved.data, dataset_checksum(samplers.dataset)):
            refuse_resume(changes[0].message)
        return
    changes = [change for change in changes if not change.may_be_new_data]
    if changes and not saved.data_varies and not at_load.was_data_changed(samplers):
        refuse_resume(changes[0].message)


def _check_without_data_parts(saved: Record, dataset: UserDataset, starts_next_epoch: bool) -> None:
    """Raise ValueError if a run whose state has no data_parts read different rows or labels from the same files."""
    correction = data_parts.find_correction(dataset)
    if not correction:
        return
    message = f"Cannot resume exactly: {correction}. Start the next epoch without loading the loader's state."
    if not starts_next_epoch and not checksums_match(saved.data, dataset_checksum(dataset)):
        raise ValueError(message)  # the rest of the epoch cannot be replayed on a different number of rows
    refuse_resume(message)


def _saved_epochs(saved: Record) -> list[int]:
    """Return the epoch numbers that the sampler had at iter(), at the first batch, and when `saved` was written."""
    return [each.epoch for each in (saved.start, saved.first, saved.now) if each is not None and each.epoch is not None]


def is_later_epoch(saved: Record, epoch: int | None) -> bool:
    """Report whether `epoch` is later than the saved epoch."""
    epochs = _saved_epochs(saved)
    if epoch is None or not epochs:
        return False
    return epoch > max(epochs)


def check_epoch_is_not_earlier(saved: Record, epoch: int | None) -> None:
    """Raise ValueError if `epoch` is earlier than that of the saved iteration, which has batches left."""
    epochs = _saved_epochs(saved)
    if epoch is not None and epochs and epoch < min(epochs):
        raise ValueError(
            f"The state was saved in epoch {saved.epoch}, but set_epoch({epoch}) was called after loading it. Start "
            f"the training loop at epoch {saved.epoch}."
        )


def check_skipped_rest(saved: Record, epoch: int | None, is_known: bool) -> None:
    """Raise ValueError or warn, because the program has set a later `epoch` and so skips the rest of the saved one.

    `is_known` means that the saved epoch is known to have batches left. Skipping them is still right if the saved
    run had left its loop, so that causes only a warning.
    """
    if saved.over:
        return
    message = (
        f"The state was saved after {saved.given} batches of epoch {saved.epoch}, but set_epoch({epoch}) was called "
        f"after loading it, so the rest of epoch {saved.epoch} is skipped. To train on the remaining batches, start "
        f"the training loop at epoch {saved.epoch}. {SKIP_ADVICE} If the saved run left the epoch on purpose, as with "
        'break, add "_iterator_finished": True to this state before you load it, and save '
        "state_dict(end_epoch=True) from now on."
    )
    was_training = saved.was_open and saved.given > 0  # a program may also create an iterator that it never uses
    report(message, is_known=is_known and was_training)


def _replay_matches(saved: Record, replayed: Record) -> bool:
    same_indices = saved.drawn == replayed.drawn and checksums_match(saved.checksum, replayed.checksum)
    same_data = saved.length == replayed.length and checksums_match(saved.data, replayed.data)
    return same_indices and same_data


def sampler_mismatch(saved: Record, replayed: Record, with_other_generators: bool) -> str:
    """Return why the replay of a sampler differs from the saved iteration, or return "".

    `with_other_generators` means that the sampler uses random numbers, and that the saved generator states belong to a
    differently seeded rank.
    """
    if saved.rank != replayed.rank:
        # Most checkpoints contain only one rank's state. That rank verifies the indices on behalf of all ranks.
        if saved.world_size != replayed.world_size:
            return _world_size_message(saved, replayed)
        if with_other_generators:
            return _different_seeds_message(saved, replayed)
        return _sampler_state_mismatch(saved, replayed)

    # This rank saved the state, so the replay must match. If it does not, report the most specific cause.
    if _replay_matches(saved, replayed):
        state_lacks_gpu_values = saved.checksum != replayed.checksum  # _replay_matches allows only that difference
        if state_lacks_gpu_values:
            warn(_GPU_VALUES_UNSAVED, ResumeWarning)
        return ""
    if saved.world_size != replayed.world_size:
        return _world_size_message(saved, replayed)
    if saved.length != replayed.length:
        return (
            f"The state was saved with {saved.length} batches per epoch, but the loader now has {replayed.length}. "
            "Resume with the same dataset, batch size and world size, and remove any code that makes the sampler "
            "skip batches: the loader does that itself."
        )
    if not checksums_match(saved.data, replayed.data):
        return _DATASET_CHANGED
    cuda_advice = f" {_CUDA_ADVICE}" if is_cuda_in_use() else ""
    return (
        f"The sampler's first {saved.drawn} batches do not match the saved run. Resume with the same dataset, batch "
        "size, world size and sampler seed. Call set_epoch before iterating, and do not share the sampler's random "
        f"number generator with the training loop. {_SAVE_PER_RANK} A sampler that counts epochs internally must "
        f"implement state_dict and load_state_dict using built-in types.{missing_states_hint(saved)}{cuda_advice}"
    )


def missing_states_hint(saved: Record) -> str:
    """Return a note for error messages if the checkpoint lacks the samplers' latest states, or else ""."""
    return " This checkpoint lacks the training loop's changes to the sampler." if saved.lacks_latest_states else ""


def _sampler_state_mismatch(saved: Record, replayed: Record) -> str:
    """Compare this rank's sampler states with those that another rank saved.

    Only the rank that saved the states can load them. This rank keeps its current ones, which may give other indices.
    Return an error message only if this rank would repeat its epochs. Otherwise return "", and warn if in doubt.
    """
    theirs, ours = saved.sampler_states, replayed.sampler_states
    if theirs is None or ours is None:  # there is nothing to compare
        return ""
    began_with_same_states = theirs.start == ours.start
    if began_with_same_states or checksums_match(saved.checksum, replayed.checksum):
        return ""
    has_epoch_attribute = saved.epoch is not None
    if saved.over and has_epoch_attribute:  # no rows are left, and the program sets the next epoch
        return ""

    # Our sampler is fresh if it has the state with which the saved run began (`origin`).
    is_fresh_sampler = checksum(ours.start) == theirs.origin
    if is_fresh_sampler:
        if counts_epochs_internally(saved):  # this rank would restart from its first epoch
            return (
                f"Rank {replayed.rank} cannot resume from a state that was saved by rank {saved.rank}, because the two "
                f"ranks' samplers have different state_dicts. {_SAVE_PER_RANK}"
            )
        if has_epoch_attribute:  # the saved state differs only by harmless leftovers of an earlier epoch
            return ""

    # Our sampler is not fresh, or we cannot tell how it tracks epochs. Its rows may or may not be the right ones.
    warn(
        f"Rank {replayed.rank} may not resume with the same rows as an uninterrupted run. It loaded a state that was "
        f"saved by rank {saved.rank}, and the two ranks' samplers have different state_dicts. {OWN_STATE_ADVICE}",
        ResumeWarning,
    )
    return ""


def resharding_mismatch(
    saved: Record, old: Share, replayed: Record, order: Order, with_other_generators: bool, is_resized: bool
) -> str:
    """Return why the saved iteration cannot continue with the new world size, or "". See rank_sharding.py.

    `old` is the saved rank's sharding. `order` is the sampling order of all ranks together, as recomputed by this rank.
    `with_other_generators` is as in sampler_mismatch. `is_resized` means that the position was converted to a new
    global batch size.
    """
    new = replayed.share
    if _replay_matches(saved, replayed) and new.ranks == 1:
        return ""  # the sampler does not divide the rows among ranks, so the world size is irrelevant
    cannot_resume = f"Cannot resume mid-epoch after the world size changed from {old.ranks} to {new.ranks}"
    old_is_guessed = saved.share == UNRECORDED_SHARE  # saved_share has then assumed the new global batch size
    if not is_resized and _global_batch_differs(old, new):
        saved_size_text = "" if old_is_guessed else f" of {old.global_batch}"
        return (
            f"{cannot_resume}: batch_size times the world size is now {new.global_batch}. Set batch_size to keep the "
            f"saved global batch size{saved_size_text} (not counting gradient accumulation), or resume from the end of "
            "an epoch."
        )
    # Such a state also lacks the in_order option, so assume that it is unchanged.
    in_order = replayed.in_order if old_is_guessed else saved.in_order
    has_out_of_order_batches = bool(saved.progress.early)
    other_ranks_may_be_out_of_order = not in_order and old.ranks > 1
    if has_out_of_order_batches or other_ranks_may_be_out_of_order:
        return (
            f"{cannot_resume}: with in_order=False, the ranks may have consumed batches from different steps. Resume "
            "with the same world size, or from the end of an epoch."
        )
    if not checksums_match(saved.data, replayed.data):
        return _DATASET_CHANGED
    if with_other_generators:
        return _different_seeds_message(saved, replayed)
    # Dividing the order among the old ranks must give the saved batches, and among the new ranks the replayed ones.
    if not order.reproduces(old, saved) or not order.reproduces(new, replayed):
        return (
            f"{cannot_resume}: the sampling order does not match the saved run. Use the same sampler, seed and global "
            "batch size, or resume from the end of an epoch."
        )
    if is_resized:
        warn(
            f"The state was saved with a global batch size of {old.global_batch} (world size {old.ranks}), but this "
            f"run uses {new.global_batch} (world size {new.ranks}). An epoch now has {replayed.length} steps instead "
            f"of {saved.length}, and training resumes after step {replayed.given}. Either set batch_size so that the "
            f"global batch size is {old.global_batch}, or adjust gradient accumulation and the learning rate schedule."
        )
    return ""


def _global_batch_differs(old: Share, new: Share) -> bool:
    """Report whether the global batch size has changed.

    If `old` is a guess, divisibility can still reveal a change: 4 ranks cannot have had a global batch of 6.
    """
    return old.global_batch != new.global_batch or new.global_batch % old.ranks != 0


def _different_seeds_message(saved: Record, replayed: Record) -> str:
    return (
        f"The state was saved by rank {saved.rank}, whose sampler is seeded differently from the sampler on rank "
        f"{replayed.rank}. {_SAVE_PER_RANK}"
    )


def check_iterable(saved: Record, record: Record, dataset: UserDataset) -> None:
    """Raise ValueError if an IterableDataset cannot resume with the current rank, world size and number of workers."""
    if saved.world_size != record.world_size:
        raise ValueError(_world_size_message(saved, record))
    if saved.workers != record.workers:
        raise ValueError(
            f"The state was saved with num_workers={saved.workers}, but the loader has num_workers={record.workers}. "
            "Resuming an IterableDataset requires the same number of workers."
        )
    if saved.rank == record.rank:
        return
    if _needs_own_state(saved, record, dataset):
        raise ValueError(
            f"The state was saved by rank {saved.rank}, and cannot restore the position of the IterableDataset on "
            f"rank {record.rank}. {_SAVE_PER_RANK}"
        )


def _needs_own_state(saved: Record, record: Record, dataset: UserDataset) -> bool:
    """Report whether this rank needs a state that it saved itself.

    With another rank's state, it must reproduce its batches from scratch. That is impossible if they depend on random
    number generators or Dataset state left by earlier iterations. Newly started workers have no such history.
    """
    has_new_workers = saved.workers > 0 and saved.passes == 0  # `passes` counts the workers' earlier iterations
    uses_rng = any(mark is not None and mark.drew for mark in saved.progress.marks)
    can_reproduce_rng = has_new_workers and saved.seeds == record.seeds
    needs_own_rng_state = uses_rng and not can_reproduce_rng
    needs_own_dataset_state = not has_new_workers and tracks_epoch_in_state(dataset)
    return needs_own_rng_state or needs_own_dataset_state


def iterable_mismatch(saved: Record, replayed: Record) -> str:
    """Return an error message if re-reading an IterableDataset did not reproduce the saved batches, or else ""."""
    for worker, (old, new) in enumerate(zip(saved.progress.marks, replayed.progress.marks)):
        if old is None:
            continue
        if new is None or not _check_mark(old, new):
            where = f" in worker {worker}" if saved.workers else ""
            advice = "" if saved.workers else " If the training loop also uses random numbers, set num_workers > 0."
            return (
                f"The IterableDataset's first {old.reads} batches{where} do not match the saved run. Use the same "
                "data and batch size, and either seed all of the Dataset's random number generators or implement "
                f"state_dict and load_state_dict.{advice}"
            )
    return ""


def tracks_epoch_in_state(dataset: UserDataset) -> bool:
    """Report whether an IterableDataset has a state_dict but no set_epoch, so that only its state tracks the epoch."""
    return DatasetState(dataset).is_usable and SamplerStack(dataset).epoch_sampler is None


def _world_size_message(saved: Record, record: Record) -> str:
    return (
        f"The state was saved with a world size of {saved.world_size}, but the world size is now {record.world_size}. "
        "Resume with the same world size, or from the end of an epoch. Changing the world size mid-epoch requires a "
        "DistributedSampler whose __iter__ is not overridden, Accelerate's sharding, or shardfeed.Loader."
    )


def _check_mark(saved: Mark, reached: Mark) -> bool:
    """Report whether a worker has reached its saved position.

    Different values on the GPU cause only a warning, since augmentation there may not be reproducible.
    """
    if saved.reads != reached.reads or not checksums_match(saved.checksum & LOW_BITS, reached.checksum):
        return False
    if saved.checksum != reached.checksum:
        warn(_GPU_VALUES_DIFFER if saved.checksum > LOW_BITS else _GPU_VALUES_UNSAVED, ResumeWarning)
    return True
