"""The iterator state of a Loader. The package's docstring follows a state through a resume.

A Position is in one of three conditions:

- Idle: no state is loaded, and the next iteration starts at batch 0 of self.epoch.
- Loaded: _loaded has a state that load_state_dict, skip or a pickle has set. It applies to the next iteration if that
  is in the state's epoch, so set_epoch with the same epoch keeps it, and with another one starts at batch 0.
- Running: begin has given an iteration a Claim, and self.step is the last step that the loop got. self.epoch is
  already the next epoch, so a new loop after a break doesn't repeat this one. An endless Stream stays in epoch 0.

After the last batch of an epoch, the state is still in that epoch, with "batch" equal to its length. A run that loads
it gets an empty iteration, and so runs its own code for the end of that epoch. The state moves to the next epoch only
when the loop asks for one more batch.

Several iterations may be running at once. The position follows the one that gave the last batch, its owner.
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

_Snapshot = tuple[Optional[Step], State, State, Optional[int], Optional[int]]  # see Position._now

_HISTORY = 16  # calls of next that state_dict can go back
_REPEAT_STRIDE = 2**40  # more than any run has epochs

_UNFOLLOWED = (
    "state_dict() does not track batches from loader.epoch(...), so they will be repeated when you resume from this "
    "state. To skip batches, call loader.skip(n) and iterate over the Loader itself."
)


@dataclass
class Claim:
    """An iteration's hold on the position, with what it needs to take the position back from another iteration."""

    owner: ActiveIteration
    settings: State  # the result of _settings when the iteration began
    loads: int  # how often the position had been loaded by then
    outer: Claim | None  # of the iteration that was the owner then, if it was still running
    step: Step | None = None  # the last one that the loop got
    given: int = 0  # batches
    is_running: bool = True


