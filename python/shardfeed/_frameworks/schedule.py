"""Detect a learning rate schedule that Accelerate advances too fast.

A prepared scheduler steps once per process, because programs normally compute the schedule's length from a
DataLoader that has not been sharded yet. A Loader's length, however, is already per rank.
"""

from __future__ import annotations

import weakref
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from .._base.warning import warn

_LENGTH_SETTINGS = ("T_max", "total_steps", "num_training_steps")  # settings that hold a schedule's total length
_COUNTERS = ("last_epoch", "T_cur")

# The value and name of each prepared scheduler's largest integer setting, which is assumed to be its total length.
_schedule_lengths: weakref.WeakKeyDictionary[object, tuple[int, str]] = weakref.WeakKeyDictionary()


def warn_if_too_fast(prepared: Any, batches: int, processes: int, accumulation: int) -> None:
    """Warn once if an AcceleratedScheduler's length appears to be computed from a Loader's per-rank length.

    `batches` is len(loader). Call this function just before the scheduler steps.
    """
    scheduler = prepared.scheduler
    if prepared not in _schedule_lengths:
        _schedule_lengths[prepared] = max(_integer_settings(scheduler), default=(0, ""))
    steps, name = _schedule_lengths[prepared]
    # Programs compute the number of steps per epoch in any of these ways.
    epoch_lengths = {batches, batches // accumulation, -(-batches // accumulation)} - {0}
    divisors = [length for length in epoch_lengths if steps % length == 0]
    if steps <= 0 or not divisors:
        return
    # If the number of epochs is a multiple of the process count, the mistake is detectable only when the schedule
    # ends.
    may_be_scaled = any(steps % (length * processes) == 0 for length in divisors) or min(divisors) == 1
    has_ended = getattr(scheduler, "last_epoch", 0) >= steps and (
        name in _LENGTH_SETTINGS or not any(scheduler.get_last_lr())
    )
    if may_be_scaled and not has_ended:
        return
    _schedule_lengths[prepared] = (0, "")
    warn(
        f"The learning rate schedule has {steps} steps and may run {processes} times too fast, because Accelerate "
        f"advances it once per process at every optimizer step. The Loader's length ({batches}) covers only one "
        "process, so compute the number of steps from len(loader) * accelerator.num_processes."
    )


def _integer_settings(scheduler: object) -> Iterator[tuple[int, str]]:
    """Yield a (value, name) pair for each integer setting of a learning rate scheduler."""
    values = [
        (name, value) for name, value in vars(scheduler).items() if name not in _COUNTERS and not name.startswith("_")
    ]
    values += [("milestones", value) for value in getattr(scheduler, "milestones", ())]
    for function in getattr(scheduler, "lr_lambdas", ()):
        values += _captured_values(function)
    yield from ((value, name) for name, value in values if type(value) is int)
    parts = getattr(scheduler, "_schedulers", ())
    if parts:  # a SequentialLR, whose last scheduler starts at the last milestone
        start = max(getattr(scheduler, "_milestones", ()), default=0)
        yield from ((start + steps, name) for steps, name in _integer_settings(parts[-1]))


def _captured_values(function: Any) -> list[tuple[str, object]]:
    """Return (name, value) pairs for a function's defaults, globals and closure variables, or a partial's keywords."""
    code = getattr(function, "__code__", None)
    if code is None:
        return list(getattr(function, "keywords", {}).items())
    values = [("", value) for value in function.__defaults__ or ()]
    values += [(name, function.__globals__.get(name)) for name in code.co_names]
    for name, cell in zip(code.co_freevars, function.__closure__ or ()):
        with suppress(ValueError):  # the variable has no value yet
            values.append((name, cell.cell_contents))
    return values
