"""Keep a DataLoader's position across iterations, save it as a state, and load one."""

from __future__ import annotations

import weakref
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

import torch
from torch.utils.data.dataloader import _get_distributed_settings

from .._base.warning import warn
from .._frameworks import resumes
from .._random.seeds import ThreadWarning
from .._running.lifetime import Lifetime
from .._running.stats import Times
from . import sampler_states, typed_json
from .dataset_state import SHUFFLE_BUFFER, DatasetState
from .fingerprint import fingerprint, of_dataset
from .history import History
from .identity import ByIdentity
from .record import Progress, Record, from_state, to_state
from .sampler_stack import SamplerStack, Snapshot, TorchLoader
from .seed_warnings import SeedComparer
from .shuffling import Shuffling
from .torchdata_states import TorchdataState, is_of_torchdata

_MOST_BACK = 16  # calls of next that state_dict(back=...) can always undo
_SHUFFLE_ADVICE = " If this is too slow, shuffle the data before you store it, and remove the call to shuffle()."

# For each sampler, the epoch of its last iteration and that one's REPEAT. Several loaders may share a sampler.
_repeats: ByIdentity[tuple[int, int]] = ByIdentity()


def rank_and_world_size() -> tuple[int, int]:
    """Return the rank and the world size in torch.distributed, or 0 and 1 without it."""
    world_size, rank = _get_distributed_settings()  # type: ignore[no-untyped-call]
    return rank, world_size


def most_back(record: Record) -> int:
    """Return how many calls of next a state may have to undo. Accelerate may read two batches ahead for each rank."""
    return _MOST_BACK + 2 * record.world_size


def count_repeat(samplers: SamplerStack, epoch: int) -> int:
    """Note that an iteration has this epoch, and return how many in a row had it before. That is REPEAT in the seeds."""
    last, repeats = _repeats.get(samplers.epoch_sampler) or (None, 0)
    repeats = repeats + 1 if last == epoch else 0
    _repeats.set(samplers.epoch_sampler, (epoch, repeats))
    return repeats