class Position:
    """Where the loop is, and where the next iteration starts."""

    # The epoch of the user's sampler, as last seen. It is None if the position only counts iterations: without a sampler
    # that has set_epoch, and after a state that doesn't name the sampler's epoch, as those of an earlier release don't.
    sampler_epoch: int | None = None
    _named = False  # whether set_epoch was called after load
    changed = False  # whether the state that was loaded last is from other data or another global batch size
    _told: int | None = None  # the epoch that the program set last, if the position follows a sampler
    _claim: Claim | None = None  # of the owner
    _loads = 0  # how often the position was loaded
    unfollowed = 0  # batches that a running loop over Loader.epoch has got since the position last moved
    _has_warned = False  # of unfollowed batches
    has_skipped = False  # whether the program has called skip since it last loaded a state
    skipper: Claim | None = None  # of the iteration that was running at a skip, and goes on after it

    def __init__(self, sampler_epoch: int | None = None) -> None:
        self.sampler_epoch = sampler_epoch
        self._told = sampler_epoch
        self.epoch = 0  # of the next iteration
        self.owner: ActiveIteration | None = None  # the iteration that started, or gave a batch, last
        self.step: Step | None = None  # the last one that the owner gave the loop
        self._state: State = {"epoch": 0, "batch": 0}  # while there is no step
        self._settings: State = {}  # of the owner
        self._loaded: State = {}  # until an iteration starts
        self._copied = False  # whether _loaded comes from a pickle

    @cached_property
    def _history(self) -> deque[_Snapshot]:
        """The step, _state, _settings, sampler_epoch and _told before each of the latest calls of next."""
        return deque(maxlen=_HISTORY)

    def state(self, reader: Reader, back: int = 0) -> State:
        """Return the state_dict, as it was before the latest calls of next."""
        step, state, settings, sampler_epoch, told = self._now()
        if back and self._history:
            if back > len(self._history):
                raise ValueError(
                    f"back={back} is out of range: the Loader can currently rewind at most {len(self._history)} calls "
                    f"to next(). It keeps a history of up to {_HISTORY} calls, which load_state_dict() clears."
                )
            step, state, settings, sampler_epoch, told = self._history[-back]
        if step is not None:
            note = SamplerNote(sampler_epoch, last=step.last, repeat=_repeat(step.epoch, told))
            return _with_bookmarks(_state(step.epoch, step.number + 1, settings, step.digest, note), reader)
        place = reader.ranks.find()
        settings = _settings(reader, place if place.known else reader.place)
        if settings["order"] == OWN_SAMPLER and (sampler_epoch or state["epoch"]):
            settings["order"] = SamplerNote(sampler_epoch, repeat=_repeat(state["epoch"], told)).text()
        return _with_bookmarks({"epoch": 0, "batch": 0, **settings, **state}, reader)

    def epoch_and_batch(self) -> tuple[int, int]:
        """Return these two numbers of the state_dict, without a call to Go."""
        step, state = self.step, self._state
        return (state["epoch"], state["batch"]) if step is None else (step.epoch, step.number + 1)

    def advance(self, step: Step | None) -> None:
        """Note that a call of next has given the loop a step, or with None has ended the iteration."""
        self._history.append(self._now())
        self.step = step
        self.unfollowed = 0
        if step is None:
            self._go_to(self.epoch)

    def give(self, claim: Claim, step: Step) -> None:
        """Note that an iteration gives the loop a step. That iteration becomes the owner."""
        if self._claim is not claim:
            if claim.loads != self._loads:  # by another thread, while this one waited for the batch
                raise RuntimeError(OLD_ITERATOR)
            self._return_to(claim)
        claim.step = step
        claim.given += 1
        self.advance(step)

    def check(self, claim: Claim, reader: Reader) -> None:
        """Raise RuntimeError if an iteration goes on after a state was loaded, unless that state is its own position."""
        step = claim.step
        if claim.loads == self._loads or step is None or step.last:
            return
        state = {**claim.settings, **self._next()}
        same_run = not self.changed and (
            state["order"] == claim.settings["order"] or claim.settings["order"] == OWN_SAMPLER
        )
        if not (self._loaded and same_run and (state["epoch"], state["batch"]) == (step.epoch, step.number + 1)):
            raise RuntimeError(OLD_ITERATOR)
        claim.loads = self._loads
        self._loaded = {}
        self.epoch = step.epoch if is_endless(reader) else step.epoch + 1
        self._return_to(claim)

    @contextmanager
    def running(self, claim: Claim | None, reader: Reader) -> Iterator[None]:
        """Note the end of an iteration when this context ends. An iteration of Loader.epoch has no claim."""
        try:
            yield
        finally:
            if claim is None:
                self.unfollowed = 0
            else:
                self._leave(claim, reader)

    def warn_if_unfollowed(self) -> None:
        """Warn once if the program saves the state in a loop over Loader.epoch, which doesn't move it.

        A single batch gives no warning: the program may only have looked at it.
        """
        if self.unfollowed > 1 and not self._has_warned:
            self._has_warned = True
            warn(_UNFOLLOWED)

    def set_epoch(self, epoch: int) -> None:
        """Name the epoch of the next iteration. A loaded position in that epoch stays."""
        self._go_to(epoch)
        self._named = True
        if self._told is not None and not self._next()["batch"]:
            self._told = epoch

    def seed_epoch(self, epoch: int) -> int:
        """Return the number that stands for an epoch in the seeds of samples. It must not change between releases.

        It is the epoch itself, unless the user's sampler has an epoch that the program hasn't set for this iteration. If it
        sets epoch 3, loops twice and then sets epoch 4, the second and third loop both count as epoch 4. The second gets
        3 + 2**40 instead, so that the two have different augmentation.
        """
        repeat = _repeat(epoch, self._told)
        return (epoch - repeat + repeat * _REPEAT_STRIDE) % 2**62 if repeat else epoch

    def follow(self, sampler_epoch: int | None) -> None:
        """Start the next iteration in the epoch of the user's sampler, if the program has changed that epoch."""
        if sampler_epoch is None or self.sampler_epoch is None or sampler_epoch == self.sampler_epoch:
            return
        start = self._next()
        if self._loaded and sampler_epoch < self.sampler_epoch:  # a new sampler, whose epoch hasn't been set yet
            return
        if start["batch"] and not _note(start).last:  # in mid-epoch, the replay of its indices checks the sampler
            return
        self._loaded = {**self._loaded, "epoch": sampler_epoch, "batch": 0} if self._loaded else {}
        self.sampler_epoch = sampler_epoch
        self._told = sampler_epoch
        self._go_to(sampler_epoch)

    def load(self, state: Mapping[str, Any], reader: Reader, has_epoch: bool) -> None:
        """Check a state_dict, and make it the start of the next iteration. has_epoch says that the user's sampler has set_epoch."""
        loaded = self._load(state, reader)
        now = _settings(reader, reader.place)
        self.changed = now["order"] != OWN_SAMPLER and any(
            state.get(name, now[name]) != now[name] for name in ("order", "global_batch")
        )
        self._history.clear()
        self._named = False
        self.has_skipped = False
        self.sampler_epoch = _note(loaded).epoch if has_epoch else None
        by_hand = "order" not in loaded
        if has_epoch and self.sampler_epoch is None and (by_hand or loaded["epoch"] == loaded["batch"] == 0):
            self.sampler_epoch = loaded["epoch"]
        self._told = None if self.sampler_epoch is None else loaded["epoch"] - _note(loaded).repeat

    def skip_to(self, batch: int, reader: Reader, length: int | None) -> None:
        """Start the next iteration at a batch, unless a loaded position is after it. An epoch has length batches."""
        epoch, skip, _ = self.start(reader)
        # The state is from the end of an epoch. A program that skips steps % length batches means the next, unless it has set the epoch.
        if batch < skip == length and not self._named and not self.sampler_epoch:
            epoch, skip = epoch + 1, 0
            self._go_to(epoch)
        if batch > skip:
            self.move_to(epoch, batch, reader)

    def move_to(self, epoch: int, batch: int, reader: Reader) -> None:
        """Start the next iteration at a batch of an epoch."""
        state: State = {"epoch": epoch, "batch": batch}
        if has_streams(reader):  # keep the bookmarks, which also have the counts of delivered rows
            state[BOOKMARKS] = as_own(self.state(reader)[BOOKMARKS])
        self._load(state, reader)

    def skip(self, batches: int, reader: Reader) -> None:
        """Move the position forward by some batches. If that ends an epoch exactly, the position stays at its end."""
        state, length = self.state(reader), reader.table["batches"]
        if not length:
            raise ValueError("Cannot skip batches because the Loader is empty.")
        state = _with_own_bookmarks(state)
        epoch, batch, _ = _resume(state, reader)
        epochs, last = divmod(batch + batches - 1, length)
        if epochs and is_endless(reader):
            raise ValueError(f"Cannot skip {batches} batches: this exceeds the maximum length of a Stream.")
        running = self._claim if self._claim is not None and self._claim.is_running else self.skipper
        self._load({**state, **_settings(reader, reader.place), "epoch": epoch + epochs, "batch": last + 1}, reader)
        self._history.clear()
        self.has_skipped = True
        self.skipper = running

    def skip_own(self, batches: int, reader: Reader, length: int | None) -> None:
        """Do what skip does, for the user's sampler, whose epoch has length batches. It works only before an iteration."""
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
        """Report whether the next iteration starts where a state says, or a pickle from the middle of an epoch."""
        return bool(self._loaded) and (not self._copied or self._loaded["batch"] > 0)

    def left_behind(self, reader: Reader) -> int | None:
        """Return the epoch of the loaded state if set_epoch has led away from it and that is likely a mistake, or else None.

        It is likely after a change or a skip, since a program that divides its steps by len(loader) then gets a wrong epoch.
        """
        loaded = self._loaded
        if not loaded or self._copied or self.epoch == loaded["epoch"]:
            return None
        if not self.changed and not self.has_skipped and not reader.parse_order(loaded.get("order")).staged:
            return None
        over = _resume(loaded, reader)[1] >= reader.table["batches"]
        return None if over and self.epoch == loaded["epoch"] + 1 else int(loaded["epoch"])

    def start(self, reader: Reader) -> tuple[int, int, str | None]:
        """Return the epoch and batch of the next iteration, and the digest of what the user's sampler must replay."""
        if not self._loaded:
            return self._go_on(reader) if is_endless(reader) else (self.epoch, 0, None)
        state = {**self._loaded, **self._next()}
        try:
            return _resume(state, reader)
        except ValueError:
            if not self._copied:
                raise
        again = _resume({**state, "batch": 0}, reader)
        warn(
            f"The Loader was pickled after {state['batch']} batches with a different world size, "
            f"so epoch {self.epoch} will restart from the beginning."
        )
        return again

    def _go_on(self, reader: Reader) -> tuple[int, int, str | None]:
        """Return what start does for an endless Stream: the batch after the last one that the loop got."""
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
        skip: int,
        digest: str | None,
        sampler_epoch: int | None,
    ) -> Claim:
        """Make a new iteration the owner, and use up the loaded state."""
        last = _note(self._loaded).last and skip > 0
        if self.sampler_epoch is not None:
            self.sampler_epoch = sampler_epoch
        self.epoch = epoch if is_endless(reader) else epoch + 1
        self.owner, self.step, self._loaded = owner, None, {}
        self.skipper = None
        self._settings = _settings(reader, reader.place)
        note = SamplerNote(self.sampler_epoch, last=last, repeat=_repeat(epoch, self._told))
        self._state = _state(epoch, skip, self._settings, digest, note)
        outer = self._claim if self._claim is not None and self._claim.is_running else None
        self._claim = Claim(owner, self._settings, self._loads, outer)
        return self._claim

    def copy(self, reader: Reader) -> Position:
        """Return the position for a copy or a pickle of the Loader. It has the current state as a loaded one."""
        other = Position(self.sampler_epoch)
        if has_streams(reader) and self.owner is None and not self._loaded:  # the copy chooses the lanes for its ranks
            other._go_to(self.epoch)
            return other
        other._loaded = (
            self.state(reader)
            if self.step
            else _with_bookmarks({"order": self.state(reader)["order"], **self._state}, reader)
        )
        other._loaded = _with_own_bookmarks(other._loaded)
        other._told = self._told
        other.has_skipped = self.has_skipped
        other._copied = self._copied or not self._loaded
        other._named = self._named and bool(self._loaded)
        other._go_to(other._loaded["epoch"])
        return other

    def _load(self, state: Mapping[str, Any], reader: Reader) -> State:
        numbers = {name: integer(f"state[{name!r}]", state[name], 0) for name in ("epoch", "batch")}
        numbers.update(
            {
                name: integer(f"state[{name!r}]", state[name], 0, 2**64 - 1)
                for name in ("global_batch", "seed")
                if name in state
            }
        )
        loaded = {**state, **numbers}
        if reader.request.get("AllowChanges") and not reader.request["OwnSampler"]:
            loaded = _after_change(loaded, reader)
        _resume(loaded, reader, ranks_may_follow=not reader.place.known)
        self._loaded, self._copied, self.owner = loaded, False, None
        self._claim = None
        self.skipper = None
        self._loads += 1
        self.unfollowed = 0
        self._go_to(loaded["epoch"])
        return loaded

    def _leave(self, claim: Claim, reader: Reader) -> None:
        """End a claim. If its iteration was only a next(iter(loader)) within a loop, give the position back to that loop."""
        outer, claim.outer = claim.outer, None
        claim.is_running = False
        if outer is None or not outer.is_running or is_endless(reader):  # an endless Stream never gives a batch twice
            return
        if self._claim is claim and self.step is claim.step and claim.given == 1 < outer.given:
            self._history.pop()
            self._return_to(outer)

    def _return_to(self, claim: Claim) -> None:
        self._claim = claim
        self.owner = claim.owner
        self.step = claim.step
        self._settings = claim.settings

    def _now(self) -> _Snapshot:
        return self.step, self._state, self._settings, self.sampler_epoch, self._told

    def _go_to(self, epoch: int) -> None:
        self.epoch, self.step = epoch, None
        self._state = self._next()

    def _next(self) -> State:
        """Return the loaded state if it applies to the next iteration, or else the start of that iteration's epoch."""
        return self._loaded if self._loaded.get("epoch") == self.epoch else {"epoch": self.epoch, "batch": 0}


