"""Detect Hugging Face Trainer settings and models that do not work correctly with a Loader."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from types import FrameType
from typing import Any

from .._base.oldest import is_before

# Layers that carry a state from token to token, and need seq_idx to reset it.
_RECURRENT_LAYERS = {"conv", "mamba", "linear_attention"}
# The first transformers version in which a model detects document boundaries from position_ids. The listed model
# types are exceptions to the default, and sys.maxsize means never.
_MIN_PACKING_VERSIONS = {"bloom": (sys.maxsize, 0), "gpt_oss": (5, 0), "opt": (5, 0), "falcon": (5, 0)}
_DEFAULT_MIN_PACKING_VERSION = (4, 53)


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


def attention_leak_warning(trainer: Any, batch: object) -> str:
    """Return a warning if documents packed into the same row can attend to each other, or "" otherwise."""
    config = getattr(trainer.model, "config", None)
    if not hasattr(config, "get_text_config") or not isinstance(batch, Mapping) or "position_ids" not in batch:
        return ""
    remedy = _attention_leak_advice(trainer, config, batch)
    return remedy and f"Documents packed into the same row can attend to each other. {remedy}"


def _attention_leak_advice(trainer: Any, model_config: Any, batch: Mapping[str, object]) -> str:
    """Return advice on preventing attention across packed documents, or "" if no problem is detected."""
    config = model_config.get_text_config()
    kind = config.model_type
    if _RECURRENT_LAYERS.intersection(getattr(config, "layer_types", None) or ()) and "seq_idx" not in batch:
        return (
            f"Model type {kind} has recurrent or convolutional layers, so use pack(..., flatten=True) and install the "
            "model's kernels."
        )
    if "flash" in str(getattr(config, "_attn_implementation", "")):  # FlashAttention uses cu_seq_lens_q
        return ""
    if getattr(batch["position_ids"], "shape", ())[:-2] == (3,):
        return (
            f"Model type {kind} detects document boundaries only if position_ids has size 4 in its first dimension, "
            "but the size is 3. Prepend each token's position in its document (0, 1, 2, ...)."
        )
    transformers = sys.modules["transformers"]
    if is_before("transformers", _MIN_PACKING_VERSIONS.get(kind, _DEFAULT_MIN_PACKING_VERSION)):
        return (
            f"In transformers {transformers.__version__}, model type {kind} does not detect document boundaries from "
            "position_ids. Use Dataset.bucket instead of pack."
        )
    # Both a custom compute_loss and gradient checkpointing can disable the model's key-value cache.
    has_custom_loss = type(trainer).compute_loss is not transformers.Trainer.compute_loss
    checkpointing = trainer.model.training and getattr(trainer.model, "is_gradient_checkpointing", False)
    if batch.get("use_cache", getattr(config, "use_cache", False)) and not has_custom_loss and not checkpointing:
        return "Set model.config.use_cache = False after creating the Trainer."
    return ""
