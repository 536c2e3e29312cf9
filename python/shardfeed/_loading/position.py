"""Track a Loader's position, and convert it to and from a state dict. See the package docstring for an example.

An iteration is one `for batch in loader` loop, and a step describes one batch. A Position is in one of three modes:

- Idle: no state is loaded, and the next iteration starts at batch 0 of self.epoch.
- Loaded: _loaded contains a state from load_state_dict, skip or a pickle. The next iteration starts there, unless
  set_epoch selects a different epoch, which then starts at batch 0.
- Running: an iteration has begun, and self.step is the last step delivered to the training loop. self.epoch is already
  the next epoch, so that a new loop after a break does not repeat this one. An endless Stream stays in epoch 0.

After the last batch of an epoch, the state is still in that epoch, with "batch" equal to the epoch's length. A run that
loads this state gets an empty iteration, so its end-of-epoch code still runs. The state moves to the next epoch only
when the loop requests one more batch.

Several iterations may run at once. Each has a Claim on the position. The position follows the iteration that delivered
the most recent batch, which is called the owner.

Two kinds of data add to the state. A Stream adds bookmarks, the positions in its files (see bookmarks.py). A custom
sampler ("own sampler" in names) adds a SamplerNote, with a digest of the indices yielded so far (see sampler.py).

With a custom sampler, the Position tracks three epoch numbers:

- step.epoch increases with every iteration, even if the program does not call set_epoch.
- sampler_epoch is the value that the sampler itself reports. Watching it reveals direct calls to sampler.set_epoch.
- _told is the epoch that the program last set, on either the sampler or the Loader.

The difference step.epoch - _told is called the repeat. For example, if a program calls sampler.set_epoch(3) once and
then runs two loops, the second loop has step.epoch 4 and _told 3, so its repeat is 1.

Most methods receive the Reader, which manages the Go process that samples the rows. reader.place has the rank and world
size, reader.request has the Loader's options, and reader.table describes the data ("batches" is the epoch's length).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Optional

from .._base.forks import cached_property
from .._base.warning import warn
from .._batches.step import Step
from .._frameworks import ActiveIteration
from .._options.checks import integer
from .._running.lifetime import OLD_ITERATOR
from .._running.ranks import Place, group_size, in_group
from .bookmarks import as_own, as_saved
from .reader import Reader
from .states import BOOKMARKS, OWN_SAMPLER, SamplerNote, State, parse_note

_Snapshot = tuple[Optional[Step], State, State, Optional[int], Optional[int]]  # see Position._snapshot

_HISTORY = 16  # the number of next() calls that state_dict can rewind
_REPEAT_STRIDE = 2**40  # larger than any real epoch number; see Position.seed_epoch

_UNFOLLOWED = (
    "state_dict() does not track batches from loader.epoch(...), so they will be repeated when you resume from this "
    "state. To skip batches, call loader.skip(n) and iterate over the Loader itself."
)


@dataclass
class Claim:
    """The progress of one iteration, kept so that the position can return to it after following another iteration."""

    owner: ActiveIteration
    settings: State  # the result of _settings when the iteration began
    loads: int  # the value of Position._loads when the iteration began
    outer: Claim | None  # the claim of the enclosing loop, if this iteration is nested in another
    step: Step | None = None  # the last step delivered
    given: int = 0  # the number of batches delivered
    is_running: bool = True


class Position:
    """Tracks where the training loop is, and where the next iteration starts."""

    # The custom sampler's epoch, as last seen. If it is None, the position counts epochs itself. That happens when no
    # sampler has set_epoch, or when a state from an older release did not record the sampler's epoch.
    sampler_epoch: int | None = None
    _told: int | None = None  # the last epoch that the program set explicitly; None if sampler_epoch is None

    _loads = 0  # the number of loads so far, used to detect iterators that predate a load
    changed = False  # whether the last loaded state had different data or a different global batch size
    _named = False  # whether set_epoch was called since the last load
    has_skipped = False  # whether skip was called since the last load

    _claim: Claim | None = None  # the owner's claim
    skipper: Claim | None = None  # the claim of the iteration that skip interrupted, which continues afterwards

    unfollowed = 0  # batches delivered by a running Loader.epoch loop, which does not move the position
    _has_warned = False  # whether warn_if_unfollowed has warned

    def __init__(self, sampler_epoch: int | None = None) -> None:
        self.sampler_epoch = sampler_epoch
        self._told = sampler_epoch
        self.epoch = 0  # the epoch of the next iteration
        self.owner: ActiveIteration | None = None  # the iteration that most recently started or delivered a batch
        self.step: Step | None = None  # the last step that the owner delivered
        self._state: State = {"epoch": 0, "batch": 0}  # the position to report while self.step is None
        self._settings: State = {}  # the settings that identify the owner's run
        self._loaded: State = {}  # the loaded state, until an iteration consumes it
        self._copied = False  # whether _loaded comes from a pickle

    @cached_property
    def _history(self) -> deque[_Snapshot]:
        """The snapshots taken before each of the most recent next() calls."""
        return deque(maxlen=_HISTORY)

    def state(self, reader: Reader, back: int = 0) -> State:
        """Return the state dict, as it was `back` calls to next() ago."""
        step, state, settings, sampler_epoch, last_set_epoch = self._snapshot()
        if back and self._history:
            if back > len(self._history):
                raise ValueError(
                    f"back={back} is out of range: state_dict() can currently rewind at most {len(self._history)} "
                    f"batches. The Loader remembers up to {_HISTORY} batches since the last load_state_dict()."
                )
            step, state, settings, sampler_epoch, last_set_epoch = self._history[-back]
        if step is not None:  # the position is just after the last delivered batch
            note = SamplerNote(sampler_epoch, last=step.last, repeat=_repeat(step.epoch, last_set_epoch))
            return _with_bookmarks(_state(step.epoch, step.number + 1, settings, step.digest, note), reader)

        # The position is the start of an iteration. Look up the rank again, in case a process group now exists.
        place = reader.ranks.find()
        settings = _settings(reader, place if place.known else reader.place)
        # A custom sampler's epoch is saved in "order". Epoch 0 can be omitted, since load assumes it by default.
        is_past_first_epoch = sampler_epoch or state["epoch"]
        if settings["order"] == OWN_SAMPLER and is_past_first_epoch:
            settings["order"] = SamplerNote(sampler_epoch, repeat=_repeat(state["epoch"], last_set_epoch)).text()
        # The entries of state take precedence. The two zeros only fix the order of the keys.
        return _with_bookmarks({"epoch": 0, "batch": 0, **settings, **state}, reader)

    def epoch_and_batch(self) -> tuple[int, int]:
        """Return the state dict's "epoch" and "batch" without calling the reader process."""
        step, state = self.step, self._state
        return (state["epoch"], state["batch"]) if step is None else (step.epoch, step.number + 1)

    def advance(self, step: Step | None) -> None:
        """Record that next() has delivered a step or, if step is None, has ended the iteration."""
        self._history.append(self._snapshot())
        self.step = step
        self.unfollowed = 0
        if step is None:
            self._go_to(self.epoch)

    def give(self, claim: Claim, step: Step) -> None:
        """Record that an iteration delivers a step, and make that iteration the owner."""
        if self._claim is not claim:
            if claim.loads != self._loads:  # another thread loaded a state while this one waited for the batch
                raise RuntimeError(OLD_ITERATOR)
            self._return_to(claim)
        claim.step = step
        claim.given += 1
        self.advance(step)

    def check(self, claim: Claim, reader: Reader) -> None:
        """Raise RuntimeError if an iteration continues after a state with a different position was loaded."""
        step = claim.step
        if claim.loads == self._loads:  # nothing was loaded since the iteration began
            return
        if step is None or step.last:  # the iteration has delivered either no batch or all of them
            return
        loaded = {**claim.settings, **self._next_start()}
        # With OWN_SAMPLER, any loaded "order" is accepted, because it is a note that changes with every batch.
        same_run = not self.changed and claim.settings["order"] in (loaded["order"], OWN_SAMPLER)
        same_position = (loaded["epoch"], loaded["batch"]) == (step.epoch, step.number + 1)
        if not (self._loaded and same_run and same_position):
            raise RuntimeError(OLD_ITERATOR)
        # The loaded state is exactly where this iteration already is, so the iteration can continue.
        claim.loads = self._loads
        self._loaded = {}
        self.epoch = step.epoch if is_endless(reader) else step.epoch + 1
        self._return_to(claim)

    @contextmanager
    def running(self, claim: Claim | None, reader: Reader) -> Iterator[None]:
        """Release an iteration's claim when the context exits. claim is None for Loader.epoch."""
        try:
            yield
        finally:
            if claim is None:
                self.unfollowed = 0
            else:
                self._leave(claim, reader)

    def warn_if_unfollowed(self) -> None:
        """Warn once if the state is saved inside a Loader.epoch loop, whose batches the state does not track.

        A single batch does not trigger the warning, since the program may just have inspected it.
        """
        if self.unfollowed > 1 and not self._has_warned:
            self._has_warned = True
            warn(_UNFOLLOWED)

    def set_epoch(self, epoch: int) -> None:
        """Set the epoch of the next iteration. A loaded position within that epoch is kept."""
        self._go_to(epoch)
        self._named = True
        tracks_sampler_epoch = self._told is not None
        if tracks_sampler_epoch and self._next_start()["batch"] == 0:
            self._told = epoch

    def seed_epoch(self, epoch: int) -> int:
        """Return the epoch number to use for seeding samples. The result must not change between releases.

        This is normally the epoch itself. It differs if the program iterates again without updating its custom
        sampler's epoch, so that the repeat does not get the same augmentation as the real next epoch:

            sampler.set_epoch(3)
            for batch in loader: ...  # epoch 3, seeded with 3
            for batch in loader: ...  # epoch 4, seeded with 3 + 2**40
            sampler.set_epoch(4)
            for batch in loader: ...  # epoch 4, seeded with 4
        """
        repeat = _repeat(epoch, self._told)
        if repeat == 0:
            return epoch
        last_set_epoch = epoch - repeat
        return (last_set_epoch + repeat * _REPEAT_STRIDE) % 2**62

    def follow(self, sampler_epoch: int | None) -> None:
        """Start the next iteration in the custom sampler's epoch, if the program has changed that epoch."""
        if sampler_epoch is None or self.sampler_epoch is None:
            return
        if sampler_epoch == self.sampler_epoch:
            return
        start = self._next_start()
        if self._loaded and sampler_epoch < self.sampler_epoch:  # a new sampler, whose epoch hasn't been set yet
            return
        if start["batch"] and not _note(start).last:  # in mid-epoch, OwnSampler.resume verifies the sampler instead
            return
        if self._loaded:
            self._loaded = {**self._loaded, "epoch": sampler_epoch, "batch": 0}
        self.sampler_epoch = sampler_epoch
        self._told = sampler_epoch
        self._go_to(sampler_epoch)

    def load(self, state: Mapping[str, Any], reader: Reader, has_epoch: bool) -> None:
        """Validate a state dict, and start the next iteration there. has_epoch is true if the sampler has set_epoch."""
        loaded = self._load(state, reader)
        current = _settings(reader, reader.place)
        has_custom_sampler = current["order"] == OWN_SAMPLER  # such a run has no "global_batch" setting
        self.changed = not has_custom_sampler and any(
            state.get(name, current[name]) != current[name] for name in ("order", "global_batch")
        )
        self._history.clear()
        self._named = False
        self.has_skipped = False

        self.sampler_epoch = _saved_sampler_epoch(loaded) if has_epoch else None
        self._told = None if self.sampler_epoch is None else loaded["epoch"] - _note(loaded).repeat

    def skip_to(self, batch: int, reader: Reader, length: int | None) -> None:
        """Start the next iteration at a batch, unless the loaded position is later. length is the batches per epoch."""
        epoch, start_batch, _ = self.start(reader)
        epoch_was_set = self._named or self.sampler_epoch  # a sampler's epoch of 0 may be just its default
        is_epoch_finished = start_batch == length
        if is_epoch_finished and batch < start_batch and not epoch_was_set:
            # The loaded epoch is finished, so a program that skips steps % length batches means the next epoch.
            epoch, start_batch = epoch + 1, 0
            self._go_to(epoch)
        if batch > start_batch:
            self.move_to(epoch, batch, reader)

    def move_to(self, epoch: int, batch: int, reader: Reader) -> None:
        """Start the next iteration at a batch of an epoch."""
        state: State = {"epoch": epoch, "batch": batch}
        if has_streams(reader):  # keep the bookmarks, which also have the counts of delivered rows
            state[BOOKMARKS] = as_own(self.state(reader)[BOOKMARKS])
        self._load(state, reader)

    def skip(self, batches: int, reader: Reader) -> None:
        """Advance by a number of batches. If that exactly finishes an epoch, the position stays at that epoch's end."""
        state = self.state(reader)
        length = reader.table["batches"]
        if not length:
            raise ValueError("Cannot skip batches because the Loader is empty.")
        state = _with_own_bookmarks(state)
        epoch, batch, _ = _resume(state, reader)
        # Locate the last skipped batch, rather than the one after it, which may be in the next epoch.
        # With 10 batches per epoch, skipping 6 from batch 4 thus ends at "batch": 10 of the same epoch.
        epochs_ahead, last_skipped = divmod(batch + batches - 1, length)
        if epochs_ahead and is_endless(reader):
            raise ValueError(f"Cannot skip {batches} batches: this exceeds the maximum length of a Stream.")
        running = self._running_claim() or self.skipper
        self._load(
            {**state, **_settings(reader, reader.place), "epoch": epoch + epochs_ahead, "batch": last_skipped + 1},
            reader,
        )
        self._history.clear()
        self.has_skipped = True
        self.skipper = running

    def skip_own(self, batches: int, reader: Reader, length: int | None) -> None:
        """Skip batches of a custom sampler that has `length` batches per epoch. This works only between iterations."""
        if self.step is not None:
            raise RuntimeError(
                "skip() cannot be called during iteration when a custom sampler is used. Call next() on the iterator "
                "to discard batches, or call skip() right after load_state_dict()."
            )
        epoch, batch, _ = self.start(reader)
        if length is not None and batch + batches > length:
            raise ValueError(
                f"Cannot skip {batches} batches: the custom sampler has only {length - batch} batches left in "
                f"epoch {epoch}. Skip the rest in the next epoch."
            )
        self.move_to(epoch, batch + batches, reader)

    def is_named(self) -> bool:
        """Report whether the program has set an epoch since it last loaded a state."""
        return self._named

    def is_loaded(self) -> bool:
        """Report whether the next iteration starts from a loaded state. A pickle counts only if made in mid-epoch."""
        if not self._loaded:
            return False
        return bool(self._loaded["batch"] > 0) if self._copied else True

    def left_behind(self, reader: Reader) -> int | None:
        """Return the loaded state's epoch if set_epoch has probably moved away from it by mistake, or None otherwise.

        A mistake is likely after a configuration change or a skip, because step // len(loader) is then the wrong epoch.
        """
        loaded = self._loaded
        if not loaded or self._copied:
            return None
        if self.epoch == loaded["epoch"]:
            return None
        # An order is "staged" if the data changed earlier in the run.
        may_miscount = self.changed or self.has_skipped or reader.parse_order(loaded.get("order")).staged
        if not may_miscount:
            return None
        _, batch, _ = _resume(loaded, reader)
        is_finished = batch >= reader.table["batches"]
        if is_finished and self.epoch == loaded["epoch"] + 1:
            return None
        return int(loaded["epoch"])

    def start(self, reader: Reader) -> tuple[int, int, str | None]:
        """Return the next iteration's epoch and first batch, and the digest that a custom sampler must reproduce."""
        if not self._loaded:
            return self._start_of_endless(reader) if is_endless(reader) else (self.epoch, 0, None)
        state = {**self._loaded, **self._next_start()}
        try:
            return _resume(state, reader)
        except ValueError:
            if not self._copied:
                raise
        # The state comes from a pickle, which the user did not ask to resume, so restart the epoch instead of failing.
        start_of_epoch = _resume({**state, "batch": 0}, reader)
        warn(
            f"The Loader was pickled after {state['batch']} batches with a different world size, "
            f"so epoch {self.epoch} will restart from the beginning."
        )
        return start_of_epoch

    def _start_of_endless(self, reader: Reader) -> tuple[int, int, str | None]:
        """Implement start for an endless Stream, which continues after the last delivered batch."""
        state = self.state(reader)
        if not state["batch"] or state["global_batch"] == reader.global_batch():
            return 0, state["batch"], None
        try:
            return _resume(_with_own_bookmarks(state), reader)
        except ValueError as error:
            raise ValueError(
                f"The Loader cannot continue its Stream, because the world size changed after {state['batch']} "
                "batches. Initialize the process group before reading the first batch, or create a new Loader. "
                f"Cause: {error}"
            ) from None

    def begin(
        self,
        owner: ActiveIteration,
        reader: Reader,
        epoch: int,
        first_batch: int,
        digest: str | None,
        sampler_epoch: int | None,
    ) -> Claim:
        """Make a new iteration the owner, consume the loaded state, and return the iteration's claim."""
        is_epoch_finished = _note(self._loaded).last and first_batch > 0
        if self.sampler_epoch is not None:
            self.sampler_epoch = sampler_epoch
        self.epoch = epoch if is_endless(reader) else epoch + 1
        self.owner = owner
        self.step = None
        self._loaded = {}
        self.skipper = None
        self._settings = _settings(reader, reader.place)
        note = SamplerNote(self.sampler_epoch, last=is_epoch_finished, repeat=_repeat(epoch, self._told))
        self._state = _state(epoch, first_batch, self._settings, digest, note)
        self._claim = Claim(owner, self._settings, self._loads, outer=self._running_claim())
        return self._claim

    def copy(self, reader: Reader) -> Position:
        """Return the position for a copy or pickle of the Loader. The current state becomes the copy's loaded state."""
        other = Position(self.sampler_epoch)
        is_unused = self.owner is None and not self._loaded
        if has_streams(reader) and is_unused:  # let the copy divide the Stream to suit its own world size
            other._go_to(self.epoch)
            return other
        state = self.state(reader)
        if not self.step:  # do not add the current batch size or rank, which may differ for the copy
            state = _with_bookmarks({"order": state["order"], **self._state}, reader)
        other._loaded = _with_own_bookmarks(state)
        other._told = self._told
        other.has_skipped = self.has_skipped
        other._copied = self._copied or not self._loaded  # a state that the user loaded keeps counting as such
        other._named = self._named and bool(self._loaded)
        other._go_to(other._loaded["epoch"])
        return other

    def _load(self, state: Mapping[str, Any], reader: Reader) -> State:
        """Validate a state, store it as the loaded state, and detach any running iteration."""
        loaded = dict(state)
        for name in "epoch", "batch":
            loaded[name] = integer(f"state[{name!r}]", state[name], 0)
        for name in "global_batch", "seed":
            if name in state:
                loaded[name] = integer(f"state[{name!r}]", state[name], 0, 2**64 - 1)
        if reader.request.get("AllowChanges") and not reader.request["OwnSampler"]:
            loaded = _after_change(loaded, reader)
        _resume(loaded, reader, group_may_start=not reader.place.known)  # raises if the state is incompatible
        self._loaded = loaded
        self._copied = False
        self.owner = None
        self._claim = None
        self.skipper = None
        self._loads += 1
        self.unfollowed = 0
        self._go_to(loaded["epoch"])
        return loaded

    def _leave(self, claim: Claim, reader: Reader) -> None:
        """Release a claim. After a peek, next(iter(loader)) inside a loop, return the position to the outer loop."""
        outer, claim.outer = claim.outer, None
        claim.is_running = False
        if outer is None or not outer.is_running:
            return
        if is_endless(reader):  # an endless Stream never yields a batch twice
            return
        is_owner = self._claim is claim and self.step is claim.step
        # An outer iteration with only one batch so far may itself be a peek, whose iterator is still alive.
        was_peek = claim.given == 1 and outer.given > 1
        if is_owner and was_peek:
            self._history.pop()  # forgets the peek's call of next()
            self._return_to(outer)

    def _running_claim(self) -> Claim | None:
        """Return the owner's claim if its iteration is still running."""
        return self._claim if self._claim is not None and self._claim.is_running else None

    def _return_to(self, claim: Claim) -> None:
        """Make the claim's iteration the owner again."""
        self._claim = claim
        self.owner = claim.owner
        self.step = claim.step
        self._settings = claim.settings

    def _snapshot(self) -> _Snapshot:
        """Return a snapshot of the fields that the state dict is computed from."""
        return self.step, self._state, self._settings, self.sampler_epoch, self._told

    def _go_to(self, epoch: int) -> None:
        """Move to the start of an epoch, or to the loaded position if it is in that epoch."""
        self.epoch = epoch
        self.step = None
        self._state = self._next_start()

    def _next_start(self) -> State:
        """Return the loaded state if it applies to the next iteration, or else the start of that iteration's epoch."""
        return self._loaded if self._loaded.get("epoch") == self.epoch else {"epoch": self.epoch, "batch": 0}


