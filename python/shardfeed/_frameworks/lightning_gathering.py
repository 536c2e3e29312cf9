"""Add the loader states of all ranks to Lightning and Fabric checkpoints, which normally contain only rank 0's.

Every rank calls the framework's save function, so the states can be gathered there. A Loader's state is replaced
with a combined state, which has the same keys and is loaded in the same way. The program did not ask for this, so
it must not lose its checkpoint if the states are inconsistent, or if an exception causes only one rank to save. In
those cases, a single rank's state is saved with a warning.
"""

from typing import Any, TypeGuard

from .._base.warning import ResumeWarning, warn
from .._running.gathering import gather
from .protocols import LoaderLike
from .wrapping import Function, around, is_loader


_INTERRUPT_TIMEOUT = 10  # seconds to wait for the other ranks after an exception, which may be local


def gather_from_ranks[T](trainer: Any, value: T) -> dict[int, T] | None:
    """Gather `value` from all ranks into a dict keyed by rank.

    If training was interrupted by an exception and the other ranks do not respond, warn and return None.
    """
    if trainer.world_size == 1:  # any process group may belong to the program rather than to Lightning
        return {0: value}
    try:
        return gather(value, timeout=_INTERRUPT_TIMEOUT if trainer.interrupted else 0)
    except RuntimeError:
        if not trainer.interrupted:
            raise
    _warn_single_rank_state(
        "The loader states of the other ranks could not be gathered, because an exception interrupted training on "
        "this rank."
    )
    return None


def merge_states(
    loader: LoaderLike, local_state: dict[str, Any], states: dict[int, dict[str, Any]] | None
) -> dict[str, Any]:
    """Merge the per-rank `states` into one. Return `local_state` if they are unavailable or inconsistent."""
    if states is None or len(states) == 1:
        return local_state
    try:
        return dict(loader._of_all_ranks(states))
    except ValueError as error:
        _warn_single_rank_state(str(error))
        return local_state


def needs_gathering(loader: object) -> TypeGuard[LoaderLike]:
    """Report whether `loader` is a Loader whose state must be gathered from all ranks for a checkpoint."""
    return is_loader(loader) and bool(loader._needs_gathering)


@around
def on_fabric_save(
    original: Function, self: Any, path: object, state: dict[str, Any], *args: object, **kwargs: object
) -> object:
    """Wrap Fabric.save to gather the Loader states of all ranks into the checkpoint."""
    if self.world_size > 1:
        state = {key: _gather_state(value) if needs_gathering(value) else value for key, value in state.items()}
    return original(self, path, state, *args, **kwargs)


def _gather_state(loader: LoaderLike) -> dict[str, Any]:
    local_state = loader.state_dict()
    return merge_states(loader, local_state, gather(local_state))


def _warn_single_rank_state(reason: str) -> None:
    warn(
        "The checkpoint contains the loader's state for only one rank. Resuming from it may be slow or produce "
        "different rows. To avoid this, resume from a checkpoint that all ranks saved after the same batch, such as "
        f"one from ModelCheckpoint. Cause: {reason}",
        ResumeWarning,
    )
