"""Correct the seeds of a loader's batches where per-batch seeding would change the meaning of a program.

For most programs, any sequence of random numbers will do. But some rely on two batches getting the same numbers, as in
evaluations with fixed noise. Others rely on different numbers, as for two augmented views of an image.

So in each iteration, the code that reads the Dataset describes the first batch that uses random numbers, as a
FirstBatch (first_batch.py). Its `origins` identify the states that the global generators (of random, numpy and torch)
would have had in PyTorch. The main process compares it with earlier batches that had the same rows:

    Compared with           shardfeed's numbers   PyTorch's numbers   Correction
    an earlier iteration    different             the same            reuse that iteration's key
    another loader          the same              different           choose another VIEW
    another rank            the same              different           choose another VARIANT (rank_variants.py)

Each generator is corrected separately, since a program may fix numpy's numbers and let torch's vary. After a
correction, the fetcher builds the batch again, before it is delivered. Later iterations start with the same
corrections, so that this usually happens only once. A SeedHistory stores them, and is part of the saved state.
"""

import gc
import itertools
import weakref
from collections.abc import Callable
from typing import Protocol

from ..._data.holdout import unwrap_subsets
from ..state.fingerprint import dataset_checksum
from ..state.record import Record
from ..state.sampler_stack import SamplerStack
from ..state.seed_history import PastIteration, SeedHistory, SeedKey
from .batch_seeds import BatchTask
from .first_batch import FirstBatch
from .loader_setup import LoaderSetup
from .rank_variants import choose_variants

_GENERATORS = "random", "numpy", "torch"
_MAX_SEEN = 16  # the number of other loaders to remember
_MAX_PAST = 8  # the number of iterations that each loader remembers
_MAX_AHEAD = 1  # how many batches one loader may be ahead of another that is read together with it

_seen: list[_SeenIteration] = []  # the latest iteration of each loader in this process
_clock = itertools.count()  # orders the iterations of all loaders


class Iteration(Protocol):
    """The attributes of a MapIteration that this module reads. The object lives as long as its iterator."""

    record: Record
    first_number: int  # the number of its first batch, which is 0 unless it was resumed
    shard: str
    setup: LoaderSetup


