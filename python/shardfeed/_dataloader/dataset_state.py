"""Save and restore an IterableDataset and its iterator through their state_dict and load_state_dict methods.

States are serialized to strings with typed_json. The opening state is the Dataset's state before iter(dataset).
Restoring takes three steps:

    dataset_state.load(state)                          # restores the Dataset
    iterator = iter(dataset)
    dataset_state.begin(iterator, state, again=False)  # restores the iterator

Two kinds of Dataset require extra work:

  - A Dataset that is its own iterator may be unable to load a state before __iter__. load then keeps the error to
    itself, and begin tries again.
  - A Hugging Face IterableDataset keeps a loaded state in _starting_state_dict, and would start every later iteration
    there. load therefore lists these datasets, and forget_used or forget_loaded resets that attribute.

sampler_states.py also uses DatasetState to serialize the states of samplers.
"""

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
_was_read: ByIdentity[bool] = ByIdentity()  # the Datasets from which the training loop has taken batches


class _LoadedDataset(NamedTuple):
    """A Hugging Face IterableDataset into which a state may have been loaded.

    Such a dataset starts every later iteration from the loaded state, so we must reset it after the first.
    """

    dataset: UserDataset
    reset_value: object  # the value to which _starting_state_dict is reset
    state_before_load: object  # its _state_dict before the load; starting an iteration replaces this object


class WithIterator(NamedTuple):
    """The combined state of a Dataset and its stateful iterator.

    Each list contains one state, or is empty. The class and field names are stored in checkpoints.
    """

    dataset: list[object]
    iterator: list[object]


def has_state(owner: object) -> bool:
    """Report whether an object has state_dict and load_state_dict."""
    return all(callable(getattr(owner, name, None)) for name in ("state_dict", "load_state_dict"))


