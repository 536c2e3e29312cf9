"""The part of a saved state from which seeding/corrections.py adjusts the seeds of a loader's batches.

All dicts here are keyed by the name of a global random number generator: "random", "numpy" or "torch". They are never
modified. The class and field names are stored in checkpoints, so they must not change.
"""

from typing import NamedTuple


class SeedKey(NamedTuple):
    """The parts of a batch's seed that identify its iteration. batch_seeds.py defines them."""

    root: int
    epoch: int
    repeat: int
    view: int = 0


class PastIteration(NamedTuple):
    """Describes an iteration by its first batch that used random numbers."""

    rows: str  # identifies the batch's indices, its position in the epoch, the shard and the Dataset's structure
    has_workers: bool
    base_seed: int  # the seed that PyTorch draws when an iteration starts
    origins: dict[str, int]  # a checksum of each generator's state in PyTorch; empty if the base seed stands for them
    default_key: SeedKey  # the key without any correction
    keys: dict[str, SeedKey]  # the key from which each generator was seeded

    def has_same_origin(self, other: PastIteration, generator: str) -> bool:
        """Report whether PyTorch would have started a generator from the same state in both iterations."""
        if self.origins and other.origins and self.has_workers == other.has_workers:
            return self.origins[generator] == other.origins[generator]
        return self.base_seed == other.base_seed


class SeedHistory(NamedTuple):
    """A loader's recent iterations, and the corrections to its seeds."""

    first_base_seed: int  # identifies the loader across restarts
    past: tuple[PastIteration, ...] = ()  # the most recent one is last
    views: dict[str, int] = {}  # the VIEW of each generator for which it is not 0, in this and all later iterations
    reused: dict[str, SeedKey] = {}  # the keys that this iteration takes from earlier ones
    variants: dict[str, int] | None = None  # each nonzero VARIANT, or None if the ranks have not been compared

    def key_for(self, generator: str, default_key: SeedKey) -> SeedKey:
        """Return the corrected key for a generator, in the iteration that has `default_key`."""
        return self.reused.get(generator) or default_key._replace(view=self.views.get(generator, 0))

    @property
    def has_corrections(self) -> bool:
        """Whether any generator may be seeded from another key than the default."""
        return bool(self.views or self.reused or self.variants)
