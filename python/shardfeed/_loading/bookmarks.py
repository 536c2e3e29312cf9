"""Remember the bookmarks of streams, in case their Go process ends."""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from time import monotonic

from .._feed.process import Feed

_INTERVAL = 1.0  # seconds between two looks during a pass: about the work that a new process repeats
_KEPT = 256  # looks. The steps for workers are ahead of the loop, and a later bookmark is of no use.
_PATIENCE = 5  # seconds


class Bookmarks:
    """The bookmarks of the latest state that was loaded, and those of some batches since."""

    def __init__(self) -> None:
        self._loaded = ""
        self._seen: deque[tuple[tuple[int, int], str]] = deque(maxlen=_KEPT)
        self._due = 0.0

    def copy(self) -> Bookmarks:
        """Return the same bookmarks for another Loader."""
        other = Bookmarks()
        other._loaded = self._loaded
        other._seen.extend(self._seen)
        return other

    def load(self, text: str) -> None:
        """Keep the bookmarks of a state."""
        if text and text != self._loaded:
            self._loaded = text
            self._seen.clear()

    def known(self, epoch: int, batch: int) -> str:
        """Return the latest bookmarks that aren't after a batch."""
        earlier = [seen for seen in reversed(self._seen) if seen[0] <= (epoch, batch)]
        return max(earlier, key=lambda seen: seen[0])[1] if earlier else self._loaded

    def ask(self, feed: Feed | None, epoch: int, batch: int) -> str:
        """Return the bookmarks for the state whose next batch is this one. If the process doesn't answer, return those known."""
        if feed is None or feed.forked or feed.broken:
            return self.known(epoch, batch)
        with suppress(RuntimeError, OSError):
            calls = feed.connect()  # a signal handler may have interrupted a call on the usual socket
            calls.limit(_PATIENCE, lambda _: TimeoutError())
            with calls.socket:
                text = str(calls.call({"Bookmarks": {"Epoch": epoch, "Index": batch}}))
            if not self._seen or self._seen[-1][1] != text or self._seen[-1][0] > (epoch, batch):
                self._seen.append(((epoch, batch), text))
            return text
        return self.known(epoch, batch)

    def follow(self, feed: Feed, epoch: int, batch: int) -> None:
        """Ask for the bookmarks, unless that was done a moment ago."""
        if monotonic() >= self._due:
            self.ask(feed, epoch, batch)
            self._due = monotonic() + _INTERVAL
