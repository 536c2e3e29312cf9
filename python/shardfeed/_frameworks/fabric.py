"""Resume a DataLoader exactly under Lightning Fabric.

setup_dataloaders may rebuild a loader, and puts it into a wrapper. At each iteration, the wrapper gives the
sampler its own count of iterations as the epoch.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NoReturn

from .._running.numbered.refusals import Refusal
from .epochs import next_epoch, note_epoch
from .lightning_dataloader import link
from .wrapping import Function, around, is_dataloader, is_of_our_class

LOSS = "A loader from setup_dataloaders may not resume with the same rows and augmentation"


@around
def rebuilding(original: Function, dataloader: object, *args: object, **kwargs: object) -> object:
    rebuilt = original(dataloader, *args, **kwargs)
    link(dataloader, rebuilt, with_state=True)
    return rebuilt


@around
def with_methods(original: Function, self: Any, dataloader: Any, *args: object, **kwargs: object) -> None:
    # PyTorch's class has no such methods under python -m shardfeed. Its wrapper gets none either, so that a program
    # saves what it always did.
    original(self, dataloader, *args, **kwargs)
    if is_of_our_class(dataloader):
        self.state_dict = dataloader.state_dict
        self.load_state_dict = dataloader.load_state_dict
        self.stats = dataloader.stats
        self.batches = _refuse_batches


def _refuse_batches(*args: object, **kwargs: object) -> NoReturn:
    raise Refusal.IN_FRAMEWORK.error()


@around
def following_loaded_epoch(original: Function, self: Any) -> Iterator[object]:
    # Fabric.load bypasses the wrapper, so the count is set only when an iteration begins.
    loader = self._dataloader
    if not is_dataloader(loader):
        yield from original(self)
        return
    position = loader._position()
    position.note_framework()
    if next_epoch(position.loaded) is not None:
        self._num_iter_calls = next_epoch(position.loaded)
    epoch = self._num_iter_calls
    for batch in original(self):
        note_epoch(position.current, epoch)
        yield batch
