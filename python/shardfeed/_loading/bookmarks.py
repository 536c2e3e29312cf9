"""Remember the bookmarks of Streams, so that state_dict and a new Go process have them if the old process ends.

Bookmarks are text that Go writes: see pipeline/internal/streamstate. They also have the counts of delivered rows. Python
asks for them at each state_dict, and about once a second during an iteration. It keeps each answer with its position,
an epoch and a batch. Bookmarks from an earlier position still give the right rows, and only cost more work.
"""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from time import monotonic

from .._feed.process import Feed

_INTERVAL = 1.0  # seconds between two requests during an iteration: about the work that a new process repeats
_KEPT = 256  # answers. The latest isn't enough: the workers are ahead of the loop, and bookmarks from after its position are of no use.
_PATIENCE = 5  # seconds


def as_own(bookmarks: str) -> str:
    """Mark bookmarks as those with which a rank continues its own run. After a change, Go otherwise requires those of all ranks."""
    return f"{as_saved(bookmarks)} own".lstrip()


def as_saved(bookmarks: str) -> str:
    """Undo as_own."""
    return " ".join(word for word in bookmarks.split() if word != "own")


class Bookmarks:
    """The bookmarks of the latest state that was loaded, and those of some batches since."""

    _reached = (0, 0)  # the epoch and batch after the last one that the loop got, or of the state that was loaded since
    _is_unchecked = False  # whether no batch has come since bookmarks were loaded

    def __init__(self) -> None:
        self._loaded = ""
        self._seen: deque[tuple[tuple[int, int], str]] = deque(maxlen=_KEPT)
        self._due = 0.0

    def copy(self) -> Bookmarks:
        """Return the same bookmarks for another Loader."""
        other = Bookmarks()
        other._loaded = self._loaded
        other._reached = self._reached
        other._seen.extend(self._seen)
        return other

    def load(self, text: str, epoch: int, batch: int) -> None:
        """Keep the bookmarks of a loaded state, whose next batch is this one."""
        self._reached = epoch, batch
        self._due = 0.0
        self._is_unchecked = bool(text)
        if text:
            self._loaded = text
            self._seen.clear()
            self._seen.append((self._reached, text))

    def give(self, feed: Feed | None, epoch: int, batch: int) -> None:
        """Note that the loop gets a batch."""
        if (epoch, batch) != self._reached:
            _report_jump(feed, self._reached, (epoch, batch))
            self._seen = deque((seen for seen in self._seen if seen[0] < (epoch, batch)), _KEPT)
            self._reached = epoch, batch
            self.ask(feed, epoch, batch)
        self._reached = epoch, batch + 1
        if self._is_unchecked:  # a change takes effect before the first batch, and the loaded bookmarks lack it
            self._is_unchecked = False
            self.ask(feed, epoch, batch + 1)

    def limit(self, epoch: int, batch: int) -> tuple[int, int]:
        """Return a position, but none after the last batch that the loop got. Skipped batches must not count as delivered."""
        return min((epoch, batch), self._reached)

    def known(self, epoch: int, batch: int) -> str:
        """Return the latest remembered bookmarks that are from this position or an earlier one."""
        wanted = self.limit(epoch, batch)
        earlier = [seen for seen in reversed(self._seen) if seen[0] <= wanted]
        position, text = max(earlier, key=lambda seen: seen[0], default=(wanted, self._loaded))
        return text if position == wanted else _with_count_position(text, position)

    def for_new_process(self, epoch: int, batch: int) -> str:
        """Return the known bookmarks, marked as the rank's own unless they are those that were loaded."""
        known = self.known(epoch, batch)
        return known if known == self._loaded else as_own(known)

    def ask(self, feed: Feed | None, epoch: int, batch: int) -> str:
        """Return the bookmarks for the state whose next batch is this one. If the process doesn't answer, return those known."""
        epoch, batch = self.limit(epoch, batch)
        if feed is None or feed.forked or feed.broken:
            return self.known(epoch, batch)
        with suppress(RuntimeError, OSError):
            calls = feed.connect()  # a signal handler may have interrupted a call on the usual socket
            calls.limit(_PATIENCE, lambda _: TimeoutError())
            with calls.socket:
                text = str(calls.call({"Bookmarks": {"Epoch": epoch, "Index": batch}}))
            if not self._seen or self._seen[-1] != ((epoch, batch), text):
                self._seen.append(((epoch, batch), text))
            return text
        return self.known(epoch, batch)

    def follow(self, feed: Feed, epoch: int, batch: int) -> None:
        """Ask for the bookmarks, unless that was done a moment ago."""
        if monotonic() >= self._due:
            self.ask(feed, epoch, batch)
            self._due = monotonic() + _INTERVAL


def _with_count_position(bookmarks: str, position: tuple[int, int]) -> str:
    """Return bookmarks whose counts name the position that they are from, which is earlier than that of their state."""
    mark = "@{}.{}".format(*position)
    return " ".join(word + mark if word.startswith("#") and "@" not in word else word for word in bookmarks.split())


def _report_jump(feed: Feed | None, reached: tuple[int, int], position: tuple[int, int]) -> None:
    """Tell Go that the loop has jumped to a position, so that it doesn't count the batches between as delivered."""
    steps = {"Epoch": reached[0], "Index": reached[1] - 1}, {"Epoch": position[0], "Index": position[1]}
    if feed is not None:
        with suppress(RuntimeError):  # the process has ended, which the next batch reports
            feed.calls().call({"Jump": steps})
