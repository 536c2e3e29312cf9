"""Use the state_dict and load_state_dict of an IterableDataset and of its iterator."""

from __future__ import annotations

import sys
from contextlib import suppress
from typing import Any, NamedTuple

import torch

from .._base.hints import UserDataset
from .._workers.reach import reachable
from . import typed_json
from .identity import ByIdentity

SHUFFLE_BUFFER = "the state_dict of a Hugging Face IterableDataset does not include its shuffle buffer"

# The state that each Dataset had when a loader first used it, or "" if it had none.
_first_states: ByIdentity[str] = ByIdentity()
_read: ByIdentity[bool] = ByIdentity()  # the Datasets from which the loop has taken batches


class _LoadedDataset(NamedTuple):
    """An IterableDataset of Hugging Face that may have got a state. Unless we reset it, all later iterations start there too."""

    dataset: UserDataset
    start: object  # the state that it had been given before
    progress: object  # the object in which it counts its rows. Each iteration makes a new one.


class WithIterator(NamedTuple):
    """The state of a Dataset whose iterator has one. Each list has one state or none. These names are stored."""

    dataset: list[object]
    iterator: list[object]


def has_state(owner: object) -> bool:
    """Report whether an object has state_dict and load_state_dict."""
    return all(callable(getattr(owner, name, None)) for name in ("state_dict", "load_state_dict"))


class DatasetState:
    """Takes and loads the states of a Dataset, as text."""

    def __init__(self, dataset: UserDataset) -> None:
        self._dataset = dataset
        self._loaded: list[_LoadedDataset] = []
        self._iterator: Any = None  # of the running iteration, if it has a state of its own
        has_weights = isinstance(dataset, torch.nn.Module) and isinstance(
            dataset, torch.utils.data.Dataset
        )  # and no position
        self._has_own = has_state(dataset) and not has_weights
        self._refusal: Exception | None = None  # of the last load, if the Dataset may need its __iter__ first
        self.problem = ""  # why a state isn't used, for a warning at the first save
        if self._has_own and _is_huggingface(dataset) and _has_shuffle_buffer(dataset._ex_iterable):
            self.problem = SHUFFLE_BUFFER

    @property
    def is_usable(self) -> bool:
        """Whether there is a state to take."""
        return (self._has_own or self._iterator is not None) and not self.problem

    def take(self) -> str | None:
        """Return the state. If it can't be had or stored, note why, and return None."""
        try:
            return self._text()
        except Exception as error:
            self.problem = f"the state_dict of {type(self._dataset).__name__} cannot be saved ({error!r}; only numbers, strings, arrays and containers are supported)"
            return None

    def take_unread(self) -> str | None:
        """Return the state before iter(dataset), or None, since some Datasets have none yet. take reports a lasting error."""
        self._iterator = None
        with suppress(Exception):
            return self._text()
        return None

    def take_opening(self) -> str | None:
        """Return take_unread, or None for a Dataset that has no state or needs none, as those of Hugging Face."""
        return self.take_unread() if self._has_own and not self.problem and not _is_huggingface(self._dataset) else None

    def _text(self) -> str:
        own = [self._dataset.state_dict()] if self._has_own else []
        if own and self._iterator is None:
            return typed_json.dumps(own[0])
        return typed_json.dumps(
            WithIterator(own, [] if self._iterator is None else [self._iterator.state_dict()]), [WithIterator]
        )

    def begin(self, iterator: Any, state: str | None, again: bool) -> None:
        """Note the result of iter(dataset), and give it its part of the state that load got, if there is one.

        With again, a Dataset that is its own iterator gets the state a second time, since its __iter__ may make a new position.
        """
        self._iterator = iterator if iterator is not self._dataset and has_state(iterator) else None
        refusal, self._refusal = self._refusal, None
        if state is None:
            return
        if refusal is not None and iterator is not self._dataset:
            raise refusal
        parts = _parts(state)
        # If __iter__ counts epochs, the iterator's state would hide from the check that it has counted one twice.
        has_counted = (
            parts.iterator
            and parts.dataset
            and typed_json.dumps([self._dataset.state_dict()]) != typed_json.dumps(parts.dataset)
        )
        if again or has_counted or refusal is not None:
            self._dataset.load_state_dict(*parts.dataset)
        for part in parts.iterator:
            iterator.load_state_dict(part)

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
        for part in _parts(state).dataset:
            try:
                self._dataset.load_state_dict(part)
            except Exception as error:
                if not hasattr(type(self._dataset), "__next__"):
                    raise
                self._refusal = error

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


def _parts(state: str) -> WithIterator:
    value = typed_json.loads(state, [WithIterator])
    return value if isinstance(value, WithIterator) else WithIterator([value], [])


def _is_huggingface(dataset: UserDataset) -> bool:
    return issubclass(type(dataset), getattr(sys.modules.get("datasets"), "IterableDataset", ()))


def _has_shuffle_buffer(examples: object) -> bool:
    inner = [getattr(examples, "ex_iterable", None), *getattr(examples, "ex_iterables", ())]
    return "BufferShuffled" in type(examples).__name__ or any(
        _has_shuffle_buffer(each) for each in inner if each is not None
    )
