"""The limit that skip_bad sets on rows that can't be read."""

from __future__ import annotations

from collections.abc import Collection


def may_skip(row: int, skipped: Collection[int], limit: int) -> bool:
    """Report whether a bad row may be skipped after these others. A row counts once, however often it is read."""
    return row in skipped or len(skipped) < limit


def too_many(limit: int) -> str:
    """Return the end of the message for a bad row that may not be skipped."""
    return f": more than {limit} rows can't be read (skip_bad)"
