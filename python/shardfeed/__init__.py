"""Load sharded training data, fast and in an exact order."""

from typing import TYPE_CHECKING as _TYPE_CHECKING

from . import _frameworks, _pickles
from ._all_ranks import AllRanks
from ._base.warning import ResumeWarning
from ._batches.batch import Batch
from ._consumed import consumed
from ._data.dataset import Dataset, concat, mix
from ._data.stream import Stream
from ._loading.loader import Loader
from ._running.stats import Stats
from ._options.images import Images
from ._sharing.containers import shared
from ._version import __version__ as __version__
from ._workers.read_ahead.decorator import read_ahead
from ._random.seeds import sample_seed
from ._writing.write import write

__all__ = ["AllRanks", "Batch", "Dataset", "Images", "Loader", "ResumeWarning", "Stats", "Stream", "concat", "consumed", "mix", "read_ahead", "sample_seed", "shared", "write"]

_pickles.keep_names()
_frameworks.hook_checkpoints()

# These are subclasses of PyTorch's DataLoader, so only their first use imports torch, and they aren't in __all__.
if _TYPE_CHECKING:
    from ._dataloader.loader import DataLoader as DataLoader
    from ._dataloader.stateful import StatefulDataLoader as StatefulDataLoader
else:

    def __getattr__(name: str) -> object:
        if name == "StatefulDataLoader":
            from ._dataloader.stateful import StatefulDataLoader

            return StatefulDataLoader
        if name != "DataLoader":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from ._dataloader.loader import DataLoader

        return DataLoader
