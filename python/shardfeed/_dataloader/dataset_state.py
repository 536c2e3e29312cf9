"""Use the state_dict and load_state_dict of an IterableDataset."""

from __future__ import annotations

import sys
from contextlib import suppress
from typing import NamedTuple

import torch

from .._hints import UserDataset
from .._workers.reach import reachable
from . import typed_json
from .identity import ByIdentity

# The state that each Dataset had when a loader first used it, or "" if it had none.
_first_states: ByIdentity[str] = ByIdentity()
_read: ByIdentity[bool] = ByIdentity()  # the Datasets from which the loop has taken batches


class _LoadedDataset(NamedTuple):
    """An IterableDataset of Hugging Face that may have got a state. Unless we reset it, all later iterations start there too."""

    dataset: UserDataset
    start: object  # the state that it had been given before
    progress: object  # the object in which it counts its rows. Each iteration makes a new one.


class DatasetState:
    """Takes and loads the states of a Dataset, as text."""

    def __init__(self, dataset: UserDataset) -> None:
        self._dataset = dataset
        self._loaded: list[_LoadedDataset] = []
        has_methods = all(callable(getattr(dataset, name, None)) for name in ("state_dict", "load_state_dict"))
        # A Module's state_dict holds weights, not a position. Hugging Face's datasets don't save their shuffle buffers.
        loses_rows = isinstance(dataset, torch.nn.Module) or (_is_huggingface(dataset) and _has_shuffle_buffer(dataset._ex_iterable))
        self.is_usable = has_methods and not loses_rows

    def take(self) -> str | None:
        """Return the state, or None if it can't be had or stored. A replay then gives the same rows."""
        try:
            return typed_json.dumps(self._dataset.state_dict())
        except Exception:
            self.is_usable = False
            return None

    def take_opening(self) -> str | None:
        """Return the state before iter(dataset), or None. Some Datasets have none yet, and those of Hugging Face need none."""
        if self.is_usable and not _is_huggingface(self._dataset):
            with suppress(Exception):
                return typed_json.dumps(self._dataset.state_dict())
        return None

    def first(self) -> str | None:
        """Return the opening state that the Dataset had when any loader first called this method, or None."""
        if self.is_usable and _first_states.get(self._dataset) is None:
            _first_states.set(self._dataset, self.take_opening() or "")
        return _first_states.get(self._dataset) or None

    def note_read(self) -> None:
        """Note that the loop takes a batch from this copy of the Dataset."""
        _read.set(self._dataset, True)

    def was_read(self) -> bool:
        """Report whether any loader has called note_read for it."""
        return bool(_read.get(self._dataset))

    def rewind(self, opening: str) -> None:
        """Load a state of take_opening. The Dataset may refuse it, so the caller checks the next batch."""
        with suppress(Exception):
            self.load(opening)
        self.forget_loaded()

    def load(self, state: str) -> None:
        """Make the next iter(dataset) start at a state."""
        self.forget_loaded()
        for dataset in filter(_is_huggingface, reachable([self._dataset]) if "datasets" in sys.modules else ()):
            start = None if dataset is self._dataset else getattr(dataset, "_starting_state_dict", None)
            self._loaded.append(_LoadedDataset(dataset, start, getattr(dataset, "_state_dict", None)))
        self._dataset.load_state_dict(typed_json.loads(state))

    def forget_used(self) -> None:
        """After a batch, reset the Hugging Face datasets that have begun from their loaded states. A wrapper may begin others later."""
        waiting = []
        for loaded in self._loaded:
            if loaded.dataset is not self._dataset and getattr(loaded.dataset, "_state_dict", None) is loaded.progress:
                waiting.append(loaded)
            else:
                loaded.dataset._starting_state_dict = loaded.start
        self._loaded = waiting

    def forget_loaded(self) -> None:
        """Reset all Hugging Face datasets that have a loaded state, so that later iterations don't start there."""
        for loaded in self._loaded:
            loaded.dataset._starting_state_dict = loaded.start
        self._loaded = []


def _is_huggingface(dataset: UserDataset) -> bool:
    return issubclass(type(dataset), getattr(sys.modules.get("datasets"), "IterableDataset", ()))


def _has_shuffle_buffer(examples: object) -> bool:
    inner = [getattr(examples, "ex_iterable", None), *getattr(examples, "ex_iterables", ())]
    return "BufferShuffled" in type(examples).__name__ or any(_has_shuffle_buffer(each) for each in inner if each is not None)
