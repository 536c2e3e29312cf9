"""Detect Hugging Face Trainer settings that do not work correctly with a Loader."""

import sys
from types import FrameType
from typing import Any


def calling_trainer() -> Any:
    """Return the nearest transformers.Trainer on the call stack, or None if there is none."""
    kind = getattr(sys.modules.get("transformers.trainer"), "Trainer", None)
    frame: FrameType | None = sys._getframe(1) if kind is not None else None
    while frame is not None:
        if frame.f_globals.get("__name__") == "transformers.trainer" and isinstance(
            frame.f_locals.get("self"), kind or ()
        ):
            return frame.f_locals["self"]
        frame = frame.f_back
    return None


def is_training_loader(trainer: Any, loader: object) -> bool:
    """Report whether `loader` is the trainer's training dataloader."""
    return getattr(trainer.callback_handler, "train_dataloader", None) is loader


def ignored_sampler_warning(trainer: Any) -> str:
    """Return a warning if the Trainer is configured with a sampler that a Loader would ignore, or "" otherwise."""
    args = trainer.args
    base_class = sys.modules["transformers.trainer"].Trainer
    if getattr(args, "group_by_length", False) or getattr(args, "train_sampling_strategy", "") == "group_by_length":
        ignored = "group_by_length"
    elif getattr(args, "batch_sampler", "batch_sampler") != "batch_sampler":  # a sentence-transformers option
        ignored = "The Trainer's batch_sampler"
    elif getattr(type(trainer), "_get_train_sampler", None) is not getattr(base_class, "_get_train_sampler", None):
        ignored = f"The sampler of {type(trainer).__name__}"
    else:
        return ""
    return (
        f"{ignored} has no effect on a Loader, so samples will not be grouped into batches as configured. Use the "
        "default get_train_dataloader and run the program with python -m shardfeed. To group rows from files by "
        "length, use Dataset.bucket."
    )
