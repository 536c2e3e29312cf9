"""The module names in pickles.

A pickle names the module of each class and function in it, and users keep Datasets, Loaders and batches
in their checkpoints. So the names that a release has stored must stay importable when code moves.
"""

import sys

from ._batches import batch, collate, device
from ._data import dataset, files, operations, source
from ._imaging import report
from ._loading import loader, position, ranks, reader, runner, sampler, stats
from ._options import images
from ._writing import write

_MOVED = {
    "shardfeed._batch": batch,
    "shardfeed._collate": collate,
    "shardfeed._dataset": dataset,
    "shardfeed._device": device,
    "shardfeed._images": images,
    "shardfeed._loader": loader,
    "shardfeed._native.report": report,
    "shardfeed._operations": operations,
    "shardfeed._position": position,
    "shardfeed._ranks": ranks,
    "shardfeed._reader": reader,
    "shardfeed._reading": files,
    "shardfeed._source": source,
    "shardfeed._stats": stats,
    "shardfeed._steps": sampler,
    "shardfeed._workers.runner": runner,
    "shardfeed._write": write,
}


def keep_names() -> None:
    """Make the stored names importable."""
    sys.modules.update(_MOVED)
    # torch.load(weights_only=True) compares a stored name with the name of each class that the user has allowed.
    # So the classes that users can name go on using their stored names.
    names = {module.__name__: name for name, module in _MOVED.items()}
    for public in batch.Batch, dataset.Dataset, images.Images, loader.Loader, stats.Stats:
        public.__module__ = names.get(public.__module__, public.__module__)
