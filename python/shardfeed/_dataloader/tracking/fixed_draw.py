"""Stop a DataLoader that would omit the same rows from every epoch.

Indexing a weighted or mixed Dataset always returns the rows of one draw, so a DataLoader cannot draw them again.
"""

from torch.utils.data import DistributedSampler, RandomSampler

from ..._base.warning import warn
from ..._data.draws import describe_fixed_draw
from ..state.record import Record
from ..state.sampler_stack import SamplerStack


class FixedDrawCheck:
    """Warns in the first epoch of a shuffled draw that omits rows, and raises ValueError when another epoch starts."""

    def __init__(self) -> None:
        self._problem: str | None = None  # None until the first iteration, and "" if there is no problem
        self._batches = 0  # the batches that earlier iterations have delivered
        self._first_epoch: int | None = None  # the earliest epoch that batches() has read

    def begin_iteration(self, samplers: SamplerStack, previous: Record | None, loaded: Record | None) -> None:
        """Check an iteration that follows `previous`, or that resumes from the state `loaded`."""
        if not self._has_problem(samplers):
            return
        # Count batches rather than iterations, because a program may look at a few batches before it trains.
        if loaded is not None:
            self._batches = loaded.given if loaded.over else 0
        elif previous is not None:
            self._batches += previous.given
        if self._batches >= max(1, len(samplers.outer)):
            self._refuse()

    def enter_epoch(self, samplers: SamplerStack, epoch: int) -> None:
        """Check an epoch of DataLoader.batches."""
        if not self._has_problem(samplers):
            return
        if self._first_epoch is not None and epoch > self._first_epoch:
            self._refuse()
        self._first_epoch = epoch

    def _has_problem(self, samplers: SamplerStack) -> bool:
        if self._problem is None:
            problem = describe_fixed_draw(samplers.dataset) if _is_plain_shuffle(samplers) else ""
            if problem:
                warn(f"Starting a second epoch will fail: {problem}.")
            self._problem = problem
        return bool(self._problem)

    def _refuse(self) -> None:
        raise ValueError(f"Cannot start another epoch: {self._problem}.")


def _is_plain_shuffle(samplers: SamplerStack) -> bool:
    """Report whether the loader shuffles its Dataset, and has only samplers from PyTorch and Accelerate."""
    if not all(type(member).__module__.startswith(("torch.", "accelerate.")) for member in samplers.members):
        return False
    return any(
        isinstance(member, RandomSampler) or (isinstance(member, DistributedSampler) and member.shuffle)
        for member in samplers.members
    )
