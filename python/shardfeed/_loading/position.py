"""The iterator state of a Loader. Go decides where a saved state goes on."""

from __future__ import annotations

import warnings
from collections.abc import Mapping
from typing import Any

from .._batches.step import Step
from .._options.checks import integer
from .ranks import Place, in_group
from .reader import Reader

_OWN = "sampler"  # the order of a state with the user's sampler


class Position:
    """Where the loop is, and where the next pass starts."""

    def __init__(self) -> None:
        self.epoch = 0  # of the next pass
        self.owner: object = None  # the pass that started last
        self.step: Step | None = None  # the last one that the owner gave the loop
        self._state: dict[str, Any] = {"epoch": 0, "batch": 0}  # while there is no step
        self._settings: dict[str, Any] = {}  # of the owner
        self._loaded: dict[str, Any] = {}  # until a pass starts
        self._copied = False  # whether _loaded comes from a pickle

    def state(self, reader: Reader) -> dict[str, Any]:
        """Return the state_dict."""
        if self.step is not None:
            return _state(self.step.epoch, self.step.number + 1, self._settings, self.step.digest)
        place = reader.ranks.find()
        return {"epoch": 0, "batch": 0, **_settings(reader, place if place.known else reader.place), **self._state}

    def set_epoch(self, epoch: int) -> None:
        """Name the epoch of the next pass. A loaded position in that epoch stays."""
        self.epoch, self.step = epoch, None
        self._state = self._next()

    def load(self, state: Mapping[str, Any], reader: Reader) -> None:
        """Check a state_dict, and make it the start of the next pass."""
        numbers = {name: integer(f"{name} of the state", state[name], 0) for name in ("epoch", "batch")}
        numbers.update({name: integer(f"{name} of the state", state[name], 0, 2**64 - 1) for name in ("global_batch", "seed") if name in state})
        loaded = {**state, **numbers}
        _resume(loaded, reader, ranks_may_follow=not reader.place.known)
        self._loaded, self._copied, self.owner = loaded, False, None
        self.set_epoch(loaded["epoch"])

    def start(self, reader: Reader) -> tuple[int, int, str | None]:
        """Return the epoch and batch of the next pass, and the digest of what the user's sampler must replay."""
        if not self._loaded:
            return self.epoch, 0, None
        state = {**self._loaded, **self._next()}
        try:
            return _resume(state, reader)
        except ValueError:
            if not self._copied:
                raise
        again = _resume({**state, "batch": 0}, reader)
        warnings.warn(
            f"the Loader was pickled after {state['batch']} batches, with another number of ranks: epoch {self.epoch} starts again",
            stacklevel=3,
        )
        return again

    def begin(self, owner: object, reader: Reader, epoch: int, skip: int, digest: str | None) -> None:
        """Let a new pass set the position."""
        self.epoch, self.owner, self.step, self._loaded = epoch + 1, owner, None, {}
        self._settings = _settings(reader, reader.place)
        self._state = _state(epoch, skip, self._settings, digest)

    def copy(self, reader: Reader) -> Position:
        """Return a position that goes on from here."""
        other = Position()
        other._loaded = self.state(reader) if self.step else {"order": self.state(reader)["order"], **self._state}
        other._copied = self._copied or not self._loaded
        other.set_epoch(other._loaded["epoch"])
        return other

    def _next(self) -> dict[str, Any]:
        return self._loaded if self._loaded.get("epoch") == self.epoch else {"epoch": self.epoch, "batch": 0}


def _state(epoch: int, batch: int, settings: dict[str, Any], digest: str | None) -> dict[str, Any]:
    return {"epoch": epoch, "batch": batch, **settings, **({"indices": digest} if digest and batch else {})}


def _settings(reader: Reader, place: Place) -> dict[str, Any]:
    """Return the part of a state that says which run it is from."""
    request = reader.request
    if request["OwnSampler"]:
        return {"order": _OWN, "seed": request["Seed"], "rank": place.rank, "world_size": place.world_size}
    size = request["BatchSize"] * place.world_size
    return {"global_batch": size, "order": reader.table["order"], "seed": request["Seed"], "tail": request["Tail"]}


def _resume(state: dict[str, Any], reader: Reader, ranks_may_follow: bool = False) -> tuple[int, int, str | None]:
    now = _settings(reader, reader.place)
    then = {**now, **state}
    if now["order"] == _OWN:
        return _resume_own(then, now, ranks_may_follow)
    files, (_, over, data) = reader.source.files, now["order"].partition(" over ")
    if files and files.was_copied and over not in str(then["order"]):
        then["order"] = f"{then['order']}{over}{data}"
    cursor = {"global": then["global_batch"], "step": then["batch"], **{name: then[name] for name in ("epoch", "order", "seed", "tail")}}
    try:
        epoch, skip = reader.calls().call({"Resume": cursor})
    except ValueError as error:
        text = str(error).replace("sampler: the cursor", "the state")
        raise ValueError(text + (" (the global batch is batch_size * world_size)" if "global batch" in text else "")) from None
    # After the last batch of an epoch comes an empty pass, since the loop hasn't finished that epoch.
    return then["epoch"], skip if epoch == then["epoch"] else reader.table["batches"], None


def _resume_own(then: dict[str, Any], now: dict[str, Any], ranks_may_follow: bool) -> tuple[int, int, str | None]:
    for name in "order", "seed":
        if then[name] != now[name]:
            raise ValueError(f"the state is from another run: its {name} is {then[name]!r}, and now it is {now[name]!r}")
    if then["batch"] and then["world_size"] != now["world_size"] and not ranks_may_follow:
        raise ValueError(
            f"the state was saved on {then['world_size']} ranks, and now world_size is {now['world_size']}: with a sampler of your "
            "own, resume on the same ranks, or at the start of an epoch"
        )
    # Most checkpoints have only the state of rank 0. That rank then checks the replay for its group.
    others = then["rank"] == 0 and now["rank"] != 0 and in_group()
    return then["epoch"], then["batch"], None if others else then.get("indices")
