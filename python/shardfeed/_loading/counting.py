"""Resume a Loader under Trainer or Accelerate, which resume by skipping batches.

These programs never call load_state_dict. They call set_epoch, and then skip the batches that were already trained on.
Our hooks in _frameworks also save the Loader's state in each checkpoint. On a resume, there are thus two positions:

- The requested position is the epoch that the program sets, plus the batches that it skips.
- The saved position is the epoch and batch in the Loader's saved state.

Normally the Loader resumes at the requested position, because the program may have prefetched batches, or may want to
skip more. The saved state then only restores the sampling order.

However, the program derives its position by dividing its step count by len(loader). If that length has changed, the
requested position is wrong, and the Loader resumes at the saved position instead. The difference is called the shift:

    shift = the Loader's position - the requested position, in batches

For example, an epoch has 100 batches, the program skips 50, and the saved position is batch 80, so the shift is 30.
The program expects 50 more batches in this epoch. It receives the last 20 batches of the Loader's epoch, followed by
the first 30 of the next. The same shift applies to all later epochs.

Each checkpoint stores a record with four entries:

    "state"          the Loader's state dict
    "batches"        the length of an epoch at that time
    "accumulation"   the gradient accumulation steps set in Trainer or Accelerate
    "shift"          the shift that the saved run was already using

An endless Stream has no epochs to count, so its Loader simply loads the state.

In this file, `position` is the Loader's own Position, and `reader` manages the Go process that samples its rows.
reader.table describes the data. Its entry "batches" is the length of an epoch.
"""

from collections.abc import Mapping
from typing import Any

from .._base.warning import refuse_resume
from .._data import fingerprints
from .._frameworks import resumes
from .position import Position
from .reader import Reader, has_streams

_READ_AHEAD = 2  # a program that prefetches may be this many batches behind the saved position


def needs_saved_state(reader: Reader) -> bool:
    """Report whether resuming requires a saved state, because the sampling order may depend on the run's history."""
    request = reader.request
    if request["OwnSampler"]:  # the user's sampler decides the order
        return False
    # The state records past changes of a mixture, the choices of "streaming:auto", and a Stream's read positions.
    return bool(request.get("AllowChanges") or request["Order"] == "streaming:auto" or has_streams(reader))


def _should_use_saved_epoch(position: Position, reader: Reader) -> bool:
    """Report whether to resume in the checkpoint's epoch, rather than the one that the framework requested.

    That is the case if the sampling order may depend on the run's history, and set_epoch was not called.
    """
    was_epoch_set = position.was_epoch_set()
    return needs_saved_state(reader) and not was_epoch_set


