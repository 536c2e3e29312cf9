"""Warn about Loader settings that are valid, but probably do not yield the batches that the user expects."""

from collections.abc import Iterator, Mapping
from typing import Any

from .._base.warning import ResumeWarning, warn
from .._frameworks import packed_documents, trainer as trainers
from .._running.samplers import yields_too_many_indices
from .reader import Reader
from .sampler import OwnSampler
from .states import sampler_info

_SHUFFLING_ORDERS = ("torch", "interleaved", "lanes", "streaming")

DISTRIBUTED_SAVER = "torch.distributed.checkpoint.state_dict_saver"  # the module that calls state_dict to save

NO_STATE = (
    "The Loader is resuming without its saved state. Because it uses a Stream, allow_changes or "
    'order="streaming:auto", rows will be repeated or skipped if the data or the world size has changed since the run '
    "began. To avoid this, save and restore the Loader with state_dict() and load_state_dict(). Trainer does that "
    "automatically for new checkpoints. Accelerate does it if you pass the Loader to prepare() before calling "
    "save_state() or load_state()."
)


def check_order(order: str, shuffle: bool) -> None:
    """Warn if the order argument requests shuffling, but has no effect because shuffle is False."""
    if not shuffle and str(order).partition(":")[0] in _SHUFFLING_ORDERS:
        warn(
            f'order="{order}" has no effect with shuffle=False, which reads the rows in their stored order. '
            "Remove one of the two arguments."
        )


def check_state_from_other_rank(state: Mapping[str, Any], rank: int, sampler: OwnSampler | None) -> None:
    """Warn if this rank loads a custom sampler's state that another rank saved at the last batch of an epoch.

    Only the rank that saved the state can tell whether its sampler has advanced to the next epoch.
    """
    # A DistributedSampler's order depends only on its epoch, which every rank can read.
    if sampler is None or sampler.is_distributed_sampler():
        return
    has_digest_of_other_rank = "indices" in state and state.get("rank", rank) != rank
    if has_digest_of_other_rank and sampler_info(state).last:
        warn(
            f"Rank {rank} has loaded the state that rank {state['rank']} saved at the last batch of an epoch. With a "
            "custom sampler, the ranks may then resume in different epochs, and end at different steps. Save "
            "shardfeed.AllRanks(loader) instead, or save with state_dict(end_epoch=True) at the last batch.",
            ResumeWarning,
        )


def check_skip_count(saved_batches: int, requested_batches: int) -> None:
    """Warn if the program asks to skip a different number of batches than an endless Stream's saved state records."""
    if saved_batches != requested_batches:
        warn(
            f"The Loader is ignoring the training loop's request to skip {requested_batches} batches, because its "
            f"saved state says to resume after {saved_batches} batches. This is expected if the global batch size has "
            "changed or batches were skipped earlier. To skip more batches, call loader.skip(n)."
        )


def check_packed_batch(reader: Reader, batch: object) -> None:
    """If an iteration's first batch is packed, check that the model which receives it keeps its documents apart."""
    files = reader.source.files
    if files and files.groups == "pack":
        packed_documents.expect_packed_batch(batch, files.is_end_to_end)


def check_first_batch(loader: object, reader: Reader, sampler: OwnSampler | None, prepared: bool) -> bool:
    """Warn about settings that Accelerate or Trainer would apply to a DataLoader, but not to a Loader.

    sampler is the custom sampler, if any. prepared is true if the Loader was passed to Accelerate's prepare.
    Return True if Accelerate or Trainer is using this Loader.
    """
    trainer = trainers.calling_trainer()
    if trainer is None and not prepared:
        return False
    problems = [] if trainer is None else list(_trainer_warnings(trainer, loader, reader, sampler))
    if sampler is not None:
        problems.append(_unsharded_sampler_warning(sampler, reader.table["rows"], reader.place.world_size))
    for problem in filter(None, problems):
        warn(problem)
    return True


def _trainer_warnings(trainer: Any, loader: object, reader: Reader, sampler: OwnSampler | None) -> Iterator[str]:
    """Compare the Trainer's settings with the Loader's. Each check yields a warning, or "" if it passes."""
    grouping = reader.source.files.groups if reader.source.files else ""  # set by pack() and bucket()
    # The warnings apply only to the training data, and only without a custom sampler.
    if sampler is not None or not trainers.is_training_loader(trainer, loader):
        return
    if not grouping:
        # The Trainer may expect its own sampler to choose each batch's rows.
        yield trainers.ignored_sampler_warning(trainer)


def warns_of_unsharded_sampler(reader: Reader, sampler: OwnSampler, prepared: bool) -> bool:
    """Report whether check_first_batch warns that the ranks read the same rows."""
    is_in_framework = prepared or trainers.calling_trainer() is not None
    return is_in_framework and bool(_unsharded_sampler_warning(sampler, reader.table["rows"], reader.place.world_size))


def _unsharded_sampler_warning(sampler: OwnSampler, rows: int, world_size: int) -> str:
    """Return a warning if a custom sampler does not appear to shard the dataset across ranks, or "" otherwise."""
    indices_per_rank, batch_size = sampler.estimate_indices()
    if world_size == 1 or sampler.appears_sharded():
        return ""
    if not yields_too_many_indices(indices_per_rank, batch_size, rows, world_size):
        return ""
    return (
        f"The sampler yields {indices_per_rank} indices on each of {world_size} ranks, but the dataset has only {rows} "
        "rows, so ranks will read the same rows. Accelerate and Trainer do not shard a Loader's sampler. Use a "
        "DistributedSampler, remove the sampler, or use shardfeed.DataLoader. If the sampler already yields different "
        "rows on each rank, add a `rank` attribute to it to silence this warning."
    )


def check_distributed_save(reader: Reader) -> bool:
    """Warn if torch.distributed.checkpoint would lose the per-rank positions of a Stream. Return True if it warned."""
    if not reader.table["streams"] or reader.place.world_size == 1:
        return False
    warn(
        "torch.distributed.checkpoint will save only one rank's position in the Stream. Resuming will be slower, and "
        "may repeat or skip rows if the data or transform has changed. Save shardfeed.AllRanks(loader) instead of the "
        "loader.",
        ResumeWarning,
    )
    return True
