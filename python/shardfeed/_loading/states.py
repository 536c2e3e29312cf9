"""Read the parts of an iterator state, and make one state from those of all ranks.

The value of "order" is read only by the side that writes it. That is Go, which gives Python an Order. With the user's
sampler, which Go doesn't know, it is this module, and the value is a SamplerNote.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from .._options.sequences import is_sequence

State = dict[str, Any]  # a state_dict, or some of its entries

BOOKMARKS = "bookmarks"  # the key in which the states of a Stream's ranks differ
OWN_SAMPLER = "sampler"

_POSITION = {"epoch", "batch"}  # the keys that even a state written by hand has
_NUMBER = "([0-9]{1,20})"
_NOTE = re.compile(
    f"{OWN_SAMPLER}(?: epoch={_NUMBER})?(?: repeat={_NUMBER})?(?: rank={_NUMBER} batch={_NUMBER} indices=([0-9a-f]+))?( last)?"
)
_NOTE_OF_RANK = re.compile(f"{_NUMBER}: ({OWN_SAMPLER}[^;]*)")


class Order(NamedTuple):
    """The parts of a value of "order", as Go's pipeline.SavedOrder explains them. Reader.parse_order asks for them."""

    accumulation: int
    optimizer: str
    data: str
    recorded: bool
    staged: bool


class SamplerNote(NamedTuple):
    """The value of "order" in a state with the user's sampler, such as "sampler epoch=2 rank=1 batch=7 indices=09af…".

    torch.distributed.checkpoint loads only the keys that a new Loader's state has, and fails if a checkpoint lacks one.
    It may also take each value from another rank. So facts that belong together stand in this one value. In the states
    of an earlier release, the value is just "sampler".
    """

    epoch: int | None = None  # the sampler's own, if the Loader follows it
    rank: int = 0
    batch: int = 0
    indices: str | None = None  # the digest of that rank's indices before that batch
    last: bool = False  # whether the loop has had the epoch's last batch
    repeat: int = 0  # the iterations before this one, since the program last set an epoch

    def text(self) -> str:
        """Return the value of "order"."""
        words = [OWN_SAMPLER]
        if self.epoch is not None:
            words.append(f"epoch={self.epoch}")
        if self.repeat:
            words.append(f"repeat={self.repeat}")
        if self.indices is not None:
            words.append(f"rank={self.rank} batch={self.batch} indices={self.indices}")
        if self.last:
            words.append("last")
        return " ".join(words)


def parse_note(order: object) -> SamplerNote | None:
    """Return the note in a value of "order", or None if that names another order."""
    found = _NOTE.fullmatch(order) if isinstance(order, str) else None
    if found is None:
        return None
    epoch, repeat, rank, batch, indices, last = found.groups()
    return SamplerNote(
        None if epoch is None else int(epoch),
        int(rank or 0),
        int(batch or 0),
        indices,
        last is not None,
        int(repeat or 0),
    )


def joined(states: object, rank: int, caller: str = "load_state_dict") -> Mapping[str, Any]:
    """Return the state that a rank loads, from one state, a result of of_all_ranks, or a list of all ranks' states."""
    if not is_sequence(states):
        return _of_rank(_checked(states), rank)
    states = [_of_rank(_checked(state), rank) for state in states]
    if not states:
        raise ValueError(f"{caller} received an empty list. Pass a state dict, or a list with one state per rank.")
    first = states[0]
    for index, state in enumerate(states):
        name = difference(first, state)
        if name is not None:
            raise ValueError(
                f"State {index} in the list has {name}={state.get(name)!r}, but state 0 has {first.get(name)!r}. "
                f"All states passed to {caller} must have been saved by the same run at the same step."
            )
    if any(BOOKMARKS in state for state in states):
        return {**first, BOOKMARKS: _all_bookmarks(states)}
    return next((state for state in states if state.get("rank") == rank), first)


class NoStateError(ValueError, KeyError):
    """A dict is no state of a Loader. Programs may catch that as the KeyError of its missing keys."""

    __str__ = ValueError.__str__


