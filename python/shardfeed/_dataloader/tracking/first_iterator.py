"""Decide whether the iterator that consumed a loaded state was only a peek, such as next(iter(loader)).

A training loop can also stop after one batch, if the state was saved just before its limit on steps. But that loop
begins its next epoch on the same line of the program, whereas the loop that follows a peek is on a different line.
"""

from __future__ import annotations

import dis
import inspect
import sys
import traceback
from dataclasses import dataclass
from types import FrameType

from ..state.record import Record

# The packages whose frames differ between a resumed epoch and later ones, although the program's do not.
_LIBRARIES = {"shardfeed", "torch", "accelerate", "transformers", "lightning", "lightning_fabric", "pytorch_lightning"}

CallSite = tuple[tuple[str, int], ...]  # the file and line of each of the program's frames


@dataclass
class FirstIterator:
    """The iteration that has consumed a loaded state."""

    saved: Record  # the loaded state
    record: Record  # the iteration's own progress
    first_batch: int  # the value of record.given when it began
    sites: set[CallSite]  # the lines on which it, and any earlier peeks, called iter() and next()
    is_for_loop: bool  # whether a for loop has requested its first batch

    def may_be_repeated(self) -> bool:
        """Report whether the state should be restored if this iteration turns out to be a peek."""
        saved = self.saved
        if not saved.over:
            return True
        # Between epochs, a peek takes nothing from the next epoch, and only changes its shuffle. That is part of the
        # run if the program peeks regularly. Restoring a stateful sampler could undo the program's changes to it.
        peeks_regularly = saved.follows_peek or (saved.left and saved.given == 1)
        return not peeks_regularly and saved.sampler_states is None


def call_site() -> CallSite:
    """Return the lines of the program that are currently running."""
    return tuple((frame.f_code.co_filename, line) for frame, line in _program_frames())


def is_called_by_for_loop() -> bool:
    """Report whether a for loop, rather than a call of next(), is requesting a batch through any generators."""
    for frame, _ in _program_frames():
        if not frame.f_code.co_flags & inspect.CO_GENERATOR:
            return dis.opname[frame.f_code.co_code[frame.f_lasti]] == "FOR_ITER"
    return True  # only a framework's loop is running


def _program_frames() -> list[tuple[FrameType, int]]:
    """Return the frames outside of shardfeed and the frameworks, with their line numbers, innermost first."""
    return [
        (frame, line)
        for frame, line in traceback.walk_stack(sys._getframe(1))
        if str(frame.f_globals.get("__name__")).partition(".")[0] not in _LIBRARIES
    ]
