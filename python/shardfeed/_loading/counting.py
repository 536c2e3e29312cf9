"""Resume a Loader for a program that counts epochs and batches itself, as Trainer does, with the state from its checkpoint.

Such a program never calls load_state_dict. It sets the epoch and skips batches, and _frameworks offers the Loader the
state that it has saved in the checkpoint. The state identifies the run, and has its lanes and stages. Normally the
program's count says where to go on, since the program may have read ahead, or may want to skip more.

But the program gets its count by dividing its steps by len(loader), which is wrong once that length has changed. The
state then decides, and the Loader runs ahead of the count or behind it, by a constant shift. Suppose that the program
counts 50 batches of 100, and the state goes on at batch 80. The shift is 30. The program expects 50 more batches in
this epoch, so it gets the last 20 of the Loader's epoch, and the first 30 of the next.

An endless Stream has no epochs to count, so its Loader just loads the state.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .._base.warning import warn
from .._frameworks import resumes
from .position import Position, has_streams
from .reader import Reader

_READ_AHEAD = 2  # a loop with a prefetcher may count this many batches fewer than the state


def record(position: Position, reader: Reader, count: Count | None, accumulation: int) -> dict[str, Any]:
    """Return what a checkpoint keeps of a Loader. accumulation is the number of batches in a step of the program."""
    if count is not None and count.saved is not None:  # no iteration has begun since that was loaded
        return count.saved
    shift = 0 if count is None else count.shift
    batches = 0 if position.has_skipped else reader.table["batches"]  # 0 matches no length, so the state will decide
    return {"state": position.state(reader), "batches": batches, "accumulation": accumulation, "shift": shift}


def parts(epoch: int, first: int, left: int, length: int) -> list[tuple[int, range]]:
    """Split a run of `left` batches at the ends of epochs, which have `length` batches. Return each epoch with its batches."""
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
    """Report whether a Loader's rows may depend on its past, such as its lanes or stages, and not only on its options."""
    request = reader.request
    return not request["OwnSampler"] and bool(
        request.get("AllowChanges") or request["Order"] == "streaming:auto" or has_streams(reader)
    )


def is_of_run(state: Mapping[str, Any], position: Position, reader: Reader) -> bool:
    """Report whether a state has a Loader's order and seed, however the optimizer's batch was split."""
    now = position.state(reader)
    return (
        state["seed"] == now["seed"]
        and reader.parse_order(state["order"]).optimizer == reader.parse_order(now["order"]).optimizer
    )


def refusal(error: ValueError, file: str) -> ValueError:
    """Return the error for a state that doesn't fit. It names the file, since the program hasn't loaded the state itself."""
    return ValueError(
        f"Cannot resume from the Loader state in {file}: {str(error).removesuffix('.')}. To resume by skipping batches "
        "instead, delete that file and the corresponding files of the other ranks. Some rows may then be repeated "
        "or skipped."
    )


class Count:
    """The epoch and batch at which the program believes that its next iteration starts."""

    skipped = 0  # batches that Loader.skip was to leave out before the first iteration

    def __init__(self, epoch: int, saved: dict[str, Any], accumulation: int, file: str) -> None:
        """saved is a result of record, which was read from the file."""
        self.epoch = epoch
        self.skip = 0
        self.asked = False  # whether the program has named an epoch or skipped batches since
        self.shift = 0  # how many batches the Loader is ahead of the program's count
        self.saved: dict[str, Any] | None = saved  # until an iteration begins
        self._accumulation = accumulation
        self._file = file

    def resumes(self, position: Position, reader: Reader) -> bool:
        """Report whether the state applies to the next iteration. It doesn't to an evaluation or a new run, unless that reads a Stream."""
        if self.skipped:
            return True
        if not self.asked:
            return has_streams(reader)  # without its state, a Stream would give its first rows again
        return self.epoch > 0 or self.skip > 0 or (needs_state(reader) and not position.is_named())

    def next_pass(self, position: Position, reader: Reader) -> list[tuple[int, range]]:
        """Return the epochs of the Loader that make up the program's next iteration, each with its batches."""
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
            epoch, batch = (
                divmod(max(0, counted + saved["shift"]), length) if saved["shift"] else (self.epoch, self.skip)
            )
            if (state["epoch"] - epoch) * length + state["batch"] - batch > _READ_AHEAD:
                give_warning = warn if self.skip else resumes.warn_unless_loop_skips
                give_warning(
                    f"Training resumes after {batch} batches of epoch {epoch}, but the Loader was saved after "
                    f"{state['batch']} batches of epoch {state['epoch']}, so some rows will be repeated. "
                    "Pass the number of batches to skip_first_batches, not the number of optimizer steps."
                )
            self._load_state({**state, "epoch": epoch, "batch": batch}, position, reader)
            return int(saved["shift"])
        if not self._load_state(state, position, reader):
            return 0
        epoch, batch, _ = position.start(reader)
        return int(epoch * length + batch - counted)

    def _holds(self, saved: dict[str, Any], position: Position, reader: Reader) -> bool:
        """Report whether the program's count is still right: the epochs and steps have the sizes that they had in the checkpoint."""
        state = saved["state"]
        if needs_state(reader) and not position.is_named() and (state["epoch"] != self.epoch or not self.skip):
            return False  # the program skips batches without saying of which epoch
        if reader.parse_order(state.get("order")).accumulation != reader.accumulation():
            return False
        then = saved["batches"], state["global_batch"], saved["accumulation"]
        return bool(then == (reader.table["batches"], reader.global_batch(), self._accumulation))

    def _load_state(self, state: dict[str, Any], position: Position, reader: Reader) -> bool:
        """Load a state, or refuse it. Return False if it doesn't fit, and the program may go on by its count."""
        try:
            position.load(state, reader, has_epoch=False)
        except ValueError as error:
            now = position.state(reader)
            same_run = is_of_run(state, position, reader) and state.get("tail") == now.get("tail")
            only_batch = same_run and state["global_batch"] != now["global_batch"]
            within_step = same_run and state["batch"] % reader.parse_order(state["order"]).accumulation > 0
            if (
                within_step or needs_state(reader) or (reader.table["sources"] and not only_batch)
            ):  # programs may resume on other plain data
                raise refusal(error, self._file) from None
            warn(
                "The Loader cannot resume from the exact saved position, so some rows may be repeated or skipped "
                f"in this epoch. Cause: {error}"
            )
            return False
        return True
