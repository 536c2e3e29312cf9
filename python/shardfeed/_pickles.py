"""Keep old pickles loadable after modules have moved.

A pickle records the module of each class and function in it, and users store Datasets, Loaders and batches in their
checkpoints. Every module name that a release has written into a pickle must therefore stay importable.
"""

import sys

from ._batches import ahead, batch, collate, device
from ._data import dataset, files, operations, source
from ._imaging import report
from ._loading import loader, position, reader, runner, sampler
from ._options import images
from ._random import seeds
from ._running import ranks, stats
from ._writing import write

# Maps each module name found in old pickles to the module that now contains the code.
_MOVED = {
    "shardfeed._batch": batch,
    "shardfeed._collate": collate,
    "shardfeed._dataset": dataset,
    "shardfeed._device": device,
    "shardfeed._images": images,
    "shardfeed._loader": loader,
    "shardfeed._loading.ranks": ranks,
    "shardfeed._loading.stats": stats,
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
    "shardfeed._workers.seeds": seeds,
    "shardfeed._write": write,
}

# torch.load(weights_only=True) compares the names in a checkpoint with the current names of the classes and functions
# that the user has allowed. These objects therefore keep reporting the module under which they were stored.
_STORED_MODULES: dict[object, str] = {
    ahead.each: "shardfeed._batches.device",
    batch.Batch: "shardfeed._batch",
    dataset.Dataset: "shardfeed._dataset",
    images.Images: "shardfeed._images",
    loader.Loader: "shardfeed._loader",
    ranks.Place: "shardfeed._loading.ranks",
    ranks.Ranks: "shardfeed._loading.ranks",
    seeds.sample_seed: "shardfeed._workers.seeds",
    stats.Stats: "shardfeed._stats",
    stats.Times: "shardfeed._loading.stats",
}


def keep_names() -> None:
    """Register the legacy module names that appear in stored pickles, so that those pickles still load."""
    sys.modules.update(_MOVED)
    for moved, module in _STORED_MODULES.items():
        moved.__module__ = module
