"""Make steps of the indices that the user's own sampler yields."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Iterator, Sized
from hashlib import blake2b
from typing import Any

from .._batches.step import Step
from .._data.bad_rows import ALL, Allowed
from .allowed import Recorder, known_rows

_MAX_NESTED = 16
_OF_RANKS = ("rank", "_rank", "global_rank", "process_index", "num_replicas", "world_size")


class OwnSampler:
    """The user's sampler, or batch sampler if size is None."""

    def __init__(self, sampler: Any, size: int | None, drop_last: bool) -> None:
        if not isinstance(sampler, Iterable):
            raise TypeError(f"the sampler is of type {type(sampler).__name__}: use something that yields indices")
        self._sampler: Any = sampler
        self._size, self._drop_last = size, drop_last

    def batches(self) -> int:
        """Return the number of steps in an epoch."""
        whole, rest = divmod(len(self._sampler), self._size or 1)
        return whole + bool(rest and not self._drop_last)

    def frozen(self) -> OwnSampler:
        """Return a sampler that repeats one epoch of this one, unless that may be endless."""
        return OwnSampler(list(self._kept(self._batches())), None, False) if isinstance(self._sampler, Sized) else self

    def length(self) -> int | None:
        """Return the number of steps in an epoch, or None if the sampler doesn't tell."""
        try:
            return self.batches()
        except (TypeError, NotImplementedError):
            return None

    def epoch(self) -> int | None:
        """Return the epoch that set_epoch has given the sampler, or one within it. Return None if none has that method."""
        if not any(hasattr(sampler, "set_epoch") for sampler in self._nested()):
            return None
        return self.shown_epoch() or 0

    def shown_epoch(self) -> int | None:
        """Return the epoch as epoch does, but None also if no sampler has an attribute for it."""
        for sampler in self._nested():
            epoch = _plain(getattr(sampler, "epoch", None)) if hasattr(sampler, "set_epoch") else None
            if isinstance(epoch, int) and 0 <= epoch < 2**62:
                return int(epoch)
        return None

    def has_rank(self) -> bool:
        """Report whether the sampler, or one within it, knows of ranks."""
        return any(hasattr(sampler, name) for sampler in self._nested() for name in _OF_RANKS)

    def indices(self) -> tuple[int, int]:
        """Return about how many indices an epoch has, and how many a batch has, without drawing any."""
        batches = self.length()
        if not batches:
            return 0, 1
        if self._size is not None:
            return len(self._sampler), self._size
        if isinstance(self._sampler, (list, tuple)):
            sizes = [len(batch) if isinstance(batch, Sized) else 1 for batch in self._sampler]
            return sum(sizes), max(sizes)
        size = getattr(self._sampler, "batch_size", None)
        size = size if isinstance(size, int) else 1
        inner = getattr(self._sampler, "sampler", None)
        return min(batches * size, len(inner)) if isinstance(inner, Sized) else batches * size, size

    def set_epoch(self, epoch: int, at_any_depth: bool) -> None:
        """Call set_epoch of the sampler, or of the first one within it that has that method."""
        for sampler in self._nested() if at_any_depth else (self._sampler, getattr(self._sampler, "sampler", None)):
            if sampler is not None and hasattr(sampler, "set_epoch"):
                sampler.set_epoch(epoch)
                return

    def _nested(self) -> list[Any]:
        """Return the sampler and those that it wraps, from the outside in."""
        return nested_samplers(self._sampler, _wrapped_samplers, _MAX_NESTED)

    def resume(self, epoch: int, skip: int, digest: str | None, rows: int = 0) -> tuple[int, int, Iterator[Step]]:
        """Skip steps, which must have the digest. Return the epoch and batch that follow, and their steps.

        rows is the length of the data if bad rows are to be replaced. The steps then say which rows are allowed.
        """
        steps, replayed = self._steps(epoch, rows), None
        for replayed in itertools.islice(steps, skip):  # noqa: B007
            pass
        if not skip or digest is None or (replayed and replayed.digest == digest):
            return epoch, skip, steps
        if replayed and replayed.last and replayed.number == skip - 1:  # the epoch was over, and the sampler has moved on
            return epoch + 1, 0, self._steps(epoch + 1, rows)
        raise ValueError(
            f"the sampler's first {skip} batches differ from those before the state was saved, in epoch {epoch}: seed the sampler "
            f"from the epoch, by sampler.set_epoch({epoch}) or generator.manual_seed(seed + epoch) before each pass, keep the "
            "batch size, and give each rank its own state"
        )

    def _steps(self, epoch: int, rows: int) -> Iterator[Step]:
        batches, allowed = self._with_allowed(rows)
        batches, digest, position = self._kept(batches), blake2b(digest_size=8), 0
        samples = next(batches, None)
        for number in itertools.count():
            if samples is None:
                return
            following = next(batches, None)
            text = repr(samples)
            if "..." in text:  # a long array prints only its ends
                text = repr([index.tolist() if hasattr(index, "tolist") else index for index in samples])
            digest.update(text.encode())
            yield Step(epoch, number, samples, 0, following is None, range(position, position + len(samples)), digest.hexdigest(), None, allowed)
            position += len(samples)
            samples = following

    def _with_allowed(self, rows: int) -> tuple[Iterator[list[Any]], Allowed | None]:
        """Return the batches of an epoch, and the rows that it allows, or None for all."""
        known = known_rows(self._sampler, rows) if rows else ALL
        if known is None:
            recorder = Recorder(self._batches(), rows)
            return recorder, Allowed(recorder.rows)
        return self._batches(), None if known == ALL else Allowed(lambda: known)

    def _kept(self, batches: Iterator[list[Any]]) -> Iterator[list[Any]]:
        """Apply drop_last."""
        return (batch for batch in batches if len(batch) == self._size or not self._drop_last)

    def _batches(self) -> Iterator[list[Any]]:
        if self._size is None:
            for given in map(_plain, self._sampler):
                if not isinstance(given, Iterable):
                    raise TypeError(f"batch_sampler has yielded {given!r}: yield lists of indices, or pass it as sampler")
                yield list(map(_plain, given))
            return
        indices = map(_plain, self._sampler)
        while batch := list(itertools.islice(indices, self._size)):
            yield batch


def nested_samplers(outer: object, wrapped_by: Callable[[Any], Iterable[object]], limit: int | None = None) -> list[Any]:
    """Return a sampler and those that it wraps at any depth, each once, from the outside in.

    wrapped_by returns the samplers that one sampler wraps directly, and may include None. Loader and DataLoader have different
    rules for that, and their saved states depend on the result. limit ends the search if a property makes new samplers for ever.
    """
    found = [outer]
    for sampler in found:
        for inner in wrapped_by(sampler):
            has_room = limit is None or len(found) < limit
            if inner is not None and has_room and not any(inner is each for each in found):
                found.append(inner)
    return found


def _wrapped_samplers(sampler: object) -> list[object]:
    return [getattr(sampler, name, None) for name in ("sampler", "batch_sampler")]


def _plain(index: Any) -> Any:
    """Return a number of numpy or torch as one of Python. A Dataset may also have other keys."""
    return index.item() if getattr(index, "ndim", None) == 0 else index
