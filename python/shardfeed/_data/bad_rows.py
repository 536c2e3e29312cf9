"""Rows that can't be read: the limit that skip_bad sets, and the replacements that Go has chosen."""

from __future__ import annotations

from collections.abc import Collection


def may_skip(row: int | str, skipped: Collection[int | str], limit: int) -> bool:
    """Report whether a bad row may be skipped after these others. A row counts once, however often it is read."""
    return row in skipped or len(skipped) < limit


def samples_in(payload: bytearray) -> list[int]:
    """Return the samples whose rows a payload of Go has. Others than those asked for replace the rows of a lost shard."""
    numbers = memoryview(payload)
    count = numbers[-8:].cast("q")[0]
    return numbers[-8 * (2 * count + 2) : -8 * (count + 2)].cast("q").tolist()


def too_many(limit: int) -> str:
    """Return the end of the message for a bad row that may not be skipped."""
    return f": more than {limit} rows can't be read (skip_bad)"
