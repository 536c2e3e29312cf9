"""Make one iterator state from those of all ranks."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from .note import parse

BOOKMARKS = "bookmarks"  # the key in which the states of a Stream's ranks differ


def joined(states: Any, rank: int) -> Mapping[str, Any]:
    """Return the state that a rank loads, from one state or from a list of all ranks' states."""
    if not isinstance(states, (list, tuple)):
        return _checked(states)
    if not states:
        raise ValueError("load_state_dict got an empty list: give it a state, or a list with the state of each rank")
    first = _checked(states[0])
    for place, state in enumerate(states):
        name = difference(first, _checked(state))
        if name is not None:
            raise ValueError(
                f"state {place} of the list has {name}={state.get(name)!r}, and state 0 has {first.get(name)!r}: "
                "give load_state_dict the states that all ranks of one run have saved after the same step"
            )
    if any(BOOKMARKS in state for state in states):
        return {**first, BOOKMARKS: _all_bookmarks(states)}
    return next((state for state in states if state.get("rank") == rank), first)


def difference(one: Mapping[str, Any], other: Mapping[str, Any]) -> str | None:
    """Return a key that shows two states to be from other runs or steps, or None."""
    has_sampler = parse(one.get("order")) is not None and parse(other.get("order")) is not None
    of_a_rank = ("rank", "indices", "order") if has_sampler else (BOOKMARKS,)
    return next((name for name in {**one, **other} if name not in of_a_rank and one.get(name) != other.get(name)), None)


def with_bookmarks(state: Mapping[str, Any], others: Sequence[Mapping[str, Any]]) -> Mapping[str, Any]:
    """Return a Stream's state with the bookmarks of those other states that are from the same step."""
    if BOOKMARKS not in state:
        return state
    return {**state, BOOKMARKS: _all_bookmarks([state, *(other for other in others if difference(state, other) is None)])}


def _all_bookmarks(states: Sequence[Mapping[str, Any]]) -> str:
    words = [word for state in states for word in state.get(BOOKMARKS, "").split()]
    return " ".join(dict.fromkeys(words))


def _checked(state: Any) -> Mapping[str, Any]:
    if not isinstance(state, Mapping):
        raise TypeError(f"the state is a {type(state).__name__}: use a result of state_dict, or a list with that of each rank")
    if not isinstance(state.get(BOOKMARKS, ""), str):
        raise TypeError(f"the state has bookmarks={state[BOOKMARKS]!r}: use the text that state_dict has returned")
    return state