class Position:
    """All that shardfeed keeps for one DataLoader: its records, its statistics, and the warnings that it has given.

    state_dict returns the loaded record while there is one, and otherwise the current record.
    """

    def __init__(self) -> None:
        # From load_state_dict, until the loop gets its first batch. The next iteration turns torchdata's state into a Record.
        self.pending: Record | TorchdataState | None = None
        self.is_in_framework = False  # whether a framework counts the steps
        self.current: Record | None = None  # of the iteration that began, or gave a batch, last
        self.iterator: Callable[[], object] = lambda: None  # a weak reference to the iterator of that iteration
        self.ahead = 0  # calls of next that a framework has made before the loop needs their batches
        self.rebuilt: TorchLoader | None = None  # the copy of the loader that Lightning runs, which has the state
        self.times = Times()
        self.lifetime = Lifetime("DataLoader")
        self.tracking_advice = ""  # how the program can get our iterator, or "" if the last iteration used it
        self._warnings: set[str] = set()  # that warn_once has given
        self.has_warned = False  # of a generator that we don't seed
        self.thread_warning = ThreadWarning()
        self.comparer = SeedComparer()
        self.shuffling = Shuffling()
        self.history = History()
        self._before: deque[tuple[Record, Progress]] = deque()  # the progress before each of the last calls of next
        self._has_told_problem = False
        self._at_end = False  # whether the last of them has ended an iteration
        self._outer: tuple[Callable[[], object], Record, int] | None = None  # the previous iteration, for _forget_peek
        self._resumed: tuple[Record, int] | None = None  # an iteration that resumed in mid-epoch, and at which batch
        self._roots: dict[int, int] = {}  # maps this process's seed to the resumed run's seed
        self._first_states: dict[
            int, int
        ] = {}  # fingerprints of the samplers' generators when first seen, by their numbers

    @property
    def loaded(self) -> Record | None:
        """The pending state, if it is a Record by now."""
        return self.pending if isinstance(self.pending, Record) else None

    @property
    def is_untracked(self) -> bool:
        """Whether the last iteration used PyTorch's iterator, which keeps no record."""
        return bool(self.tracking_advice)

    def warn_once(self, message: str) -> None:
        """Give a warning, unless this loader has given it before."""
        if message not in self._warnings:
            self._warnings.add(message)
            warn(message)

    def begin(self, record: Record, iterator: object) -> None:
        """Note a new iteration."""
        if self._at_end:  # a loop that reads ahead into this iteration hasn't counted that call
            self._before.pop()
        self._at_end = False
        self._outer = None if self.current is None else (self.iterator, self.current, self.ahead)
        self.current = record
        self.iterator = weakref.ref(iterator)
        self.ahead = 0
        self._before = deque(self._before, most_back(record))
        resumes.note_start(self.times, record.epoch, record.given if self.loaded is not None else 0)

    def leave(self, samplers: SamplerStack, iterator: object) -> None:
        """Save the generators in the current record, before an iterator begins the next iteration.

        Warn if the current one was only a next(iter(loader)) that has used up a loaded state.
        """
        self._forget_peek()
        record = self.current
        if record is None:
            return
        record.now = self._snapshot(samplers)
        sampler_states.note_now(samplers, record)
        resumed, given = self._resumed or (None, 0)
        if resumed is record and record.given == given + 1 and not record.over and self.iterator() in (None, iterator):
            warn(
                f"The position restored by load_state_dict (batch {given}) was consumed by an iterator that read only "
                "one batch, so the epoch restarts from the beginning. If you call next(iter(loader)) to inspect a "
                "batch, move that call before load_state_dict."
            )

    def use_loaded(self, record: Record) -> None:
        """Drop the loaded state, since the loop now takes the first batch of the iteration that began there."""
        if self.loaded is not None and record.given:
            self._resumed = record, record.given
        self.pending = None

    def count(self, iterator: object, record: Record, before: Progress, at_end: bool = False) -> None:
        """Note a call of next. before is the progress that it started from, and at_end says that it has found no batch."""
        if not (at_end and self._at_end):
            self._before.append((record, before))
        self._at_end = at_end
        if record is not self.current:
            self.current = record
            self.iterator = weakref.ref(iterator)

    def state(self, samplers: SamplerStack, back: int) -> dict[str, Any]:
        """Return the state_dict, as it was back calls of next ago. The calls that a framework has made ahead are undone too."""
        self._forget_peek()
        if self.is_untracked and self.pending is None:
            self.warn_once(
                "This DataLoader uses PyTorch's iterator, so its state_dict does not record a position. Resuming "
                f"from it will start a new epoch. {self.tracking_advice}"
            )
            return to_state(None)
        if isinstance(self.pending, TorchdataState):
            return self.pending.state
        if self.loaded is not None or self.current is None:
            return to_state(self.loaded)
        record, progress = self.current, self.current.progress
        back += min(self.ahead, len(self._before))
        if back and self._before:  # else nothing can have been read ahead
            if back > len(self._before):
                raise ValueError(
                    f"The back argument is too large: the loader can rewind by at most {len(self._before)} batches."
                )
            record, progress = self._before[-back]
        _measure(record, samplers)
        if record is self.current and (problem := sampler_states.note_now(samplers, record)) and record.drawn:
            self._tell_problem(
                f"Changes that the training loop made to the sampler will be lost on resume, because {problem}."
            )
        for mark in progress.marks:
            if mark is not None and mark.problem:
                advice = _SHUFFLE_ADVICE if mark.problem == SHUFFLE_BUFFER else ""
                self._tell_problem(
                    f"Resuming will read the epoch's earlier batches again, because {mark.problem}.{advice}"
                )
        # A resume that needs indices which can't be stored raises the replay's error.
        ahead = {
            number: indices
            for number, indices in record.recent.items()
            if number >= progress.given and typed_json.can_store(indices)
        }
        now = self._snapshot(samplers) if record is self.current or record.now is None else record.now
        return to_state(replace(record, progress=progress, now=now, recent=ahead, origins=self.shuffling.origins))

    def measure(self, loader: TorchLoader) -> None:
        """Take the length of the current iteration from a loader, before one that shares this position is asked for a state."""
        if self.current is not None:
            _measure(self.current, SamplerStack.of(loader))

    def _tell_problem(self, problem: str) -> None:
        if not self._has_told_problem:
            self._has_told_problem = True
            warn(problem)

    def load(self, state: Mapping[str, Any], samplers: SamplerStack) -> None:
        """Set the sampler's epoch and generators as a state has them. The program may change them again before the next iteration."""
        self.pending = (
            TorchdataState(state, samplers) if is_of_torchdata(state) else from_state(state, rank_and_world_size()[0])
        )
        resumes.positioned.add(self.times)
        if isinstance(self.pending, TorchdataState):
            self.pending.advance_epoch(samplers)
        if state.get("_iterator_finished"):
            self.end_loaded()
        saved = self.loaded
        if saved is None and self._has_moved_a_dataset(samplers):
            warn(
                "The state was saved before the loader's first iteration and does not record a position, so the "
                "IterableDataset continues from its current position. Load the state into a loader with a new "
                "Dataset, or save the state after calling iter(loader)."
            )
        self.current = None
        self.ahead = 0
        self._before.clear()
        self._at_end = False
        if saved is None:
            return
        assert saved.now is not None
        samplers.set_epoch(_epoch_after(saved, samplers.epoch()))
        if self.has_generators_of(saved, samplers):
            samplers.set_own_states(saved.now.own)
        if saved.key is not None and samplers.epoch_sampler is not None:
            _repeats.set(samplers.epoch_sampler, saved.key[1:])
        rank, world_size = rank_and_world_size()
        self.shuffling.load(saved, world_size)
        self.history.load(saved, samplers, rank)
        if (
            saved.rank == rank
            and saved.key is not None
            and samplers.epoch_sampler is not None
            and samplers.generator is None
        ):
            self._roots = dict.fromkeys([torch.initial_seed(), saved.seeds[0]], saved.key[0])

    def has_loaded(self) -> bool:
        """Report whether a loaded state, ours or torchdata's, is waiting for its first batch."""
        return self.pending is not None

    def drop_loaded(self) -> None:
        """Forget a loaded state."""
        self.pending = None

    def end_loaded(self) -> None:
        """Make the next iteration a new epoch, since the loop that saved the loaded state had left its iteration after a batch."""
        if self.pending is not None and self.pending.given:
            self.pending.left = True

    def root(self, samplers: SamplerStack) -> int:
        """Return ROOT of the seeds: the program's seed, or that of the saved run after this rank has loaded its own state."""
        seed: int = (samplers.generator or torch).initial_seed()
        return self._roots.get(seed, seed)

    def seeds(self, samplers: SamplerStack) -> list[int]:
        """Return a number that identifies the seed of torch's generator, and of each of the samplers'. Draws don't change it."""
        seeds = [torch.initial_seed()]
        for number, (generator, state) in enumerate(zip(samplers.generators(), samplers.own_states())):
            if isinstance(generator, torch.Generator):
                seeds.append(generator.initial_seed())
            else:
                seeds.append(self._first_states.setdefault(number, fingerprint(state)))
        return seeds

    def has_generators_of(self, saved: Record, samplers: SamplerStack) -> bool:
        """Report whether the generators in a state apply to this rank: it is this rank's state, or the ranks share them."""
        return (
            saved.seeds == self.seeds(samplers) or saved.rank == rank_and_world_size()[0] or samplers.is_synchronized()
        )

    def _has_moved_a_dataset(self, samplers: SamplerStack) -> bool:
        """Report whether the loop has advanced an IterableDataset with a state_dict, in a copy that the next iteration uses too."""
        record = self.current
        if record is None or not record.iterable or not record.given:
            return False
        return (record.persistent or not record.workers) and DatasetState(samplers.outer).is_usable

    def _forget_peek(self) -> None:
        """Make a running iteration the current one again, if the newest was only a next(iter(loader)) within it."""
        if self._outer is None or self.current is None or self.iterator() is not None:
            return
        iterator, record, ahead = self._outer
        if iterator() is not None and self.current.given <= 1 < record.given and not self.current.over:
            if self._before and self._before[-1][0] is self.current:
                self._before.pop()
            self.iterator, self.current, self.ahead = iterator, record, ahead
            self._outer = None

    def _snapshot(self, samplers: SamplerStack) -> Snapshot:
        with self.shuffling.drawing(self.shuffling.unrestored_generators()):
            return samplers.snapshot()


def _measure(record: Record, samplers: SamplerStack) -> None:
    """Give a record of a map-style Dataset the epoch's length and the Dataset's checksum, unless it has them."""
    if record.data is None and not record.iterable:
        record.length = samplers.length(record.start)
        record.data = of_dataset(samplers.dataset)


def _epoch_after(saved: Record, epoch: int | None) -> int | None:
    """Return the epoch that load_state_dict gives the sampler, which has epoch now.

    In mid-epoch, that is the saved one. After a finished iteration, an epoch that the program has set stays, unless it is
    earlier than the saved one. It then becomes the following epoch if the saved run set a new one for each iteration.
    """
    assert saved.now is not None
    if epoch is None or saved.now.epoch is None or not saved.over:
        return saved.now.epoch
    if epoch >= saved.now.epoch:
        return epoch
    sets_each_epoch = saved.key is not None and saved.key[2] == 0 and saved.epoch == saved.now.epoch
    return saved.now.epoch + 1 if sets_each_epoch else saved.now.epoch
