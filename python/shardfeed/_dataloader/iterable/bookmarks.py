"""Look up the Dataset's state in the marks and bookmarks of an IterableDataset.

A Mark is a position: the number of batches read so far (`reads`), and their checksum. Its Bookmark is an earlier point
from which reading can restart. An iteration's first bookmark, called the opening, is taken just before iter(dataset).
"""

from ..state.record import Bookmark, Mark


def has_dataset_state(mark: Mark | None) -> bool:
    """Report whether the saved position `mark` includes a Dataset state_dict taken after at least one batch."""
    if mark is None or mark.bookmark is None:
        return False
    return mid_iteration_state(mark.bookmark) is not None or has_state_after_first_batch(mark)


def mid_iteration_state(bookmark: Bookmark) -> str | None:
    """Return the Dataset state saved in `bookmark`, or None if the bookmark is at the start of the epoch.

    The opening's `state` is from before iter(dataset). With workers, it is not saved at all.
    """
    return bookmark.state if bookmark.reads else None


def has_state_after_first_batch(mark: Mark) -> bool:
    """Report whether the position `mark` is exactly one batch into the epoch, and includes the Dataset's state."""
    bookmark = mark.bookmark
    is_after_first_batch = mark.reads == 1 and not mark.ended
    if bookmark is None or not is_after_first_batch:
        return False
    # The bookmark normally lags behind the mark, so it is still the opening. Its end_state is the state that the
    # Dataset is left in if the iteration stops now, which is the state after the first batch.
    is_opening = mid_iteration_state(bookmark) is None
    return is_opening and bookmark.end_state is not None


def bookmark_first_batch(mark: Mark) -> Mark:
    """Return a copy of the position `mark` that resumes after the first batch, instead of re-reading that batch.

    The caller must check has_state_after_first_batch first.
    """
    assert mark.bookmark is not None
    state_after_first_batch = mark.bookmark.end_state
    moved = mark.bookmark._replace(reads=mark.reads, checksum=mark.checksum, state=state_after_first_batch)
    return mark._replace(bookmark=moved)
