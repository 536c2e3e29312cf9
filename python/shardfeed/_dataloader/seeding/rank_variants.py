"""Give ranks that read the same rows different seeds, if PyTorch would give them different random numbers.

Ranks with the same rows and the same torch seed derive the same seeds, as tensor parallelism requires. But without
workers, PyTorch's Datasets draw from the program's own generators, so a call of numpy.random.seed(rank) separates them.

Such ranks compare their generators' states through the process group's key-value store. The first rank to arrive keeps
its seeds, and so do all ranks with the same state. Ranks with another state share a number that becomes part of their
seeds, the VARIANT of batch_seeds.py.

The ranks take turns, so that the numbers do not depend on which rank is faster. A rank waits only briefly for its turn,
because the previous rank may not have this loader. Without turns, the ranks still differ exactly where PyTorch's do.
"""

import time
from collections import Counter
from contextlib import suppress

import torch

from ..._running.gathering import set_if_absent

_MAX_WAIT_SECONDS = 5.0
_POLL_SECONDS = 0.001

_comparisons: Counter[str] = Counter()  # the number of calls of choose_variants with each label
_has_timed_out = False  # once set, this process no longer waits for its turn


def choose_variants(rank: int, label: str, seeds: dict[str, str], origins: dict[str, int]) -> dict[str, int]:
    """Return this rank's VARIANT for each generator for which it is not 0.

    `seeds` identifies each generator's seed for a batch, and `origins` the state that it would have had in PyTorch.
    `label` is the same for corresponding loaders on all ranks, even if their seeds differ.
    """
    _comparisons[label] += 1
    turn = f"seeds/turn/{label}/{_comparisons[label]}"
    if rank > 0 and not _has_timed_out:
        _wait_for_key(f"{turn}/{rank - 1}")
    variants = {name: _claim_variant(f"seeds/{name}/{seed}", rank, origins[name]) for name, seed in seeds.items()}
    set_if_absent(f"{turn}/{rank}", True)
    return {name: variant for name, variant in variants.items() if variant}


def _claim_variant(key: str, rank: int, origin: int) -> int:
    """Return the number that all ranks with this `origin` use for the seed `key`."""
    first_rank, first_origin = set_if_absent(key, [rank, origin]) or (rank, origin)
    if origin == first_origin:
        return 0
    proposal = 0 if rank == first_rank else rank + 1  # a later loader of the first rank may have another origin
    return int(set_if_absent(f"{key}/{origin}", proposal) or 0)


def _wait_for_key(key: str) -> None:
    """Wait until another rank has passed `key` to set_if_absent, but no longer than _MAX_WAIT_SECONDS."""
    global _has_timed_out
    deadline = time.monotonic() + _MAX_WAIT_SECONDS
    with suppress(AttributeError, RuntimeError, ValueError):  # there may be no process group, or it has shut down
        store = torch.distributed.distributed_c10d._get_default_store()
        while not _has_timed_out and not store.check([f"shardfeed/{key}"]):  # store.wait logs errors on a timeout
            time.sleep(_POLL_SECONDS)
            _has_timed_out = time.monotonic() > deadline
