"""Gather a value from every rank of a torch.distributed group, with a useful error if a rank is missing.

A collective operation cannot report which rank is missing, and a timeout breaks the group (NCCL even kills the
process). The ranks therefore first meet at a barrier in the group's key-value store:

1. Each rank reads the current round number from the store. This keeps a rank in sync even if it has missed a round.
2. Each rank marks itself as present, and increments a counter.
3. The last rank to arrive, or the first to time out, writes the result: the list of missing ranks.
4. All ranks read that result. If no rank is missing, they run the collective. Otherwise, they raise an error, and the
   group remains usable.

A round is one use of the barrier. Its number advances only at the end of gather, so ranks that are restarted while
torchrun's store survives all read the same number.

store.add(key, n) atomically adds n to a counter and returns the new value, so store.add(key, 0) reads a counter.
"""

import hashlib
import json
import sys
from contextlib import suppress
from datetime import timedelta
from typing import Any


_MAX_NAMED = 8  # the maximum number of missing ranks to list in an error


def gather[T](value: T, group: Any = None, timeout: float = 0) -> dict[int, T]:
    """Return the values of all ranks in the group, keyed by global rank.

    The default group contains all ranks, or only this process if torch.distributed is not initialized. Raise
    RuntimeError if a rank does not arrive in time. The limit is the group's timeout, or a shorter nonzero `timeout`.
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
    group_timeout = _group_timeout(group, store)
    timeout = min(timeout or group_timeout, group_timeout)
    round_number = store.add("round", 0)
    try:
        missing = _wait_for_ranks(store, round_number, dist.get_rank(), ranks, timeout)
        if missing:
            raise RuntimeError(_timeout_message(missing, len(ranks), timeout))
        # All ranks may have the same large value, such as a checkpoint's state that they have just loaded. Compare
        # digests first, to avoid sending it.
        digests = _all_gather(_digest(value), group)
        all_are_equal = len(set(digests)) == 1
        values = [value] * len(ranks) if all_are_equal else _all_gather(value, group)
        return dict(zip(ranks, values))
    finally:
        # Advance the round, unless another rank has already done so.
        with suppress(RuntimeError):  # the store's process may have ended
            store.compare_set("round", str(round_number), str(round_number + 1))


def set_if_absent(key: str, value: object, wait: float = 0) -> Any:
    """Store a JSON value under key unless another rank does so within `wait` seconds, and return the stored value.

    Return None if there is no process group with a working store.
    """
    with suppress(KeyError, AttributeError, RuntimeError, ValueError):  # the store is private, and may have shut down
        store = sys.modules["torch.distributed"].distributed_c10d._get_default_store()
        if wait:
            _wait_for_key(store, f"shardfeed/{key}", wait)
        return json.loads(store.compare_set(f"shardfeed/{key}", "", json.dumps(value)))
    return None


def _wait_for_ranks(store: Any, round_number: int, rank: int, ranks: list[int], timeout: float) -> list[int]:
    """Wait for all ranks at a barrier in the key-value store, and return the ranks that did not arrive in time."""
    result_key = f"{round_number}/verdict"
    try:
        # Mark this rank as present by storing its number of rounds, including this one. For round 0, that is 1.
        rounds_so_far = round_number + 1
        store.set(f"rounds of {rank}", str(rounds_so_far))
        is_last = store.add(f"{round_number}/present", 1) >= len(ranks)
        timed_out = not is_last and not _wait_for_key(store, result_key, timeout)
        may_decide = is_last or timed_out
        # Several ranks may time out together, so a counter picks the first of them.
        writes_result = may_decide and store.add(f"{round_number}/judges", 1) == 1
        if writes_result:
            missing: list[int] = []
            if timed_out:  # the key of a missing rank has an earlier count, or reads as 0 if it was never set
                missing = [other for other in ranks if store.add(f"rounds of {other}", 0) < rounds_so_far]
            store.set(result_key, json.dumps(missing))
        return list(json.loads(store.get(result_key)))
    except RuntimeError as error:
        raise RuntimeError(
            "Failed to gather the loader states from all ranks. Rank 0 or the launcher (such as torchrun) may have "
            f"exited. torch.distributed reported: {error}"
        ) from None


def _wait_for_key(store: Any, key: str, timeout: float) -> bool:
    """Wait up to `timeout` seconds for key to be set in the store, and report whether it was."""
    try:
        store.wait([key], timedelta(seconds=timeout))
    except RuntimeError:
        return False
    return True


def _group_timeout(group: Any, store: Any) -> float:
    """Return the group's timeout in seconds, or the store's timeout if the backend does not expose one."""
    try:
        timeout = group._get_backend(group._device_types[0]).options._timeout
    except AttributeError, IndexError, RuntimeError:
        timeout = store.timeout
    return float(timeout.total_seconds())


def _all_gather[T](value: T, group: Any) -> list[T]:
    torch = sys.modules["torch"]
    values = [value] * torch.distributed.get_world_size(group)
    with torch.inference_mode(False):  # gloo's threads can't write to inference tensors
        torch.distributed.all_gather_object(values, value, group)
    return values


def _digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True, default=repr).encode()).hexdigest()


def _timeout_message(missing: list[int], size: int, timeout: float) -> str:
    names = ", ".join(map(str, missing[:_MAX_NAMED]))
    if len(missing) > _MAX_NAMED:
        names += f" and {len(missing) - _MAX_NAMED} more"
    noun = "rank" if len(missing) == 1 else "ranks"
    return (
        f"Timed out after {timeout:g} s waiting for {noun} {names} of {size} while gathering the loader states. "
        "All ranks must save at the same step, even if only one rank writes the file. "
        "If they already do, increase the timeout."
    )
