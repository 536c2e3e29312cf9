"""Give each rank of a torch.distributed group the values of all ranks.

A collective can't say which rank is missing, and its timeout ruins the group: with NCCL, it ends the process. So the
ranks first hold a roll call in the key-value store that every group has, whatever its backend. They begin the
collective only if all have come. Otherwise each raises an error that names the others, and the group stays usable.

The store has the number of the current round, so a rank that has missed a round still finds the next. Each rank enters
its name, and counts itself. The last to come, or else the first whose time is up, writes the round's verdict: the list
of missing ranks. All ranks follow that one verdict, so none begins the collective alone. A round ends only after
the collective. So if killed ranks have left their count in a launcher's store, the new ones still meet in that round.
"""

from __future__ import annotations

import hashlib
import json
import sys
from contextlib import suppress
from datetime import timedelta
from typing import Any, TypeVar

_T = TypeVar("_T")

_MOST_NAMED = 8  # missing ranks in a message


def gather(value: _T, group: Any = None, timeout: float = 0) -> dict[int, _T]:
    """Return the value of each rank of a group, by its global rank. The default group has all ranks, or only this process.

    Raise RuntimeError unless all have called this within the group's timeout, or within timeout seconds if that is less and not 0.
    """
    dist: Any = sys.modules.get("torch.distributed")
    if dist is None or not dist.is_available() or not dist.is_initialized():
        return {0: value}
    group = dist.group.WORLD if group is None else group
    if dist.get_rank(group) < 0:
        raise ValueError(
            f"Rank {dist.get_rank()} is not a member of the process group used to gather the loader states. "
            "Pass a group that contains this rank."
        )
    ranks = dist.get_process_group_ranks(group)
    if len(ranks) == 1:
        return {ranks[0]: value}

    store = dist.PrefixStore(f"shardfeed/{_digest(ranks)}", dist.distributed_c10d._get_default_store())
    of_group = _timeout_of(group, store)
    timeout = min(timeout or of_group, of_group)
    number = store.add("round", 0)
    try:
        missing = _call_the_roll(store, number, dist.get_rank(), ranks, timeout)
        if missing:
            raise RuntimeError(_describe(missing, len(ranks), timeout))
        # Just after loading a state, every rank holds all ranks' states. Such equal values aren't sent.
        is_shared = len(set(_all_gather(_digest(value), group))) == 1
        return dict(zip(ranks, [value] * len(ranks) if is_shared else _all_gather(value, group)))
    finally:
        with suppress(RuntimeError):  # the store's process may have ended
            store.compare_set("round", str(number), str(number + 1))


def _call_the_roll(store: Any, number: int, rank: int, ranks: list[int], timeout: float) -> list[int]:
    """Join a round, wait for the other ranks, and return those that haven't come."""
    verdict = f"{number}/verdict"
    try:
        store.set(f"rounds of {rank}", str(number + 1))
        is_last = store.add(f"{number}/present", 1) >= len(ranks)
        if (is_last or not _appears(store, verdict, timeout)) and store.add(f"{number}/judges", 1) == 1:
            missing = [] if is_last else [other for other in ranks if store.add(f"rounds of {other}", 0) <= number]
            store.set(verdict, json.dumps(missing))
        return list(json.loads(store.get(verdict)))
    except RuntimeError as error:
        raise RuntimeError(
            f"Failed to gather the loader states. Rank 0 or the launcher (such as torchrun) may have exited: {error}"
        ) from None


def _appears(store: Any, key: str, timeout: float) -> bool:
    """Wait for a key, and report whether it has come in time."""
    try:
        store.wait([key], timedelta(seconds=timeout))
    except RuntimeError:
        return False
    return True


def _timeout_of(group: Any, store: Any) -> float:
    """Return the timeout of a group in seconds. If its backend doesn't tell, return the store's, which init_process_group sets."""
    try:
        timeout = group._get_backend(group._device_types[0]).options._timeout
    except (AttributeError, IndexError, RuntimeError):
        timeout = store.timeout
    return float(timeout.total_seconds())


def _all_gather(value: _T, group: Any) -> list[_T]:
    torch = sys.modules["torch"]
    values = [value] * torch.distributed.get_world_size(group)
    with torch.inference_mode(False):  # gloo's threads can't write to inference tensors
        torch.distributed.all_gather_object(values, value, group)
    return values


def _digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True, default=repr).encode()).hexdigest()


def _describe(missing: list[int], size: int, timeout: float) -> str:
    names = ", ".join(map(str, missing[:_MOST_NAMED]))
    if len(missing) > _MOST_NAMED:
        names += f" and {len(missing) - _MOST_NAMED} more"
    noun = "rank" if len(missing) == 1 else "ranks"
    return (
        f"Timed out after {timeout:g} s waiting for {noun} {names} of {size} while gathering the loader states. "
        "All ranks must save at the same step, even if only one rank writes the file. "
        "If they already do, increase the timeout."
    )