def has_streams(reader: Reader) -> bool:
    """Report whether the data is a Stream."""
    return bool(reader.table.get("streams"))  # the tables in older pickles lack the key


def is_endless(reader: Reader) -> bool:
    """Report whether the data is a Stream without a length. It has only epoch 0."""
    return bool(reader.table.get("endless"))


def _with_bookmarks(state: State, reader: Reader) -> State:
    """Add this rank's bookmarks to the state of a Stream, unless the state already has bookmarks."""
    if not has_streams(reader):
        return state
    if BOOKMARKS in state:
        return {**state, BOOKMARKS: as_saved(state[BOOKMARKS])}
    return {**state, BOOKMARKS: reader.bookmarks(state["epoch"], state["batch"])}


def _with_own_bookmarks(state: State) -> State:
    """Mark the bookmarks of a state as this rank's own, so that Go doesn't ask for those of the other ranks."""
    return {**state, BOOKMARKS: as_own(state[BOOKMARKS])} if BOOKMARKS in state else state


def _repeat(epoch: int, last_set_epoch: int | None) -> int:
    """Return the number of iterations since the program last set the epoch explicitly."""
    return 0 if last_set_epoch is None else max(0, epoch - last_set_epoch)


def _state(epoch: int, batch: int, settings: State, digest: str | None, note: SamplerNote) -> State:
    """Build a state dict without bookmarks. digest and note are used only with a custom sampler."""
    state = {"epoch": epoch, "batch": batch, **settings}
    if settings["order"] != OWN_SAMPLER:
        return state
    if digest and batch:
        state["indices"] = digest
        # Copy the digest into the note, with this rank's number. If a checkpoint keeps only this rank's state, the
        # other ranks can then see that the digest is not theirs.
        # The exception is the end of an epoch with several ranks. There, OwnSampler.resume reacts to a mismatch by
        # starting the next epoch, which one rank must not do alone.
        if not note.last or settings["world_size"] == 1:
            note = note._replace(rank=settings["rank"], batch=batch, indices=digest)
    state["order"] = note.text()
    return state


