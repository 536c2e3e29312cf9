"""Choose the function that turns a list of samples into a batch.

If the loader uses PyTorch's default_collate, we substitute a faster function that returns the same batches. A program
can customize default_collate by registering handlers, which are the functions that it calls for each type of value.
"""

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import numpy
import torch
from torch.utils.data import default_collate
from torch.utils.data._utils import collate

from ..._base.devices import default_device_type
from ..._base.hints import Collated, Collator, Sample
from ..._batches.collate import torch_collator
from ..._batches.memory import is_dense
from ..._deferred import Recorder, is_pending
from ..._workers.tasks.context import WorkerContext


class Collation(NamedTuple):
    """How a reader collates its samples."""

    function: Collator
    is_default: bool  # whether `function` is our substitute for default_collate
    may_bypass: bool  # whether a fast path may stack the samples itself, instead of calling `function`


def collation_for(collate_fn: Collator, batched: bool, context: WorkerContext, recorder: Recorder) -> Collation:
    """Choose how to collate samples, replacing default_collate with a faster equivalent where possible."""
    if not batched or not _can_substitute(collate_fn):
        return Collation(recorder.collator(collate_fn), is_default=False, may_bypass=False)
    substitute = torch_collator(shared_memory_collator(context) if context.workers else _stack_in_main_process)
    # The program may have handlers for other types, such as images. The substitute calls them; a fast path would not.
    has_only_stock_handlers = all(map(_is_stock_handler, collate.default_collate_fn_map.values()))
    return Collation(recorder.collator(substitute), is_default=True, may_bypass=has_only_stock_handlers)


def _can_substitute(collate_fn: object) -> bool:
    """Report whether torch_collator can replace collate_fn.

    It replaces only default_collate, on the CPU, and with stock handlers for tensors, arrays and ints.
    """
    if default_device_type() != "cpu" or collate_fn is not default_collate:
        return False
    handlers = collate.default_collate_fn_map
    return all(_is_stock_handler(handlers[kind]) for kind in (torch.Tensor, numpy.ndarray, int))


def _is_stock_handler(handler: object) -> bool:
    """Report whether a handler of default_collate was defined by PyTorch or shardfeed, rather than by the user."""
    return getattr(handler, "__module__", None) in (collate.__name__, __name__)


def shared_memory_collator(context: WorkerContext) -> Callable[..., Collated]:
    """Return default_collate's handler for tensors in a worker. It stacks them in shared memory.

    Tensors that aren't dense, or that differ in dtype, go to torch's own function, which converts them or raises its
    error.
    """

    def stack(values: Any, collate_fn_map: Any = None) -> Any:
        first = values[0]
        if is_pending(first):  # a deferred image tensor, whose values Go has not computed yet
            return torch.stack(values).contiguous()
        if isinstance(first, numpy.ndarray):
            return context.stacker.stack(values)
        if is_dense(first) and all(getattr(value, "dtype", None) is first.dtype for value in values):
            return context.stacker.stack(values)
        return collate.collate_tensor_fn(values, collate_fn_map=collate_fn_map)

    return stack


def _stack_in_main_process(values: Sequence[Sample], collate_fn_map: object = None) -> Collated:
    return numpy.stack(values) if isinstance(values[0], numpy.ndarray) else collate.collate_tensor_fn(values)
