"""Check whether the epochs after a resume will differ from those of an uninterrupted run.

Each check raises ValueError if it has evidence that they will. It only warns if the same facts can also arise in a
program that resumes correctly.

`saved` is the Record from the checkpoint. `record` describes the new iteration, and is called `replayed` once the
sampler has been run again up to the saved position. These of their fields are used here:

  - left: whether the training loop broke out of the iteration.
  - drew: whether the sampler used random numbers.
  - iterable, workers, persistent: whether the Dataset is an IterableDataset, num_workers, and persistent_workers.
  - length, data: the number of batches per epoch, and a checksum of the Dataset's structure.

samplers.epoch_sampler is the sampler that has a set_epoch method, or None.
"""

import torch

from ..._base.warning import refuse_resume
from ..state import sampler_states
from ..state.dataset_state import DatasetState
from ..state.fingerprint import checksums_match
from ..state.record import Record
from ..state.sampler_stack import SamplerStack
from .repeated_epochs import is_match_conclusive
from .resume_checks import missing_states_hint, tracks_epoch_in_state
from .resume_rules import EPOCH_ADVICE, OWN_STATE_ADVICE, SKIP_ADVICE, report


def is_finished_epoch_set_again(saved: Record, samplers: SamplerStack, was_epoch_set: bool) -> bool:
    """Report whether the program has set the saved epoch, which has no batches left, and so expects its empty rest."""
    is_set_again = was_epoch_set and samplers.epoch() == saved.epoch and torch.is_grad_enabled()
    reads_epochs_once = saved.iterable or saved.evaluates or _began_new_epoch(saved)
    return is_set_again and reads_epochs_once and saved.over and not saved.left


def refuse_count_behind(epoch: int | None) -> None:
    """Raise ValueError because the program has set the epoch after the saved one only when it had ended."""
    refuse_resume(
        f"The state was saved at an epoch's last batch, and a whole epoch has been read since, but the sampler is only "
        f"at epoch {epoch}, so a shuffle is repeated. If the training loop counts epochs at StopIteration, call "
        "set_epoch with the saved count after load_state_dict, and resume from the same checkpoint again."
    )


def check_next_epoch(saved: Record, samplers: SamplerStack, was_epoch_set: bool, is_in_framework: bool) -> None:
    """Check that the iteration after a finished one does not repeat that epoch or an earlier one.

    `was_epoch_set` means that the program is known to have called set_epoch since load_state_dict.
    """
    epoch = samplers.epoch()
    if epoch is None or saved.epoch is None or epoch > saved.epoch:
        return
    advice = f"Start the training loop at epoch {saved.epoch + 1}, and call set_epoch before each epoch. {SKIP_ADVICE}"
    is_training = torch.is_grad_enabled()  # an evaluation may use any epoch
    if epoch < saved.epoch:
        if was_epoch_set and is_training:
            refuse_resume(
                f"The state was saved at the end of epoch {saved.epoch}, but set_epoch({epoch}) was called after "
                f"loading it, so earlier epochs would be repeated. {advice}"
            )
        return
    # A program may begin the same epoch again after a peek, and a framework after it has cut an iteration short.
    if saved.left and (saved.given <= 1 or is_in_framework):
        return
    is_explicit_iterable = saved.iterable and was_epoch_set  # its record has no count of repeats
    if not _began_new_epoch(saved) and not is_explicit_iterable:  # the saved run was already repeating that epoch
        return
    # A program that never calls set_epoch stays at its first epoch, with or without a resume.
    sets_epochs = was_epoch_set or len(saved.openings) > 1
    if sets_epochs or (is_training and not saved.left):
        report(
            f"The state was saved at the end of epoch {saved.epoch}, but the sampler is still set to that epoch, so "
            f"the epoch will be repeated. {advice}",
            is_known=sets_epochs and is_training,
        )


def check_other_seed(saved: Record, record: Record, samplers: SamplerStack, has_unrestored_rngs: bool) -> None:
    """Check the shuffle of a rank that has loaded the state of a differently seeded rank.

    `has_unrestored_rngs` means that the program has evidently not restored this rank's generators by itself.
    """
    # Without set_epoch, only the generators make a random sampler's epochs differ.
    if saved.drew and samplers.epoch_sampler is None:
        report(
            f"The loaded state was saved by rank {saved.rank}, which uses a different seed. As a result, rank "
            f"{record.rank} may repeat the shuffle order of its first epochs. {OWN_STATE_ADVICE} If the world size "
            "must change, use a sampler with set_epoch, such as DistributedSampler.",
            is_known=has_unrestored_rngs and record.rank < saved.world_size,  # an added rank has no earlier epochs
        )


