"""Check the option accumulation. Go splits each optimizer step into batches."""

from __future__ import annotations

from .._options.checks import integer


def checked(given: int | None, has_sampler: bool) -> int | None:
    """Check the argument accumulation of a Loader, and return it."""
    if given is None:
        return None
    batches = integer("accumulation", given, 1, 2**31 - 1)
    if batches > 1 and has_sampler:
        raise ValueError(
            f"accumulation is {batches}, but your own sampler alone decides what a rank reads: leave out accumulation and "
            "accumulate in the loop alone, or leave out the sampler"
        )
    return batches


def compare(given: int | None, theirs: int, setting: str) -> None:
    """Raise ValueError if a Loader was given another accumulation than a setting of its framework has."""
    if given is not None and given != theirs:
        raise ValueError(
            f"the Loader has accumulation={given}, and {setting} is {theirs}, so its optimizer steps aren't those of the "
            f"training: pass accumulation={theirs}, or change that setting"
        )
