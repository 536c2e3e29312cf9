"""Stop a wrong resume on all ranks, even if only one rank can detect it."""

from contextlib import suppress

from .._base.warning import refuse_resume
from .._running.gathering import gather

_TIMEOUT = 30  # seconds to wait for the other ranks, since a program need not run the same code on all of them


def refuse_on_all_ranks(problem: str) -> bool:
    """Call refuse_resume on every rank if any rank passes a non-empty `problem`.

    Otherwise the remaining ranks would block in their next collective operation. If a rank does not arrive in time,
    each rank decides alone. Return True if there is a problem, and the user has accepted it.
    """
    with suppress(RuntimeError):
        problems = gather(problem, timeout=_TIMEOUT)
        problem = problem or next(filter(None, problems.values()), "")
    if problem:
        refuse_resume(problem)
    return bool(problem)


def describe_cause(error: ValueError) -> str:
    """Return a loader's error message without the sentence that refuse_resume appends, so that it appears once."""
    return str(error).partition(" To continue anyway, set SHARDFEED_STRICT_RESUME=accept.")[0]
