"""Work around two limitations of the state_dict of a Hugging Face IterableDataset.

1. The dataset keeps a loaded state in its attribute _starting_state_dict, and would start every later iteration there.
   LoadedDatasets resets that attribute once the state has been used.
2. The state omits the shuffle buffer, so it cannot restore a dataset that has one. has_shuffle_buffer detects these.
"""

import sys
from typing import NamedTuple

from ..._base.hints import UserDataset
from ..._workers.inspection.reach import reachable

SHUFFLE_BUFFER = "the state_dict of a Hugging Face IterableDataset does not include its shuffle buffer"


class _LoadedDataset(NamedTuple):
    """A Hugging Face IterableDataset into which a state may have been loaded."""

    dataset: UserDataset
    reset_value: object  # the value to which _starting_state_dict is reset
    state_before_load: object  # its _state_dict before the load; starting an iteration replaces this object


class LoadedDatasets:
    """Tracks the Hugging Face datasets that must be reset. The loader's Dataset may be one, or may wrap several."""

    def __init__(self, dataset: UserDataset) -> None:
        self._dataset = dataset
        self._loaded: list[_LoadedDataset] = []

    def track_before_load(self) -> None:
        """Find the Hugging Face datasets that load_state_dict may modify, so that they can be reset afterwards."""
        candidates = reachable([self._dataset]) if "datasets" in sys.modules else ()
        for dataset in filter(is_huggingface, candidates):
            # The loader's own Dataset will be reset to None, so that it starts at its first row. An inner (wrapped)
            # dataset will get its current value back, since the wrapper may have chosen that starting point.
            is_inner = dataset is not self._dataset
            reset_value = getattr(dataset, "_starting_state_dict", None) if is_inner else None
            self._loaded.append(_LoadedDataset(dataset, reset_value, getattr(dataset, "_state_dict", None)))

    def reset_started(self) -> None:
        """Reset the Hugging Face datasets that have started iterating from their loaded states.

        This is called after each batch. The loader's own Dataset has started by then, but a wrapper may start its inner
        datasets later.
        """
        waiting = []
        for loaded in self._loaded:
            is_inner = loaded.dataset is not self._dataset
            if is_inner and getattr(loaded.dataset, "_state_dict", None) is loaded.state_before_load:  # not started yet
                waiting.append(loaded)
            else:
                loaded.dataset._starting_state_dict = loaded.reset_value
        self._loaded = waiting

    def reset_all(self) -> None:
        """Clear the loaded state from every tracked Hugging Face dataset, so that later epochs don't reuse it."""
        for loaded in self._loaded:
            loaded.dataset._starting_state_dict = loaded.reset_value
        self._loaded = []


def is_huggingface(dataset: UserDataset) -> bool:
    """Report whether a Dataset is a Hugging Face IterableDataset, without importing that package."""
    return issubclass(type(dataset), getattr(sys.modules.get("datasets"), "IterableDataset", ()))


def has_shuffle_buffer(dataset: UserDataset) -> bool:
    """Report whether a Dataset is a Hugging Face IterableDataset that shuffles with a buffer."""
    return is_huggingface(dataset) and _uses_shuffle_buffer(dataset._ex_iterable)


def _uses_shuffle_buffer(examples: object) -> bool:
    """Report whether a stage of a Hugging Face pipeline, or any stage that feeds it, shuffles with a buffer."""
    inner = [getattr(examples, "ex_iterable", None), *getattr(examples, "ex_iterables", ())]
    if "BufferShuffled" in type(examples).__name__:
        return True
    return any(_uses_shuffle_buffer(each) for each in inner if each is not None)