def _note(state: Mapping[str, Any]) -> SamplerNote:
    """Return the SamplerNote in a state's "order" string, or an empty one if there is none."""
    return parse_note(state.get("order")) or SamplerNote()


def _saved_sampler_epoch(state: State) -> int | None:
    """Return the custom sampler's epoch in a state, or None if the state is from a release that did not save it."""
    noted_epoch = _note(state).epoch
    if noted_epoch is not None:
        return noted_epoch
    is_handwritten = "order" not in state
    is_start_of_run = state["epoch"] == 0 and state["batch"] == 0
    if is_handwritten or is_start_of_run:  # the sampler's epoch must then equal the Loader's
        return int(state["epoch"])
    return None


def _settings(reader: Reader, place: Place) -> State:
    """Return the entries of a state that identify the run, such as its seed and sampling order."""
    request = reader.request
    if request["OwnSampler"]:
        return {"order": OWN_SAMPLER, "seed": request["Seed"], "rank": place.rank, "world_size": place.world_size}
    size = request["BatchSize"] * place.world_size * reader.accumulation()
    return {"global_batch": size, "order": reader.table["order"], "seed": request["Seed"], "tail": request["Tail"]}


def _resume(state: State, reader: Reader, group_may_start: bool = False) -> tuple[int, int, str | None]:
    """Return the epoch and batch at which a state resumes, and the digest that a custom sampler must reproduce.

    Raise ValueError if the state is incompatible. group_may_start is true if the process group may not be initialized
    yet, so the world size is not final.
    """
    current = _settings(reader, reader.place)
    saved = {**current, **state}
    if current["order"] == OWN_SAMPLER:
        return _resume_custom_sampler(saved, current, group_may_start)
    epoch, skip = _resume_in_go(saved, reader)
    if is_endless(reader):
        return epoch, skip, None
    if epoch != saved["epoch"]:
        # Go has moved on to the next epoch. Stay at the end of the saved one, so that the end-of-epoch code runs.
        skip = reader.table["batches"]
    return saved["epoch"], skip, None


