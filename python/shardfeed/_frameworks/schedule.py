"""Notice a learning rate schedule that Accelerate runs through too fast.

A prepared scheduler takes one step for each process, since programs size it from a DataLoader that
isn't sharded yet. The length of a Loader is already that of one rank.
"""

from __future__ import annotations

import weakref
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from .._base.warning import warn

_ENDS = ("T_max", "total_steps", "num_training_steps")  # settings that are the length of a whole schedule
_COUNTERS = ("last_epoch", "T_cur")

_longest: weakref.WeakKeyDictionary[object, tuple[int, str]] = weakref.WeakKeyDictionary()  # of each prepared scheduler


def check(prepared: Any, batches: int, processes: int, accumulation: int) -> None:
    """Warn, once, if an AcceleratedScheduler that is about to step was sized from a Loader with so many batches."""
    scheduler = prepared.scheduler
    if prepared not in _longest:
        _longest[prepared] = max(_settings(scheduler), default=(0, ""))
    steps, name = _longest[prepared]
    # The ways in which programs count the steps in an epoch.
    epochs = {batches, batches // accumulation, -(-batches // accumulation)} - {0}
    fitting = [epoch for epoch in epochs if steps % epoch == 0]
    if steps <= 0 or not fitting:
        return
    # If the number of epochs is a multiple of the processes, the mistake shows only when the schedule runs out.
    multiplied = any(steps % (epoch * processes) == 0 for epoch in fitting) or min(fitting) == 1
    run_out = getattr(scheduler, "last_epoch", 0) >= steps and (name in _ENDS or not any(scheduler.get_last_lr()))
    if multiplied and not run_out:
        return
    _longest[prepared] = (0, "")
    warn(
        f"The learning rate schedule has {steps} steps and may run {processes} times too fast, because Accelerate "
        f"advances it once per process at every optimizer step. The Loader's length ({batches}) covers only one "
        "process, so compute the number of steps from len(loader) * accelerator.num_processes."
    )


def _settings(scheduler: object) -> Iterator[tuple[int, str]]:
    """Yield the integers that a scheduler was made with, and their names."""
    values = [
        (name, value) for name, value in vars(scheduler).items() if name not in _COUNTERS and not name.startswith("_")
    ]
    values += [("milestones", value) for value in getattr(scheduler, "milestones", ())]
    for function in getattr(scheduler, "lr_lambdas", ()):
        values += _captured(function)
    yield from ((value, name) for name, value in values if type(value) is int)
    parts = getattr(scheduler, "_schedulers", ())
    if parts:  # of SequentialLR, whose last part starts at the last milestone
        start = max(getattr(scheduler, "_milestones", ()), default=0)
        yield from ((start + steps, name) for steps, name in _settings(parts[-1]))


def _captured(function: Any) -> list[tuple[str, object]]:
    """Return the keywords of a partial, or the defaults, outer variables and globals that a function uses."""
    code = getattr(function, "__code__", None)
    if code is None:
        return list(getattr(function, "keywords", {}).items())
    values = [("", value) for value in function.__defaults__ or ()]
    values += [(name, function.__globals__.get(name)) for name in code.co_names]
    for name, cell in zip(code.co_freevars, function.__closure__ or ()):
        with suppress(ValueError):  # the variable has no value yet
            values.append((name, cell.cell_contents))
    return values
