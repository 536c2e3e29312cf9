"""Warn about changes to a loader's objects that batches() cannot follow."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from ..._base.warning import ResumeWarning, warn
from ..._random.threads import owns_generators
from ..._transforms.state_checks.epochs import StaleCopyDetector

_ADVICE = (
    "One call of batches() keeps using the Dataset, collator and samplers as they were at its start. Call batches() "
    "once for each epoch, after you make your changes."
)
_CHECKED_BATCHES = 2  # at the start of each epoch; a prefetcher takes the first before the program makes its changes


class ChangeCheck:
    """Warns if the program modifies an object that a batches() call has already copied.

    `samplers` watches the samplers, if there are any. `code_in_workers` returns the Dataset and the collator by name,
    or nothing if they run in this process, where changes take effect.
    """

    def __init__(self, samplers: StaleCopyDetector | None, code_in_workers: Callable[[], Mapping[str, object]]) -> None:
        self._watches = [] if samplers is None else [samplers]
        self._code_in_workers = code_in_workers
        self._first_epoch: int | None = None
        self._has_warned = False

    def note_batch(self, epoch: int, number_in_epoch: int) -> None:
        """At an epoch's start, warn if the dataset, collator or sampler was modified. Call this before each batch."""
        if self._first_epoch is None:  # the workers have only now copied their objects
            self._first_epoch = epoch
            self._warn_if_changed()
            self._watches.append(StaleCopyDetector(self._code_in_workers))
        elif number_in_epoch < _CHECKED_BATCHES and epoch > self._first_epoch:
            self._warn_if_changed()

    def _warn_if_changed(self) -> None:
        for missed in filter(None, map(StaleCopyDetector.missed_change, self._watches)):
            name = missed.change.describe()
            # A prefetch thread may see a change that the main thread is about to undo.
            is_main_thread = owns_generators()
            if missed.is_certain and is_main_thread:
                self._watches = []
                problem = f"The program has changed {name}, but the batches ignore that, unlike those of a resumed run."
                warn(f"{problem} {_ADVICE}", ResumeWarning)
                return
            if not self._has_warned:
                self._has_warned = True
                warn(f"{name} appears to have changed. That is harmless unless it should affect the batches. {_ADVICE}")