def has_streams(reader: Reader) -> bool:
    """Report whether the data is a Stream."""
    return bool(reader.table.get("streams"))  # the tables in older pickles lack the key


def is_endless(reader: Reader) -> bool:
    """Report whether the data is a Stream without a length. It has only epoch 0."""
    return bool(reader.table.get("endless"))


def _with_bookmarks(state: State, reader: Reader) -> State:
    """Return a state with this rank's bookmarks, if the data is a Stream. A loaded state keeps its own."""
    if not has_streams(reader):
        return state
    if BOOKMARKS in state:
        return {**state, BOOKMARKS: as_saved(state[BOOKMARKS])}
    return {**state, BOOKMARKS: reader.bookmarks(state["epoch"], state["batch"])}


def _with_own_bookmarks(state: State) -> State:
    """Mark the bookmarks of a state as this rank's own, so that Go doesn't ask for those of the other ranks."""
    return {**state, BOOKMARKS: as_own(state[BOOKMARKS])} if BOOKMARKS in state else state


def _repeat(epoch: int, told: int | None) -> int:
    """Return how many iterations an epoch comes after the one that the program has set."""
    return 0 if told is None else max(0, epoch - told)


def _state(epoch: int, batch: int, settings: State, digest: str | None, note: SamplerNote) -> State:
    """Return a state_dict without bookmarks. digest and note are used only with the user's sampler."""
    state = {"epoch": epoch, "batch": batch, **settings}
    if settings["order"] != OWN_SAMPLER:
        return state
    if digest and batch:
        state["indices"] = digest
        # After the last batch, a replay that differs begins the next epoch. One rank must not do that alone.
        if not note.last or settings["world_size"] == 1:
            note = note._replace(rank=settings["rank"], batch=batch, indices=digest)
    state["order"] = note.text()
    return state


