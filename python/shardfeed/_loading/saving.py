"""Build the state dict of a Loader. The package docstring has an example.

A state has a position ("epoch" and "batch"), and the settings that identify the run. Two kinds of data add to it:

- A Stream adds bookmarks, which are its positions in the files (see bookmarks.py). In memory they may be marked "own",
  which means that this rank merely continues its own run.
- A custom sampler adds a digest of the indices that it has yielded so far (see sampler.py). It also uses the "order"
  entry to store a SamplerInfo, which has the sampler's epoch, and whether its last batch was delivered (`last`).

`reader` manages the Go process that samples the rows. reader.request has the Loader's options, reader.table describes
the data, and reader.place has the rank and world size.
"""

from .._running.ranks import Place
from .bookmarks import add_own_flag, remove_own_flag
from .reader import Reader, has_streams
from .states import BOOKMARKS, OWN_SAMPLER, SamplerInfo, State


def run_settings(reader: Reader, epoch: int, place: Place | None = None) -> State:
    """Return the state entries that identify the run in `epoch`. place overrides the rank and world size."""
    place = reader.place if place is None else place
    request = reader.request
    if request["OwnSampler"]:
        return {"order": OWN_SAMPLER, "seed": request["Seed"], "rank": place.rank, "world_size": place.world_size}
    global_batch = request["BatchSize"] * place.world_size * reader.accumulation()
    order = reader.table_of(epoch)["order"]
    return {"global_batch": global_batch, "order": order, "seed": request["Seed"], "tail": request["Tail"]}


def build_state(epoch: int, batch: int, settings: State, digest: str | None, info: SamplerInfo) -> State:
    """Return the state dict for resuming at (epoch, batch). The caller adds a Stream's file positions.

    `digest`, a hash of the indices sampled so far, and `info` are used only with a custom sampler.
    """
    state = {"epoch": epoch, "batch": batch, **settings}
    if settings["order"] != OWN_SAMPLER:
        return state
    if digest and batch:  # before the first batch, there are no indices to verify
        state["indices"] = digest
        # Copy the digest and its rank into "order". If a checkpoint keeps only this rank's state, this rank then
        # verifies its sampler on behalf of all ranks. In the middle of an epoch, a mismatch raises an error.
        # With several ranks, omit the copy after the last batch: there a mismatch starts the next epoch, and this rank
        # would start it without the others.
        is_mid_epoch = not info.last
        is_only_rank = settings["world_size"] == 1
        if is_mid_epoch or is_only_rank:
            info = info._replace(rank=settings["rank"], batch=batch, indices=digest)
    state["order"] = info.text()
    return state


def with_bookmarks(state: State, reader: Reader) -> State:
    """Return `state` with the bookmarks (file positions) to save in a checkpoint, if the Loader reads a Stream."""
    if not has_streams(reader):
        return state
    if BOOKMARKS in state:
        return {**state, BOOKMARKS: remove_own_flag(state[BOOKMARKS])}
    return {**state, BOOKMARKS: reader.bookmarks(state["epoch"], state["batch"])}


def with_own_flag(state: State) -> State:
    """Return `state` marked as this rank's own, so a Stream can resume without other ranks' file positions."""
    return {**state, BOOKMARKS: add_own_flag(state[BOOKMARKS])} if BOOKMARKS in state else state
