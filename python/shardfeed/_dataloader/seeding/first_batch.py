"""Find the first batch of an iteration that uses random numbers, and describe it.

seed_warnings.py compares these descriptions, to warn if shardfeed's per-batch seeding changes the meaning of a program.
A "generator" is one of the global random number generators, which are named "random", "numpy" and "torch".
"""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

import torch
from torch.utils import dlpack

from ..._base.hints import Collated
from ..._batches.containers import leaves
from ..._random.states import States, checksums, get_states
from ..._workers.inspection.generators import rngs_used_since
from ..state.fingerprint import fingerprint
from . import augmenters

_MAX_BATCHES = 8  # the number of batches to watch for the use of random numbers


class FirstBatch(NamedTuple):
    """Describes the first batch of an iteration that used random numbers."""

    rows: int  # a checksum of the indices
    seed: str  # the string from which shardfeed derived the batch's seeds
    # For each generator that the batch used, a checksum of the state that it would have had in PyTorch.
    origins: dict[str, int]
    content: int  # a checksum of the batch

    def compare_rng_states(self, other: FirstBatch) -> list[bool]:
        """Report, for each RNG that both batches used, whether PyTorch would have started both from the same state."""
        return [checksum == other.origins[name] for name, checksum in self.origins.items() if name in other.origins]


class FirstBatchFinder:
    """Watches batches until one uses random numbers. Create it while the generators still have PyTorch's seeds."""

    def __init__(self) -> None:
        self.is_done = False
        self._pytorch_states = get_states()  # the generator states that PyTorch would have started with
        self._shardfeed_states: States | None = None  # the states after our latest seeding, until they are checked
        self._used_generators: set[str] = set()  # the names of the generators that were used
        self._batches = 0

    def save_seeded_states(self) -> None:
        """Save the RNG states just after seeding, so that later use of the RNGs can be detected."""
        self._shardfeed_states = get_states()

    def detect_used_generators(self) -> None:
        """Record which generators have been used since the last call to save_seeded_states."""
        if self._shardfeed_states is not None:
            self._used_generators.update(rngs_used_since(self._shardfeed_states, exclude=self._used_generators))
            self._shardfeed_states = None
        if augmenters.was_rng_used():  # an albumentations transform has used random numbers
            self.mark_torch_used()

    def mark_torch_used(self) -> None:
        """Treat torch's RNG as used. Call this when Go or albumentations generates random numbers in its place."""
        self._used_generators.add("torch")

    def end_batch(self, rows: int, seed: bytes, batch: Collated) -> FirstBatch | None:
        """Return a description of the batch if it used random numbers, or else None.

        `rows` is a checksum of the batch's indices, and `seed` is the string from which its seeds were derived.
        """
        self.detect_used_generators()
        self._batches += 1
        self.is_done = bool(self._used_generators) or self._batches == _MAX_BATCHES
        if not self._used_generators:
            return None
        pytorch_checksums = checksums(self._pytorch_states)
        content = 0
        with suppress(Exception):  # a batch may be any object, and a warning isn't worth an error
            content = fingerprint([_alias(leaf) for leaf in leaves(batch, _is_leaf)])
        origins = {name: pytorch_checksums[name] for name in self._used_generators}
        return FirstBatch(rows, seed.decode(), origins, content)


def _is_leaf(value: object) -> bool:
    """Report whether to stop recursing at `value`. Custom containers are leaves, since they may be large or lazy."""
    return type(value) not in (list, tuple, dict)


def _alias(value: object) -> object:
    """Replace a tensor with a new one that shares its memory, and return any other value unchanged.

    fingerprint calls numpy() on tensors, which would make the original unresizable.
    """
    return dlpack.from_dlpack(dlpack.to_dlpack(value.detach())) if torch.is_tensor(value) else value  # type: ignore[attr-defined]