def _note(state: Mapping[str, Any]) -> SamplerNote:
    return parse_note(state.get("order")) or SamplerNote()


def _settings(reader: Reader, place: Place) -> State:
    """Return the part of a state that says which run it is from."""
    request = reader.request
    if request["OwnSampler"]:
        return {"order": OWN_SAMPLER, "seed": request["Seed"], "rank": place.rank, "world_size": place.world_size}
    size = request["BatchSize"] * place.world_size * reader.accumulation()
    return {"global_batch": size, "order": reader.table["order"], "seed": request["Seed"], "tail": request["Tail"]}


def _resume(state: State, reader: Reader, ranks_may_follow: bool = False) -> tuple[int, int, str | None]:
    """Return the epoch and batch at which a state goes on, and the digest that the user's sampler must replay.

    Raise ValueError if the state doesn't fit. ranks_may_follow says that the process group may not have started yet.
    """
    now = _settings(reader, reader.place)
    then = {**now, **state}
    if now["order"] == OWN_SAMPLER:
        return _resume_own(then, now, ranks_may_follow)
    epoch, skip = _resume_in_go(then, reader)
    if is_endless(reader):
        return epoch, skip, None
    # After the last batch of an epoch comes an empty iteration, since the loop hasn't finished that epoch.
    return then["epoch"], skip if epoch == then["epoch"] else reader.table["batches"], None


