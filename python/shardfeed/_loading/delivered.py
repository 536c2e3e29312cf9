"""Follow the batches of a Stream that the loop gets, so that Go counts only those: see pipeline/internal/tally."""

from __future__ import annotations

from contextlib import suppress

from .._feed.process import Feed


def since(bookmarks: str, place: tuple[int, int]) -> str:
    """Return bookmarks whose counts say that they are from an earlier epoch and batch than their state."""
    mark = "@{}.{}".format(*place)
    return " ".join(word + mark if word.startswith("#") and "@" not in word else word for word in bookmarks.split())


def jump(feed: Feed | None, reached: tuple[int, int], place: tuple[int, int]) -> None:
    """Tell Go that the loop gets the batch at a place, although it had reached another."""
    steps = {"Epoch": reached[0], "Index": reached[1] - 1}, {"Epoch": place[0], "Index": place[1]}
    if feed is not None:
        with suppress(RuntimeError):  # the process has ended, which the next batch reports
            feed.calls().call({"Jump": steps})