class SeedCorrector:
    """Chooses the corrections to one loader's seeds."""

    def __init__(self) -> None:
        self.history: SeedHistory | None = None  # None until a batch has used random numbers, or a state is loaded
        self.is_resumed = False
        self._compared_at: int | None = None  # the _clock at the last comparison, unless a state was loaded since
        self._has_compared_ranks = False

    def load(self, saved: Record, samplers: SamplerStack, rank: int, world_size: int) -> None:
        """Continue with the corrections and the history of a saved run."""
        history = saved.seed_history or SeedHistory(saved.base_seed)
        is_same_rank = (saved.rank, saved.world_size) == (rank, world_size)
        self.history = history if is_same_rank else history._replace(variants=None)
        self.is_resumed = True
        self._compared_at = None
        self._has_compared_ranks = False
        if history.past:  # a loader that the saved run had not yet started is compared with this iteration
            self._remember(history, LoaderSetup(samplers.dataset, None), iteration=None)

    def initial_history(self, record: Record) -> SeedHistory | None:
        """Return the corrections with which an iteration starts, which are those of the previous one."""
        if self.history is not None and record.passes > 0:  # PyTorch never reseeds persistent workers
            self.history = self.history._replace(reused={})
        return self.history

    def correct(self, iteration: Iteration, samplers: SamplerStack, task: BatchTask, batch: FirstBatch) -> SeedHistory:
        """Return the history with which an iteration must continue, given its first batch that used random numbers."""
        record = iteration.record
        assert record.key is not None
        history = record.seed_history or SeedHistory(record.base_seed)
        rows = f"{iteration.shard} {task.number} {task.checksum} {dataset_checksum(samplers.dataset)}"
        origins = batch.origins
        if record.workers and not iteration.setup.has_worker_init:
            origins = {}  # use the base seed, which is the same whichever worker has built the batch
        current = PastIteration(rows, bool(record.workers), record.base_seed, origins, SeedKey(*record.key), {})
        # In the middle of a resumed iteration or of the life of persistent workers, PyTorch's states are unknown.
        if iteration.first_number == 0 and record.passes == 0:
            history = self._compare_with_earlier(history, current, batch.used, iteration)
        if not self._has_compared_ranks and _may_differ_between_ranks(record, samplers, batch):
            self._has_compared_ranks = True
            history = _compare_with_ranks(history, current, batch.used, record.rank, samplers)
        self.history = history
        return history

    def _compare_with_earlier(
        self, history: SeedHistory, current: PastIteration, used: frozenset[str], iteration: Iteration
    ) -> SeedHistory:
        """Return `history` with the current iteration added, and with the views and reused keys that it needs."""
        corrected = self._choose_keys(history, current, iteration.setup)
        if corrected != history and any(_seen_by_others(self, current, iteration.setup)):
            gc.collect()  # choose again without the loaders and iterators that only reference cycles keep alive
            corrected = self._choose_keys(history, current, iteration.setup)
        default_key = current.default_key
        history = history._replace(reused={})
        if any(corrected.key_for(name, default_key) != history.key_for(name, default_key) for name in used):
            history = corrected
        current = current._replace(keys={name: history.key_for(name, default_key) for name in _GENERATORS})
        history = history._replace(past=(*(each for each in history.past if each != current), current)[-_MAX_PAST:])

        for outdated in _from_earlier_run(current, _seen_by_others(self, current, iteration.setup)):
            _seen.remove(outdated)
        self._compared_at = self._remember(history, iteration.setup, iteration)
        return history

    def _choose_keys(self, history: SeedHistory, current: PastIteration, setup: LoaderSetup) -> SeedHistory:
        """Return `history` with the corrections that make each generator repeat exactly where PyTorch's would."""
        others = _seen_by_others(self, current, setup)
        outdated = _from_earlier_run(current, others)
        same_seeds = [each for each in others if each.past.default_key == current.default_key and each not in outdated]
        paired = [each for each in same_seeds if self._is_paired_with(each, history)]
        views, reused = dict(history.views), {}
        for name in _GENERATORS:
            own_key = current.default_key._replace(view=views.get(name, 0))
            key_to_repeat = _find_key_to_repeat(name, current, history, others)
            if key_to_repeat is not None:
                if key_to_repeat != own_key:
                    reused[name] = key_to_repeat
                continue
            # A new loader also avoids the views of loaders that are too old to be remembered, which are the lowest.
            is_new_loader = not history.past
            rivals = [each for each in paired if is_new_loader or each.past.keys[name] == own_key]
            if any(each.differs_in_pytorch(current, name) for each in rivals):
                views[name] = 1 + max(each.past.keys[name].view for each in same_seeds)
        return history._replace(views=views, reused=reused)

    def _is_paired_with(self, other: _SeenIteration, history: SeedHistory) -> bool:
        """Report whether this loader and another may be meant to give different augmented views of each sample.

        That is plausible if the two are read together or alternately, or if both are in their first iteration.
        Otherwise, the program is reading an epoch again, and wants the same random numbers.
        """
        either_is_resumed = self.is_resumed or other.is_resumed
        if either_is_resumed and other.first_base_seed == history.first_base_seed:  # one continues the other's run
            return self.is_resumed and other.is_resumed and other.has_just_started()
        if other.has_just_started():
            return True
        if self._compared_at is not None:
            return other.seen_at > self._compared_at
        return other.is_first and not self.is_resumed

    def _remember(self, history: SeedHistory, setup: LoaderSetup, iteration: Iteration | None) -> int:
        """Replace this loader's entry in _seen with the latest iteration in `history`, and return the _clock."""
        entry = _SeenIteration(self, history, setup, iteration)
        of_others = [earlier for earlier in _seen if earlier.corrector() is not self]
        _seen[:] = [*of_others[-_MAX_SEEN:], entry]
        return entry.seen_at


