"""The calls of @read_ahead methods that one batch is expected to make.

Each expected call is a Read. When __getitem__ makes a call, the Scheduler takes the matching Read out of the Plan.

A Read serves a call only if their indices are equal and have the same type, because the type may affect the result.
There is one exception, for a __getitem__ that calls self.read(int(index)). Suppose the sampler yields numpy.int64:

 1. The plan expects read(numpy.int64(7)), but the first call is read(7).
 2. That Read has not started, so it accepts the plain int.
 3. The Scheduler remembers this, and converts the method's other indices to int before it starts their Reads.
"""

import operator
from collections import defaultdict, deque
from collections.abc import Hashable
from dataclasses import dataclass
from numbers import Integral

from ..._base.hints import Index, UserDataset
from .decorator import Mark
from .threads import Call

Method = tuple[int, Mark]  # the id of a Dataset, and one of its marked methods


@dataclass
class Read:
    """One predicted call to a @read_ahead method."""

    dataset: UserDataset
    mark: Mark
    index: Index  # the method's argument
    row: Index  # the sampler's index, for error messages
    call: Call | None = None  # the background call, or None if the Read has not started

    @property
    def method(self) -> Method:
        return id(self.dataset), self.mark

    def accepts_index_type(self, index: Index) -> bool:
        """Report whether this planned read can serve a call with `index`, judging only by the type of the index.

        The type must be that of self.index. A plain int is also accepted until the read has started.
        """
        if type(index) is type(self.index):
            return True
        has_started = self.call is not None
        return type(index) is int and not has_started  # the exception for int(index)


class Plan:
    """The Reads of one batch that __getitem__ hasn't asked for yet."""

    def __init__(self, task: object) -> None:
        self.task = task  # held, so that its id stays unique
        self.rows = 0  # the number of rows in the batch
        # The Reads by method and index. A key has several Reads if the batch repeats a row.
        self.reads: defaultdict[tuple[Method, Hashable], deque[Read]] = defaultdict(deque)

    def take(self, method: Method, index: Index) -> Read | None:
        """Remove and return the read that was planned for the call method(index), or None if there is none."""
        reads = self.reads.get((method, index_key(index)))
        return reads.popleft() if reads and reads[0].accepts_index_type(index) else None

    def pending_reads(self, method: Method) -> list[Read]:
        """Return the planned reads for `method` that __getitem__ has not requested yet."""
        return [read for (other, _), reads in self.reads.items() if other == method for read in reads]

    def cancel_unused(self) -> list[Read]:
        """Cancel and return the planned reads that __getitem__ never requested."""
        remaining = [read for reads in self.reads.values() for read in reads]
        for read in remaining:
            if read.call is not None:
                read.call.cancel()
        return remaining


def is_integer(index: Index) -> bool:
    """Report whether `index` is a Python or NumPy integer, or a zero-dimensional integer tensor or array."""
    if isinstance(index, Integral):
        return True
    is_scalar = getattr(index, "ndim", None) == 0 and hasattr(index, "item")
    return is_scalar and type(index.item()) is int


def index_key(index: Index) -> Hashable:
    """Convert a dataset index to a dict key. An unhashable index, such as a list, gets a key that never matches."""
    if is_integer(index):
        return operator.index(index)
    try:
        hash(index)
    except TypeError:
        return object()
    key: Hashable = index
    return key
