"""Parse a Loader's saved state, and merge the states of all ranks into one.

A state's "order" string describes the sampling order. Normally Go writes and parses it, and returns the parts as an
Order. With a custom sampler, this module writes and parses it as a SamplerInfo.

The ranks of a run have identical states, with two exceptions. For a Stream, each rank has its own bookmarks, which are
its positions in the files. With a custom sampler, each rank has its own digest of the indices yielded so far. That
digest is stored under the key "indices", and usually in the SamplerInfo too.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from .._data import fingerprints
from .._options.sequences import is_sequence
from .marks import Marks, split_marks

State = dict[str, Any]  # a state_dict, or some of its entries

BOOKMARKS = "bookmarks"  # the key in which the states of a Stream's ranks differ
OWN_SAMPLER = "sampler"  # the first word of "order" with a custom sampler

_POSITION = {"epoch", "batch"}  # the keys that even a state written by hand has
_NUMBER = "([0-9]{1,20})"
# Matches anything from just "sampler" to "sampler epoch=2 repeat=1 rank=1 batch=7 indices=09af last".
_SAMPLER_INFO = re.compile(
    f"{OWN_SAMPLER}(?: epoch={_NUMBER})?(?: repeat={_NUMBER})?"
    f"(?: rank={_NUMBER} batch={_NUMBER} indices=([0-9a-f]+))?( last)?"
)
_RANK_ENTRY = re.compile(f"{_NUMBER}: ({OWN_SAMPLER}[^;]*)")  # one entry of "0: sampler …; 1: sampler …"


class Order(NamedTuple):
    """A parsed "order" string, as returned by Reader.parse_order. It mirrors Go's engine.SavedOrder."""

    accumulation: int  # the number of batches per optimizer step
    optimizer: str  # the order that the run would have if each optimizer step were a single batch
    data: str  # the suffix that describes the rows; empty for a whole table or a Stream
    recorded: bool  # whether the order depends on the run's history, such as changed mixture weights
    staged: bool  # whether a run without a Stream has changed its data


class SamplerInfo(NamedTuple):
    """The "order" string for a custom sampler, such as "sampler epoch=2 rank=1 batch=7 indices=09af…".

    These fields share one string because of torch.distributed.checkpoint. It requires every state to have the same
    keys, and it may save each key from a different rank. All fields are optional, so "sampler" alone is valid.
    """

    epoch: int | None = None  # the sampler's own epoch, if the Loader tracks it
    rank: int = 0
    batch: int = 0
    indices: str | None = None  # the digest of the indices that `rank` yielded before `batch`
    last: bool = False  # whether the epoch's last batch has been delivered
    repeat: int = 0  # the number of earlier iterations since the program last set the epoch

    def text(self) -> str:
        """Encode the fields as the string that is saved in the state dict's "order" entry."""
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


def parse_sampler_info(order: object) -> SamplerInfo | None:
    """Parse a state dict's "order" entry. Return None if the state was not saved with a custom sampler."""
    found = _SAMPLER_INFO.fullmatch(fingerprints.split(order)[1]) if isinstance(order, str) else None
    if found is None:
        return None
    epoch, repeat, rank, batch, indices, last = found.groups()
    return SamplerInfo(
        epoch=None if epoch is None else int(epoch),
        rank=int(rank or 0),
        batch=int(batch or 0),
        indices=indices,
        last=last is not None,
        repeat=int(repeat or 0),
    )


def sampler_info(state: Mapping[str, Any]) -> SamplerInfo:
    """Return the custom sampler's progress as saved in a state dict, or default values if there is none."""
    return parse_sampler_info(state.get("order")) or SamplerInfo()


def state_for_rank(states: object, rank: int, caller: str = "load_state_dict") -> Mapping[str, Any]:
    """Return the state that this rank should load. caller is the function to name in error messages.

    `states` is a single state, a list with one state per rank, or a state that merge_states has merged. Given a list
    of a Stream's states, the result has the bookmarks of all ranks. The result has no marks: see saved_marks.
    """
    if not is_sequence(states):
        return _extract_rank(_check_type(states), rank)
    rank_states = [_extract_rank(_check_type(state), rank) for state in states]
    if not rank_states:
        raise ValueError(f"{caller} received an empty list. Pass a state dict, or a list with one state per rank.")
    first = rank_states[0]
    for index, state in enumerate(rank_states):
        key = _differing_key(first, state)
        if key is not None:
            raise ValueError(
                f"The states passed to {caller} do not match: state {index} in the list has {key}={state.get(key)!r}, "
                f"but state 0 has {key}={first.get(key)!r}. All must have been saved by the same run at the same step."
            )
    if any(BOOKMARKS in state for state in rank_states):
        return {**first, BOOKMARKS: _join_bookmarks(rank_states)}
    for state in rank_states:
        if state.get("rank") == rank:  # only states with a custom sampler have a "rank"
            return state
    return first  # either the states are identical, or this rank was not in the list


def saved_marks(states: Any) -> Marks:
    """Return the marks of a state, or the first ones that any state in a list has."""
    marks = (split_marks(state)[0] for state in (states if is_sequence(states) else [states]))
    return next((each for each in marks if each != Marks()), Marks())


