"""The class StatefulDataLoader, and samplers that draw the same numbers at the same calls as those of torchdata 0.11.

torchdata_states.py loads torchdata's states. Pickles name the classes of this module.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator, Mapping, Sized
from typing import Any, TypeVar

import torch
from torch.utils.data import BatchSampler, IterableDataset, Sampler

from .._base.warning import warn
from .compact_orders import randperm
from .dataset_state import DatasetState
from .loader import DataLoader
from .sampler_stack import remaining_items

_T_co = TypeVar("_T_co", covariant=True)
_SIGNATURE = inspect.signature(torch.utils.data.DataLoader.__init__)
_SNAPSHOTS = inspect.Parameter("snapshot_every_n_steps", inspect.Parameter.KEYWORD_ONLY, default=1)


class EagerRandomSampler(Sampler[int]):
    """Shuffles in iter, with a generator that it keeps. PyTorch's sampler shuffles in the first next, and again after the last."""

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
    """Calls iter(sampler) in its own iter. PyTorch's class waits for the first next."""

    def __iter__(self) -> Iterator[list[int]]:
        rows = remaining_items(iter(self.sampler))
        return iter(BatchSampler(rows, self.batch_size, self.drop_last))


class StatefulDataLoader(DataLoader[_T_co]):
    """A DataLoader with the arguments and the shuffles of torchdata 0.11's StatefulDataLoader. It needs no torchdata.

    load_state_dict also takes torchdata's states of a map-style Dataset. state_dict returns that of DataLoader, which
    is exact after each batch, so snapshot_every_n_steps has no effect.

    It doesn't save the own state of a map-style Dataset, and warns of a Dataset that has one.
    """

    __module__ = "shardfeed"

    def __init__(self, *args: Any, snapshot_every_n_steps: int | None = 1, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.snapshot_every_n_steps = snapshot_every_n_steps
        dataset: Any = self.dataset
        if isinstance(dataset, IterableDataset):
            return
        # PyTorch's __setattr__ refuses new samplers.
        if _SIGNATURE.bind(self, *args, **kwargs).arguments.get("shuffle"):
            vars(self)["sampler"] = EagerRandomSampler(dataset, self.generator)
        if self.batch_size is not None:
            vars(self)["batch_sampler"] = EagerBatchSampler(self.sampler, self.batch_size, self.drop_last)
        if hasattr(type(dataset), "state_dict") and DatasetState(dataset).is_usable:
            warn(
                "Unlike torchdata, shardfeed does not save the state_dict of a map-style Dataset such as "
                f"{type(dataset).__name__}. Save and load that state yourself, and rename the Dataset's state_dict "
                "method to turn this warning off. If worker processes change that state, keep using torchdata's "
                "loader."
            )

    # Frameworks read the parameters to build a loader again.
    __init__.__signature__ = _SIGNATURE.replace(parameters=[*_SIGNATURE.parameters.values(), _SNAPSHOTS])  # type: ignore[attr-defined]

    def load_state_dict(self, state_dict: Mapping[str, Any]) -> None:
        """Start the next iteration at a position that this class or torchdata's has saved. An empty dict is ignored, as in torchdata.

        torchdata's state has no epoch, so call the sampler's set_epoch before you iterate. If the state doesn't determine
        the remaining rows, this method or iter raises ValueError.
        """
        if state_dict != {}:
            super().load_state_dict(state_dict)
