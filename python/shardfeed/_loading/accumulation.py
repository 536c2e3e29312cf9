"""Validate the Loader's accumulation argument: the number of batches per optimizer step."""

from .._options.checks import integer


def validate(accumulation: int | None, has_sampler: bool) -> int | None:
    """Validate and return the Loader's accumulation argument, the number of batches per optimizer step."""
    if accumulation is None:
        return None
    batches = integer("accumulation", accumulation, 1, 2**31 - 1)
    if batches > 1 and has_sampler:
        raise ValueError(
            f"accumulation={batches} cannot be combined with a custom sampler. Remove the sampler, or omit "
            "accumulation and accumulate gradients in your training loop as usual."
        )
    return batches


def check_matches(accumulation: int | None, framework_value: int, setting_name: str) -> None:
    """Raise ValueError if the Loader's accumulation argument is set, and differs from a framework's setting."""
    if accumulation is not None and accumulation != framework_value:
        raise ValueError(
            f"The Loader's accumulation={accumulation} does not match {setting_name}, which is {framework_value}. "
            f"Pass accumulation={framework_value} to the Loader (or omit it, with a custom sampler), "
            "or change that setting."
        )
