"""Validate the Loader's accumulation argument: the number of batches per optimizer step."""

from __future__ import annotations

from .._options.checks import integer


def checked(given: int | None, has_sampler: bool) -> int | None:
    """Validate the accumulation argument, and return it."""
    if given is None:
        return None
    batches = integer("accumulation", given, 1, 2**31 - 1)
    if batches > 1 and has_sampler:
        raise ValueError(
            f"accumulation={batches} cannot be combined with a custom sampler. Remove the sampler, or omit "
            "accumulation and accumulate gradients in your training loop as usual."
        )
    return batches


def compare(given: int | None, theirs: int, setting: str) -> None:
    """Raise ValueError if the Loader's accumulation (given) differs from a framework's setting (theirs)."""
    if given is not None and given != theirs:
        raise ValueError(
            f"The Loader's accumulation={given} does not match {setting}, which is {theirs}. "
            f"Pass accumulation={theirs} to the Loader (or omit it, with a custom sampler), or change that setting."
        )
