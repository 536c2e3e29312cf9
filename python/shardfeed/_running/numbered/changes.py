"""Make one call of batches() follow the changes that the program makes to a loader's objects between epochs.

The call works with a copy of the samplers, and its workers with copies of the Dataset and the collator. If these are
out of date at the start of an epoch, the prefetched batches are discarded and read again with new copies. Workers that
are not persistent start with new copies in each epoch anyway.
"""

from collections.abc import Callable, Generator, Mapping
from typing import Any

from ..._base.warning import ResumeWarning, warn
from ..._random.threads import owns_generators
from ..._transforms.state_checks.epochs import MissedChange, StaleCopyDetector
from .epochs import EpochSamplers

_Batches = Generator[Any]
_Read = Callable[[int, int | None], _Batches]  # yields a number of batches (None for all) from a start

_ADVICE = "Call batches() once for each epoch, after you make your changes."
_CHECKED_BATCHES = 2  # at the start of each epoch; a prefetcher takes the first before the program makes its changes


class _Outdated(Exception):
    """The batch that is about to be delivered was made from outdated copies."""


class ChangeCheck:
    """Restarts the reading if the program modifies an object that a batches() call has already copied.

    Args:
        copy_samplers: Returns a new copy of the samplers, or None if there are none.
        prefetches: Whether an epoch's indices may be sampled before training reaches that epoch.
        code_in_workers: Returns the Dataset and the collator by name, or nothing if they run in this process, where
            changes take effect.
        restarts_workers: Whether each epoch has new workers.
    """

    def __init__(
        self,
        copy_samplers: Callable[[], EpochSamplers | None],
        prefetches: bool,
        code_in_workers: Callable[[], Mapping[str, object]],
        restarts_workers: bool,
    ) -> None:
        self._copy_samplers = copy_samplers
        self._prefetches = prefetches
        self._code_in_workers = code_in_workers
        self._restarts_workers = restarts_workers
        self._code_watch: StaleCopyDetector | None = None  # None until the current workers deliver a batch
        self._first_epoch: int | None = None
        self._delivered = 0
        self._has_warned = False
        self._renew_samplers()

    def follow(self, read: _Read, start: int, count: int | None) -> _Batches:
        """Yield the batches of read(start, count). `read` must use self.samplers, and call note_batch."""

        def restarting(batches: _Batches) -> _Batches:
            while True:
                try:
                    yield from batches
                    return
                except _Outdated:
                    self._code_watch = None
                batches = read(start + self._delivered, None if count is None else count - self._delivered)

        return restarting(read(start, count))  # the first call is not lazy, since it validates the loader

    def note_batch(self, epoch: int, number_in_epoch: int) -> None:
        """Call this before delivering each batch. At an epoch's start, it may raise an exception for `follow`."""
        if self._first_epoch is None:
            self._first_epoch = epoch
            self._restart_if_changed(is_late=False)
        if self._code_watch is None:  # the workers have only now copied their objects
            self._code_watch = StaleCopyDetector.watch_code(self._code_in_workers)
        elif number_in_epoch < _CHECKED_BATCHES and epoch > self._first_epoch:
            if self._restarts_workers and number_in_epoch == 0:  # only the samplers can be out of date
                self._code_watch = StaleCopyDetector.watch_code(self._code_in_workers)
            self._restart_if_changed(is_late=number_in_epoch > 0)
        self._delivered += 1

    def _renew_samplers(self) -> None:
        self.samplers = self._copy_samplers()
        self._sampler_watch = None if self.samplers is None else self.samplers.change_detector(self._prefetches)

    def _restart_if_changed(self, is_late: bool) -> None:
        """Raise _Outdated if a copy lacks a change. is_late is true if the epoch's first batch was delivered."""
        in_samplers = None if self._sampler_watch is None else self._sampler_watch.missed_change()
        in_code = None if self._code_watch is None else self._code_watch.missed_change()
        missed = max(filter(None, [in_code, in_samplers]), key=lambda each: each.is_certain, default=None)
        if missed is None:
            return
        if not owns_generators():  # a prefetch thread may see a change that the main thread is about to undo
            self._warn_of_possible_change(missed)
            return
        # New workers only cost time, but a new copy of a sampler that modifies itself has a different order.
        if in_samplers is not None and in_samplers.is_certain:
            self._renew_samplers()
        elif in_samplers is not None:
            self._warn_of_possible_change(in_samplers)
        if missed.is_certain and is_late:
            warn(
                f"The program changed {missed.change.describe()} after an epoch's first batch was read. A resumed run "
                f"may apply that change at a different batch. {_ADVICE}",
                ResumeWarning,
            )
        if missed.is_certain or (in_code is not None and not is_late):
            raise _Outdated

    def _warn_of_possible_change(self, missed: MissedChange) -> None:
        if not self._has_warned:
            self._has_warned = True
            warn(
                f"{missed.change.describe()} appears to have changed, but this call of batches() keeps using an "
                f"earlier copy. That is harmless unless the change should affect the batches. {_ADVICE}"
            )