def _resume_in_go(saved: State, reader: Reader) -> tuple[int, int]:
    """Ask the reader process for the epoch and batch at which a saved state resumes."""
    files = reader.source.files
    was_copied = files and files.was_copied
    if was_copied and not reader.parse_order(saved["order"]).data:
        # An older release read a copy of the selected rows, so its state does not describe the selection. Add that.
        saved["order"] = f"{saved['order']}{reader.parse_order(reader.table['order']).data}"
    cursor = {
        "global": saved["global_batch"],
        "step": saved["batch"],
        **{name: saved[name] for name in ("epoch", "order", "seed", "tail")},
    }
    if BOOKMARKS in saved:
        cursor[BOOKMARKS] = saved[BOOKMARKS]
    return reader.resume(cursor)


def _after_change(state: State, reader: Reader) -> State:
    """Convert a state to the sampling order and batch numbering of the changed data, for allow_changes.

    This ensures that Go applies the change only once, at the saved position, however often the result is resumed.
    """
    current = _settings(reader, reader.place)
    epoch, skip = _resume_in_go({**current, **state}, reader)  # this also updates reader.table["order"]
    is_order_unchanged = state.get("order", current["order"]) == reader.table["order"]
    if is_order_unchanged:
        return state
    if is_endless(reader):
        return {**state, **_settings(reader, reader.place), "epoch": epoch, "batch": skip}
    if epoch != state["epoch"]:
        # The saved epoch is finished. Move past its last optimizer step, even if drop_last omits that step.
        # For example, 100 rows with a global batch size of 32 make 4 steps. With 2 batches per step, the last step
        # starts at batch 6, so the position must be at least 7.
        optimizer_steps = -(-reader.table["rows"] // reader.global_batch())  # rounded up
        first_batch_of_last_step = (optimizer_steps - 1) * reader.accumulation()
        skip = max(reader.table["batches"], first_batch_of_last_step + 1)
    return {**state, **_settings(reader, reader.place), "batch": skip}


def _resume_custom_sampler(saved: State, current: State, group_may_start: bool) -> tuple[int, int, str | None]:
    """Implement _resume for a custom sampler, whose order Go does not know."""
    note = parse_note(saved["order"])
    if note is not None:
        saved = {**saved, "order": OWN_SAMPLER}
    for name in "order", "seed":
        if saved[name] != current[name]:
            raise ValueError(
                f"The state was saved with {name}={saved[name]!r}, but this Loader has {name}={current[name]!r}."
            )
    # A state with an empty note is from an older release, whose world_size counted the whole device mesh.
    counts_whole_mesh = note == SamplerNote() and saved["world_size"] == group_size()
    world_size_changed = saved["world_size"] != current["world_size"] and not counts_whole_mesh
    is_mid_epoch = saved["batch"] > 0
    if is_mid_epoch and world_size_changed and not group_may_start:
        raise ValueError(
            f"The state was saved with world size {saved['world_size']}, but the current world size is "
            f"{current['world_size']}. With a custom sampler, resume with the same world size, "
            "or at the start of an epoch."
        )
    return saved["epoch"], saved["batch"], _digest_to_verify(saved, note, current["rank"])


def _digest_to_verify(saved: State, note: SamplerNote | None, rank: int) -> str | None:
    """Return the digest that this rank's sampler must reproduce, or None if this rank has nothing to verify.

    Most checkpoints contain the state of only one rank. That rank then verifies its sampler for the whole group.
    """
    # The digest may be stored twice: under "indices", and in the note, which also names the rank that it belongs to.
    # In a process group, a checkpoint may mix the keys of different ranks, so the note is more reliable.
    if note is not None and note.batch == saved["batch"]:
        prefers_note = in_group() or "indices" not in saved
        if prefers_note:
            return note.indices if note.rank == rank else None
    # Otherwise use "indices", unless this rank has loaded rank 0's state, which rank 0 of the group verifies itself.
    is_copy_of_rank_0 = saved["rank"] == 0 and rank != 0
    return None if is_copy_of_rank_0 and in_group() else saved.get("indices")
