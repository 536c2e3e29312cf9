"""Tell the labels of a batch from its images, by their sizes.

An array keeps all memory alive that it is a view of. Loops collect labels, so those must not share memory with images.
"""

LARGE = 1 << 16  # bytes from which a column may have minor ones beside it


def is_minor(size: int, largest: int) -> bool:
    """Report whether a column is so much smaller than the largest of its batch that a copy of it costs little."""
    return largest >= LARGE and size * 8 <= largest
