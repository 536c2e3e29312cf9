"""Run a sampler through the epochs of a run, starting at any batch number.

Users rely on the seeds as on a stored format, so they must not change. docs/reference/stored-formats.md defines them.
"""

import itertools
import pickle
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from typing import Any

from ..._base.devices import global_cuda_generators
from ..._base.hints import Index, RandomGenerator, UserDataset
from ..._base.warning import ResumeWarning, warn
from ..._data.wrappers import torch_class
from ..._random.seeds import keeping_seeds, seed_from, seed_generator, torch_seed
from ..._random.states import States, generator_state, get_states, set_generator_state, set_states
from ..._random.threads import gpu_draws, owns_generators, private_generator, settable_torch_generator
from ..._transforms.state_checks.epochs import StaleCopyDetector
from ..._workers.outputs.copying import copy_row
from ..samplers import remaining_items
from .lengths import LengthCheck
from .refusals import Refusal, check_sampler
from .sampler_copies import SamplerTemplate, all_samplers


_CHUNK = 64  # the items to take from a custom sampler at once, since swapping the global generators takes time

_UNSEEDED_ON_GPU = (
    "A global CUDA generator was used while batches() ran a custom sampler. shardfeed can seed that generator only in "
    "the main thread, after CUDA is initialized. If the sampler used it, a resumed run gets different rows. Store a "
    'torch.Generator("cuda") as an attribute of the sampler, and use that instead.'
)
_UNSEEDED_IN_THREAD = (
    "The global generator of random or numpy was used while batches() ran a custom sampler outside the main thread, "
    "where shardfeed cannot seed it. If the sampler used it, a resumed run gets different rows. Store a generator as "
    "an attribute of the sampler, or read the batches in the main thread."
)


class EpochSamplers:
    """Creates a seeded copy of a sampler for each epoch. Raises ValueError if the sampler does not support that."""

    def __init__(self, sampler: object, dataset: UserDataset, seed: int) -> None:
        check_sampler(sampler)
        try:
            self._template = SamplerTemplate(sampler, dataset)
        except (TypeError, RuntimeError, pickle.PicklingError) as error:
            raise Refusal.SAMPLER_NOT_COPYABLE.error(all_samplers(sampler)[-1], error) from error
        self._originals = all_samplers(sampler)
        # DistributedSampler keeps its length if its dataset changes, by repeating or omitting rows.
        distributed: list[Any] = [each for each in self._originals if type(each) is torch_class("DistributedSampler")]
        self._distributed_rows = len(distributed[0].dataset) if distributed else None
        self._is_distributed_stale = any(
            abs(each.total_size - len(each.dataset)) >= each.num_replicas for each in distributed
        )
        self._seed = seed

    def sampler(self, epoch: int) -> Any:
        """Return a fresh copy of the sampler, seeded for the given epoch. Iterate over the copy only once."""
        key = f"sampler {self._seed} {epoch}"
        sampler, generators = self._template.copy()
        for number, generator in enumerate(generators):
            seed_generator(generator, f"{key} generator {number}")
        if not self._template.is_standard:
            return _IsolatedSampler(sampler, generators, epoch, key.encode())
        _set_epoch(sampler, epoch)
        return sampler

    def batches[Batch](
        self,
        start: int,
        count: int | None,
        lengths: LengthCheck,
        length_of: Callable[[Any], int],
        batches_of: Callable[[Any, int], Iterator[Batch]],
    ) -> Iterator[tuple[int, int, Batch]]:
        """Iterate over (epoch, batch number in the epoch, indices) for `count` batches, starting at batch `start`.

        length_of(sampler) counts the batches of an epoch's sampler, and batches_of(sampler, epoch) yields them.
        """
        epoch, skip = 0, start
        if self._template.is_standard:  # all epochs are equally long
            length = _require_nonempty(length_of(self.sampler(0)), epoch)
            self._check_length(lengths, length)
            epoch, skip = divmod(start, length)
        elif count == 0:  # no epoch will be drawn, possibly because the dataset has shrunk
            self._check_length(lengths, length_of(self.sampler(0)))
        return itertools.islice(self._batches_from(epoch, skip, lengths, length_of, batches_of), count)

    def _batches_from[Batch](
        self,
        first_epoch: int,
        skip: int,
        lengths: LengthCheck,
        length_of: Callable[[Any], int],
        batches_of: Callable[[Any, int], Iterator[Batch]],
    ) -> Iterator[tuple[int, int, Batch]]:
        for epoch in itertools.count(first_epoch):
            sampler = self.sampler(epoch)
            length = _require_nonempty(length_of(sampler), epoch)
            if self._template.is_standard or epoch == 0:  # a custom sampler's epochs may differ in length
                self._check_length(lengths, length)
            if skip < length:
                yield from itertools.islice(_enumerate_batches(batches_of(sampler, epoch), epoch, length), skip, None)
            skip = max(0, skip - length)

    def _check_length(self, lengths: LengthCheck, batches: int) -> None:
        lengths.check(batches, self._distributed_rows, covers_rows=not self._is_distributed_stale)

    def change_detector(self, prefetches: bool) -> StaleCopyDetector:
        """Return a detector that reports if the program modifies its sampler after batches() has copied it.

        `prefetches` is true if an epoch's indices may be sampled before training reaches that epoch.
        """
        # The copies share a standard sampler's indices and weights, so an in-place change takes effect, except in an
        # epoch that was already drawn.
        opaque = self._template.dataset_ids | (set() if prefetches else self._template.shared_ids)
        roots = {type(self._originals[0]).__name__: self._originals[0]}
        return StaleCopyDetector(lambda: roots, opaque, sets_epochs=True)


