"""Warn if a run can resume, but its next epochs will differ from those of an uninterrupted run.

`saved` is the Record from the checkpoint. `record` describes the new iteration, and is called `replayed` once the
sampler has been run again up to the saved position. These of their fields are used here:

  - left: whether the training loop broke out of the iteration.
  - drew: whether the sampler used random numbers.
  - iterable, workers, persistent: whether the Dataset is an IterableDataset, num_workers, and persistent_workers.
  - length, data: the number of batches per epoch, and a checksum of the Dataset's structure.

samplers.epoch_sampler is the sampler that has a set_epoch method, or None.
"""

from __future__ import annotations

from ..._base.warning import ResumeWarning, warn
from ..state.fingerprint import checksums_match
from ..state.record import Record
from ..state.sampler_stack import SamplerStack
from .resume_checks import tracks_epoch_in_state, legacy_checkpoint_hint
from .resume_rules import EPOCH_ADVICE, OWN_STATE_ADVICE, SKIP_ADVICE


def warn_if_epoch_repeats(saved: Record, record: Record, samplers: SamplerStack, use_saved_rngs: bool) -> None:
    """Warn if the iteration after a finished one is going to repeat earlier rows.

    `use_saved_rngs` means that the saved states of the random number generators apply to this rank.
    """
    # The epoch number should advance, unless the saved run was already repeating that epoch, or broke out of it.
    should_advance = _began_new_epoch(saved) and saved.epoch is not None and not saved.left
    if should_advance and samplers.epoch() == saved.epoch:
        assert saved.epoch is not None
        warn(
            f"The state was saved at the end of epoch {saved.epoch}, but the sampler is still set to that epoch, so "
            f"the epoch will be repeated. Start the training loop at epoch {saved.epoch + 1}, and call set_epoch "
            f"before each epoch. {SKIP_ADVICE}",
            ResumeWarning,
        )
    # Without set_epoch, only the generators make a random sampler's epochs differ, and this rank's are not restored.
    if saved.drew and not use_saved_rngs and samplers.epoch_sampler is None:
        warn(
            f"The loaded state was saved by rank {saved.rank}, which uses a different seed. As a result, rank "
            f"{record.rank} may repeat the shuffle order of its first epochs. {OWN_STATE_ADVICE} If the world size "
            "must change, use a sampler with set_epoch, such as DistributedSampler.",
            ResumeWarning,
        )
    # With persistent workers or with no workers, the same Dataset object lives on from one epoch to the next. If it
    # tracks the epoch only in its state_dict, another rank's checkpoint cannot restore that epoch.
    reuses_dataset = saved.iterable and (saved.persistent or not saved.workers)
    if reuses_dataset and saved.rank != record.rank and tracks_epoch_in_state(samplers.outer):
        warn(
            f"The state was saved by rank {saved.rank}, so the IterableDataset on rank {record.rank} restarts from "
            f"its first epoch. {OWN_STATE_ADVICE}",
            ResumeWarning,
        )


def _began_new_epoch(saved: Record) -> bool:
    """Report whether the saved iteration is known to have used a new epoch number, rather than the previous one."""
    if saved.key is None:  # the key, from which batches are seeded, is only set with the first batch
        return False
    _seed, _epoch, earlier_iterations_of_epoch = saved.key
    return earlier_iterations_of_epoch == 0


def warn_sampler_mismatch(saved: Record, replayed: Record) -> None:
    """Warn that the sampler did not reproduce the saved epoch's order, unless the rank or dataset has changed."""
    same_rank = saved.rank == replayed.rank and saved.world_size == replayed.world_size
    same_data = saved.length == replayed.length and checksums_match(saved.data, replayed.data)
    if same_rank and same_data:
        warn(
            "The sampler did not reproduce the order of the saved epoch, so its next epochs may repeat earlier "
            f"ones.{legacy_checkpoint_hint(saved)} {EPOCH_ADVICE}",
            ResumeWarning,
        )


def warn_sampler_state_lost(saved: Record, replayed: Record) -> None:
    """Warn that the sampler's state could not be fully restored from the checkpoint, and explain why."""
    # A rank can restore its own states, unless the checkpoint lacks them: it is too old, or serializing them failed.
    is_from_this_rank = replayed.has_same_rank(saved)
    is_from_old_release = legacy_checkpoint_hint(saved) != ""
    if not is_from_this_rank:
        cause = f"its state_dict differs from the one that rank {saved.rank} saved"
        advice = OWN_STATE_ADVICE
    elif is_from_old_release:
        cause = "the checkpoint is from shardfeed v0.5.0, which did not save the sampler's latest state"
        advice = "To keep them, resume from a checkpoint saved by a later version."
    else:
        cause = "its state_dict could not be saved in the checkpoint"
        advice = (
            "To keep them in future checkpoints, make the sampler's state_dict return only numbers, strings, arrays "
            "and containers."
        )
    warn(
        f"The sampler could not be fully restored: {cause}. Any changes that the training loop made to the sampler "
        f"are lost. {advice}",
        ResumeWarning,
    )