def check_keys(state: Mapping[str, Any]) -> None:
    """Refuse a dict that is no state of a Loader, and say what to load instead."""
    if _POSITION <= state.keys():
        return
    for name, value in state.items():
        if isinstance(value, Mapping) and _POSITION <= value.keys():
            raise NoStateError(
                f"Expected a Loader state, but got a whole checkpoint. Pass checkpoint[{name!r}] instead."
            )
    if "version" in state and "position" in state:
        raise NoStateError(
            "A state saved by a DataLoader cannot be loaded into a Loader. Load it into a shardfeed.DataLoader, "
            "or call set_epoch() to start this Loader at the beginning of an epoch."
        )
    raise NoStateError(
        f"Expected the result of shardfeed.Loader.state_dict(), but got a dict with the keys {list(state)!s:.200}."
    )


def of_all_ranks(states: Mapping[int, Mapping[str, Any]]) -> State:
    """Return one state for those that some processes have now, which are given by their global ranks. It gains no key.

    It has the bookmarks of all. With the user's sampler, its order has each rank's note: "0: sampler …; 1: sampler …".
    """
    first_rank, first = next(iter(states.items()))
    for rank, state in states.items():
        name = difference(first, state)
        if name is not None:
            raise ValueError(
                f"The state of rank {rank} has {name}={state.get(name)!r}, but rank {first_rank} has "
                f"{first.get(name)!r}. All ranks must create the same Loader and save at the same step."
            )
    if BOOKMARKS in first:
        return {**first, BOOKMARKS: _all_bookmarks(list(states.values()))}
    if parse_note(first["order"]) is None:
        return dict(first)
    # A new Loader's state lacks "indices", so the notes take its place.
    return {**{name: value for name, value in first.items() if name != "indices"}, "order": _all_notes(states)}


def _all_notes(states: Mapping[int, Mapping[str, Any]]) -> str:
    notes: dict[int, str] = {}  # by data-parallel rank
    for process, state in states.items():
        note = parse_note(state["order"]) or SamplerNote()
        if "indices" in state:
            note = note._replace(rank=state["rank"], batch=state["batch"], indices=state["indices"])
        if notes.setdefault(state["rank"], note.text()) != note.text():
            raise ValueError(
                f"Process {process} shares rank={state['rank']} with another process, but their samplers yielded "
                "different indices. Use the same seed for both samplers, or pass a different rank to each Loader."
            )
    if len(set(notes.values())) == 1:
        return next(iter(notes.values()))
    return "; ".join(f"{rank}: {note}" for rank, note in notes.items())


def _of_rank(state: Mapping[str, Any], rank: int) -> Mapping[str, Any]:
    """Undo _all_notes for one rank. A rank that the saved run didn't have gets the first note."""
    order = state.get("order")
    if not isinstance(order, str) or not _NOTE_OF_RANK.match(order):
        return state
    notes = {int(number): note for number, note in _NOTE_OF_RANK.findall(order)}
    rank = rank if rank in notes else next(iter(notes))
    return {**state, "rank": rank, "order": notes[rank]}


def difference(one: Mapping[str, object], other: Mapping[str, object]) -> str | None:
    """Return a key whose values show that two states are from different runs or steps, or None."""
    has_sampler = parse_note(one.get("order")) is not None and parse_note(other.get("order")) is not None
    of_a_rank = ("rank", "indices", "order") if has_sampler else (BOOKMARKS,)
    return next((name for name in {**one, **other} if name not in of_a_rank and one.get(name) != other.get(name)), None)


def with_bookmarks(state: Mapping[str, Any], others: Sequence[Mapping[str, Any]]) -> Mapping[str, Any]:
    """Return a Stream's state with the bookmarks of those other states that are from the same step."""
    if BOOKMARKS not in state:
        return state
    return {
        **state,
        BOOKMARKS: _all_bookmarks([state, *(other for other in others if difference(state, other) is None)]),
    }


def _all_bookmarks(states: Sequence[Mapping[str, Any]]) -> str:
    texts = dict.fromkeys(state.get(BOOKMARKS, "") for state in states)
    return " ".join(dict.fromkeys(word for text in texts for word in text.split()))


def _checked(state: object) -> Mapping[str, Any]:
    if not isinstance(state, Mapping):
        raise TypeError(f"Expected a state dict or a list with one state per rank, but got {type(state).__name__}.")
    if not isinstance(state.get(BOOKMARKS, ""), str):
        raise TypeError(f"state['bookmarks'] must be the string saved by state_dict(), but got {state[BOOKMARKS]!r}.")
    return state