def _require_nonempty(length: int, epoch: int) -> int:
    if length == 0:
        raise Refusal.EMPTY.error(detail=epoch)
    return length


def _enumerate_batches[Batch](batches: Iterator[Batch], epoch: int, length: int) -> Iterator[tuple[int, int, Batch]]:
    """Yield each batch with its epoch and number. Raise ValueError unless there are exactly `length` batches."""
    count = 0
    for count, batch in enumerate(batches, 1):
        if count > length:
            break
        yield epoch, count - 1, batch
    if count != length:
        raise ValueError(
            f"According to the sampler's len(), epoch {epoch} has {length} batches, but the sampler yielded "
            f"{'more' if count > length else count}. batches() needs exact lengths to find a batch by its number. "
            "Correct __len__, or iterate over the loader itself and resume with state_dict()."
        )


def _set_epoch(sampler: object, epoch: int) -> None:
    """Call set_epoch on sampler and its nested samplers, innermost first, so wrappers can override the epoch."""
    for each in reversed(all_samplers(sampler)):
        if hasattr(each, "set_epoch"):
            each.set_epoch(epoch)


def _cuda_rng_counter() -> int:
    """Return a number that changes when this thread uses a global CUDA generator."""
    if owns_generators():
        return sum(generator.get_offset() for generator in global_cuda_generators())
    return gpu_draws()  # the offsets would also count the model's dropout in the main thread


class _IsolatedSampler:
    """Runs one epoch of a custom sampler with a private copy of the global RNG states, seeded from `key`."""

    def __init__(self, sampler: Any, generators: list[RandomGenerator], epoch: int, key: bytes) -> None:
        self._sampler = sampler
        self._states: States = get_states()
        self._cuda_seed = torch_seed(key)
        self._cuda_states: dict[int, bytes] = {}  # by GPU
        with self._isolate_global_rng():
            seed_from(key)
            if (private := private_generator()) is not None:
                private.manual_seed(torch_seed(key))
            _set_epoch(sampler, epoch)
            # A sampler may shuffle to compute its length. Let __iter__ draw the same random numbers again.
            if owns_generators():
                generators = generators + global_cuda_generators()
            states = [generator_state(generator) for generator in generators]
            with keeping_seeds():
                self._length = len(sampler)
            for generator, state in zip(generators, states):
                set_generator_state(generator, state)

    def __len__(self) -> int:
        return self._length

    def __iter__(self) -> Iterator[Index]:
        with self._isolate_global_rng():
            items = map(copy_row, remaining_items(iter(self._sampler)))  # the sampler may reuse its list of indices
        while True:
            with self._isolate_global_rng():
                chunk = list(itertools.islice(items, _CHUNK))
            yield from chunk
            if len(chunk) < _CHUNK:
                return

    @contextmanager
    def _isolate_cuda_rng(self) -> Iterator[None]:
        """Temporarily load this sampler's states into the global CUDA RNGs. If impossible, warn when one is used."""
        generators = global_cuda_generators()
        if not generators or not owns_generators():
            uses_before = _cuda_rng_counter()
            yield
            if _cuda_rng_counter() != uses_before:
                warn(_UNSEEDED_ON_GPU, ResumeWarning)
            return
        program_states = [generator_state(generator) for generator in generators]
        for gpu, generator in enumerate(generators):
            if gpu in self._cuda_states:
                set_generator_state(generator, self._cuda_states[gpu])
            else:
                generator.manual_seed(self._cuda_seed)
        try:
            yield
        finally:
            for gpu, generator in enumerate(generators):
                self._cuda_states[gpu] = generator_state(generator)
                set_generator_state(generator, program_states[gpu])

    @contextmanager
    def _isolate_global_rng(self) -> Iterator[None]:
        """Temporarily swap in this sampler's global RNG states. Outside the main thread, only torch's is swapped."""
        with settable_torch_generator() if "torch" in sys.modules else nullcontext(), keeping_seeds():
            set_states(self._states)
            before = None if owns_generators() else get_states()
            with self._isolate_cuda_rng():
                yield
            self._states = after = get_states()
        if before is not None and (before.random, before.numpy) != (after.random, after.numpy):
            warn(_UNSEEDED_IN_THREAD, ResumeWarning)
