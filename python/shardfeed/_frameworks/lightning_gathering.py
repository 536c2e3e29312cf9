"""Put the states of all ranks into the checkpoints of Lightning and Fabric, which write only what rank 0 has.

All ranks call the functions that save, so the states can be gathered there. A Loader's state is replaced by that of all
ranks, which has the same keys and loads in the same way. The program hasn't asked for that, so it keeps its checkpoint
if the states don't fit together, or if an exception makes one rank save alone. It then gets a warning.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, TypeVar

from .._base.warning import ResumeWarning, warn
from .._running.gathering import gather
from .protocols import LoaderLike
from .wrapping import Function, around, is_loader

if TYPE_CHECKING:
    from typing_extensions import TypeGuard

_T = TypeVar("_T")

_PATIENCE = 10  # seconds that a rank waits for the others after an exception, which they may not have


def of_ranks(trainer: Any, value: _T) -> dict[int, _T] | None:
    """Return the value of each rank of a Trainer, or None if an exception has stopped only some ranks."""
    if trainer.world_size == 1:  # a process group may be the program's own
        return {0: value}
    try:
        return gather(value, timeout=_PATIENCE if trainer.interrupted else 0)
    except RuntimeError:
        if not trainer.interrupted:
            raise
    _warn_of_one_state(
        "The loader states of the other ranks could not be gathered, because an exception interrupted training on "
        "this rank."
    )
    return None


def joined(loader: LoaderLike, own: dict[str, Any], states: dict[int, dict[str, Any]] | None) -> dict[str, Any]:
    """Return the state of all ranks of a Loader, or else this rank's own."""
    if states is None or len(states) == 1:
        return own
    try:
        return dict(loader._of_all_ranks(states))
    except ValueError as error:
        _warn_of_one_state(str(error))
        return own


def needs_gathering(loader: object) -> TypeGuard[LoaderLike]:
    """Report whether an object is a Loader whose state is to be replaced by that of all ranks."""
    return is_loader(loader) and bool(loader._needs_gathering)


@around
def saving_in_fabric(
    original: Function, self: Any, path: object, state: dict[str, Any], *args: object, **kwargs: object
) -> object:
    if self.world_size > 1:
        state = {key: _state_in_fabric(value) if needs_gathering(value) else value for key, value in state.items()}
    return original(self, path, state, *args, **kwargs)


def _state_in_fabric(loader: LoaderLike) -> dict[str, Any]:
    own = loader.state_dict()
    return joined(loader, own, gather(own))


def _warn_of_one_state(reason: str) -> None:
    warn(
        "The checkpoint contains the loader's state for only one rank. Resuming from it may be slow or produce "
        "different rows. To avoid this, resume from a checkpoint that all ranks saved after the same batch, such as "
        f"one from ModelCheckpoint. Cause: {reason}",
        ResumeWarning,
    )
