"""Checksum all stored rows of a part, so that they can be recomputed and compared.

A block's checksum depends on where the block starts and ends, and a part can have millions of blocks. So the blocks
are grouped into segments: runs of consecutive blocks that were read with the same size limit. Reading a segment's rows
with that limit gives the same blocks again, so one running checksum per segment is enough.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from hashlib import blake2b
from typing import NamedTuple


class Segment(NamedTuple):
    """A checksum of the output for `rows` source rows from index `first`, read in blocks of up to `size_limit` rows."""

    first: int
    rows: int
    size_limit: int
    hash: str

    @property
    def span(self) -> range:
        return range(self.first, self.first + self.rows)

    def extended(self, rows: int, block_hash: str) -> Segment:
        """Return this segment with one more block, which covers `rows` source rows."""
        running_hash = blake2b(f"{self.hash} {rows} {block_hash}".encode(), digest_size=8).hexdigest()
        return Segment(self.first, self.rows + rows, self.size_limit, running_hash)


def covers(spans: Iterable[range], wanted: range) -> bool:
    """Return whether every row in `wanted` is in one of `spans`, which are sorted by their first row."""
    end = wanted.start
    for span in spans:
        if span.start <= end:
            end = max(end, span.stop)
    return end >= wanted.stop


def find_mismatch(
    segments: Sequence[Segment],
    samples: dict[range, str],
    blocks: Iterator[tuple[int, str]],
    on_progress: Callable[[int], object],
) -> range | None:
    """Return a range of source rows that contains a changed row, or None if `blocks` match all of `segments`.

    `blocks` yields the source row count and checksum of each recomputed block. It is not read beyond the last segment.
    `samples` has the checksums of some single blocks, which reveal a change sooner, and locate it more precisely.
    They are the only check for a segment without a checksum.
    `on_progress` is called with the number of source rows compared so far. Raise ValueError if `blocks` ends early.
    """
    compared = 0
    for segment in segments:
        recomputed = Segment(segment.first, 0, segment.size_limit, "")
        while recomputed.rows < segment.rows:
            rows, block_hash = next(blocks, (0, ""))
            if not rows:
                raise ValueError(
                    f"The source has only {recomputed.span.stop} rows, but write() needs to continue from row "
                    f"{segments[-1].span.stop}. Make sure that the source has not changed since the write started."
                )
            span = range(recomputed.span.stop, recomputed.span.stop + rows)
            if samples.get(span, block_hash) != block_hash:
                return span
            recomputed = recomputed.extended(rows, block_hash)
            compared += rows
            on_progress(compared)
        if segment.hash and recomputed != segment:
            return segment.span
    return None
