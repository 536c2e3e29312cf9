"""Respect what a program or framework has changed in PyTorch's iterators.

Our iterator is a subclass of _BaseDataLoaderIter, and calls its methods as PyTorch's two iterators do, so patches of that
class apply. Patches of those two iterators, and of their workers' code, can't apply, because we don't run that code.
"""

from __future__ import annotations

import inspect
import weakref
from collections.abc import Iterator
from itertools import repeat
from multiprocessing.process import BaseProcess
from types import ModuleType

from torch.utils.data import dataloader
from torch.utils.data._utils import fetch, worker

from .._base.hints import Index
from .._base.warning import warn
from .._frameworks.wrapping import is_of_our_class
from .position import Position
from .sampler_stack import TorchLoader

TorchIterator = dataloader._BaseDataLoaderIter


def indices_of(owner: TorchIterator) -> Iterator[Index]:
    """Return an iterator that calls the owner's _next_index. It doesn't keep the owner, and so its workers, alive."""
    return map(lambda proxy: proxy._next_index(), repeat(weakref.proxy(owner)))


def is_patched(function: object, module: ModuleType = dataloader) -> bool:
    """Report whether a function or method is no longer the one that a module of PyTorch defines."""
    return getattr(getattr(function, "__func__", function), "__globals__", None) is not vars(module)


def torch_iterator_if_needed(loader: TorchLoader, position: Position) -> TorchIterator | None:
    """Return PyTorch's own iterator, with a warning, if ours can't do what the program asks for. Otherwise return None."""
    if _has_threads_as_workers(loader):
        reason = "its multiprocessing_context does not start real processes"
        fix = "remove the multiprocessing_context argument"
    elif patch := _find_patch(loader):
        if is_of_our_class(loader):  # the program has chosen our class, and may rely on its states
            position.warn_once(
                f"The program has patched PyTorch's {patch}, but shardfeed.DataLoader does not call it, so the patch "
                "has no effect. If you rely on the patch, use torch.utils.data.DataLoader."
            )
            return None
        reason = f"the program has patched PyTorch's {patch}"
        fix = f"stop patching {patch}"
    else:
        position.tracking_advice = ""
        return None
    position.warn_once(
        f"This DataLoader uses PyTorch's iterator instead of shardfeed's, because {reason}. The loader cannot save or "
        "restore its position."
    )
    advice = (
        f"To resume from the loader's state, {fix}. In that case, also remove any code that skips batches after a "
        "resume."
    )
    if position.has_loaded():
        warn(
            "The loaded state is ignored, because this DataLoader uses PyTorch's iterator. The epoch starts at its "
            f"first batch. {advice}"
        )
        position.drop_loaded()
    position.tracking_advice = advice
    if loader.num_workers == 0:
        return dataloader._SingleProcessDataLoaderIter(loader)
    return dataloader._MultiProcessingDataLoaderIter(loader)


def _has_threads_as_workers(loader: TorchLoader) -> bool:
    context = loader.multiprocessing_context
    if context is None or loader.num_workers == 0:
        return False
    return inspect.isclass(context.Process) and not issubclass(context.Process, BaseProcess)


def _find_patch(loader: TorchLoader) -> str:
    """Name a class or function that PyTorch would run for this loader and that has been replaced, or return ""."""
    if loader.num_workers and is_patched(worker._worker_loop, worker):
        return "_worker_loop"
    classes = [
        (dataloader, "_MultiProcessingDataLoaderIter" if loader.num_workers else "_SingleProcessDataLoaderIter"),
        (
            fetch,
            "_IterableDatasetFetcher"
            if loader._dataset_kind == dataloader._DatasetKind.Iterable
            else "_MapDatasetFetcher",
        ),
    ]
    for module, class_name in classes:
        cls = getattr(module, class_name)
        if getattr(cls, "__module__", None) != module.__name__:
            return class_name
        for name, member in vars(cls).items():
            if callable(member) and is_patched(member, module):
                return f"{class_name}.{name}"
    return ""
