"""AllRanks, which saves the loader states of all ranks as a single state.

torch.distributed.checkpoint has two restrictions. It saves each value from just one arbitrary rank, and it loads only
the keys that appear in a new loader's state. AllRanks therefore returns the same state on every rank, with the same
keys as an ordinary state. The per-rank data is packed into one of the existing values: see
_loading.states.merge_states and _dataloader.state.record.merge_rank_states.
"""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from ._frameworks.wrapping import dataloader_class
from ._loading.loader import Loader
from ._options.sequences import is_sequence
from ._running.gathering import gather

if TYPE_CHECKING:
    from torch.distributed import ProcessGroup

    from ._dataloader.loader import DataLoader
else:  # for inspect.signature and typing.get_type_hints
    ProcessGroup = Any
    DataLoader = {Any: Any}


class AllRanks:
    """Saves a loader's state from all ranks as a single state. Put it in your checkpoint instead of the loader::

        state = {"model": model, "loader": AllRanks(loader)}
        torch.distributed.checkpoint.save(state, checkpoint_id=path)

    A Loader can load this state with any world size, and so can a DataLoader with a DistributedSampler. With a custom
    sampler, the world size can change only between epochs.

    Args:
        loader: A shardfeed.Loader or shardfeed.DataLoader.
        group: The process group whose ranks save together. The default is all ranks. Several processes in the group
            may have the same data-parallel rank.
    """

    __module__ = "shardfeed"

    def __init__(self, loader: Loader | DataLoader[Any], group: ProcessGroup | None = None) -> None:
        if not _is_supported(loader):
            raise TypeError(f"Expected a shardfeed.Loader or shardfeed.DataLoader, but got {type(loader)}.")
        if hasattr(group, "mesh_dim_names"):
            raise TypeError(
                "group must be a process group, but got a DeviceMesh. Omit group, or pass the process group of all "
                "ranks that use this loader."
            )
        self.loader = loader
        self._group = group

    def state_dict(self, back: int = 0, *, end_epoch: bool = False) -> dict[str, Any]:
        """Return the combined state of all ranks as a JSON-serializable dict.

        All ranks must call this method after the same step, and all receive the same result. If it raises one of the
        errors below, the loader and the process group remain usable.

        Args:
            back: Passed to the loader's state_dict, for training loops that prefetch batches.
            end_epoch: Passed to the loader's state_dict, if the rest of this epoch will not be read.

        Raises:
            RuntimeError: A rank did not call this method within the loader's or the process group's timeout.
            ValueError: The ranks are at different steps.
        """
        loader = self.loader
        # A subclass may override state_dict without the end_epoch argument.
        state = loader.state_dict(back, end_epoch=True) if end_epoch else loader.state_dict(back)
        if isinstance(loader, Loader):
            return loader._of_all_ranks(gather(state, self._group, loader._reader.timeout))
        from ._dataloader.state import record  # imports torch

        return record.merge_rank_states(
            gather((state, record.comparable_batch_count(state)), self._group, _unwrap(loader).timeout)
        )

    def load_state_dict(self, state_dict: Mapping[str, Any] | Sequence[Mapping[str, Any]]) -> None:
        """Restore the loader's position, without waiting for other ranks.

        Args:
            state_dict: A result of AllRanks.state_dict, a result of the loader's own state_dict, or a list with one
                state per rank.
        """
        if isinstance(self.loader, Loader):
            self.loader.load_state_dict(state_dict)
            return
        from ._dataloader.state import record

        if is_sequence(state_dict):
            if not state_dict:
                raise ValueError(
                    "load_state_dict received an empty list. Pass a state dict, or a list with one state per rank."
                )
            state_dict = record.merge_rank_states(
                {rank: (state, record.comparable_batch_count(state)) for rank, state in enumerate(state_dict)}
            )
        self.loader.load_state_dict(state_dict)  # type: ignore[arg-type]  # the loader rejects other sequences


def _is_supported(loader: object) -> bool:
    """Report whether loader is a shardfeed Loader or DataLoader."""
    if isinstance(loader, Loader):
        return True
    return bool(dataloader_class(_unwrap(loader))) and hasattr(loader, "state_dict")


def _unwrap(loader: object) -> Any:
    """Return the DataLoader inside an Accelerate or Fabric wrapper, or the loader itself if it is not wrapped."""
    return getattr(loader, "base_dataloader", getattr(loader, "_dataloader", loader))
