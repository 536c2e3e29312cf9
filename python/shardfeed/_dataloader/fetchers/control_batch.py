"""Choose the row with which a restarted worker checks that the storage responds. See restarting_pool.py.

The neighbors of a row that crashes or hangs often fail too, as the clips of one video do. So the control row is far
from every row that has failed. Its sample is discarded, so the choice affects no batch.
"""

import random
from bisect import bisect_left
from typing import Any

import numpy

from ..._base.hints import Index
from ..._base.indices import row_key
from ..._data.bad_rows import ALL
from ..seeding.batch_seeds import BatchTask
from ..state.allowed_rows import AllowedRows


def choose_control_row(task: BatchTask, allowed: AllowedRows) -> Index | None:
    """Choose a row that is probably readable, to tell a corrupt row from a storage outage.

    The row is far from those on which `task` crashed or hung a worker. Return None if there is no such row.
    """
    failed_keys = set(map(row_key, task.suspect_rows + task.fatal_rows))
    batch = list(task.indices)
    has_integer_rows = all(isinstance(key, int) for key in failed_keys)
    if allowed.bitmap is None or not has_integer_rows:  # only this batch is known of a custom sampler's rows
        failed_offsets = {offset for offset, row in enumerate(batch) if row_key(row) in failed_keys}
        position = _index_far_from(failed_offsets, len(batch))
        return None if position is None else batch[position]

    rows: Any = range(allowed.length)
    if allowed.bitmap != ALL:
        rows = numpy.flatnonzero(numpy.unpackbits(numpy.frombuffer(allowed.bitmap, "uint8"), bitorder="little"))
    position = _index_far_from({bisect_left(rows, int(key) % allowed.length) for key in failed_keys}, len(rows))
    zero = batch[0] * 0  # keeps the index's type
    return None if position is None else zero + int(rows[position])


def _index_far_from(failed: set[int], count: int) -> int | None:
    """Return an index in range(count) that is far from every index in `failed`.

    The index is near the middle of the widest gap, where gaps wrap around at `count`. Return None if `failed` is empty
    or leaves no gap.
    """
    if not failed:
        return None
    starts = sorted(failed)
    ends = [*starts[1:], starts[0] + count]
    gap = max((range(start + 1, end) for start, end in zip(starts, ends)), key=len)
    # The exact middle would be bad too if bad rows come at regular intervals.
    fraction = random.Random(sum(failed)).uniform(0.4, 0.6)
    return gap[int(fraction * len(gap))] % count if gap else None
