"""Read the fields of a state saved by torchdata's StatefulDataLoader (0.10 or 0.11), and reject unsupported states.

With workers, torchdata saves the sampler's state only periodically, under the key "_snapshot", and counts the batches
delivered since. Names that end in _at_snapshot refer to that moment. Without workers, the snapshot is always current.

`samplers` is the loader's SamplerStack. samplers.outer is its batch sampler or, without one, its sampler.
has_known_iter(sampler, names) reports whether a sampler's __iter__ comes from the named classes.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from ..state import sampler_states
from ..state.rank_sharding import BATCHING, has_known_iter
from ..state.sampler_stack import SamplerStack

_SHUFFLING = {"shardfeed.EagerRandomSampler", "torchdata.RandomSampler"}

# Advice for load_error.
AT_THE_END = "Finish the epoch with torchdata, then switch to shardfeed"
WITHOUT_STATE = f"{AT_THE_END} without loading the loader's state"
SAME_LOADER = (
    "Use shardfeed.StatefulDataLoader with the same dataset, world size and arguments as the saved run, and change "
    "them only after saving a new checkpoint"
)


class SavedFields(NamedTuple):
    """The parts of torchdata's state that say where the loader was."""

    given: int  # the number of batches that the training loop had received
    is_finished: bool  # whether the iteration had finished
    base_seed: int | None  # saved only by a loader with workers
    sampler_state: Any  # the sampler's state_dict, or None
    iterator_state: Any  # the state_dict of the sampler's iterator, or None
    is_v0_10: bool
    batches_at_snapshot: int
    rows_at_snapshot: int | None = None  # None if the saved loader did not use torchdata's BatchSampler


def is_torchdata_state(state: object) -> bool:
    """Report whether `state` was saved by torchdata's StatefulDataLoader."""
    return isinstance(state, Mapping) and ("_snapshot" in state or "_sampler_iter_yielded" in state)


def read_fields(state: dict[str, Any], samplers: SamplerStack) -> SavedFields:
    """Parse a torchdata state_dict. Raise ValueError if it is corrupt or includes Dataset state."""
    try:
        has_workers = "_snapshot" in state
        if has_workers:
            main = state["_snapshot"]["_main_snapshot"]
            readers = list(state["_snapshot"]["_worker_snapshots"].values())
        else:  # the main process reads the Dataset itself
            main = state
            readers = [state]
        batches_at_snapshot = int(main["_sampler_iter_yielded"])
        fields = SavedFields(
            given=batches_at_snapshot + (state["_steps_since_snapshot"] if has_workers else 0),
            is_finished=bool(state["_iterator_finished"]),
            base_seed=main.get("_base_seed"),
            sampler_state=main["_index_sampler_state"],
            iterator_state=main["_sampler_iter_state"],
            is_v0_10=main["_sampler_iter_state"] is None,  # in 0.10, BatchSampler's iterator has no state
            batches_at_snapshot=batches_at_snapshot,
        )
    except (KeyError, TypeError, AttributeError) as error:
        raise load_error(
            f"The state is corrupt, or was not saved by torchdata 0.10 or 0.11 ({error!r}).", WITHOUT_STATE
        ) from None
    is_iterable = samplers.outer is samplers.dataset  # an IterableDataset takes the place of the sampler
    # torchdata saves a "fetcher_state" only for an IterableDataset.
    if is_iterable or any(reader.get("fetcher_state") is not None for reader in readers):
        raise load_error(
            "Loading a torchdata state requires a map-style Dataset; IterableDataset is not supported.",
            WITHOUT_STATE,
        )
    if any(reader.get("dataset_state") is not None for reader in readers):
        raise load_error(
            "The saved state includes the Dataset's state_dict, which shardfeed does not load.",
            f"Save and restore the Dataset's state separately from the loader's state. {WITHOUT_STATE}",
        )
    return _unwrap_batch_sampler(fields, samplers)


def _unwrap_batch_sampler(fields: SavedFields, samplers: SamplerStack) -> SavedFields:
    """If the saved loader used torchdata's BatchSampler, return the fields of the sampler inside it."""
    if fields.is_v0_10:  # in 0.10, BatchSampler's state is saved as the sampler's
        if not has_known_iter(samplers.outer, BATCHING):  # a custom batch sampler's state is stored in the same place
            return fields
        batch_state = fields.sampler_state
    else:  # in 0.11, it is saved as the iterator's
        batch_state = fields.iterator_state
    if not isinstance(batch_state, Mapping) or "samples_yielded" not in batch_state:
        return fields
    if not fields.is_v0_10 and fields.sampler_state is not None:
        raise load_error(
            "The checkpoint contains separate states for the batch sampler and for its iterator, which shardfeed "
            "does not support.",
            WITHOUT_STATE,
        )
    return fields._replace(
        rows_at_snapshot=batch_state["samples_yielded"],
        sampler_state=batch_state.get("sampler_state"),
        iterator_state=batch_state.get("sampler_iter_state"),
    )


def matching_sampler(fields: SavedFields, samplers: SamplerStack) -> Any:
    """Return the sampler that a torchdata checkpoint applies to. Raise ValueError if its type does not match."""
    saved_with_batch_sampler = fields.rows_at_snapshot is not None
    sampler: Any = getattr(samplers.outer, "sampler", None) if saved_with_batch_sampler else samplers.outer

    # Only one iterator state is supported: that of torchdata's RandomSampler, whose sampler_state is always None.
    shuffle_keys = {"generator", "yielded"}
    was_random_sampler = isinstance(fields.iterator_state, Mapping) and set(fields.iterator_state) == shuffle_keys
    is_supported_state = was_random_sampler and fields.sampler_state is None
    if fields.iterator_state is not None and not is_supported_state:
        raise load_error("Restoring the state of a custom sampler iterator is not supported.", WITHOUT_STATE)

    # The sampler must be able to load any saved state, and be a RandomSampler if and only if the saved one was.
    cannot_load_state = fields.sampler_state is not None and not _is_stateful(sampler, samplers)
    if sampler is None or cannot_load_state or was_random_sampler != _is_random_sampler(sampler):
        raise load_error("The state was saved with a different type of sampler than this loader has.", SAME_LOADER)
    if was_random_sampler and fields.is_v0_10 and sampler.generator is samplers.generator:
        raise load_error(
            "The state was saved by torchdata 0.10, which shuffles differently when the generator argument is set.",
            WITHOUT_STATE,
        )
    return sampler


def _is_random_sampler(sampler: object) -> bool:
    return has_known_iter(sampler, _SHUFFLING)


def _is_stateful(sampler: object, samplers: SamplerStack) -> bool:
    return any(sampler is each for each in sampler_states.stateful_samplers(samplers))


def load_error(problem: str, advice: str) -> ValueError:
    """Return a ValueError that explains why a torchdata checkpoint cannot be loaded, and what to do."""
    return ValueError(f"Cannot load the state saved by torchdata. {problem} {advice}.")
