"""Resume a Loader for a program that counts epochs and batches itself, as Trainer does, with the state from its checkpoint.

The state says which run this is, and has its lanes and stages. The program's count says where to go on, since the
program may have read ahead, or may want to skip more. But a count that comes from dividing the steps by len(loader)
is wrong once that length has changed. The state then decides, and the program's epochs are shifted against the
Loader's: each still has len(loader) batches, but begins within an epoch of the Loader and ends within the next.

An endless Stream has no epochs to count, so its Loader just loads the state.
"""

from __future__ import annotations

from typing import Any

from .._options.warning import warn
from . import accumulation as accumulating
from .position import Position, has_streams
from .reader import Reader

_READ_AHEAD = 2  # batches by which the count of a loop with a prefetcher may be behind the state


def record(position: Position, reader: Reader, count: Count | None, accumulation: int) -> dict[str, Any]:
    """Return what a checkpoint keeps of a Loader. accumulation is the number of batches in a step of the program."""
    if count is not None and count.saved is not None:  # no pass has begun since that was loaded
        return count.saved
    shift = 0 if count is None else count.shift
    batches = 0 if position.has_skipped else reader.table["batches"]  # no resume has 0, so the state will decide
    return {"state": position.state(reader), "batches": batches, "accumulation": accumulation, "shift": shift}


def parts(epoch: int, first: int, left: int, length: int) -> list[tuple[int, range]]:
    """Return the epochs that have some batches from a first one on, each with its batches. An epoch has length batches."""
    start = epoch * length + first
    found = []
    while left:
        epoch, first = divmod(start, length)
        batches = range(first, min(first + left, length))
        found.append((epoch, batches))
        start += len(batches)
        left -= len(batches)
    return found


def needs_state(reader: Reader) -> bool:
    """Report whether the options of a Loader may not be enough to tell its rows."""
    request = reader.request
    return not request["OwnSampler"] and bool(request.get("AllowChanges") or request["Order"] == "streaming:auto" or has_streams(reader))


def refusal(error: ValueError, file: str) -> ValueError:
    """Return the error for a state that doesn't fit, and that the program hasn't loaded itself."""
    return ValueError(
        f"{error}. The state is from {file}. To skip batches without it, which may repeat some rows and leave out "
        "others, delete that file and those of the other ranks"
    )


class Count:
    """The epoch and batch at which the program takes its next pass to start."""

    skipped = 0  # batches that Loader.skip was to leave out before the first pass

    def __init__(self, epoch: int, saved: dict[str, Any], accumulation: int, file: str) -> None:
        """saved is a result of record, which was read from the file."""
        self.epoch = epoch
        self.skip = 0
        self.asked = False  # whether the program has named an epoch or skipped batches since
        self.shift = 0  # how many batches the Loader is ahead of the program's count
        self.saved: dict[str, Any] | None = saved  # until a pass begins
        self._accumulation = accumulation
        self._file = file

    def resumes(self, position: Position, reader: Reader) -> bool:
        """Report whether the state applies to the next pass. It doesn't to an evaluation or a new run, unless that reads a Stream."""
        if self.skipped:
            return True
        if not self.asked:
            return has_streams(reader)  # whose first epoch has only its first rows
        return self.epoch > 0 or self.skip > 0 or (needs_state(reader) and not position.is_named())

    def next_pass(self, position: Position, reader: Reader) -> list[tuple[int, range]]:
        """Return the epochs of the Loader that make up the program's next pass, each with its batches."""
        if self.saved is not None:
            self.shift = self._load(self.saved, position, reader) + self.skipped
            self.saved = None
        length = reader.table["batches"]
        left = max(0, length - self.skip)
        start = max(0, (self.epoch + 1) * length - left + self.shift)
        self.epoch += 1
        self.skip = 0
        return parts(0, start, left, length)

    def _load(self, saved: dict[str, Any], position: Position, reader: Reader) -> int:
        """Load the state, and return the shift."""
        state, length = saved["state"], reader.table["batches"]
        counted = self.epoch * length + min(self.skip, length)
        if self._holds(saved, position, reader):
            epoch, batch = divmod(max(0, counted + saved["shift"]), length) if saved["shift"] else (self.epoch, self.skip)
            if has_streams(reader) and (state["epoch"] - epoch) * length + state["batch"] - batch > _READ_AHEAD:
                warn(
                    f"the program goes on after {batch} batches of epoch {epoch}, but its Stream was saved after {state['batch']} of epoch "
                    f"{state['epoch']}, so rows come again: give skip_first_batches the number of batches, not of optimizer steps"
                )
            self._load_state({**state, "epoch": epoch, "batch": batch}, position, reader)
            return int(saved["shift"])
        if not self._load_state(state, position, reader):
            return 0
        epoch, batch, _ = position.start(reader)
        return int(epoch * length + batch - counted)

    def _holds(self, saved: dict[str, Any], position: Position, reader: Reader) -> bool:
        """Report whether the count means what it did when the state was saved."""
        state = saved["state"]
        if needs_state(reader) and not position.is_named() and (state["epoch"] != self.epoch or not self.skip):
            return False  # the program skips batches without saying of which epoch
        if accumulating.of_state(state) != reader.accumulation():
            return False
        then = saved["batches"], state["global_batch"], saved["accumulation"]
        return bool(then == (reader.table["batches"], reader.global_batch(), self._accumulation))

    def _load_state(self, state: dict[str, Any], position: Position, reader: Reader) -> bool:
        """Load a state, or refuse it. Return False if it doesn't fit, and the program may go on by its count."""
        try:
            position.load(state, reader, has_epoch=False)
        except ValueError as error:
            now = position.state(reader)
            same_run = accumulating.run_of(state) == accumulating.run_of(now)
            only_batch = same_run and state["global_batch"] != now["global_batch"]
            within_step = same_run and state["batch"] % accumulating.of_state(state) > 0
            if within_step or needs_state(reader) or (reader.table["sources"] and not only_batch):  # programs may resume on other plain data
                raise refusal(error, self._file) from None
            warn(f"the Loader can't go on exactly where it was ({error}). This epoch may repeat some rows and leave out others")
            return False
        return True
