"""Detect monkey patches to PyTorch's DataLoader iterators, and fall back to PyTorch's iterator when necessary.

Our iterator subclasses _BaseDataLoaderIter and calls its methods as PyTorch does, so patches to that class work.
Patches to PyTorch's single-process and multiprocessing iterators, or to their worker code, have no effect because we do
not run that code.
"""

import inspect
import weakref
from collections.abc import Iterator
from itertools import repeat
from multiprocessing.process import BaseProcess
from types import ModuleType
from typing import Any, cast

from torch.utils.data import dataloader
from torch.utils.data._utils import fetch, worker

from ..._base.hints import Index
from ..._batches.transfer import Transfer, new_transfer
from ..._frameworks.wrapping import is_shardfeed_instance
from ..state.sampler_stack import TorchLoader
from .position import Position
from .resume_rules import report

TorchIterator = dataloader._BaseDataLoaderIter


def indices_of(iterator: TorchIterator) -> Iterator[Index]:
    """Return an iterator over calls to iterator._next_index(), without keeping `iterator` and its workers alive."""
    # The map ends when _next_index raises StopIteration. A generator would also end for good at any other exception.
    return map(lambda proxy: proxy._next_index(), repeat(weakref.proxy(iterator)))


def is_patched(function: object, module: ModuleType = dataloader) -> bool:
    """Report whether `function` has been monkey-patched, that is, whether it was defined outside `module`."""
    plain_function = getattr(function, "__func__", function)  # unwrap a bound method
    # A function's __globals__ is the namespace of the module that defined it.
    return getattr(plain_function, "__globals__", None) is not vars(module)


def torch_iterator_if_needed(loader: TorchLoader, position: Position) -> TorchIterator | None:
    """Warn and return PyTorch's iterator if ours cannot support this loader. Otherwise, return None.

    `position` is shardfeed's state for the loader. While PyTorch's iterator is in use, state_dict has no position to
    save, and warns with the advice that is stored here in position.tracking_advice.
    """
    if has_threads_as_workers(loader):
        reason = "its multiprocessing_context does not start real processes"
        fix = "remove the multiprocessing_context argument"
    elif patch := _find_patch(loader):
        # A shardfeed.DataLoader keeps our iterator, because the program may need its state_dict.
        if is_shardfeed_instance(loader):
            position.warn_once(
                f"The program has patched PyTorch's {patch}, but shardfeed.DataLoader may not call it, so the patch "
                "may have no effect. If you rely on the patch, use torch.utils.data.DataLoader."
            )
            return None
        # The loader is PyTorch's own class, which python -m shardfeed has taken over, so the patch must keep working.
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
    if position.pending is not None:
        is_over = position.pending.left if position.loaded is None else position.loaded.over
        report(
            "The loaded state is ignored, because this DataLoader uses PyTorch's iterator. The epoch starts at its "
            f"first batch. {advice}",
            is_known=position.pending.given > 0 and not is_over,
        )
        position.discard_loaded_state()
    position.tracking_advice = advice
    # PyTorch's iterator implements pin_memory itself.
    transfer = new_transfer(position.device, pin_memory=False, history=position.moves)
    iterator: TorchIterator
    if loader.num_workers == 0:
        iterator = dataloader._SingleProcessDataLoaderIter(loader)
    else:
        iterator = dataloader._MultiProcessingDataLoaderIter(loader)
    if transfer is not None:
        iterator = cast(TorchIterator, _DeviceIterator(iterator, transfer))
    position.untracked_iterator = weakref.ref(iterator)
    return iterator


class _DeviceIterator:
    """Wraps PyTorch's iterator, and moves each batch to the loader's device when the training loop asks for it."""

    def __init__(self, iterator: TorchIterator, transfer: Transfer) -> None:
        self._iterator = iterator
        self._transfer = transfer
        self._interrupted: list[object] = []  # the batch whose copy Ctrl-C has interrupted, if any

    def __iter__(self) -> _DeviceIterator:
        return self

    def __next__(self) -> Any:
        batch = self._interrupted.pop() if self._interrupted else next(self._iterator)
        try:
            return self._transfer.run(batch)
        except KeyboardInterrupt:
            self._interrupted.append(batch)
            raise

    def _reset(self, loader: Any, first_iter: bool = False) -> None:
        """Start the next epoch. PyTorch calls this method when workers are persistent."""
        self._interrupted.clear()
        self._iterator._reset(loader, first_iter)

    def __len__(self) -> int:
        return len(self._iterator)

    def __getattr__(self, name: str) -> Any:
        """Forward other attributes to PyTorch's iterator."""
        return getattr(object.__getattribute__(self, "_iterator"), name)


def has_threads_as_workers(loader: TorchLoader) -> bool:
    """Report whether the loader's multiprocessing_context runs workers as threads or other non-process objects."""
    context = loader.multiprocessing_context
    if context is None or loader.num_workers == 0:
        return False
    return inspect.isclass(context.Process) and not issubclass(context.Process, BaseProcess)


def _find_patch(loader: TorchLoader) -> str:
    """Return the name of a patched class or function that PyTorch would run for this loader, or ""."""
    if loader.num_workers and is_patched(worker._worker_loop, worker):
        return "_worker_loop"
    is_iterable = loader._dataset_kind == dataloader._DatasetKind.Iterable
    classes = [
        (dataloader, "_MultiProcessingDataLoaderIter" if loader.num_workers else "_SingleProcessDataLoaderIter"),
        (fetch, "_IterableDatasetFetcher" if is_iterable else "_MapDatasetFetcher"),
    ]
    for module, class_name in classes:
        cls = getattr(module, class_name)
        if getattr(cls, "__module__", None) != module.__name__:  # the whole class was replaced
            return class_name
        for name, member in vars(cls).items():
            if callable(member) and is_patched(member, module):
                return f"{class_name}.{name}"
    return ""
