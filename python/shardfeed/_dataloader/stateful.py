"""StatefulDataLoader, and samplers that use random numbers exactly as torchdata 0.11's samplers do.

torchdata_states.py loads torchdata's states. Pickles refer to these classes by name, so do not move or rename them.
"""

import inspect
from collections.abc import Iterator, Mapping, Sized
from typing import Any, TypeVar

import torch
from torch.utils.data import BatchSampler, IterableDataset, Sampler

from .._running.samplers import remaining_items
from .loader import DataLoader
from .map_style.compact_orders import randperm
from .tracking.position import Position

_T_co = TypeVar("_T_co", covariant=True)
_SIGNATURE = inspect.signature(torch.utils.data.DataLoader.__init__)
_SNAPSHOTS = inspect.Parameter("snapshot_every_n_steps", inspect.Parameter.KEYWORD_ONLY, default=1)


class EagerRandomSampler(Sampler[int]):
    """A random sampler that shuffles in __iter__, using a generator that it keeps across epochs.

    In contrast, PyTorch's RandomSampler shuffles at the first next(), and again after the last.
    """

    def __init__(self, data_source: Sized, generator: torch.Generator | None = None) -> None:
        if generator is None:
            seed = int(torch.empty((), dtype=torch.int64).random_())
            generator = torch.Generator().manual_seed(seed)
        self.data_source = data_source
        self.generator = generator

    def __iter__(self) -> Iterator[int]:
        return iter(randperm(len(self), generator=self.generator).tolist())

    def __len__(self) -> int:
        return len(self.data_source)


class EagerBatchSampler(BatchSampler):
    """A BatchSampler that calls iter(sampler) immediately in __iter__, rather than at the first next()."""

    def __iter__(self) -> Iterator[list[int]]:
        # Start the sampler now. The wrapper keeps BatchSampler's own call to iter() from restarting it.
        rows = remaining_items(iter(self.sampler))
        return iter(BatchSampler(rows, self.batch_size, self.drop_last))


class StatefulDataLoader(DataLoader[_T_co]):
    """A replacement for torchdata 0.11's StatefulDataLoader, with the same arguments and shuffle order.

    It does not require torchdata. load_state_dict also accepts states that torchdata saved for a map-style Dataset.
    state_dict uses shardfeed.DataLoader's format, which is exact after every batch, so snapshot_every_n_steps has no
    effect.

    The state includes the state_dict of a map-style Dataset. Unlike torchdata's, it has only the main process's copy,
    so resuming raises ValueError if the state was saved while workers had their own copies.
    """

    __module__ = "shardfeed"

    def __init__(self, *args: Any, snapshot_every_n_steps: int | None = 1, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.snapshot_every_n_steps = snapshot_every_n_steps
        dataset: Any = self.dataset
        if isinstance(dataset, IterableDataset):
            return
        for name in "device", "executor", "restart_workers", "skip_bad":  # not in PyTorch's signature
            kwargs.pop(name, None)
        # PyTorch does not store `shuffle`, so look it up among the arguments.
        shuffle = _SIGNATURE.bind(self, *args, **kwargs).arguments.get("shuffle")
        # Assign through vars(), because PyTorch's __setattr__ does not allow replacing the samplers.
        if shuffle:
            vars(self)["sampler"] = EagerRandomSampler(dataset, self.generator)
        if self.batch_size is not None:
            vars(self)["batch_sampler"] = EagerBatchSampler(self.sampler, self.batch_size, self.drop_last)

    # Frameworks inspect the signature to rebuild a loader.
    __init__.__signature__ = _SIGNATURE.replace(parameters=[*_SIGNATURE.parameters.values(), _SNAPSHOTS])  # type: ignore[attr-defined]

    def _position(self, shared: Position | None = None) -> Position:
        position = super()._position(shared)
        position.saves_dataset_state = True
        return position

    def load_state_dict(self, state_dict: Mapping[str, Any]) -> None:
        """Make the next iteration resume from a state saved by this class or by torchdata.

        torchdata's state does not include the epoch, so call the sampler's set_epoch before you iterate. An empty dict
        is ignored, as in torchdata. If the state does not determine the remaining rows, this method or iter(loader)
        raises ValueError.
        """
        if state_dict != {}:
            super().load_state_dict(state_dict)