class _SeenIteration:
    """A loader's latest iteration, kept for comparison with other loaders. `iteration` is None for a loaded state."""

    def __init__(
        self, corrector: SeedCorrector, history: SeedHistory, setup: LoaderSetup, iteration: Iteration | None
    ) -> None:
        self.past = history.past[-1]
        self.is_first = len(history.past) == 1  # whether this is its loader's first iteration
        self.first_base_seed = history.first_base_seed
        self.is_resumed = corrector.is_resumed
        self.corrector = weakref.ref(corrector)  # identifies the loader; returns None once the loader is gone
        self.setup = setup
        self.seen_at = next(_clock)
        self._iteration: Callable[[], Iteration | None] = lambda: None
        self._given_with_batch = 0  # the number of batches delivered up to and including the compared one
        if iteration is not None:
            self._iteration = weakref.ref(iteration)
            self._given_with_batch = iteration.record.given + 1

    def has_just_started(self) -> bool:
        """Report whether this iteration is still running, and has advanced at most one batch since it was seen.

        If so, the program may be reading it in step with a newer iteration, as in zip(loader_a, loader_b).
        """
        iteration = self._iteration()
        if iteration is None or iteration.record.ended:
            return False
        return iteration.record.given - self._given_with_batch <= _MAX_AHEAD

    def is_restarted_by(self, current: PastIteration) -> bool:
        """Report whether the program has set the same seed before this iteration and before `current`.

        Each iteration draws a base seed, so two equal base seeds show that the program has reseeded in between. Loaders
        that are read together never count as reseeded, since their base seeds come from separate generators.
        """
        return self.past.base_seed == current.base_seed and not self.has_just_started()

    def differs_in_pytorch(self, current: PastIteration, name: str) -> bool:
        """Report whether PyTorch would give this iteration and `current` different numbers from a generator."""
        if not self.past.has_same_origin(current, name):
            return True
        # Without workers, one loader advances the generators for the other, unless the program reseeds in between.
        return not current.has_workers and not self.is_restarted_by(current)

    def repeats_in_pytorch(self, current: PastIteration, name: str) -> bool:
        """Report whether `current` must get this iteration's numbers from a generator, as it would in PyTorch."""
        if self.differs_in_pytorch(current, name):
            return False
        # A program that reseeds and starts a new loader at a later epoch is resuming, and needs that epoch's seeds.
        earlier_key, key = self.past.default_key, current.default_key
        is_same_epoch = (earlier_key.root, earlier_key.epoch) == (key.root, key.epoch)
        return is_same_epoch or self.past.base_seed != current.base_seed


def _seen_by_others(corrector: SeedCorrector, current: PastIteration, setup: LoaderSetup) -> list[_SeenIteration]:
    """Return the iterations of other loaders that started with the same rows as `current`.

    A loader that no longer exists counts only if the same code probably created both loaders.
    """
    alike = []
    for earlier in _seen:
        owner = earlier.corrector()
        if owner is corrector or (owner is None and not setup.is_similar_to(earlier.setup)):
            continue
        if earlier.past.rows == current.rows and earlier.past.has_workers == current.has_workers:
            alike.append(earlier)
    return alike


def _from_earlier_run(current: PastIteration, others: list[_SeenIteration]) -> list[_SeenIteration]:
    """If the program has reseeded and started over, as in a notebook, return those of `others` that no longer count."""
    if not any(each.is_restarted_by(current) for each in others):
        return []
    return [each for each in others if not each.is_restarted_by(current) and not each.has_just_started()]


def _find_key_to_repeat(
    name: str, current: PastIteration, history: SeedHistory, others: list[_SeenIteration]
) -> SeedKey | None:
    """Return the key of an earlier iteration that PyTorch would give the same numbers from a generator, or None."""
    for earlier in reversed(history.past):
        if earlier.rows == current.rows and _repeats_own_iteration(earlier, current, name):
            return earlier.keys[name]
    return next((each.past.keys[name] for each in reversed(others) if each.repeats_in_pytorch(current, name)), None)


def _repeats_own_iteration(earlier: PastIteration, current: PastIteration, name: str) -> bool:
    """Report whether PyTorch would give two iterations of one loader the same numbers from a generator."""
    # Without workers, equal origins alone prove nothing, because we restore the generators after each batch.
    is_reseeded = earlier.base_seed == current.base_seed
    return earlier.has_same_origin(current, name) and (current.has_workers or is_reseeded)


def _may_differ_between_ranks(record: Record, samplers: SamplerStack, batch: FirstBatch) -> bool:
    """Report whether ranks that derive the same seeds for `batch` may get different random numbers in PyTorch."""
    if record.world_size == 1 or samplers.rank() is not None:  # the sampler's rank says which ranks must be equal
        return False
    if samplers.epoch_sampler is not None:  # the seeds do not depend on the base seed
        return True
    if record.workers:  # their states follow from the base seed, unless a worker_init_fn puts the rank into the seeds
        return False
    return samplers.generator is not None or batch.used != {"torch"}  # otherwise, the base seed reflects the only state


def _compare_with_ranks(
    history: SeedHistory, current: PastIteration, used: frozenset[str], rank: int, samplers: SamplerStack
) -> SeedHistory:
    """Return `history` with this rank's variants. Those from a loaded state are kept, but other ranks need our turn."""
    seeds = {name: f"{tuple(history.key_for(name, current.default_key))} {current.rows}" for name in _GENERATORS}
    origins = current.origins or dict.fromkeys(_GENERATORS, current.base_seed)
    variants = choose_variants(rank, type(unwrap_subsets(samplers.dataset)).__name__, seeds, origins)
    if history.variants is not None:
        return history
    return history._replace(variants={} if used.isdisjoint(variants) else variants)