class Count:
    """Tracks the position that Trainer or Accelerate has requested, and translates it to the Loader's position.

    The Loader creates a Count when the program loads a checkpoint. It then updates the fields as calls arrive:

        set_epoch(2)                      epoch = 2      the requested position is in epoch 2
        skip_first_batches(loader, 50)    skip = 50      the requested position is batch 50 of that epoch
        loader.skip(5)                    skipped += 5   the user jumps 5 batches further, which adds 5 to the shift
    """

    skipped = 0  # the user's extra jump: the total passed to Loader.skip before the first iteration

    def __init__(self, epoch: int, saved: dict[str, Any], program_accumulation: int, file: str) -> None:
        self.epoch = epoch  # the epoch of the requested position
        self.skip = 0  # the batch of the requested position
        self.asked = False  # whether the program has set either part of the requested position
        self.shift = 0  # how many batches the Loader is ahead of the requested position
        self.saved: dict[str, Any] | None = saved  # the checkpoint's record, or None once it has been used
        self._accumulation = program_accumulation  # the gradient accumulation steps set in Trainer or Accelerate
        self._file = file  # the file that saved was read from

    def infer_epoch(self, position: Position, reader: Reader) -> None:
        """Take the requested epoch from the checkpoint, if the program skips batches but never calls set_epoch.

        The skip must lead to the saved position. Any other count may be a mistake, which _check_not_behind reports.
        """
        saved = self.saved
        if saved is None or not self.asked or position.was_epoch_set() or needs_saved_state(reader):
            return
        state, epoch_length = saved["state"], reader.table["batches"]
        if not epoch_length or not is_same_run(state, position, reader):
            return
        saved_offset = state["epoch"] * epoch_length + state["batch"] - saved["shift"]
        epoch, prefetched = divmod(saved_offset - self.skip, epoch_length)
        leads_to_saved_position = prefetched <= (_READ_AHEAD if self.skip else 0)
        if leads_to_saved_position and self._can_trust_requested_position(saved, position, reader):
            self.epoch = max(self.epoch, epoch)

    def is_resuming(self, position: Position, reader: Reader) -> bool:
        """Report whether the next iteration resumes the saved run, rather than starting an evaluation or a new run."""
        user_has_jumped = self.skipped != 0
        if user_has_jumped:  # Loader.skip is relative to the resumed position
            return True
        if not self.asked:  # there is no requested position
            return has_streams(reader)  # only a Stream resumes anyway, since it would otherwise repeat its first rows
        # The usual case: a program that resumes asks for a position after the start of the run.
        requested_epoch, requested_batch = self.epoch, self.skip
        is_past_start = requested_epoch > 0 or requested_batch > 0
        # A position of (0, 0) may also mean that set_epoch was never called, so that only the state has the epoch.
        return is_past_start or _should_use_saved_epoch(position, reader)

    def plan_iteration(self, position: Position, reader: Reader) -> list[tuple[int, range]]:
        """Return the (epoch, batch range) pairs for the next iteration, and advance the requested epoch by one.

        The first call also loads the saved state into `position`.
        """
        if self.saved is not None:
            self.shift = self._restore_position(self.saved, position, reader)
            self.shift += self.skipped  # the jump from Loader.skip
            self.saved = None
        epoch_length = reader.table["batches"]
        requested_batch = self.skip
        remaining = max(0, epoch_length - requested_batch)  # what the program expects, ignoring the shift
        batches_since_run_start = max(0, self._requested_offset(epoch_length) + self.shift)
        self.epoch += 1
        self.skip = 0
        return split_by_epoch(batches_since_run_start, remaining, reader)

    def _requested_offset(self, epoch_length: int) -> int:
        """Return the position at which the framework asked to resume, in batches since the start of the run."""
        return self.epoch * epoch_length + min(self.skip, epoch_length)

    def _restore_position(self, checkpoint: dict[str, Any], position: Position, reader: Reader) -> int:
        """Move the Loader to the position that the framework requested or, if that is unreliable, to the saved one.

        Return the number of batches by which the Loader is then ahead of the requested position.
        """
        state = checkpoint["state"]
        epoch_length = reader.table["batches"]
        requested = self._requested_offset(epoch_length)

        if self._can_trust_requested_position(checkpoint, position, reader):
            epoch, batch = self.epoch, self.skip
            if checkpoint["shift"]:  # the shift from an earlier resume still applies
                epoch, batch = divmod(max(0, requested + checkpoint["shift"]), epoch_length)
            self._check_not_behind(state, epoch, batch, epoch_length)
            self._try_load({**state, "epoch": epoch, "batch": batch}, position, reader)
            return int(checkpoint["shift"])

        # The requested position is unreliable, so resume at the saved one.
        if not self._try_load(state, position, reader):
            return 0  # with no saved position either, fall back on the requested one
        return next_offset(position, reader) - requested

    def _can_trust_requested_position(self, checkpoint: dict[str, Any], position: Position, reader: Reader) -> bool:
        """Report whether the position at which Trainer or Accelerate asks to resume can be used as is.

        It cannot if its epoch is only a guess, or if the files, epoch length, global batch size or gradient
        accumulation has changed since `checkpoint` was saved.
        """
        state = checkpoint["state"]
        # Without set_epoch, the requested epoch is only a guess. Skipping batches in the saved epoch confirms it.
        skips_within_saved_epoch = state["epoch"] == self.epoch and self.skip > 0
        if _should_use_saved_epoch(position, reader) and not skips_within_saved_epoch:
            return False
        # Other files may end a Dataset's epoch early. A mixture keeps its position when its sources change.
        is_mixture = reader.table["sources"]
        if not is_mixture and fingerprints.mismatch(reader.calls(), state.get("order", ""), reader.table["order"]):
            return False
        # The Loader has its own `accumulation` argument, which is saved in "order". It affects how batches are formed.
        if reader.parse_order(state.get("order")).accumulation != reader.accumulation():
            return False
        # The program converts optimizer steps to batches with a separate setting, the accumulation of Trainer or
        # Accelerate. That must be unchanged too, as must the epoch length and the global batch size.
        saved_sizes = checkpoint["batches"], state["global_batch"], checkpoint["accumulation"]
        current_sizes = reader.table["batches"], reader.global_batch(), self._accumulation
        return bool(saved_sizes == current_sizes)

    def _check_not_behind(self, state: dict[str, Any], epoch: int, batch: int, epoch_length: int) -> None:
        """Refuse a position (epoch, batch) that is further behind the saved state than prefetching can explain."""
        repeated = (state["epoch"] - epoch) * epoch_length + state["batch"] - batch
        if repeated > _READ_AHEAD:
            message = (
                f"Some rows will be repeated, because training resumes after {batch} batches of epoch {epoch}, but the "
                f"Loader's state was saved after {state['batch']} batches of epoch {state['epoch']}. Pass the number "
                "of batches to skip_first_batches, not the number of optimizer steps."
            )
            if self.skip != 0:
                refuse_resume(message)
            else:  # the training loop may yet discard those batches itself
                resumes.warn_unless_loop_skips(message)

    def _try_load(self, state: dict[str, Any], position: Position, reader: Reader) -> bool:
        """Load `state` into `position`, and report whether that succeeded.

        An incompatible state raises ValueError, unless the user has chosen to accept a wrong resume.
        """
        try:
            # Custom samplers never get here, because their Loaders save no record.
            position.load(state, reader, sampler_has_epoch=False)
        except ValueError as error:
            refuse_incompatible_state(error, self._file)
            return False
        return True


