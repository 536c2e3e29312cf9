"""Save and restore an IterableDataset and its iterator through their state_dict and load_state_dict methods.

States are serialized to strings with typed_json. There are three ways to save a state, and each returns None if it
fails:

  - save captures it during an iteration, and keeps the reason for a failure.
  - save_before_iter captures it before iter(dataset), and ignores errors, since some Datasets have no state yet.
  - save_for_rewind does the same, but only for a Dataset that can be rewound by loading that state.

Restoring takes three steps:

    dataset_state.load(state)                                    # restores the Dataset
    iterator = iter(dataset)
    dataset_state.begin(iterator, state, reloads_dataset=False)  # restores the iterator

A Dataset that is its own iterator may be unable to load a state before __iter__. load then suppresses the error, and
begin tries again.

sampler_states.py also uses DatasetState to serialize the states of samplers.
"""

from contextlib import suppress
from typing import Any, NamedTuple

import torch

from ..._base.hints import UserDataset
from . import typed_json
from .huggingface_states import SHUFFLE_BUFFER, LoadedDatasets, has_shuffle_buffer, is_huggingface
from .identity import ByIdentity

_NO_STATE = ""
# The state that each Dataset had when a loader first used it, or _NO_STATE if it had none.
_initial_states: ByIdentity[str] = ByIdentity()
_was_read: ByIdentity[bool] = ByIdentity()  # the Datasets from which the training loop has taken batches


class WithIterator(NamedTuple):
    """The combined state of a Dataset and its stateful iterator.

    Each list contains one state, or is empty. The class and field names are stored in checkpoints.
    """

    dataset: list[object]
    iterator: list[object]


def has_state(obj: object) -> bool:
    """Report whether an object has state_dict and load_state_dict."""
    return all(callable(getattr(obj, name, None)) for name in ("state_dict", "load_state_dict"))


class DatasetState:
    """Saves and loads the state of one Dataset, as a string."""

    def __init__(self, dataset: UserDataset) -> None:
        self._dataset = dataset
        # A Hugging Face dataset starts every iteration at its loaded state until it is reset. This object resets them.
        self.huggingface = LoadedDatasets(dataset)
        self._iterator: Any = None  # the current iterator, if it has its own state_dict
        # The state_dict of a Dataset that is also an nn.Module contains weights, not a position.
        has_weights = isinstance(dataset, torch.nn.Module) and isinstance(dataset, torch.utils.data.Dataset)
        self._is_stateful = has_state(dataset) and not has_weights
        self._load_error: Exception | None = None  # set if load failed, and begin should retry after __iter__
        self.problem = ""  # why the state cannot be used; reported in a warning at the first save
        if self._is_stateful and has_shuffle_buffer(dataset):
            self.problem = SHUFFLE_BUFFER

    @property
    def is_usable(self) -> bool:
        """Whether the Dataset or its iterator has a state that can be saved."""
        return (self._is_stateful or self._iterator is not None) and not self.problem

    def save(self) -> str | None:
        """Return the Dataset's serialized state. On failure, store the reason in self.problem and return None."""
        try:
            return self._serialize()
        except Exception as error:
            self.problem = (
                f"the state_dict of {type(self._dataset).__name__} cannot be saved "
                f"({error!r}; only numbers, strings, arrays and containers are supported)"
            )
            return None

    def save_before_iter(self) -> str | None:
        """Drop the previous iterator, and return the Dataset's serialized state, or None on error."""
        self._iterator = None
        with suppress(Exception):
            return self._serialize()
        return None

    def save_for_rewind(self) -> str | None:
        """Return the Dataset's serialized state before iter(dataset), for a later call to rewind.

        Return None if the Dataset has no usable state, or is a Hugging Face dataset, which rewinds itself.
        """
        if not self._is_stateful or self.problem or is_huggingface(self._dataset):
            return None
        return self.save_before_iter()

    def _serialize(self) -> str:
        """Serialize the Dataset's state_dict, together with its iterator's state_dict if there is one."""
        dataset_states = [self._dataset.state_dict()] if self._is_stateful else []
        if self._is_stateful and self._iterator is None:
            return typed_json.dumps(dataset_states[0])
        iterator_states = [] if self._iterator is None else [self._iterator.state_dict()]
        return typed_json.dumps(WithIterator(dataset_states, iterator_states), [WithIterator])

    def load(self, state: str) -> None:
        """Load a serialized state into the Dataset, so that the next iter(dataset) resumes from it."""
        self.huggingface.reset_all()
        self.huggingface.track_before_load()
        for dataset_state in _split_state(state).dataset:  # there is at most one
            try:
                self._dataset.load_state_dict(dataset_state)
            except Exception as error:
                may_be_own_iterator = hasattr(type(self._dataset), "__next__")
                if not may_be_own_iterator:
                    raise
                self._load_error = error  # begin retries the load, or raises this error

    def begin(self, iterator: Any, state: str | None, reloads_dataset: bool) -> None:
        """Track the result of iter(dataset), and finish restoring `state`, which is None if nothing was loaded.

        With `reloads_dataset`, the state is loaded into the Dataset a second time. This is for a Dataset that is its
        own iterator, and resets its position in __iter__.
        """
        is_own_iterator = iterator is self._dataset
        self._iterator = iterator if not is_own_iterator and has_state(iterator) else None
        load_error, self._load_error = self._load_error, None
        if state is None:
            return
        if load_error is not None and not is_own_iterator:  # a retry helps only a Dataset that is its own iterator
            raise load_error
        parts = _split_state(state)
        changed_by_iter = self._was_changed_by_iter(parts)
        must_retry_load = load_error is not None
        if reloads_dataset or changed_by_iter or must_retry_load:
            self._dataset.load_state_dict(*parts.dataset)
        for part in parts.iterator:  # there is at most one
            iterator.load_state_dict(part)

    def _was_changed_by_iter(self, loaded: WithIterator) -> bool:
        """Report whether __iter__ has changed the restored Dataset, for example by incrementing an epoch counter.

        The caller normally notices such a change when it verifies the next batch. But if the iterator has a state too,
        that state determines the batch and hides the change. So only that case is checked here.
        """
        if not loaded.iterator or not loaded.dataset:
            return False
        return typed_json.dumps([self._dataset.state_dict()]) != typed_json.dumps(loaded.dataset)

    def rewind(self, state: str) -> None:
        """Reset the Dataset to an earlier state. Errors are ignored, so the caller must verify the next batch."""
        with suppress(Exception):
            self.load(state)
        self.huggingface.reset_all()

    def initial_state(self) -> str | None:
        """Return the Dataset's serialized state from when a loader first used it, or None if unavailable."""
        if self.is_usable and _initial_states.get(self._dataset) is None:  # this is the first call
            _initial_states.set(self._dataset, self.save_for_rewind() or _NO_STATE)
        state = _initial_states.get(self._dataset)
        return None if state == _NO_STATE else state

    def mark_read(self) -> None:
        """Record that the training loop has read from this Dataset object."""
        _was_read.set(self._dataset, True)

    def was_read(self) -> bool:
        """Report whether the training loop has read from this Dataset object, through any loader."""
        return bool(_was_read.get(self._dataset))


def _split_state(state: str) -> WithIterator:
    """Deserialize a state, and split it into the Dataset's part and the iterator's part."""
    value = typed_json.loads(state, [WithIterator])
    return value if isinstance(value, WithIterator) else WithIterator([value], [])
