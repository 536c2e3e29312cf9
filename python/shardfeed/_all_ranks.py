"""The class AllRanks.

torch.distributed.checkpoint takes each value of a state from any one rank, and loads only the keys that a new loader's
state has. So all ranks return the same state, which has the keys of a plain one. The value in which ranks differ holds
what each of them has: see _loading.states.of_all_ranks and _dataloader.record.of_all_ranks.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from ._frameworks.wrapping import dataloader_class
from ._loading.loader import Loader
from ._options.sequences import is_sequence
from ._running.gathering import gather

if TYPE_CHECKING:
    from torch.distributed import ProcessGroup

    from ._dataloader.loader import DataLoader


class AllRanks:
    """Saves the states of a loader on all ranks as one. Put it into a checkpoint in place of the loader::

        state = {"model": model, "loader": AllRanks(loader)}
        torch.distributed.checkpoint.save(state, checkpoint_id=path)

    A Loader loads that on any number of ranks, and so does a DataLoader with a DistributedSampler. A sampler of your own
    needs the same ranks until the epoch ends.

    Args:
        loader: A shardfeed.Loader or shardfeed.DataLoader.
        group: The process group whose ranks save together. The default has all. Several of them may share a data-parallel rank.
    """

    __module__ = "shardfeed"

    def __init__(self, loader: Loader | DataLoader[Any], group: ProcessGroup | None = None) -> None:
        if not isinstance(loader, Loader) and not (
            dataloader_class(_unwrapped(loader)) and hasattr(loader, "state_dict")
        ):
            raise TypeError(f"Expected a shardfeed.Loader or shardfeed.DataLoader, but got {type(loader).__name__}.")
        if hasattr(group, "mesh_dim_names"):
            raise TypeError(
                "group must be a process group, but got a DeviceMesh. Omit group, or pass the process group of all "
                "ranks that use this loader."
            )
        self.loader = loader
        self._group = group

    def state_dict(self, back: int = 0) -> dict[str, Any]:
        """Return the state of all ranks, as JSON values. All ranks must call this after the same step, and get the same result.

        Raise RuntimeError if a rank doesn't call it within the loader's timeout or the group's, and ValueError if the
        ranks are at different steps. The loader and the group then work as before. back is that of the loader's state_dict.
        """
        loader = self.loader
        state = loader.state_dict(back)
        if isinstance(loader, Loader):
            return loader._of_all_ranks(gather(state, self._group, loader._reader.timeout))
        from ._dataloader import record  # imports torch

        return record.of_all_ranks(
            gather((state, record.batches_to_compare(state)), self._group, _unwrapped(loader).timeout)
        )

    def load_state_dict(self, state_dict: Mapping[str, Any] | Sequence[Mapping[str, Any]]) -> None:
        """Load a result of state_dict, a state of the loader itself, or a list with that of each rank. It waits for no other rank."""
        if isinstance(self.loader, Loader):
            self.loader.load_state_dict(state_dict)
            return
        from ._dataloader import record

        if is_sequence(state_dict):
            if not state_dict:
                raise ValueError(
                    "load_state_dict received an empty list. Pass a state dict, or a list with one state per rank."
                )
            state_dict = record.of_all_ranks(
                {rank: (state, record.batches_to_compare(state)) for rank, state in enumerate(state_dict)}
            )
        self.loader.load_state_dict(state_dict)  # type: ignore[arg-type]  # which refuses other sequences


def _unwrapped(loader: object) -> Any:
    """Return the DataLoader in a wrapper of Accelerate or Fabric, or else the loader itself."""
    return getattr(loader, "base_dataloader", getattr(loader, "_dataloader", loader))