def check_keys(state: Mapping[str, Any]) -> None:
    """Raise ValueError, with advice, if the dict is not a Loader state."""
    if _POSITION <= state.keys():
        return
    for name, value in state.items():
        if isinstance(value, Mapping) and _POSITION <= value.keys():
            raise ValueError(f"Expected a Loader state, but got a whole checkpoint. Pass checkpoint[{name!r}] instead.")
    if "version" in state and "position" in state:
        raise ValueError(
            "A state saved by a DataLoader cannot be loaded into a Loader. Load it into a shardfeed.DataLoader, "
            "or call set_epoch() to start this Loader at the beginning of an epoch."
        )
    raise ValueError(
        f"Expected the result of shardfeed.Loader.state_dict(), but got a dict with the keys {list(state)!s:.200}."
    )


def merge_states(states: Mapping[int, Mapping[str, Any]]) -> State:
    """Merge the states of several processes, keyed by global rank, into one state without adding any keys.

    For a Stream, the result contains the bookmarks of all ranks. With a custom sampler, its "order" lists the
    SamplerInfo of each rank: "0: sampler …; 1: sampler …".
    """
    unmarked = {rank: split_marks(state)[1] for rank, state in states.items()}
    return saved_marks(list(states.values())).add_to(_merge_unmarked(unmarked))


def _merge_unmarked(states: Mapping[int, Mapping[str, Any]]) -> State:
    first_rank, first_state = next(iter(states.items()))
    for rank, state in states.items():
        name = _differing_key(first_state, state)
        if name is not None:
            raise ValueError(
                f"The Loader state of rank {rank} has {name}={state.get(name)!r}, but rank {first_rank} has "
                f"{name}={first_state.get(name)!r}. All ranks must create the same Loader and save at the same step."
            )
    if BOOKMARKS in first_state:
        return {**first_state, BOOKMARKS: _join_bookmarks(list(states.values()))}
    has_custom_sampler = parse_sampler_info(first_state["order"]) is not None
    if not has_custom_sampler:
        return dict(first_state)
    # Drop the key "indices", since "order" will contain each rank's digest. torch.distributed.checkpoint would
    # not restore that key anyway, because it loads only the keys that a new Loader's state has.
    shared = {name: value for name, value in first_state.items() if name != "indices"}
    fingerprint, _ = fingerprints.split(first_state["order"])
    return {**shared, "order": fingerprint + _join_sampler_infos(states)}


def _join_sampler_infos(states: Mapping[int, Mapping[str, Any]]) -> str:
    """Combine the custom sampler progress of all ranks into one string, for the merged state's "order" entry."""
    infos: dict[int, str] = {}  # by the Loader's rank, which several processes share under model parallelism
    for process, state in states.items():
        loader_rank = state["rank"]
        info = parse_sampler_info(state["order"]) or SamplerInfo()
        if "indices" in state:
            info = info._replace(rank=loader_rank, batch=state["batch"], indices=state["indices"])
        if loader_rank not in infos:
            infos[loader_rank] = info.text()
        elif infos[loader_rank] != info.text():
            raise ValueError(
                f"Process {process} shares rank={state['rank']} with another process, but their samplers yielded "
                "different indices. Processes with the same rank must read the same rows. Use the same seed for both "
                "samplers, or pass a different rank to each Loader."
            )
    if len(set(infos.values())) == 1:  # all ranks agree, so one entry is enough
        return next(iter(infos.values()))
    return "; ".join(f"{rank}: {info}" for rank, info in infos.items())


def _extract_rank(state: Mapping[str, Any], rank: int) -> Mapping[str, Any]:
    """Extract one rank's state from a merged state. A rank absent from the saved run gets the first rank's state."""
    _, state = split_marks(state)
    order = state.get("order")
    fingerprint, order = fingerprints.split(order) if isinstance(order, str) else ("", "")
    if not _RANK_ENTRY.match(order):
        return state
    infos = {int(number): info for number, info in _RANK_ENTRY.findall(order)}
    saved_rank = rank if rank in infos else next(iter(infos))
    return {**state, "rank": saved_rank, "order": fingerprint + infos[saved_rank]}


def _differing_key(state: Mapping[str, object], other: Mapping[str, object]) -> str | None:
    """Return the first key whose value differs between two states, ignoring per-rank keys, or None if they match."""
    has_sampler = (
        parse_sampler_info(state.get("order")) is not None and parse_sampler_info(other.get("order")) is not None
    )
    per_rank_keys = ("rank", "indices", "order") if has_sampler else (BOOKMARKS,)
    for name in {**state, **other}:
        # The ranks may have different files, or different fingerprints of the same files.
        if name not in per_rank_keys and fingerprints.trim(state.get(name)) != fingerprints.trim(other.get(name)):
            return name
    return None


def merge_bookmarks(state: Mapping[str, Any], others: Sequence[Mapping[str, Any]]) -> Mapping[str, Any]:
    """Return a Stream's state, extended with the file positions from all other states saved at the same step."""
    if BOOKMARKS not in state:
        return state
    same_step = [other for other in others if _differing_key(state, other) is None]
    return {**state, BOOKMARKS: _join_bookmarks([state, *same_step])}


def _join_bookmarks(states: Sequence[Mapping[str, Any]]) -> str:
    """Join the space-separated bookmarks of several states, without duplicates."""
    distinct_texts = dict.fromkeys(state.get(BOOKMARKS, "") for state in states)
    distinct_words = dict.fromkeys(word for text in distinct_texts for word in text.split())
    return " ".join(distinct_words)


def _check_type(state: object) -> Mapping[str, Any]:
    if not isinstance(state, Mapping):
        raise TypeError(f"Expected a state dict or a list with one state per rank, but got {type(state).__name__}.")
    if not isinstance(state.get(BOOKMARKS, ""), str):
        raise TypeError(f"state['bookmarks'] must be the string saved by state_dict(), but got {state[BOOKMARKS]!r}.")
    return state
