"""Keep the documents of a packed row apart in a transformers model, or report that they attend to each other."""

import inspect
import sys
from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any

from .._base.oldest import is_before
from .._base.warning import warn
from .wrapping import Function, around

_LEAK = "Documents packed into the same row can attend to each other."
# Layers that carry a state from token to token, and need seq_idx to reset it.
_RECURRENT_LAYERS = {"conv", "mamba", "linear_attention"}
# The first transformers version in which a model detects document boundaries from position_ids. The listed model
# types are exceptions to the default, and sys.maxsize means never.
_MIN_PACKING_VERSIONS = {"bloom": (sys.maxsize, 0), "gpt_oss": (5, 0), "opt": (5, 0), "falcon": (5, 0)}
_DEFAULT_MIN_PACKING_VERSION = (4, 53)

# Describes the latest iteration over a packed Loader: the shapes of the values in its first batch, whether a leak
# causes only a warning, and the model types that have been checked since that batch.
_latest = SimpleNamespace(shapes={}, allows_leaks=False, checked_types=set())


def expect_packed_batch(batch: object, allows_leaks: bool) -> None:
    """Check the next calls of models for leaks, because a Loader is about to yield the packed `batch`."""
    if isinstance(batch, Mapping) and "position_ids" in batch:
        _latest.shapes = {name: SimpleNamespace(shape=getattr(value, "shape", ())) for name, value in batch.items()}
        _latest.allows_leaks, _latest.checked_types = allows_leaks, set()


@around
def on_model_call(original: Function, model: Any, /, *args: object, **keywords: object) -> Any:
    """Call `model` without a key-value cache if its input is packed. With one, it ignores the document boundaries.

    This also applies to the models nested in it, such as its decoder, so it works if PEFT calls forward directly.
    """
    config: Any = getattr(model, "config", None)
    is_text_model = hasattr(config, "vocab_size")  # a vision tower may receive the text's boundaries too
    names = list(inspect.signature(type(model).forward).parameters)[1:] if len(args) > 1 else ["input_ids"]
    arguments = {name: value for name, value in (*zip(names, args), *keywords.items()) if value is not None}
    if _latest.shapes and is_text_model and config.model_type not in _latest.checked_types:
        _report_leak(config, arguments)
    creates_cache = arguments.get("use_cache", getattr(config, "use_cache", True)) and not _has_cache(arguments)
    if creates_cache and _is_packed(arguments):
        if "use_cache" in list(inspect.signature(type(model).forward).parameters)[1 + len(args) :]:
            keywords["use_cache"] = False
    return original(model, *args, **keywords)


def _has_cache(arguments: Mapping[str, Any]) -> bool:
    return "cache" in arguments or "past_key_values" in arguments


def _is_packed(arguments: Mapping[str, Any]) -> bool:
    """Report whether the arguments of a model mark document boundaries. Padding has an attention_mask instead."""
    torch, positions = sys.modules["torch"], arguments.get("position_ids")
    if "cu_seq_lens_q" in arguments:
        return True
    if "attention_mask" in arguments or not isinstance(positions, torch.Tensor) or positions.is_meta:
        return False
    if torch.compiler.is_compiling() and torch.is_grad_enabled():
        # Reading the positions would split the graph, and training needs no cache.
        return "use_cache" not in arguments or bool(_latest.shapes)
    if positions.ndim == 3 and len(positions) == 4:  # the other three axes locate image tokens
        positions = positions[0]
    return positions.ndim == 2 and bool((positions[:, 1:] <= positions[:, :1]).any())


def _without_empty_mask(arguments: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the arguments without an attention_mask that marks no padding."""
    torch, mask = sys.modules["torch"], arguments.get("attention_mask")
    if isinstance(mask, torch.Tensor) and not torch.compiler.is_compiling() and not mask.is_meta and mask.all():
        return {name: value for name, value in arguments.items() if name != "attention_mask"}
    return arguments


def _report_leak(config: Any, arguments: Mapping[str, Any]) -> None:
    """Raise ValueError if documents attend to each other in this call. Only warn if that is allowed or uncertain."""
    remedy = _attention_leak_advice(config, arguments)
    is_certain = bool(remedy) and _is_packed(_without_empty_mask(arguments))
    if remedy and not is_certain:
        # The program may have omitted the boundaries from the first call, because its model does not support them.
        is_other_input = _latest.checked_types or _has_cache(arguments) or "attention_mask" in arguments
        if is_other_input or not _attention_leak_advice(config, _latest.shapes):
            return
        # A program that shifts the labels itself omits one token. With any other shape, it may have split the rows.
        *_, rows, length = [1, 1] + list(_latest.shapes["position_ids"].shape)  # a collate_fn may drop a dimension
        shape = getattr(arguments.get("input_ids", arguments.get("inputs_embeds")), "shape", ())[:2]
        is_certain = shape in [(rows, length), (rows, length - 1)]
    if is_certain and not _latest.allows_leaks:
        raise ValueError(
            f'{_LEAK} {remedy} To allow such attention, as is usual in pretraining, pack with strategy="concat".'
        )
    if remedy:
        warn(f"{_LEAK} {remedy}")
    if not sys.modules["torch"].compiler.is_compiling():  # the change would cause a recompilation
        _latest.checked_types.add(config.model_type)


def _attention_leak_advice(config: Any, batch: Mapping[str, object]) -> str:
    """Return advice on keeping documents apart in a model with the arguments `batch`, or "" if none is needed."""
    kind = config.model_type
    if _RECURRENT_LAYERS.intersection(getattr(config, "layer_types", None) or ()) and "seq_idx" not in batch:
        return (
            f"Model type {kind} has recurrent or convolutional layers, so use pack(..., flatten=True) and install the "
            "model's kernels."
        )
    has_own_mask = "attention_mask" in batch and len(getattr(batch["attention_mask"], "shape", ())) != 2
    # A mask for each pair of tokens marks the boundaries itself, and flash attention takes them from cu_seq_lens_q.
    if has_own_mask or "flash" in str(getattr(config, "_attn_implementation", "")):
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
    if _has_cache(batch) or "attention_mask" in batch:
        return "Call the model without an attention_mask, and without passing a key-value cache."
    return ""
