"""Keep the count of iterations that Accelerate and Fabric pass to set_epoch.

In a new process, it would start at 0 again.
"""

from __future__ import annotations

from .protocols import Record


def note_epoch(record: Record | None, epoch: int | None) -> None:
    """Record the epoch that a framework set before the first batch, if the sampler has no `epoch` attribute."""
    if record is not None and record.epoch is None and record.framework_epoch is None and epoch is not None:
        record.framework_epoch = int(epoch)


def next_epoch(record: Record | None) -> int | None:
    """Return the epoch in which a framework goes on from a loaded record, or None if it is unknown."""
    if record is None:
        return None
    epoch = record.next_epoch
    if epoch is None and record.framework_epoch is not None:
        epoch = record.framework_epoch + int(record.over)
    return epoch
