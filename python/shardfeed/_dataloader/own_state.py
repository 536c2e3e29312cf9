"""Use the state_dict of an IterableDataset."""

from __future__ import annotations

import sys
from typing import Any

import torch

from . import plain


class OwnState:
    """Takes and loads the states of a Dataset, as text."""

    def __init__(self, dataset: Any) -> None:
        self._dataset = dataset
        self._loaded = False
        has_methods = all(callable(getattr(dataset, name, None)) for name in ("state_dict", "load_state_dict"))
        # A Module's state_dict holds weights, not a position. A datasets stream doesn't save its shuffle buffer.
        loses_rows = isinstance(dataset, torch.nn.Module) or (_is_of_datasets(dataset) and _has_shuffle_buffer(dataset._ex_iterable))
        self.is_usable = has_methods and not loses_rows

    def take(self) -> str | None:
        """Return the state, or None if it can't be had or stored. A replay then gives the same rows."""
        try:
            return plain.dumps(self._dataset.state_dict())
        except Exception:
            self.is_usable = False
            return None

    def load(self, state: str) -> None:
        """Make the next iter(dataset) start at a state."""
        self._dataset.load_state_dict(plain.loads(state))
        self._loaded = True

    def forget_loaded(self) -> None:
        """Keep the loaded state from applying to later passes too, as it would in a stream of datasets."""
        if self._loaded and _is_of_datasets(self._dataset):
            self._dataset._starting_state_dict = None
        self._loaded = False


def _is_of_datasets(dataset: Any) -> bool:
    return isinstance(dataset, getattr(sys.modules.get("datasets"), "IterableDataset", ()))


def _has_shuffle_buffer(examples: Any) -> bool:
    inner = [getattr(examples, "ex_iterable", None), *getattr(examples, "ex_iterables", ())]
    return "BufferShuffled" in type(examples).__name__ or any(_has_shuffle_buffer(each) for each in inner if each is not None)
