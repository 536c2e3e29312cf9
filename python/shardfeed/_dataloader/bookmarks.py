"""Look up the Dataset's state in the marks and bookmarks of an IterableDataset.

A Mark is a position: the number of batches read so far (`reads`), and their checksum. Its Bookmark is an earlier point
from which reading can restart. An iteration's first bookmark, called the opening, is taken just before iter(dataset).

A bookmark has two fields for the Dataset's state_dict. Normally `state` is from the bookmark itself, and `end_state` is
from after the last row. While the bookmark is still the opening, end_state has a second use, shown in the second line:

    Position                   bookmark.reads   bookmark.state             bookmark.end_state
    before the first batch     0                before iter(dataset)       None
    after the first batch      0                before iter(dataset)       after the first batch
    after a later batch        n > 0            after n batches            None
    after the last row         unchanged        unchanged                  after the last row

With workers, the state from before iter(dataset) is not saved, and is None instead.
"""

from __future__ import annotations

from .record import Bookmark, Mark


def holds_state(mark: Mark | None) -> bool:
    """Report whether a mark contains the Dataset's state_dict from after at least one batch."""
    if mark is None or mark.bookmark is None:
        return False
    return mid_iteration_state(mark.bookmark) is not None or has_state_after_first_batch(mark)


def mid_iteration_state(bookmark: Bookmark) -> str | None:
    """Return the Dataset's state at a bookmark that follows at least one batch. For the opening, return None."""
    return bookmark.state if bookmark.reads else None


def has_state_after_first_batch(mark: Mark) -> bool:
    """Report whether a mark is after the first batch of an iteration, and has the Dataset's state from there."""
    bookmark = mark.bookmark
    if bookmark is None or mark.reads != 1 or mark.ended:
        return False
    is_opening = mid_iteration_state(bookmark) is None
    return is_opening and bookmark.end_state is not None


def bookmarked_after_first_batch(mark: Mark) -> Mark:
    """Return the mark with its bookmark moved to just after the first batch. Requires has_state_after_first_batch."""
    assert mark.bookmark is not None
    return mark._replace(
        bookmark=mark.bookmark._replace(reads=mark.reads, checksum=mark.checksum, state=mark.bookmark.end_state)
    )
