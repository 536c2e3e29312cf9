"""Decide whether the iterator that consumed a loaded state was only a peek, such as next(iter(loader)).

A training loop can also stop after one batch, if the state was saved just before its limit on steps. But that loop
begins its next epoch on the same line of the program, whereas the loop that follows a peek is on a different line.
"""

from __future__ import annotations

from dataclasses import dataclass

from ..state.record import Record

CallSite = tuple[str, ...]  # a result of calling_lines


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
