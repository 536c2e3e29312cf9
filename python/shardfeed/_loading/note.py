"""The value of "order" in a state with the user's sampler, such as "sampler epoch=2 rank=1 batch=7 indices=09af…".

torch.distributed.checkpoint loads only the keys that a new Loader's state has, and fails if a checkpoint
lacks one. It also takes each value from another rank. So what belongs together stands in this one value.
"""

from __future__ import annotations

import re
from typing import NamedTuple

OWN = "sampler"

_NUMBER = "([0-9]{1,20})"
_NOTE = re.compile(f"{OWN}(?: epoch={_NUMBER})?(?: repeat={_NUMBER})?(?: rank={_NUMBER} batch={_NUMBER} indices=([0-9a-f]+))?( last)?")


class Note(NamedTuple):
    """What a state says about the user's sampler. The states of release 462510b say nothing."""

    epoch: int | None = None  # the sampler's own, if the Loader follows it
    rank: int = 0
    batch: int = 0
    indices: str | None = None  # the digest of that rank's indices before that batch
    last: bool = False  # whether the loop has had the epoch's last batch
    repeat: int = 0  # the passes before this one, since the program last set an epoch

    def text(self) -> str:
        """Return the value of "order"."""
        words = [OWN]
        if self.epoch is not None:
            words.append(f"epoch={self.epoch}")
        if self.repeat:
            words.append(f"repeat={self.repeat}")
        if self.indices is not None:
            words.append(f"rank={self.rank} batch={self.batch} indices={self.indices}")
        if self.last:
            words.append("last")
        return " ".join(words)


def parse(order: object) -> Note | None:
    """Return the note in a value of "order", or None if that names another order."""
    found = _NOTE.fullmatch(order) if isinstance(order, str) else None
    if found is None:
        return None
    epoch, repeat, rank, batch, indices, last = found.groups()
    return Note(None if epoch is None else int(epoch), int(rank or 0), int(batch or 0), indices, last is not None, int(repeat or 0))