class DatasetState:
    """Saves and loads the state of one Dataset, as a string."""

    def __init__(self, dataset: UserDataset) -> None:
        self._dataset = dataset
        self._loaded: list[_LoadedDataset] = []
        self._iterator: Any = None  # the current iterator, if it has its own state_dict
        # The state_dict of a Dataset that is also an nn.Module contains weights, not a position.
        has_weights = isinstance(dataset, torch.nn.Module) and isinstance(dataset, torch.utils.data.Dataset)
        self._is_stateful = has_state(dataset) and not has_weights
        self._load_error: Exception | None = None  # set if load failed, and begin should retry after __iter__
        self.problem = ""  # why the state cannot be used; reported in a warning at the first save
        if self._is_stateful and _is_huggingface(dataset) and _has_shuffle_buffer(dataset._ex_iterable):
            self.problem = SHUFFLE_BUFFER

    @property
    def is_usable(self) -> bool:
        """Whether the Dataset or its iterator has a state that can be saved."""
        return (self._is_stateful or self._iterator is not None) and not self.problem

    def take(self) -> str | None:
        """Return the current state. If that fails, set self.problem and return None."""
        try:
            return self._serialize()
        except Exception as error:
            self.problem = (
                f"the state_dict of {type(self._dataset).__name__} cannot be saved "
                f"({error!r}; only numbers, strings, arrays and containers are supported)"
            )
            return None

    def take_unread(self) -> str | None:
        """Return the opening state, or None on error, since some Datasets have no state before iter(dataset)."""
        self._iterator = None
        with suppress(Exception):
            return self._serialize()
        return None

    def take_opening(self) -> str | None:
        """Return the opening state like take_unread, but only if it can serve to rewind the Dataset.

        Return None if the Dataset has no usable state, or is a Hugging Face dataset, which rewinds itself.
        """
        if not self._is_stateful or self.problem or _is_huggingface(self._dataset):
            return None
        return self.take_unread()

    def _serialize(self) -> str:
        """Serialize the Dataset's state alone if there is no iterator state, and a WithIterator otherwise."""
        dataset_states = [self._dataset.state_dict()] if self._is_stateful else []
        if dataset_states and self._iterator is None:
            return typed_json.dumps(dataset_states[0])
        iterator_states = [] if self._iterator is None else [self._iterator.state_dict()]
        return typed_json.dumps(WithIterator(dataset_states, iterator_states), [WithIterator])

    def begin(self, iterator: Any, state: str | None, again: bool) -> None:
        """Remember the result of iter(dataset), and finish restoring `state`, which was passed to load, if any.

        If `again` is set, the state is loaded into the Dataset a second time. This is for a Dataset that is its own
        iterator, and resets its position in __iter__.
        """
        self._iterator = iterator if iterator is not self._dataset and has_state(iterator) else None
        load_error, self._load_error = self._load_error, None
        if state is None:
            return
        if load_error is not None and iterator is not self._dataset:  # retry only if the Dataset is its own iterator
            raise load_error
        parts = _parts(state)
        # __iter__ may have changed the restored Dataset, for example by incrementing an epoch counter. Checking the
        # next batch would not reveal this, because the iterator's state determines that batch.
        changed_by_iter = False
        if parts.iterator and parts.dataset:
            changed_by_iter = typed_json.dumps([self._dataset.state_dict()]) != typed_json.dumps(parts.dataset)
        if again or changed_by_iter or load_error is not None:
            self._dataset.load_state_dict(*parts.dataset)
        for part in parts.iterator:  # there is at most one
            iterator.load_state_dict(part)

    def first(self) -> str | None:
        """Return the opening state that the Dataset had when any loader first called this method, or None."""
        if self.is_usable and _first_states.get(self._dataset) is None:  # this is the first call
            _first_states.set(self._dataset, self.take_opening() or "")
        return _first_states.get(self._dataset) or None

    def note_read(self) -> None:
        """Note that the training loop takes a batch from this copy of the Dataset."""
        _was_read.set(self._dataset, True)

    def was_read(self) -> bool:
        """Report whether any loader has called note_read for this Dataset."""
        return bool(_was_read.get(self._dataset))

    def rewind(self, opening: str) -> None:
        """Load a state returned by take_opening. Errors are ignored, so the caller must verify the next batch."""
        with suppress(Exception):
            self.load(opening)
        self.forget_loaded()

    def load(self, state: str) -> None:
        """Make the next iter(dataset) start at a state."""
        self.forget_loaded()
        self._remember_huggingface_datasets()
        for dataset_state in _parts(state).dataset:  # there is at most one
            try:
                self._dataset.load_state_dict(dataset_state)
            except Exception as error:
                may_be_own_iterator = hasattr(type(self._dataset), "__next__")
                if not may_be_own_iterator:
                    raise
                self._load_error = error

    def _remember_huggingface_datasets(self) -> None:
        """List the Hugging Face datasets that a load may change: the Dataset itself, and any that it refers to."""
        candidates = reachable([self._dataset]) if "datasets" in sys.modules else ()
        for dataset in filter(_is_huggingface, candidates):
            # The Dataset itself is reset to None, its first row. An inner dataset gets its current value back,
            # since the wrapper may have chosen that starting point.
            is_inner = dataset is not self._dataset
            reset_value = getattr(dataset, "_starting_state_dict", None) if is_inner else None
            self._loaded.append(_LoadedDataset(dataset, reset_value, getattr(dataset, "_state_dict", None)))

    def forget_used(self) -> None:
        """Reset the Hugging Face datasets that have started iterating from their loaded states.

        This is called after each batch, because a wrapper may start its inner datasets at different times.
        """
        waiting = []
        for loaded in self._loaded:
            is_inner = loaded.dataset is not self._dataset
            if is_inner and getattr(loaded.dataset, "_state_dict", None) is loaded.state_before_load:  # not started yet
                waiting.append(loaded)
            else:
                loaded.dataset._starting_state_dict = loaded.reset_value
        self._loaded = waiting

    def forget_loaded(self) -> None:
        """Reset all Hugging Face datasets that have a loaded state, so that later iterations don't start there."""
        for loaded in self._loaded:
            loaded.dataset._starting_state_dict = loaded.reset_value
        self._loaded = []


def _parts(state: str) -> WithIterator:
    """Deserialize a state, and split it into the Dataset's part and the iterator's part."""
    value = typed_json.loads(state, [WithIterator])
    return value if isinstance(value, WithIterator) else WithIterator([value], [])


def _is_huggingface(dataset: UserDataset) -> bool:
    return issubclass(type(dataset), getattr(sys.modules.get("datasets"), "IterableDataset", ()))


def _has_shuffle_buffer(examples: object) -> bool:
    """Report whether a stage of a Hugging Face pipeline, or any stage that feeds it, shuffles with a buffer."""
    inner = [getattr(examples, "ex_iterable", None), *getattr(examples, "ex_iterables", ())]
    if "BufferShuffled" in type(examples).__name__:
        return True
    return any(_has_shuffle_buffer(each) for each in inner if each is not None)
