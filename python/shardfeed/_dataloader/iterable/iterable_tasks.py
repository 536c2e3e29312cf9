"""The tasks that the main process sends to the reader of an IterableDataset, and the problems that it may report.

A reader runs in each worker, or in the main process if there are no workers.

A Mark is a position in one worker's copy of the Dataset: the number of batches read so far, and their checksum.
"""

from enum import Enum, auto
from typing import NamedTuple

from ..._random.states import States
from ..state.record import Mark

UNCHECKED = (
    "The IterableDataset was restored from its state_dict, but rows may be repeated or skipped: shardfeed read a "
    "batch to check the position, and that batch does not match the saved run. Check for changed data, unsaved random "
    "number generators, and nondeterministic values such as timestamps."
)


class ReadTask(NamedTuple):
    """A request to read the next batch."""

    rows: list[None] | None  # the stand-in indices for PyTorch's fetcher, one per row; None if batch_size is None
    key: str  # the text from which seeds for albumentations are derived

    def describe(self) -> str:
        """Return a description of the task for error messages."""
        return "a batch of the IterableDataset"


class BeginTask(NamedTuple):
    """A request to start or resume an iteration. It is optional for a new worker that starts at the first row."""

    read: ReadTask  # used to read batches while resuming
    shared_seed: int | None  # PyTorch's seed for DataPipes, which all ranks share
    previous: Mark | None = None  # the last mark of the previous iteration, which is restored first
    mark: Mark | None = None  # the position to resume from
    now: States | None = None  # without workers, the global RNG states when the state was saved
    ahead: int = 0  # without workers, the number of batches that had been read beyond the mark
    from_start: bool = False  # whether to reach the mark by reading all earlier batches, instead of by loading a state

    def describe(self) -> str:
        """Return a description of the task for error messages."""
        return "the start of the IterableDataset"


class ResumeProblem(Enum):
    """A problem with the Dataset's state, found while resuming. A BeginTask returns it in Result.batch."""

    WRONG = auto()  # the state led to a different batch; the reader waits for a BeginTask with from_start
    UNCHECKED = auto()  # the reader continues from the state, but could not verify a batch
    UNKNOWN_START = auto()  # the mark is before the first batch, and the state does not reliably rewind the Dataset
