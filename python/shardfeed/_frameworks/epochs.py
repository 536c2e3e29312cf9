"""Save and restore the epoch counter that Accelerate and Fabric pass to a sampler's set_epoch.

Otherwise the counter would restart at 0 in a resumed run.
"""

from .protocols import Record


def record_epoch(record: Record | None, epoch: int | None) -> None:
    """Store the framework's epoch number in `record`, unless the record already contains an epoch.

    This is needed for samplers that have no `epoch` attribute.
    """
    if record is None or epoch is None:
        return
    if record.epoch is None and record.framework_epoch is None:
        record.framework_epoch = int(epoch)


def next_epoch(record: Record | None) -> int | None:
    """Return the epoch at which training resumes from the saved `record`, or None if it is unknown."""
    if record is None:
        return None
    epoch = record.next_epoch
    if epoch is None and record.framework_epoch is not None:
        epoch = record.framework_epoch + int(record.over)
    return epoch
