"""Cache the bookmarks of Streams, so that they survive if the reader process exits.

A Stream is read in lanes, each a sequence of files. Bookmarks record how far each lane has read, and how many rows were
delivered. Go encodes them as a string of space-separated words: see internal/engine/streamstate.

Python requests the bookmarks at each state_dict call, and about once per second during an iteration. It caches each
answer with its position, an (epoch, batch) pair. Resuming with bookmarks from an earlier position still yields the
right rows, but repeats some work.

If a Stream's configuration has changed, Go normally requires the bookmarks of all ranks. The extra word "own" lifts
that requirement, for a rank that merely continues its own run.

A Feed is the connection to the reader process.
"""

from collections import deque
from contextlib import suppress
from time import monotonic

from .._feed.process import Feed

_INTERVAL = 1.0  # seconds between requests, which is roughly the work that a restarted process has to repeat
# The number of cached answers. The newest alone is not enough: prefetching runs ahead of the training loop, and
# bookmarks from beyond the loop's position cannot be used.
_CACHE_SIZE = 256
_TIMEOUT = 5  # seconds to wait for the reader process


class Bookmarks:
    """A cache of a Stream's bookmarks (file positions), from the last loaded state and from recent batches."""

    _reached = (0, 0)  # the position of the next batch that the training loop is expected to receive
    _is_unchecked = False  # whether bookmarks were just loaded, and no batch has been delivered since

    def __init__(self) -> None:
        self._loaded = ""  # the bookmarks of the last loaded state
        self._seen: deque[tuple[tuple[int, int], str]] = deque(maxlen=_CACHE_SIZE)  # (position, bookmarks) pairs
        self._due = 0.0  # the time of the next periodic request

    def copy(self) -> Bookmarks:
        """Return an independent copy, for a copy of the Loader."""
        other = Bookmarks()
        other._loaded = self._loaded
        other._reached = self._reached
        other._seen.extend(self._seen)
        return other

    def load(self, bookmarks: str, epoch: int, batch: int) -> None:
        """Record that a checkpoint resumes at (epoch, batch), and cache its `bookmarks` (file positions).

        They replace the entire cache, unless `bookmarks` is empty.
        """
        self._reached = epoch, batch
        self._due = 0.0
        self._is_unchecked = bool(bookmarks)
        if bookmarks:
            self._loaded = bookmarks
            self._seen.clear()
            self._seen.append((self._reached, bookmarks))

    def record_delivery(self, feed: Feed | None, epoch: int, batch: int) -> None:
        """Record that the training loop has received the given batch of the given epoch."""
        if (epoch, batch) != self._reached:  # the loop has jumped, for example by skipping batches
            self._handle_jump(feed, epoch, batch)
        self._reached = epoch, batch + 1
        if self._is_unchecked:  # this is the first batch since load()
            # By now, Go has applied any configuration change, so the loaded bookmarks may be stale.
            self._is_unchecked = False
            self.fetch(feed, epoch, batch + 1)

    def _handle_jump(self, feed: Feed | None, epoch: int, batch: int) -> None:
        """Notify the reader process that training jumped to (epoch, batch), and update the cached file positions."""
        _report_jump(feed, self._reached, (epoch, batch))
        earlier = [(position, text) for position, text in self._seen if position < (epoch, batch)]
        self._seen = deque(earlier, maxlen=_CACHE_SIZE)
        self._reached = epoch, batch  # set this first, because fetch clamps its position to _reached
        self.fetch(feed, epoch, batch)

    def refresh_if_due(self, feed: Feed, epoch: int, batch: int) -> None:
        """Fetch and cache the Stream's file positions for (epoch, batch), at most once every _INTERVAL seconds."""
        if monotonic() >= self._due:
            self.fetch(feed, epoch, batch)
            self._due = monotonic() + _INTERVAL

    def fetch(self, feed: Feed | None, epoch: int, batch: int) -> str:
        """Request, cache and return the bookmarks for resuming at (epoch, batch).

        If the reader process does not answer, return the nearest cached bookmarks instead.
        """
        epoch, batch = self.clamp_to_delivered(epoch, batch)
        if feed is None or feed.forked or feed.broken:  # there is no reader process that this process can use
            return self.cached(epoch, batch)
        with suppress(RuntimeError, OSError):
            # Open a new socket, since we may be in a signal handler that has interrupted a call on the usual one.
            calls = feed.connect()
            calls.set_timeout(_TIMEOUT, lambda _: TimeoutError())
            with calls.socket:
                text = str(calls.call({"Bookmarks": {"Epoch": epoch, "Index": batch}}))
            if not self._seen or self._seen[-1] != ((epoch, batch), text):
                self._seen.append(((epoch, batch), text))
            return text
        return self.cached(epoch, batch)

    def cached(self, epoch: int, batch: int) -> str:
        """Return the most recent cached bookmarks (file positions) at or before (epoch, batch).

        If there are none, return the bookmarks from the last loaded checkpoint.
        """
        wanted = self.clamp_to_delivered(epoch, batch)
        # If a position was cached more than once, its latest answer wins.
        usable = {position: text for position, text in self._seen if position <= wanted}
        if not usable:
            return self._loaded
        nearest = max(usable)
        if nearest == wanted:
            return usable[nearest]
        return _label_row_counts(usable[nearest], nearest)

    def clamp_to_delivered(self, epoch: int, batch: int) -> tuple[int, int]:
        """Return the earlier of (epoch, batch) and the position just after the last delivered batch.

        Loader.skip can move the Loader beyond that position, but the rows that it skips must not count as delivered.
        """
        return min((epoch, batch), self._reached)

    def cached_for_restart(self, epoch: int, batch: int) -> str:
        """Return the cached bookmarks (file positions) from which a new reader process can resume at (epoch, batch).

        Those that this run produced are marked "own", so that the reader does not need those of the other ranks.
        """
        cached = self.cached(epoch, batch)
        is_from_this_run = cached != self._loaded  # apart from the loaded state, only this run adds to the cache
        return add_own_flag(cached) if is_from_this_run else cached


def add_own_flag(bookmarks: str) -> str:
    """Append the word "own" to `bookmarks`, a Stream's encoded file positions.

    The word tells the reader process that this rank is continuing its own run, so it can resume without the file
    positions of the other ranks.
    """
    return f"{remove_own_flag(bookmarks)} own".lstrip()


def remove_own_flag(bookmarks: str) -> str:
    """Undo add_own_flag. The flag applies only to the current run, and must not be saved in a checkpoint."""
    return " ".join(word for word in bookmarks.split() if word != "own")


def _label_row_counts(bookmarks: str, position: tuple[int, int]) -> str:
    """Label the row counts in older bookmarks with the position at which they were taken.

    Without the label, Go would assume that the counts include every batch up to the position that it resumes at.
    A count is a word that starts with "#". At epoch 0, batch 12, it gets the suffix "@0.12", unless it has one already.
    """
    mark = "@{}.{}".format(*position)
    return " ".join(word + mark if word.startswith("#") and "@" not in word else word for word in bookmarks.split())


def _report_jump(feed: Feed | None, old_position: tuple[int, int], new_position: tuple[int, int]) -> None:
    """Notify the reader process of a jump between (epoch, batch) positions, so it does not count skipped batches."""
    from_epoch, from_batch = old_position
    to_epoch, to_batch = new_position
    last_delivered = {"Epoch": from_epoch, "Index": from_batch - 1}
    destination = {"Epoch": to_epoch, "Index": to_batch}
    if feed is not None:
        with suppress(RuntimeError):  # if the process has exited, reading the next batch reports it
            feed.calls().call({"Jump": (last_delivered, destination)})
