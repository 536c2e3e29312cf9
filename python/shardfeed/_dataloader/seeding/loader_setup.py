"""Recognize loaders that were created by the same code, even after the earlier one has been garbage collected."""

import inspect
import os
import weakref
from collections.abc import Callable
from contextlib import suppress

from ..._base.hints import UserDataset, WorkerInit
from ..._data.holdout import unwrap_subsets


class LoaderSetup:
    """Identifies loaders that were probably created by the same code. It does not keep the Dataset alive."""

    def __init__(self, dataset: UserDataset, worker_init_fn: WorkerInit | None) -> None:
        self.has_worker_init = worker_init_fn is not None
        init = getattr(worker_init_fn, "func", worker_init_fn)  # unwrap a functools.partial
        self._init = getattr(init, "__code__", None)  # the same for all closures made from one definition
        dataset = unwrap_subsets(dataset)
        root = dataset_root(dataset)
        split = [inspect.getattr_static(dataset, name, None) for name in ("split", "train")]  # torchvision's attributes
        self._files = None if root is None else (root, str(split))
        self._dataset: Callable[[], object] = lambda: None
        with suppress(TypeError):  # a list has no weak references
            self._dataset = weakref.ref(dataset)

    def is_similar_to(self, other: LoaderSetup) -> bool:
        """Report whether two loaders have the same Dataset, worker_init_fn or files."""
        dataset = self._dataset()
        same_dataset = dataset is not None and dataset is other._dataset()
        same_init = self._init is not None and self._init is other._init
        if same_dataset or same_init:
            return True
        return self._files is not None and self._files == other._files


def dataset_root(dataset: UserDataset) -> str | None:
    """Return the Dataset's `root` directory, if it has one, as torchvision's Datasets do."""
    root = inspect.getattr_static(dataset, "root", None)
    return os.fspath(root) if isinstance(root, (str, os.PathLike)) else None
