"""Detect Hugging Face Trainer settings and models that do not work correctly with a Loader."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Mapping, MutableMapping
from types import CodeType, FrameType, FunctionType
from typing import Any

from .._base.oldest import is_before
from .._base.warning import warn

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


def keep_documents_apart(trainer: Any, batch: object, allows_leaks: bool) -> bool:
    """Check that the documents in a packed row cannot attend to each other. Return True if that needs use_cache=False.

    For any other known leak, raise ValueError. Only warn if allows_leaks is true, or if the program's own code may
    separate the documents.
    """
    config = getattr(trainer.model, "config", None)
    if not hasattr(config, "get_text_config") or not isinstance(batch, Mapping) or "position_ids" not in batch:
        return False
    if _is_in_callback():  # The program calls the model itself.
        return False
    if remedy := _attention_leak_advice(config, batch):
        message = f"Documents packed into the same row can attend to each other. {remedy}"
        if allows_leaks or _subclass_mentions(trainer, {"attention_mask", "position_ids", "seq_idx"}):
            warn(message)
            return False
        raise ValueError(f'{message} To allow such attention, as is usual in pretraining, pack with strategy="concat".')
    # Passing the argument a second time would raise TypeError.
    passes_argument = _subclass_mentions(trainer, {"use_cache"})
    return _cache_hides_boundaries(config, batch) and isinstance(batch, MutableMapping) and not passes_argument


def _is_in_callback() -> bool:
    """Report whether a TrainerCallback is running, and has not called the Trainer again."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None and frame.f_globals.get("__name__") != "transformers.trainer":
        if frame.f_globals.get("__name__") == "transformers.trainer_callback":
            return True
        frame = frame.f_back
    return False


def _subclass_mentions(trainer: Any, names: set[str]) -> bool:
    """Report whether a method of the program's subclass of Trainer has one of the names as a keyword or a string."""
    constants: list[object] = []
    for kind in type(trainer).__mro__:
        if kind.__module__.partition(".")[0] not in ("transformers", "trl", "shardfeed"):
            methods = (method for method in vars(kind).values() if isinstance(method, FunctionType))
            constants += (getattr(inspect.unwrap(method), "__code__", None) for method in methods)
    while constants:
        constant = constants.pop()
        if isinstance(constant, CodeType):
            constants += constant.co_consts
        elif isinstance(constant, tuple):  # the keywords of a call
            constants += constant
        elif isinstance(constant, str) and constant in names:
            return True
    return False


def _uses_flash_attention(config: Any) -> bool:
    """Report whether the model takes the document boundaries from cu_seq_lens_q."""
    return "flash" in str(getattr(config, "_attn_implementation", ""))


def _cache_hides_boundaries(model_config: Any, batch: Mapping[str, object]) -> bool:
    """Report whether the model may create a key-value cache, with which it ignores the boundaries in position_ids.

    Gradient checkpointing does not count, because it disables the cache only in training mode.
    """
    config = model_config.get_text_config()
    return bool(batch.get("use_cache", getattr(config, "use_cache", False))) and not _uses_flash_attention(config)


def _attention_leak_advice(model_config: Any, batch: Mapping[str, object]) -> str:
    """Return advice on preventing attention across packed documents, or "" if no problem is detected."""
    config = model_config.get_text_config()
    kind = config.model_type
    if _RECURRENT_LAYERS.intersection(getattr(config, "layer_types", None) or ()) and "seq_idx" not in batch:
        return (
            f"Model type {kind} has recurrent or convolutional layers, so use pack(..., flatten=True) and install the "
            "model's kernels."
        )
    has_own_mask = getattr(batch.get("attention_mask"), "ndim", 0) > 2  # a mask for each pair of tokens
    if has_own_mask or _uses_flash_attention(config):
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
    return ""
