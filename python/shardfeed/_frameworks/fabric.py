"""Resume a DataLoader exactly under Lightning Fabric.

setup_dataloaders may rebuild a loader, and puts it into a wrapper. At each pass, the wrapper gives the
sampler its own count of passes as the epoch.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from .rebuilt import forward_state, share_stats
from .versions import mismatch, warn_of_version
from .wrapping import dataloader_class, wrap

_FUNCTIONS = {
    "fabric:_update_dataloader": ["dataloader", "sampler"],
    "wrappers:_FabricDataLoader.__init__": ["self", "dataloader"],
    "wrappers:_FabricDataLoader.__iter__": ["self"],
}
_LOSS = "A loader from setup_dataloaders may not resume with the same rows and augmentation"


def install(package: Any) -> None:
    """Wrap the functions of Fabric, or warn that they have changed."""
    reason = mismatch(package.__name__, _FUNCTIONS)
    if reason:
        warn_of_version(package.__name__, reason, _LOSS)
        return
    wrap(package.fabric, "_update_dataloader", _rebuilding)
    wrap(package.wrappers._FabricDataLoader, "__init__", _with_methods)
    wrap(package.wrappers._FabricDataLoader, "__iter__", _following_loaded_epoch)


def _rebuilding(original: Any) -> Any:
    def update_dataloader(dataloader: Any, *args: Any, **kwargs: Any) -> Any:
        rebuilt = original(dataloader, *args, **kwargs)
        share_stats(dataloader, rebuilt)
        forward_state(dataloader, rebuilt)
        return rebuilt

    return update_dataloader


def _with_methods(original: Any) -> Any:
    # PyTorch's class has no such methods under the launcher. Its wrapper gets none either, so that a program saves what it always did.
    def initialize(self: Any, dataloader: Any, *args: Any, **kwargs: Any) -> None:
        original(self, dataloader, *args, **kwargs)
        if isinstance(dataloader, dataloader_class(dataloader) or ()):
            self.state_dict = dataloader.state_dict
            self.load_state_dict = dataloader.load_state_dict
            self.stats = dataloader.stats

    return initialize


def _following_loaded_epoch(original: Any) -> Any:
    # Fabric.load passes the wrapper by, so the count is set only when a pass begins.
    def iterate(self: Any) -> Iterator[Any]:
        loader = getattr(self, "_dataloader", None)
        if loader is None or not hasattr(self, "_num_iter_calls"):
            warn_of_version(original.__module__.rpartition(".")[0], "its wrapper of loaders has other attributes", _LOSS)
        elif dataloader_class(loader) is not None:
            loaded = loader._position().loaded
            if loaded is not None and loaded.epoch is not None:
                self._num_iter_calls = loaded.next_epoch
        yield from original(self)

    return iterate
