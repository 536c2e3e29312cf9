"""Record what the training loop was doing when it saved a state, so that a wrong resume can be refused.

A state cannot gain keys, so the marks are a prefix of its "order", as in "loop/1(open) over keyed/1(1000)". A state
without marks has no prefix. Loader.state_dict adds the prefix, and states.py removes it before anything parses "order".
"""

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

_PREFIX = re.compile(r"loop/1\(([^()]*)\) over ")
_STEP_LIMIT = re.compile(r"limit=([0-9]{1,20})")
_SET_EPOCH = re.compile(r"set_epoch=(-?[0-9]{1,20})")


class Marks(NamedTuple):
    """The facts about a training loop that its position does not show."""

    is_open: bool = False  # whether the state was saved inside a loop that had batches left
    is_untracked: bool = False  # whether the program was training on Loader.epoch or Loader.batches
    set_epoch: int | None = None  # the program may set any epoch after this one, even if the Loader has passed it
    evaluates: bool = False  # whether the program both trains and evaluates on the Loader
    step_limit: int = 0  # the number of batches after which the program leaves each epoch, or 0

    def add_to(self, state: dict[str, Any]) -> dict[str, Any]:
        """Return `state` with these marks in its "order"."""
        words = ["open"] if self.is_open else []
        if self.is_untracked:
            words.append(_untracked_word(state))
        if self.set_epoch is not None:
            words.append(f"set_epoch={self.set_epoch}")
        if self.evaluates:
            words.append("evaluates")
        if self.step_limit:
            words.append(f"limit={self.step_limit}")
        return {**state, "order": f"loop/1({' '.join(words)}) over {state['order']}"} if words else state


def split_marks(state: Mapping[str, Any]) -> tuple[Marks, Mapping[str, Any]]:
    """Return a state's marks, and the state without them."""
    order = state.get("order")
    prefix = _PREFIX.match(order) if isinstance(order, str) else None
    if prefix is None:
        return Marks(), state
    words, set_epoch, limit = prefix[1].split(), _SET_EPOCH.search(prefix[1]), _STEP_LIMIT.search(prefix[1])
    marks = Marks(
        is_open="open" in words,
        is_untracked=_untracked_word(state) in words,
        set_epoch=int(set_epoch[1]) if set_epoch else None,
        evaluates="evaluates" in words,
        step_limit=int(limit[1]) if limit else 0,
    )
    return marks, {**state, "order": prefix.string[prefix.end() :]}


def _untracked_word(state: Mapping[str, Any]) -> str:
    """Return the mark of an untracked loop. It names the position, so it expires if the program corrects that."""
    return f"untracked={state.get('epoch')}:{state.get('batch')}"
