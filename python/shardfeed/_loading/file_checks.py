"""Add the fingerprint of the files to a Loader's state, and decide whether this process checks it on loading.

Go writes the fingerprint into "order", and checks it whenever it resumes. This module handles two special cases:

- With a custom sampler, Python writes "order". It has the fingerprint only while it is outside the Loader.
- A Loader that does not divide its rows among the processes may read different files in each of them.
"""

from .._data import fingerprints
from .._running.detection import torch_rank_and_size
from .reader import Reader
from .states import State, sampler_info


def with_fingerprint(state: State, reader: Reader) -> State:
    """Return `state` as a checkpoint stores it."""
    order = state["order"]
    has_custom_sampler = reader.request["OwnSampler"]
    if has_custom_sampler:
        order = fingerprints.split(reader.table["order"])[0] + order
    process, processes = torch_rank_and_size() or (0, 1)
    may_have_own_files = has_custom_sampler or reader.place.world_size < processes
    if processes > 1 and may_have_own_files:
        order = fingerprints.with_process(order, process)
    return {**state, "order": order}


def accept_fingerprint(state: State, reader: Reader) -> State:
    """Undo with_fingerprint for a state that is being loaded. With a custom sampler, also check the files."""
    if not isinstance(state.get("order"), str):
        return state
    order, saved_process = fingerprints.cut_process(state["order"])
    fingerprint, rest = fingerprints.split(order)
    process, _ = torch_rank_and_size() or (saved_process, 1)
    # With allow_changes, processes that read the same files must all react to a change.
    if saved_process not in (None, process) and not reader.request.get("AllowChanges"):
        fingerprint = fingerprints.UNKNOWN
    if not reader.request["OwnSampler"]:
        return {**state, "order": fingerprint + rest}
    fingerprints.check_meanings(reader.calls(), fingerprint, reader.table["order"])
    if fingerprints.mismatch(reader.calls(), fingerprint, reader.table["order"]):
        _resume_on_changed_files(state, fingerprint, reader)
    return {**state, "order": rest}


def _resume_on_changed_files(state: State, fingerprint: str, reader: Reader) -> None:
    """Let Go decide whether a custom sampler may resume on changed files. Raise ValueError if it may not."""
    is_mid_epoch = state["batch"] > 0 and not sampler_info(state).last
    cursor = {
        "order": fingerprint + fingerprints.split(reader.table["order"])[1],
        "seed": reader.request["Seed"],
        "tail": reader.request["Tail"],
        "global": reader.global_batch(),
        "epoch": state["epoch"],
        "step": int(is_mid_epoch),
    }
    reader.resume(cursor)
