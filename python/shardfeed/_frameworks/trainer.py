"""Notice what goes wrong between a Loader and the Trainer of transformers that reads it."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from types import FrameType
from typing import Any

from .._base.oldest import is_before

# Layers that carry a state from token to token, and need seq_idx to reset it.
_RECURRENT = {"conv", "mamba", "linear_attention"}
# Models that don't find the documents from position_ids, and the first version of transformers in which they do.
_APART_SINCE = {"bloom": (sys.maxsize, 0), "gpt_oss": (5, 0), "opt": (5, 0), "falcon": (5, 0)}
_OTHERS_APART_SINCE = (4, 53)


def calling_trainer() -> Any:
    """Return the Trainer that is on the call stack, or None."""
    kind = getattr(sys.modules.get("transformers.trainer"), "Trainer", None)
    frame: FrameType | None = sys._getframe(1) if kind is not None else None
    while frame is not None:
        if frame.f_globals.get("__name__") == "transformers.trainer" and isinstance(
            frame.f_locals.get("self"), kind or ()
        ):
            return frame.f_locals["self"]
        frame = frame.f_back
    return None


def trains_on(trainer: Any, loader: object) -> bool:
    """Report whether a Loader has the Trainer's training data."""
    return getattr(trainer.callback_handler, "train_dataloader", None) is loader


def lost_groups(trainer: Any) -> str:
    """Return a warning if the Trainer's own sampler would choose the rows of a batch, or else ""."""
    args = trainer.args
    stock = sys.modules["transformers.trainer"].Trainer
    if getattr(args, "group_by_length", False) or getattr(args, "train_sampling_strategy", "") == "group_by_length":
        lost = "group_by_length"
    elif getattr(args, "batch_sampler", "batch_sampler") != "batch_sampler":  # of sentence-transformers
        lost = "The Trainer's batch_sampler"
    elif getattr(type(trainer), "_get_train_sampler", None) is not getattr(stock, "_get_train_sampler", None):
        lost = f"The sampler of {type(trainer).__name__}"
    else:
        return ""
    return (
        f"{lost} has no effect on a Loader, so samples will not be grouped into batches as configured. Use the "
        "default get_train_dataloader and run the program with python -m shardfeed. To group rows from files by "
        "length, use Dataset.bucket."
    )


def attention_leak(trainer: Any, batch: object) -> str:
    """Return a warning if the Trainer's model lets the documents of a packed batch see each other, or else ""."""
    config = getattr(trainer.model, "config", None)
    if not hasattr(config, "get_text_config") or not isinstance(batch, Mapping) or "position_ids" not in batch:
        return ""
    remedy = _remedy(trainer, config, batch)
    return remedy and f"Documents packed into the same row can attend to each other. {remedy}"


def _remedy(trainer: Any, whole: Any, batch: Mapping[str, object]) -> str:
    config = whole.get_text_config()
    kind = config.model_type
    if _RECURRENT.intersection(getattr(config, "layer_types", None) or ()) and "seq_idx" not in batch:
        return (
            f"Model type {kind} has recurrent or convolutional layers, so use pack(..., flatten=True) and install the "
            "model's kernels."
        )
    if "flash" in str(getattr(config, "_attn_implementation", "")):  # which takes cu_seq_lens_q
        return ""
    if getattr(batch["position_ids"], "shape", ())[:-2] == (3,):
        return (
            f"Model type {kind} detects document boundaries only if position_ids has size 4 in its first dimension, "
            "but the size is 3. Prepend each token's position in its document (0, 1, 2, ...)."
        )
    transformers = sys.modules["transformers"]
    if is_before("transformers", _APART_SINCE.get(kind, _OTHERS_APART_SINCE)):
        return (
            f"In transformers {transformers.__version__}, model type {kind} does not detect document boundaries from "
            "position_ids. Use Dataset.bucket instead of pack."
        )
    own_call = type(trainer).compute_loss is not transformers.Trainer.compute_loss  # which may turn the cache off
    checkpointing = trainer.model.training and getattr(trainer.model, "is_gradient_checkpointing", False)  # which does
    if batch.get("use_cache", getattr(config, "use_cache", False)) and not own_call and not checkpointing:
        return "Set model.config.use_cache = False after creating the Trainer."
    return ""
