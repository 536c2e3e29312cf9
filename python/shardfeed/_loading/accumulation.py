"""What Python needs to know of gradient accumulation. Go splits each optimizer step into batches.

The order of a state then begins with "accumulation/1(batches=N ...) over ". That prefix is the shape of the step.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from .._options.checks import integer

_SHAPE = re.compile(r"accumulation/1\(batches=([1-9]\d*) [^)]*\) over ")  # see Go's package accumulation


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


def of_state(state: Mapping[str, object]) -> int:
    """Return the number of batches in an optimizer step of the run that has saved a state."""
    found = _SHAPE.match(str(state.get("order")))
    return int(found[1]) if found else 1


def without_shape(order: object) -> str:
    """Return the order of a state as a run without accumulation has it."""
    found = _SHAPE.match(str(order))
    return str(order)[found.end() if found else 0 :]


def run_of(state: Mapping[str, Any]) -> tuple[str, int, str]:
    """Return the order, seed and tail of a state, which are the same however the optimizer's batch is split."""
    return without_shape(state["order"]), state["seed"], state.get("tail", "")


def compare(given: int | None, theirs: int, setting: str) -> None:
    """Raise ValueError if a Loader was given another accumulation than a setting of its framework has."""
    if given is not None and given != theirs:
        raise ValueError(
            f"the Loader has accumulation={given}, and {setting} is {theirs}, so its optimizer steps aren't those of the "
            f"training: pass accumulation={theirs}, or change that setting"
        )