def check_other_ranks_dataset(saved: Record, record: Record, samplers: SamplerStack) -> None:
    """Check an IterableDataset that tracks the epoch only in its state_dict, which another rank cannot restore."""
    # With persistent workers or with no workers, the same Dataset object lives on from one epoch to the next.
    reuses_dataset = saved.iterable and (saved.persistent or not saved.workers)
    if not reuses_dataset or saved.rank == record.rank or not tracks_epoch_in_state(samplers.outer):
        return
    # Nothing is lost if the Dataset resets its state at the end of an epoch, or the program has restored it.
    final_states = [mark.bookmark.end_state for mark in saved.progress.marks if mark and mark.bookmark]
    has_final_state = DatasetState(samplers.outer).save_for_rewind() in final_states
    report(
        f"The state was saved by rank {saved.rank}, so the IterableDataset on rank {record.rank} restarts from its "
        f"first epoch. {OWN_STATE_ADVICE}",
        is_known=not has_final_state and record.rank < saved.world_size,
    )


def _began_new_epoch(saved: Record) -> bool:
    """Report whether the saved iteration is known to have used a new epoch number, rather than the previous one."""
    if saved.key is None:  # the key, from which batches are seeded, is only set with the first batch
        return False
    _seed, _epoch, earlier_iterations_of_epoch = saved.key
    return earlier_iterations_of_epoch == 0


def report_sampler_mismatch(saved: Record, replayed: Record, samplers: SamplerStack) -> None:
    """Report that the sampler did not reproduce the saved epoch's order, unless the rank or dataset has changed."""
    same_rank = saved.rank == replayed.rank and saved.world_size == replayed.world_size
    same_data = saved.length == replayed.length and checksums_match(saved.data, replayed.data)
    if same_rank and same_data:
        # Any other order may come from a sampler that is not seeded, or that the program has updated.
        first_batch = replayed.first_checksum
        is_earlier_epoch = first_batch != saved.first_checksum and first_batch in saved.openings
        report(
            "The sampler did not reproduce the order of the saved epoch, so its next epochs may repeat earlier "
            f"ones.{missing_states_hint(saved)} {EPOCH_ADVICE}",
            is_known=is_earlier_epoch and is_match_conclusive(samplers),
        )


def report_sampler_state_lost(saved: Record, replayed: Record, samplers: SamplerStack) -> None:
    """Report that the sampler's state could not be fully restored from the checkpoint, and explain why."""
    # A rank can restore its own states, unless the checkpoint lacks them: it is too old, or serializing them failed.
    is_from_this_rank = replayed.has_same_rank(saved)
    if not is_from_this_rank:
        cause = f"its state_dict differs from the one that rank {saved.rank} saved"
        advice = OWN_STATE_ADVICE
    elif saved.lacks_latest_states:
        cause = "the checkpoint's format does not include the sampler's latest state"
        advice = "To keep them, resume from a checkpoint saved by a later version of shardfeed."
    else:
        cause = "its state_dict could not be saved in the checkpoint"
        advice = (
            "To keep them in future checkpoints, make the sampler's state_dict return only numbers, strings, arrays "
            "and containers."
        )
    report(
        f"The sampler could not be fully restored: {cause}. Any changes that the training loop made to the sampler "
        f"are lost. {advice}",
        is_known=not is_from_this_rank and _lacks_changes_of_other_rank(saved, replayed, samplers),
    )


def _lacks_changes_of_other_rank(saved: Record, replayed: Record, samplers: SamplerStack) -> bool:
    """Report whether the training loop had changed the samplers, as opposed to each rank having different states."""
    theirs, ours = saved.sampler_states, replayed.sampler_states
    if theirs is None or ours is None or not saved.latest_states:
        return False
    ranks_began_alike = saved.world_size == replayed.world_size and theirs.fresh_checksum == ours.fresh_checksum
    replay_changed_nothing = sampler_states.serialize(samplers) == ours.start
    return ranks_began_alike or (replay_changed_nothing and theirs.latest != theirs.start)
