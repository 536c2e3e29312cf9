"""Group the indices of a custom sampler into steps, one per batch, and resume such a sampler.

A sampler has no state that the Loader could save, and cannot seek. Instead, each step carries a digest of all indices
of the epoch so far, and state_dict saves the digest of the last delivered step. To resume after 10 batches,
OwnSampler.resume replays the sampler for 10 batches, without reading their rows, and compares the digests. If they
differ, the sampler's order has changed, and continuing would repeat some rows and skip others.

The digest is stored in saved states, so it must not change between releases. The sampler runs one batch ahead, because
each step must know whether it is the last of the epoch, and a sampler may not have a length.
"""

import itertools
from collections.abc import Iterable, Iterator, Sized
from hashlib import blake2b
from typing import Any

from .._base.hints import UserDataset
from .._base.stand_ins import is_instance
from .._batches.step import Step
from .._data.bad_rows import ALL, Allowed
from .._random.states import keeping_cuda_states
from .._running.numbered.epochs import EpochSamplers
from .._running.numbered.sampler_copies import all_samplers, is_standard
from .._running.samplers import SampledRows, declared_rank, has_rank_attribute, known_rows, nested_samplers

_MAX_NESTED = 16  # the maximum number of nested samplers to inspect


class OwnSampler:
    """Wraps a custom sampler. size is the batch size, or None if the sampler is a batch sampler."""

    def __init__(self, sampler: Any, size: int | None, drop_last: bool) -> None:
        if not isinstance(sampler, Iterable):
            raise TypeError(f"The sampler must be an iterable of indices, but got {type(sampler).__name__}.")
        self._sampler: Any = sampler
        self._size, self._drop_last = size, drop_last

    def resume(
        self, epoch: int, skip: int, digest: str | None, rows: int, is_epoch_set: bool
    ) -> tuple[int, int, Iterator[Step]]:
        """Start an epoch and replay its first `skip` steps. Return (epoch, number of the next batch, remaining steps).

        Raise ValueError if digest is set and does not match the replayed steps.

        rows is the dataset length if skip_bad is set, and 0 otherwise. It is used to find the rows that may replace a
        bad row: see _running/samplers.py. is_epoch_set is true if the program has called Loader.set_epoch.
        """
        steps = self.steps(epoch, rows)
        replayed = None  # the last replayed step
        with keeping_cuda_states():
            for step in itertools.islice(steps, skip):
                replayed = step
        if not skip or digest is None:  # there is nothing to verify
            return epoch, skip, steps
        if replayed and replayed.digest == digest:
            return epoch, skip, steps
        # A mismatch is expected if the state was saved after the epoch's last batch, because the sampler may already
        # have the next epoch's order. Nothing is left of the saved epoch, so start the next one, unless the program
        # has asked for the saved one.
        saved_at_epoch_end = replayed and replayed.last and replayed.number == skip - 1
        if saved_at_epoch_end:
            return (epoch, skip, steps) if is_epoch_set else (epoch + 1, 0, self.steps(epoch + 1, rows))
        raise ValueError(
            f"Cannot resume: the sampler's first {skip} batches of epoch {epoch} differ from the saved run. Seed the "
            f"sampler before each epoch, for example with sampler.set_epoch({epoch}). Also check that the batch size "
            "is unchanged, and that each rank loads its own state."
        )

    def steps(self, epoch: int, rows_if_skip_bad: int) -> Iterator[Step]:
        """Yield one Step per batch of the epoch, with the batch's indices and a running hash of all indices so far.

        rows_if_skip_bad is the dataset length if skip_bad is set, and 0 otherwise.
        """
        if rows_if_skip_bad:
            batches, allowed = self._batches_and_allowed_rows(row_count=rows_if_skip_bad)
        else:  # no row is ever replaced
            batches, allowed = self._run_sampler(), None
        batches = self._apply_drop_last(batches)
        digest = blake2b(digest_size=8)
        position = 0
        samples = next(batches, None)
        for number in itertools.count():
            if samples is None:
                return
            following = next(batches, None)
            text = repr(samples)
            if "..." in text:  # repr abbreviates long arrays
                text = repr([index.tolist() if hasattr(index, "tolist") else index for index in samples])
            digest.update(text.encode())
            is_last = following is None
            padded, sources = 0, None  # these fields of Step do not apply to a custom sampler
            positions = range(position, position + len(samples))
            yield Step(epoch, number, samples, padded, is_last, positions, digest.hexdigest(), sources, allowed)
            position += len(samples)
            samples = following

    def _batches_and_allowed_rows(self, row_count: int) -> tuple[Iterator[list[Any]], Allowed | None]:
        """Return an epoch's index batches, and the rows that may replace an unreadable row (None if any row may)."""
        # The rows that a list or a built-in PyTorch sampler can yield are known in advance.
        known = known_rows(self._sampler, row_count)
        if known is None:  # for any other sampler, find them out from the batches that it yields
            sampled = SampledRows(self._run_sampler(), row_count)
            return sampled, Allowed(sampled.row_bitmap)
        if known == ALL:  # every row is allowed
            return self._run_sampler(), None
        return self._run_sampler(), Allowed(lambda: known)

    def _run_sampler(self) -> Iterator[list[Any]]:
        """Run the sampler, and yield the indices of each batch, including a final partial batch."""
        is_batch_sampler = self._size is None
        if is_batch_sampler:
            for given in map(_to_python_scalar, self._sampler):
                if not isinstance(given, Iterable):
                    raise TypeError(
                        f"batch_sampler must yield lists of indices, but yielded {given!r}. "
                        "To yield single indices, use the sampler argument instead."
                    )
                yield list(map(_to_python_scalar, given))
            return
        indices = map(_to_python_scalar, self._sampler)
        while batch := list(itertools.islice(indices, self._size)):
            yield batch

    def _apply_drop_last(self, batches: Iterator[list[Any]]) -> Iterator[list[Any]]:
        """Omit the partial batch if drop_last is set."""
        return (batch for batch in batches if len(batch) == self._size or not self._drop_last)

    def per_epoch_samplers(self, dataset: UserDataset, seed: int) -> EpochSamplers:
        """Return an object that creates a seeded copy of the sampler for each epoch, as Loader.batches requires."""
        return EpochSamplers(self._sampler, dataset, seed)

    def with_sampler(self, sampler: object) -> OwnSampler:
        """Wrap another sampler, using this wrapper's batch size and drop_last setting."""
        return OwnSampler(sampler, self._size, self._drop_last)

    def with_fixed_order(self) -> OwnSampler:
        """Return a sampler that yields the same batches in every epoch, or self if the sampler has no length."""
        if not isinstance(self._sampler, Sized):  # it may be endless, so its batches cannot be stored
            return self
        batches = list(self._apply_drop_last(self._run_sampler()))
        return OwnSampler(batches, size=None, drop_last=False)

    def batch_count(self) -> int:
        """Return the number of batches per epoch. The sampler must support len()."""
        whole, rest = divmod(len(self._sampler), self._size or 1)  # a batch sampler's len already counts batches
        has_partial_batch = rest > 0 and not self._drop_last
        return whole + 1 if has_partial_batch else whole

    def batch_count_or_none(self) -> int | None:
        """Return the number of batches per epoch, or None if the sampler does not support len()."""
        try:
            return self.batch_count()
        except TypeError, NotImplementedError:
            return None

    def estimate_indices(self) -> tuple[int, int]:
        """Estimate the number of indices in an epoch and in a batch, without running the sampler."""
        batches = self.batch_count_or_none()
        if not batches:  # the sampler is empty, or its length is unknown
            return 0, 1
        if self._size is not None:  # a sampler of single indices
            return len(self._sampler), self._size
        if is_instance(self._sampler, (list, tuple)):  # a list of batches
            sizes = [len(batch) if isinstance(batch, Sized) else 1 for batch in self._sampler]
            return sum(sizes), max(sizes)
        # Any other batch sampler may have the attributes of PyTorch's BatchSampler.
        size = getattr(self._sampler, "batch_size", None)
        size = size if isinstance(size, int) else 1
        inner = getattr(self._sampler, "sampler", None)
        # batches * size is too high if the last batch is partial, so also use the inner sampler's length if it has one.
        total = min(batches * size, len(inner)) if isinstance(inner, Sized) else batches * size
        return total, size

    # The sampler's attributes. It may wrap other samplers, which are searched too.

    def epoch_attribute(self) -> int | None:
        """Return the `epoch` attribute of the outermost sampler that also has set_epoch, or None if there is none."""
        for sampler in self._nested_samplers():
            if not hasattr(sampler, "set_epoch"):
                continue
            epoch = _to_python_scalar(getattr(sampler, "epoch", None))
            is_plausible_epoch = isinstance(epoch, int) and 0 <= epoch < 2**62
            if is_plausible_epoch:
                return int(epoch)
        return None

    def epoch(self) -> int | None:
        """Return the sampler's epoch: 0 if it has no usable `epoch` attribute, and None if it has no set_epoch."""
        if not any(hasattr(sampler, "set_epoch") for sampler in self._nested_samplers()):
            return None
        return self.epoch_attribute() or 0

    def set_epoch(self, epoch: int, at_any_depth: bool) -> None:
        """Call set_epoch on the outermost of the nested samplers that defines it.

        If `at_any_depth` is false, consider only the sampler itself and its `sampler` attribute.
        """
        candidates = (
            self._nested_samplers() if at_any_depth else [self._sampler, getattr(self._sampler, "sampler", None)]
        )
        for sampler in candidates:
            if sampler is not None and hasattr(sampler, "set_epoch"):
                sampler.set_epoch(epoch)
                return

    def is_distributed_sampler(self) -> bool:
        """Report whether the order comes from an unmodified DistributedSampler."""
        return self.epoch_attribute() is not None and all(map(is_standard, self._nested_samplers()))

    def declared_rank(self, default: int) -> int:
        """Return the rank attribute of the sampler or of one that it wraps, or `default` if there is none."""
        return declared_rank(all_samplers(self._sampler), default)

    def appears_sharded(self) -> bool:
        """Report whether the sampler, or one that it wraps, appears to shard the data across ranks."""
        return has_rank_attribute(self._nested_samplers())

    def _nested_samplers(self) -> list[Any]:
        """Return the sampler and all samplers nested in it, outermost first."""
        return nested_samplers(self._sampler, _wrapped_samplers, _MAX_NESTED)


def _wrapped_samplers(sampler: object) -> list[object]:
    return [getattr(sampler, name, None) for name in ("sampler", "batch_sampler")]


def _to_python_scalar(index: Any) -> Any:
    """Convert a numpy or torch scalar to a Python number. Return other keys, such as strings, unchanged."""
    return index.item() if getattr(index, "ndim", None) == 0 else index
