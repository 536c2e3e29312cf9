"""Work out where a Loader resumes from a state dict, and check that the state is compatible with the Loader.

Normally the Go reader process decides, because it knows the sampling order. The answer may differ from the saved batch
number, for example if the batch size has changed. With a custom sampler, whose order Go does not know, this module
compares the settings itself. The sampler must then reproduce a digest of the indices that it yielded (see sampler.py).

In the state of a custom sampler, "order" is an encoded SamplerInfo, such as "sampler epoch=2 rank=1 batch=7
indices=09af". Here, "09af" is the digest of the indices that rank 1 yielded in its first 7 batches.

`reader` manages the Go process. reader.table describes the data, and its entry "batches" is the length of an epoch.
"""

from typing import NamedTuple

from .._data import fingerprints
from .._running.ranks import global_world_size, in_process_group
from .reader import Reader, is_endless
from .saving import run_settings
from .states import BOOKMARKS, OWN_SAMPLER, SamplerInfo, State, sampler_info, parse_sampler_info


class ResumePoint(NamedTuple):
    """Where an iteration starts."""

    epoch: int
    batch: int
    digest: str | None = None  # what a custom sampler's earlier indices must hash to, or None to skip that check


def resume_point(state: State, reader: Reader, world_size_may_change: bool = False) -> ResumePoint:
    """Return the epoch and batch at which a state dict resumes. Raise ValueError if the state is incompatible.

    world_size_may_change is true if the process group may not be initialized yet, so the world size is not final.
    """
    current = run_settings(reader, state["epoch"])
    saved = {**current, **state}  # a handwritten state may lack the settings
    if current["order"] == OWN_SAMPLER:
        return _resume_custom_sampler(saved, current, world_size_may_change)
    epoch, batch = _resume_builtin_sampler(saved, reader)
    if is_endless(reader):
        return ResumePoint(epoch, batch)
    if epoch != saved["epoch"]:
        # Go has moved on to the next epoch. Stay at the end of the saved one, so that the end-of-epoch code runs.
        batch = reader.table_of(saved["epoch"])["batches"]
    return ResumePoint(saved["epoch"], batch)


def _resume_builtin_sampler(saved: State, reader: Reader) -> tuple[int, int]:
    """Ask the reader process for the epoch and batch at which a saved state resumes."""
    files = reader.source.files
    # The "order" string ends with a description of the data, including any selection of rows. A state that was
    # saved over a copy of the rows selected from a Hugging Face dataset has no description, so append the current one.
    if files and files.was_copied and not reader.parse_order(saved["order"]).data:
        saved["order"] = f"{saved['order']}{reader.parse_order(reader.table['order']).data}"
    if reader.source.is_formatted:  # v0.13.0 read such a dataset from its files, and described the selection
        saved["order"] = saved["order"].removesuffix(reader.parse_order(saved["order"]).data)
    cursor = {  # Go's form of a state
        "global": saved["global_batch"],
        "step": saved["batch"],
        **{name: saved[name] for name in ("epoch", "order", "seed", "tail")},
    }
    if BOOKMARKS in saved:
        cursor[BOOKMARKS] = saved[BOOKMARKS]
    return reader.resume(cursor)


def _resume_custom_sampler(saved: State, current: State, world_size_may_change: bool) -> ResumePoint:
    """Return where a custom sampler resumes. Raise ValueError if the saved and current settings are incompatible."""
    info = parse_sampler_info(saved["order"])
    if info is not None:  # saved with a custom sampler too, so the orders match even if their fields differ
        saved = {**saved, "order": OWN_SAMPLER}
    for name in "order", "seed":
        if saved[name] != current[name]:
            raise ValueError(
                f"The state was saved with {name}={saved[name]!r}, but this Loader has {name}={current[name]!r}. "
                "To resume, create the Loader with the same seed and sampler as in the saved run."
            )
    # If "order" has no fields, the saved world_size may count all processes in the device mesh, not only the
    # data-parallel ranks, so it may differ from ours although nothing has changed.
    counts_whole_mesh = info == SamplerInfo() and saved["world_size"] == global_world_size()
    world_size_changed = saved["world_size"] != current["world_size"] and not counts_whole_mesh
    is_mid_epoch = saved["batch"] > 0
    if is_mid_epoch and world_size_changed and not world_size_may_change:
        raise ValueError(
            f"The state was saved with world size {saved['world_size']}, but the current world size is "
            f"{current['world_size']}. With a custom sampler, resume with the same world size, "
            "or at the start of an epoch."
        )
    return ResumePoint(saved["epoch"], saved["batch"], _digest_to_verify(saved, info, current["rank"]))


def _digest_to_verify(saved: State, info: SamplerInfo | None, rank: int) -> str | None:
    """Return the digest that this rank's sampler must reproduce, or None if this rank has nothing to verify.

    Most checkpoints contain the state of only one rank. That rank then verifies its sampler for the whole group.
    """
    # The digest may be stored twice: under "indices", and in "order", which also names the rank that it belongs to.
    # In a process group, a checkpoint may mix the keys of different ranks, so "order" is more reliable.
    if info is not None and info.batch == saved["batch"]:  # the digest in "order" is for the saved position
        prefers_info = in_process_group() or "indices" not in saved
        if prefers_info:
            return info.indices if info.rank == rank else None
    # After the last batch, another rank's digest would not raise an error, but start the next epoch on this rank alone.
    if info is not None and info.last and saved["rank"] != rank:
        return None
    # Otherwise use "indices", unless this rank has loaded rank 0's state, which rank 0 of the group verifies itself.
    is_copy_of_rank_0 = saved["rank"] == 0 and rank != 0
    return None if is_copy_of_rank_0 and in_process_group() else saved.get("indices")


def saved_sampler_epoch(state: State) -> int | None:
    """Return the custom sampler's epoch in a state, or None if the state does not record it."""
    saved_epoch = sampler_info(state).epoch
    if saved_epoch is not None:
        return saved_epoch
    is_handwritten = "order" not in state
    is_start_of_run = state["epoch"] == 0 and state["batch"] == 0
    if is_handwritten or is_start_of_run:  # the sampler's epoch must then equal the Loader's
        return int(state["epoch"])
    return None


def apply_data_change(state: State, reader: Reader) -> State:
    """Convert a state to the sampling order and batch numbering of the changed data, for allow_changes.

    This ensures that Go applies the change only once, at the saved position, however often the result is resumed.
    """
    saved = {**run_settings(reader, state["epoch"]), **state}
    epoch, batch = _resume_builtin_sampler(saved, reader)  # this also updates the order in reader.table
    current = run_settings(reader, state["epoch"])
    is_order_unchanged = saved["order"] in (current["order"], fingerprints.trim(current["order"]))
    if is_order_unchanged:
        return state
    if is_endless(reader):
        return {**state, **current, "epoch": epoch, "batch": batch}
    if epoch != state["epoch"]:
        # The saved epoch is finished, so choose a batch number that Go will recognize as its end. The epoch's length
        # may be too low for that, because Go also counts an optimizer step that drop_last omits. For example, 100 rows
        # with a global batch size of 32 make 4 steps. With drop_last and 2 batches per step, the length is only 6.
        # Go takes batch 6 for the start of the fourth step, and batch 7 for the end of the epoch.
        optimizer_steps = -(-reader.table["rows"] // reader.global_batch())  # rounded up
        first_batch_of_last_step = (optimizer_steps - 1) * reader.accumulation()
        batch = max(reader.table["batches"], first_batch_of_last_step + 1)
    return {**state, **current, "batch": batch}
