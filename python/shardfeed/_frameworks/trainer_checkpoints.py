"""Save the training loader's state in the checkpoints of the Hugging Face Trainer.

Trainer resumes by setting the epoch and skipping batches. That is not enough for a sampler without set_epoch, such
as the one for group_by_length, or for a Loader whose mixture or world size has changed.
"""

import math
from typing import Any
from weakref import WeakKeyDictionary

from .._base.warning import ResumeWarning, refuse_resume, warn
from . import resumes
from .accelerate import check_split_batches
from .accelerate_checkpoints import has_states, load_states, needs_state, offer_states, save_states, read_progress
from .protocols import Adapter, LoaderLike
from .trainer import calling_trainer
from .versions import check_resume_is_supported
from .wrapping import Function, around, is_loader

IMPACT = (
    "Resuming may produce different rows if the sampler has no set_epoch method (as with group_by_length), or if a "
    "Loader's data has changed"
)

_SETTINGS_ADVICE = (
    "Resume with the same dataset and global batch size. If dataloader_drop_last is set, also use the same "
    "gradient_accumulation_steps."
)

# The checkpoint being resumed, keyed by the Trainer's callback handler. It is kept until training begins.
_pending_checkpoints: WeakKeyDictionary[object, str] = WeakKeyDictionary()


def _training_dataloaders(trainer: Any) -> list[Adapter]:
    """Return a list containing the first DataLoader that the trainer prepared (its training loader), if any."""
    return list(getattr(trainer.accelerator, "_dataloaders", [])[:1])


def _shardfeed_loaders(handler: object) -> list[LoaderLike]:
    """Return [handler.train_dataloader] if it is a shardfeed Loader, and [] otherwise.

    Trainer does not prepare a Loader, so it is looked up through the callback handler.
    """
    loader = getattr(handler, "train_dataloader", None)
    return [loader] if is_loader(loader) else []


@around
def on_save(original: Function, self: Any, output_dir: str, *args: object, **kwargs: object) -> object:
    """Wrap Trainer._save_rng_state, which runs on every rank, to also save the training loader's state."""
    result = original(self, output_dir, *args, **kwargs)
    loaders = _shardfeed_loaders(self.callback_handler)
    save_states(
        output_dir, self.args.process_index, _training_dataloaders(self), loaders, self.args.gradient_accumulation_steps
    )
    return result


@around
def on_load(original: Function, self: Any, checkpoint: str | None, *args: object, **kwargs: object) -> object:
    """Wrap Trainer._load_optimizer_and_scheduler to also load the training DataLoader's state."""
    _pending_checkpoints.pop(self.callback_handler, None)
    if checkpoint is not None and not self.args.ignore_data_skip:
        load_states(checkpoint, self.args.process_index, _training_dataloaders(self))
        _pending_checkpoints[self.callback_handler] = checkpoint
    return original(self, checkpoint, *args, **kwargs)


@around
def on_train_begin(
    original: Function, self: Any, args: Any, state: Any, *extra_args: object, **kwargs: object
) -> object:
    """Wrap CallbackHandler.on_train_begin to pass a Loader its saved state and check the resume position."""
    checkpoint = _pending_checkpoints.pop(self, None)
    resumes.begin_run()
    for loader in _shardfeed_loaders(self):
        trainer = calling_trainer()
        # With any other batch size, the program has already divided the batch among the ranks.
        if trainer is not None and loader.batch_size == args.per_device_train_batch_size:
            check_split_batches(trainer.accelerator, loader)
        loader._compare_accumulation(args.gradient_accumulation_steps, "Trainer's gradient_accumulation_steps")
    if checkpoint is not None:
        offer_states(checkpoint, args.process_index, _shardfeed_loaders(self), args.gradient_accumulation_steps)
    if state.global_step and not args.ignore_data_skip:
        saved_progress = None if checkpoint is None else read_progress(checkpoint, args.process_index)
        resumes.begin_resume(
            resumes.TRAINER_ADVICE, between_epochs=float(state.epoch or 0).is_integer(), saved_progress=saved_progress
        )
        train_loader: Any = getattr(self, "train_dataloader", None)
        if needs_state(train_loader):
            check_resume_is_supported("transformers")
        shift = _describe_shift(train_loader, state, args.gradient_accumulation_steps)
        if shift and checkpoint is not None and has_states(checkpoint):
            refuse_resume(f"{shift} {resumes.IGNORE_DATA_SKIP_ADVICE}")
        elif shift:  # the checkpoint was saved without shardfeed, and must keep loading as it did
            warn(shift, ResumeWarning)
    return original(self, args, state, *extra_args, **kwargs)


def _describe_shift(loader: Any, state: Any, accumulation: int) -> str:
    """Return a message if Trainer will resume a DataLoader at a different position than the checkpoint's, or "".

    Trainer finds its position by dividing the saved step by the current number of steps per epoch. If an epoch had
    7 steps and now has 6, a checkpoint from the end of the first epoch therefore skips the first step of the
    second.
    """
    if not needs_state(loader):
        return ""
    try:
        batches = max(1, len(loader))
    except TypeError:  # without a length, Trainer doesn't divide the run into epochs
        return ""
    steps_per_epoch = math.ceil(batches / accumulation)
    epoch, step = divmod(state.global_step, steps_per_epoch)
    saved_epoch = state.epoch or 0
    resumed_epoch = epoch + step * accumulation / batches
    shift_in_batches = round((resumed_epoch - saved_epoch) * batches, 3)
    # With a different batch size, an epoch may drop or pad almost one more step. The same row is then at a slightly
    # different fraction of the epoch, and that difference grows from zero during the first epoch.
    tolerance = max(1, accumulation * min(1, saved_epoch))
    if abs(shift_in_batches) < tolerance:
        return ""
    return (
        f"The checkpoint was saved at epoch {saved_epoch:g}, but Trainer will resume at epoch {resumed_epoch:g} "
        f"and {'skip' if shift_in_batches > 0 else 'repeat'} the rows in between. Trainer assumes that the saved "
        f"run also had {steps_per_epoch} steps per epoch. {_SETTINGS_ADVICE}"
    )
