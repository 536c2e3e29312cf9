from __future__ import annotations

from typing import Any, Dict, List, Optional, Sequence

from .dropped import DroppedRow
from .moving import BatchMove
from .origins import OFF, Origin, Origins


class Batch(Dict[str, Any]):
    """A dict with the columns of a batch."""

    epoch: Optional[int] = None
    index: Optional[int] = None
    """The number of the batch in its epoch, counted from 0."""
    padded: int = 0
    """The number of rows at the end that repeat others, so that all ranks have
    equally many. Leave them out of an evaluation."""
    sources: Any = None
    """After mix or concat, the number of the data set that each row is from, as int64."""
    dropped: Sequence[DroppedRow] = ()
    """With Loader(drop_bad=True), the (sample, error) of each bad row that was left out of this batch."""

    _cpu_attributes = ("sources", "dropped", "_origins", "_samples")  # moving a batch leaves these where they are
    _origins: Any = None  # Origins, or what the program has assigned
    _samples: Any = None
    _tensors = False  # whether samples has yet to make a tensor of _samples

    @property
    def samples(self) -> Any:
        """The number of each row in the data set, as int64."""
        if self._tensors:
            from torch import from_numpy

            self._samples, self._tensors = from_numpy(self._samples), False
        return self._samples

    @samples.setter
    def samples(self, value: Any) -> None:
        self._samples, self._tensors = value, False

    @property
    def origins(self) -> List[List[Origin]]:
        """For each row, the (source, file, row) of its documents, in their order. It needs Loader(origins=True)."""
        if self._origins is None:
            raise AttributeError(OFF)
        origins: List[List[Origin]] = self._origins.rows() if isinstance(self._origins, Origins) else self._origins
        return origins

    @origins.setter
    def origins(self, value: Any) -> None:
        self._origins = value

    def copy(self) -> "Batch":
        """Return a batch with the same columns."""
        copied = Batch(self)
        copied.__dict__.update(self.__dict__)
        return copied

    def to(self, device: Any, non_blocking: bool = False) -> "Batch":
        """Return a batch with the tensors on the device."""
        move = BatchMove(device, call_to=lambda value: _to_with_optional_non_blocking(value, device, non_blocking))
        moved: Batch = move.run(self.copy())
        return moved


def _to_with_optional_non_blocking(value: Any, device: Any, non_blocking: bool) -> Any:
    """Call value.to, and omit non_blocking if that method rejects the keyword."""
    try:
        return value.to(device, non_blocking=non_blocking)
    except TypeError as error:
        # The method's signature doesn't tell, because it may forward **kwargs to a method without that parameter.
        if "unexpected keyword argument 'non_blocking'" not in str(error):
            raise
    return value.to(device)
