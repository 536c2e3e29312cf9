"""Detect Hugging Face Trainer settings and models that do not work correctly with a Loader."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Mapping
from types import FrameType
from typing import Any

from .._base.oldest import is_before
from .._base.warning import warn

_LEAK = "Documents packed into the same row can attend to each other."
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


def keep_documents_apart(trainer: Any, batch: object, allows_leaks: bool) -> None:
    """Prevent the documents in a packed row from attending to each other, or make training raise ValueError.

    If allows_leaks is true, a leak that cannot be prevented causes only a warning.
    """
    config = getattr(trainer.model, "config", None)
    if not hasattr(config, "get_text_config") or not isinstance(batch, Mapping) or "position_ids" not in batch:
        return
    if _is_in_callback():  # The program calls the model itself.
        return
    _disable_caches(trainer)
    remedy = _attention_leak_advice(config, batch)
    if remedy and allows_leaks:
        warn(f"{_LEAK} {remedy}")
    elif remedy:
        _check_next_call(trainer, config, getattr(batch["position_ids"], "shape", ()))


def _disable_caches(trainer: Any) -> None:
    """Turn off the key-value cache of the trainer's models, with which they ignore the boundaries in position_ids.

    Gradient checkpointing is not enough, because it disables the cache only in training mode. This sets the config,
    as Trainer itself does for the outermost model since transformers 5. A use_cache key in the batch would clash
    with a program that passes that argument too. generate() is unaffected, since it follows the generation config.
    """
    torch = sys.modules["torch"]
    models = (value for value in vars(trainer).values() if isinstance(value, torch.nn.Module))
    for model in (inner for outer in models for inner in _pretrained_models(outer)):
        for config in model.config, model.config.get_text_config():
            if getattr(config, "use_cache", False) and not _uses_flash_attention(config):
                config.use_cache = False


def _pretrained_models(model: Any) -> list[Any]:
    """Return the transformers models that `model` is or contains."""
    kind = sys.modules["transformers"].PreTrainedModel
    return [module for module in model.modules() if isinstance(module, kind)]


def _check_next_call(trainer: Any, config: Any, positions_shape: tuple[int, ...]) -> None:
    """Check the arguments of the model's next call, since a subclass of Trainer may first add a mask, for example."""
    *_, rows, length = 1, 1, *positions_shape  # a custom collate_fn may return fewer dimensions
    replica_rows = -(-rows // max(1, trainer.args.n_gpu))  # DataParallel divides the rows among the GPUs

    def check(module: Any, args: tuple[object, ...], keywords: dict[str, object]) -> None:
        if _is_in_callback():
            return
        for hook in hooks:
            hook.remove()
        _self, *names = inspect.signature(type(module).forward).parameters
        arguments = {name: value for name, value in (*zip(names, args), *keywords.items()) if value is not None}
        remedy = _attention_leak_advice(config, arguments)
        if not remedy:
            return
        shape = getattr(arguments.get("input_ids", arguments.get("inputs_embeds")), "shape", ())[:2]
        # A program that shifts the labels itself omits one token. With any other shape, it may have split the rows.
        if shape not in [(count, width) for count in (rows, replica_rows) for width in (length, length - 1)]:
            warn(f"{_LEAK} {remedy}")
            return
        raise ValueError(
            f'{_LEAK} {remedy} To allow such attention, as is usual in pretraining, pack with strategy="concat".'
        )

    # The program may also call a part of its model, such as the decoder without its head.
    modules = dict.fromkeys([trainer.model, *_pretrained_models(trainer.model)])
    hooks = [module.register_forward_pre_hook(check, with_kwargs=True) for module in modules]


def _is_in_callback() -> bool:
    """Report whether a TrainerCallback is running, and has not called the Trainer again."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None and frame.f_globals.get("__name__") != "transformers.trainer":
        if frame.f_globals.get("__name__") == "transformers.trainer_callback":
            return True
        frame = frame.f_back
    return False


def _uses_flash_attention(config: Any) -> bool:
    """Report whether the model takes the document boundaries from cu_seq_lens_q."""
    return "flash" in str(getattr(config, "_attn_implementation", ""))


def _attention_leak_advice(model_config: Any, batch: Mapping[str, object]) -> str:
    """Return advice on preventing attention across packed documents, or "" if no problem is detected.

    `batch` contains the arguments of the model.
    """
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
    if getattr(batch.get("position_ids"), "shape", ())[:-2] == (3,):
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
    if "position_ids" not in batch:
        return "Pass the batch's position_ids to the model."
    if batch.get("use_cache"):
        return "Call the model with use_cache=False."
    return ""
