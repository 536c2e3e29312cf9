"""Resume a DataLoader exactly under Lightning Fabric.

Fabric.setup_dataloaders may rebuild a loader, and wraps it in a _FabricDataLoader. That wrapper counts its
iterations, and passes the count to the sampler as the epoch.
"""

from collections.abc import Iterator
from typing import Any, NoReturn

from .._running.numbered.refusals import Refusal
from .epochs import next_epoch, record_epoch
from .lightning_dataloader import link_rebuilt_loader
from .wrapping import Function, around, is_dataloader, is_shardfeed_instance

IMPACT = "A loader from setup_dataloaders may not resume with the same rows and augmentation"


@around
def on_update_dataloader(original: Function, dataloader: object, *args: object, **kwargs: object) -> object:
    """Wrap Fabric's _update_dataloader so that the rebuilt DataLoader takes over the original's state."""
    rebuilt = original(dataloader, *args, **kwargs)
    link_rebuilt_loader(dataloader, rebuilt, with_state=True)
    return rebuilt


@around
def on_init(original: Function, self: Any, dataloader: Any, *args: object, **kwargs: object) -> None:
    """Wrap _FabricDataLoader.__init__ to expose a shardfeed DataLoader's state_dict, load_state_dict and stats."""
    # Under python -m shardfeed, PyTorch's DataLoader lacks these methods. Don't add them to its wrapper either, so
    # that the program's checkpoints are unchanged.
    original(self, dataloader, *args, **kwargs)
    if is_shardfeed_instance(dataloader):
        self.state_dict = dataloader.state_dict
        self.load_state_dict = dataloader.load_state_dict
        self.stats = dataloader.stats
        self.batches = _refuse_batches


def _refuse_batches(*args: object, **kwargs: object) -> NoReturn:
    raise Refusal.IN_FRAMEWORK.error()


@around
def on_iter(original: Function, self: Any) -> Iterator[object]:
    """Wrap _FabricDataLoader.__iter__ so that its epoch counter is saved and restored with the loader's state."""
    # Fabric.load bypasses _FabricDataLoader, so the counter cannot be restored until an iteration starts.
    loader = self._dataloader
    if not is_dataloader(loader):
        yield from original(self)
        return
    position = loader._position()
    position.mark_in_framework()
    position.restore_after_peek(loader)
    if next_epoch(position.loaded) is not None:
        self._num_iter_calls = next_epoch(position.loaded)
    epoch = self._num_iter_calls
    for batch in original(self):
        record_epoch(position.current, epoch)
        yield batch