def _resume_in_go(then: State, reader: Reader) -> tuple[int, int]:
    """Ask Go for the epoch and batch at which a saved state goes on."""
    files = reader.source.files
    if (
        files and files.was_copied and not reader.parse_order(then["order"]).data
    ):  # the state doesn't name the selection
        then["order"] = f"{then['order']}{reader.parse_order(reader.table['order']).data}"
    cursor = {
        "global": then["global_batch"],
        "step": then["batch"],
        **{name: then[name] for name in ("epoch", "order", "seed", "tail")},
    }
    if BOOKMARKS in then:
        cursor[BOOKMARKS] = then[BOOKMARKS]
    return reader.resume(cursor)


def _after_change(state: State, reader: Reader) -> State:
    """Return a state with the order and batch number of the changed data.

    Go then applies the change once, at the saved position, however often the result is resumed.
    """
    now = _settings(reader, reader.place)
    epoch, skip = _resume_in_go({**now, **state}, reader)
    if state.get("order", now["order"]) == reader.table["order"]:
        return state
    if is_endless(reader):
        return {**state, **_settings(reader, reader.place), "epoch": epoch, "batch": skip}
    if epoch != state["epoch"]:
        steps = -(-reader.table["rows"] // reader.global_batch())
        skip = max(
            reader.table["batches"], (steps - 1) * reader.accumulation() + 1
        )  # also after a step that drop_last omits
    return {**state, **_settings(reader, reader.place), "batch": skip}


def _resume_own(then: State, now: State, ranks_may_follow: bool) -> tuple[int, int, str | None]:
    """Do what _resume does for the user's sampler. Go isn't asked, since it doesn't know that order."""
    note = parse_note(then["order"])
    if note is not None:
        then = {**then, "order": OWN_SAMPLER}
    for name in "order", "seed":
        if then[name] != now[name]:
            raise ValueError(
                f"The state was saved with {name}={then[name]!r}, but this Loader has {name}={now[name]!r}."
            )
    # A state without a note is from an earlier release, whose world_size counted the whole device mesh.
    before_meshes = note == SamplerNote() and then["world_size"] == group_size()
    if then["batch"] and then["world_size"] != now["world_size"] and not before_meshes and not ranks_may_follow:
        raise ValueError(
            f"The state was saved with world size {then['world_size']}, but the current world size is "
            f"{now['world_size']}. With a custom sampler, resume with the same world size, or at the start of an epoch."
        )
    # Most checkpoints have the state of only one rank. That rank then checks the replay for its group.
    if note is not None and note.batch == then["batch"] and (in_group() or "indices" not in then):
        return then["epoch"], then["batch"], note.indices if note.rank == now["rank"] else None
    others = then["rank"] == 0 and now["rank"] != 0 and in_group()
    return then["epoch"], then["batch"], None if others else then.get("indices")
