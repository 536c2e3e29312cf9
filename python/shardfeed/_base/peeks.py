"""The rule that distinguishes a peek from a training loop. A peek is an iteration such as next(iter(loader))."""

from __future__ import annotations


def is_peek(batches: int, has_batches_left: bool, prefetched: int = 0) -> bool:
    """Report whether an iteration that the program dropped after this many batches was only a peek."""
    return has_batches_left and not is_several_steps(batches, prefetched)


def is_several_steps(batches: int, prefetched: int = 0) -> bool:
    """Report whether `batches` exceeds the number of batches in one training step.

    A step uses one batch, unless Accelerate's dispatcher reads one for each rank. Accelerate prefetches a whole
    step, so a nonzero `prefetched` is the number of batches per step.
    """
    return batches > max(1, prefetched)