def checkpoint_record(
    position: Position, reader: Reader, count: Count | None, program_accumulation: int
) -> dict[str, Any]:
    """Return the record to store in a checkpoint: the Loader's state, plus the values that the next resume compares.

    count tracks the requested position and the shift from an earlier resume, or is None if there is nothing to track.
    program_accumulation is the number of gradient accumulation steps set in Trainer or Accelerate.
    """
    if count is not None and count.saved is not None:  # the loaded record has not been used yet, so it is still current
        return count.saved
    position.hide_evaluation()
    shift = 0 if count is None else count.shift
    # After a jump with Loader.skip, which the program does not count, the next resume must use the saved position.
    # Force that by recording an epoch length of 0, which cannot match the real length.
    batches = 0 if position.has_skipped else reader.table["batches"]
    return {"state": position.state(reader), "batches": batches, "accumulation": program_accumulation, "shift": shift}


def next_offset(position: Position, reader: Reader) -> int:
    """Return where the Loader's next iteration starts, in batches since the start of the run."""
    epoch, batch, _ = position.start(reader)
    return int(epoch * reader.table["batches"] + _missing_batches(epoch, reader) + batch)


def _missing_batches(epoch: int, reader: Reader) -> int:
    """Return how many batches an epoch lacks because it finishes on the old files, after others were added.

    Offsets count those batches as if they had come first, so that the shift is the same in all later epochs.
    """
    return int(reader.table["batches"] - reader.table_of(epoch)["batches"])


def split_by_epoch(offset: int, remaining: int, reader: Reader) -> list[tuple[int, range]]:
    """Split `remaining` consecutive batches into (epoch, batches) pairs. `offset` counts from the start of the run.

    With 100 batches per epoch, 50 batches from offset 80 become [(0, range(80, 100)), (1, range(0, 30))].
    """
    pairs = []
    while remaining:
        epoch, first = divmod(offset, reader.table["batches"])
        first = max(0, first - _missing_batches(epoch, reader))
        batches = range(first, min(first + remaining, reader.table_of(epoch)["batches"]))
        pairs.append((epoch, batches))
        offset = (epoch + 1) * reader.table["batches"]
        remaining -= len(batches)
    return pairs


def is_same_run(state: Mapping[str, Any], position: Position, reader: Reader) -> bool:
    """Report whether a saved state has the Loader's seed and sampling order, ignoring gradient accumulation."""
    current = position.state(reader)
    if state["seed"] != current["seed"]:
        return False
    # The field `optimizer` is the order as it would be if each optimizer step were a single batch.
    return reader.parse_order(state["order"]).optimizer == reader.parse_order(current["order"]).optimizer


def refuse_incompatible_state(error: ValueError, file: str) -> None:
    """Refuse a state that failed to load. The error names the file, since the user did not load it explicitly."""
    refuse_resume(
        f"Cannot resume from the Loader state in {file}: {str(error).removesuffix('.')}. To resume by skipping batches "
        "instead, delete that file and the corresponding files of the other ranks. Some rows may then be repeated "
        "or skipped."
    )
