"""An iteration over a map-style Dataset: draw the indices of its batches, and draw them again to resume.

The package comment explains the replay.
"""

from __future__ import annotations

import itertools
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import nullcontext
from dataclasses import replace
from time import perf_counter

from torch.utils.data import DataLoader, Sampler, Subset

from .._base.hints import Index
from .._base.warning import warn
from .._random.seeds import borrowing_generators, keeping_seeds
from .._random.states import get_states, set_states
from .._random.threads import owns_generators, settable_torch_generator
from .._workers.copying import copy_row
from . import resume_checks, sampler_states, sampler_trial, shares
from .compact_orders import LARGE, compact_orders
from .fetching import Fetcher
from .fingerprint import extend, fingerprint, of_dataset, rows_in
from .lockstep import Lockstep
from .map_reader import BatchTask
from .position import Position, count_repeat, most_back, rank_and_world_size
from .reader_spec import Result
from .record import Progress, Record, SamplerStates, Share
from .resume_rules import Stage
from .sampler_stack import SamplerStack, Snapshot, TorchLoader
from .torch_iterator import TorchIterator, indices_of

_END = object()
_AFTER_THE_END = (
    "The sampler's iterator yielded more batches after it raised StopIteration. As in PyTorch, they are added to "
    "this epoch, so rows may be repeated. If this is not intended, restart the iterator in __iter__ instead of "
    "__next__."
)
_ROWS = "dataset", "data_source", "indices", "weights"  # the attributes from which PyTorch's samplers draw


class MapIteration:
    """Makes a task of each batch that the sampler yields. The sampler draws from saved copies of unrestored_generators."""

    def __init__(
        self,
        loader: TorchLoader,
        samplers: SamplerStack,
        position: Position,
        record: Record,
        unrestored_generators: list[str],
    ) -> None:
        self.record = record
        self._samplers, self._position, self._unrestored_generators = samplers, position, unrestored_generators
        self._shard = _shard(loader, samplers, record.rank)
        self._indices: Iterator[Index] = iter(())
        self._pending: deque[BatchTask] = deque()  # tasks that a replay has drawn, and the loop hasn't got yet
        self._is_large = any(
            rows_in(vars(member).get(name)) >= LARGE
            for member in samplers.members
            if isinstance(member, Sampler)
            for name in _ROWS
        )
        self._attributes: sampler_states.Attributes  # from before the first replay
        self._lockstep: Lockstep  # of a resume
        self._asks_after_end = (
            False  # whether to call next on the sampler's iterator after it has ended, as PyTorch does
        )
        self._given: deque[int] = deque()  # the batches in record.recent that the loop has got
        self._epoch: int | None = None  # of the sampler at the last batch
        record.progress = Progress(given=samplers.skip)
        # A subclass with a length of its own may make many epochs of one endless sampler.
        self._per_epoch = None if type(loader).__len__ is DataLoader.__len__ else samplers.length(record.start, loader)

    def begin(self, fetcher: Fetcher, owner: TorchIterator, is_resumed: bool) -> None:
        """Give the fetcher its first tasks. From now on, the indices come from the owner's _next_index, as in PyTorch."""
        if is_resumed:
            owner._sampler_iter = iter(()) if self.record.exhausted else self._indices
        elif self._samplers.skip:
            owner._sampler_iter = _lazily(self._samplers.outer)
        self._indices = indices_of(owner)
        self._asks_after_end = True
        fetcher.begin(self)

    @compact_orders()
    def resume(self, saved: Record, may_be_empty: bool) -> bool:
        """Replay a saved iteration, and raise ValueError if it differs. Report False if the next epoch must begin instead.

        may_be_empty resumes even if no batch is left.
        """
        assert saved.now is not None
        samplers = self._samplers
        of_program = samplers.snapshot()
        has_generators = self._position.has_generators_of(saved, samplers)
        try:
            share = shares.saved_share(saved, self.record)
            leaves = saved.left or resume_checks.is_later(saved, of_program.epoch)
            self._lockstep = Lockstep(samplers, self._position, saved, self.record)
            problem = self._replay_and_check(saved, share, has_generators, leaves)
            self._indices = self._lockstep.finish(self._indices, starts_now=saved.exhausted or saved.over or leaves)
            samplers.set_own_states(saved.now.own if has_generators else of_program.own)
            # Other ranks may have a step more or less in the epoch's tail, and the loop must still end the saved epoch once.
            has_more = not problem and not saved.left and self._has_more()
            is_over = saved.over if problem or share is not None else not has_more
            if (may_be_empty or not is_over) and not resume_checks.has_moved_on(saved, of_program.epoch):
                if problem:
                    raise ValueError(problem)
                return True
            if problem and is_over and (samplers.epoch_sampler is None or saved.has_sampler_states):
                resume_checks.warn_of_sampler(saved, self.record)
        except BaseException:
            samplers.restore(of_program)
            raise
        # The next epoch begins. An epoch or generator that the program has set since load_state_dict applies to it.
        if of_program.epoch != saved.now.epoch:
            samplers.set_epoch(of_program.epoch)
        if of_program.own != saved.now.own:
            samplers.set_own_states(of_program.own)
        return False

    def is_live(self, worker: int) -> bool:
        return True

    def task(self) -> BatchTask | None:
        if self._pending:
            return self._pending.popleft()
        if not self._unrestored_generators:
            return self._draw()
        with self._position.shuffling.drawing(self._unrestored_generators):
            return self._draw()

    def note(self, task: BatchTask, worker: int, result: Result) -> bool:
        given, early = self.record.progress[:2]
        if task.number != given or early:
            early |= {task.number}
            while given in early:
                early -= {given}
                given += 1
        else:
            given += 1
        self.record.progress = Progress(given, early, worker + 1)
        if self.record.recent:
            self._given.append(task.number)
            if len(self._given) > most_back(self.record):
                self.record.recent.pop(self._given.popleft(), None)
        return True

    def _replay_and_check(self, saved: Record, share: Share | None, has_generators: bool, leaves: bool) -> str:
        """Replay a saved iteration, and say why it differs, or return "".

        share is the saved rank's, if the ranks have changed. leaves says that the training loop doesn't want the rest.
        """
        samplers, record, lockstep = self._samplers, self.record, self._lockstep
        record.openings = saved.openings if saved.rank == record.rank else ()
        if share is not None:
            lockstep.count_call()
            with settable_torch_generator(), keeping_seeds():
                order = shares.Order(samplers, saved, record.world_size)
            resized = None if self._position.is_in_framework else shares.in_new_steps(saved, record)
            lockstep.enter(Stage.REPLAY)
            drew = self._replay(resized or saved)
            return resume_checks.of_other_ranks(
                saved, share, record, order, drew and not has_generators, resized is not None
            )
        self._attributes = sampler_states.Attributes(samplers)
        may_load_states = saved.has_sampler_states and record.is_own(saved)
        # In the first replay, a sampler may get another rank's scores from before their load, and give the right first
        # batches all the same. So with other ranks, that replay leaves no trace, and the one from the states always follows.
        needs_states = may_load_states and lockstep.is_active and bool(saved.latest_states)
        lockstep.enter(Stage.REPLAY)
        with lockstep.without_trace() if needs_states else nullcontext():
            drew = self._replay(saved)
            was_changed = may_load_states and sampler_states.differ(samplers, saved)
            if needs_states:
                self._indices = iter(())
        problem = resume_checks.of_sampler(saved, record, drew and not has_generators)
        if may_load_states and saved.data == record.data:
            if needs_states or problem or sampler_states.may_agree_by_chance(saved, record, was_changed):
                self._replay_from_states(saved, Stage.REPLAY_FROM_STATES)
                problem = resume_checks.of_sampler(saved, record, False)
            # Other rows from the first batch on, with the saved state, mean another seed or sampler.
            is_next_epoch = saved.over and samplers.epoch_sampler is not None  # which the program may have set already
            may_be_feedback = saved.share == record.share and (
                was_changed or is_next_epoch or saved.first_checksum == record.first_checksum
            )
            if saved.latest_states and (may_be_feedback if problem else sampler_states.differ(samplers, saved)):
                return self._go_on_from_latest(saved, problem, leaves)
        if (not problem or (saved.over and not record.is_own(saved))) and sampler_states.differ(samplers, saved):
            resume_checks.warn_of_lost_states(saved, record)
        return problem

    def _replay_from_states(self, saved: Record, stage: Stage) -> None:
        """Replay with the samplers' states from before the saved iteration."""
        self._indices = iter(())
        self._lockstep.enter(stage)
        if saved.latest_states:  # a count that the states lack must not include replays
            self._attributes.restore()
        self._replay(saved, saved.sampler_states)
        if saved.first_checksum not in (
            None,
            self.record.first_checksum,
        ):  # they may have had a position in the epoch before, which is now used up
            self._replay(saved)

    def _go_on_from_latest(self, saved: Record, problem: str, leaves: bool) -> str:
        """Give the samplers their latest states, as sampler_trial.py explains. Return the replay's problem if that doesn't help."""
        samplers, record = self._samplers, self.record
        replayed = (
            iter(()) if saved.first is None else self._indices
        )  # starting it would be a call that other ranks don't make
        trial = sampler_trial.SamplerTrial(samplers, saved, replayed, self._lockstep)
        self._replay_from_states(saved, Stage.REPLAY_AFTER_TRIAL)
        is_exact = (saved.drawn, saved.checksum) == (record.drawn, record.checksum)
        if samplers.epoch_sampler is None and saved.first_checksum == record.first_checksum:
            self._position.history.allow_repeats()
        elif samplers.epoch_sampler is None and saved.over:
            resume_checks.warn_of_sampler(saved, record)
        if not is_exact:
            wanted = [number for number in range(record.given, saved.drawn) if number not in record.progress.early]
            is_unchecked = saved.first_checksum != record.first_checksum and not saved.over
            if not saved.recent.keys() >= set(wanted) or (is_unchecked and not trial.has_position):
                return problem or resume_checks.of_sampler(saved, record, False)
            if is_unchecked:
                warn(sampler_trial.UNCHECKED)
            self._take_saved_draws(saved, wanted)
        self._indices = trial.go_on(self._indices, is_exact, leaves)
        record.length = saved.length
        return ""

    def _take_saved_draws(self, saved: Record, wanted: list[int]) -> None:
        """Replace what a replay has drawn by what the saved iteration had. wanted are the batches that the loop hasn't got."""
        record = self.record
        record.key = saved.key
        self._pending.clear()
        for number in wanted:
            record.drawn = number
            self._pending.append(self._task(saved.recent[number]))
        record.drawn = saved.drawn
        record.checksum = saved.checksum
        record.first_checksum = saved.first_checksum
        record.exhausted = saved.exhausted
        record.sampler_states = saved.sampler_states

    def _replay(self, saved: Record, states: SamplerStates | None = None) -> bool:
        """Call _replay_once. Outside the main thread, that may set only a private generator of torch.

        If that gives other indices, the sampler may use another global generator. Then borrow those, and replay again.
        """
        if owns_generators():
            return self._replay_once(saved, states)
        record, before = self.record, get_states()
        drew = self._replay_once(saved, states)
        if (record.drawn, record.checksum) == (saved.drawn, saved.checksum):
            return drew
        if record.rank != saved.rank and get_states()._replace(torch=None) == before._replace(torch=None):
            return drew  # another rank's checksum proves nothing, but only the private generator has moved
        first_checksum = record.checksum
        with borrowing_generators("sampler"):
            drew = self._replay_once(saved, states)
            if (
                record.checksum != first_checksum
            ):  # the first attempt has drawn the sampler's numbers from the program's generators
                set_states(before)
        return drew

    def _replay_once(self, saved: Record, states: SamplerStates | None = None) -> bool:
        """Draw what the saved iteration had drawn, from the generators that it had. Report whether the sampler uses any.

        The samplers get the states, if they are given.
        """
        samplers, record = self._samplers, self.record
        self._indices = iter(())  # an earlier replay's generator may change its sampler when it is closed
        self._pending.clear()
        record.drawn = record.checksum = 0
        record.first_checksum = None
        record.progress = saved.progress._replace(given=max(saved.given, samplers.skip))
        root = self._position.root(samplers)  # now, since the replay may set the generators to another rank's
        with settable_torch_generator(), keeping_seeds():
            samplers.restore(saved.start)
            if saved.sampler_states is not None and saved.sampler_states.is_loaded and record.is_own(saved):
                sampler_states.load(samplers, saved.sampler_states.start, always=True)
                record.sampler_states = saved.sampler_states
                states = None
            else:
                if states is not None:
                    sampler_states.load(samplers, states.start)
                record.sampler_states = self._position.history.states(samplers)
            before = samplers.snapshot()
            self._indices = self._lockstep.new_iterator()
            drew = samplers.snapshot().has_drawn_since(before)
            if saved.first is not None:
                samplers.restore(saved.first)
                if states is not None and states.first is not None:
                    sampler_states.load(samplers, states.first)
                first = self._note_first()
                self._epoch = saved.epoch
                self._draw_again(saved, None if saved.rank == record.rank or samplers.epoch_sampler is None else root)
                drew = drew or samplers.snapshot().has_drawn_since(first)
        record.length = samplers.length(saved.start)
        record.data = of_dataset(samplers.dataset)
        return drew

    def _has_more(self) -> bool:
        """Report whether a batch is left. It draws that batch, and keeps it as the next task."""
        if self.record.first is None:
            return True
        task = self.task()
        if task is not None:
            self._pending.appendleft(task)
        return task is not None

    def _draw_again(self, saved: Record, root: int | None) -> None:
        """Draw the batches that the saved iteration had drawn, and keep those that the loop hadn't got.

        root is this rank's ROOT of the seeds if the state is another rank's, or None to keep the saved key.
        """
        record = self.record
        for number in range(saved.drawn + saved.exhausted):
            self._samplers.set_epoch(saved.epochs.get(number))
            indices = self._next_indices()
            if indices is _END:
                return
            if number == 0 and saved.key is not None:
                record.key = saved.key if root is None else (root, self._epoch_for_seeds(indices), saved.key[2])
            task = self._task(indices)
            if number >= record.progress.given and number not in record.progress.early:
                self._pending.append(
                    task._replace(indices=copy_row(indices))
                )  # the sampler may fill the same list again

    def _draw(self) -> BatchTask | None:
        """Draw the next batch that isn't skipped."""
        record = self.record
        if record.first is None:
            self._note_first()
            self._epoch = record.epoch
        while (self._asks_after_end or not record.exhausted) and (indices := self._next_indices()) is not _END:
            task = self._task(indices)
            if task.number == 0:
                self._position.history.add(record, task.checksum)
            if task.number >= record.progress.given:
                return task
        return None

    def _note_first(self) -> Snapshot:
        """Note the generators and the samplers' states before the first batch is drawn. The program may have set an epoch since iter."""
        record = self.record
        record.first = self._samplers.snapshot()
        if (
            record.sampler_states is not None
            and (states := sampler_states.take(self._samplers)) != record.sampler_states.start
        ):
            record.sampler_states = record.sampler_states._replace(first=states)
        return record.first

    def _next_indices(self) -> Index:
        epoch = self._samplers.epoch()
        is_new_epoch = epoch != self._epoch and not self.record.exhausted
        if epoch is not None and is_new_epoch:
            self.record.epochs[self.record.drawn] = self._epoch = epoch
        began = perf_counter()
        if self._is_large:  # otherwise the context would slow small batches down
            with compact_orders():
                indices = next(self._indices, _END)
        else:
            indices = next(self._indices, _END)
        self._position.times.pacer.latest.sampling += perf_counter() - began
        is_after_the_end = self.record.exhausted and self._asks_after_end
        if is_after_the_end and indices is not _END and self.record.workers:
            self._position.warn_once(_AFTER_THE_END)
        self.record.exhausted = indices is _END
        if self.record.drawn == 0 and self.record.first is not None:
            self.record.drew = self._samplers.snapshot().has_drawn_since(self.record.first)
        return indices

    def _task(self, indices: Index) -> BatchTask:
        record = self.record
        if record.key is None:
            record.key = self._new_key(indices)
        root, epoch, repeat = record.key
        later, number = divmod(record.drawn, self._per_epoch) if self._per_epoch else (0, record.drawn)
        task = BatchTask(
            record.drawn, indices, fingerprint(indices), f"{root} {epoch + later} {repeat} {self._shard} {number}"
        )
        if task.number == 0:
            record.first_checksum = task.checksum
        if record.sampler_states is not None and task.number >= record.given:
            record.recent[task.number] = list(indices) if type(indices) is list else copy_row(indices)
        record.drawn += 1
        record.checksum = extend(record.checksum, task.checksum)
        return task

    def _new_key(self, first_indices: Index) -> tuple[int, int, int]:
        """Return ROOT, EPOCH and REPEAT of the seeds. If the sampler has set_epoch, they don't depend on earlier epochs."""
        if self._samplers.epoch_sampler is None:
            return self.record.base_seed, self.record.passes, 0
        epoch = self._epoch_for_seeds(first_indices)
        return self._position.root(self._samplers), epoch, count_repeat(self._samplers, epoch)

    def _epoch_for_seeds(self, first_indices: Index) -> int:
        """Return the sampler's epoch. If it has no attribute for that, return the checksum of its first batch."""
        return fingerprint(first_indices) if self.record.epoch is None else self.record.epoch


def finish_loaded(loader: TorchLoader, samplers: SamplerStack, position: Position) -> None:
    """If a newly loaded state is from an epoch's end, bring samplers with states there at once.

    The program may change them before its next iteration, and that must apply to what they have learned.
    """
    saved = position.loaded
    if saved is None or saved.sampler_states is None or saved.sampler_states.latest is None:
        return
    rank, world_size = rank_and_world_size()
    record = replace(
        saved, rank=rank, world_size=world_size, share=shares.share_of(samplers, world_size)[0], epochs={}, recent={}
    )
    # Even saved.over may differ between ranks, if their epochs have different lengths. So all other ranks pad.
    can_finish = saved.over and bool(saved.latest_states) and record.is_own(saved)
    if can_finish and position.history.may_finish(saved, samplers):
        with keeping_seeds():
            has_more = MapIteration(loader, samplers, position, record, []).resume(saved, may_be_empty=False)
        position.history.note_replay(saved, samplers, has_finished=not has_more)
    else:
        pad_whole_replay(samplers, position, saved, record)


def pad_whole_replay(samplers: SamplerStack, position: Position, saved: Record, record: Record) -> None:
    """Call iter(sampler) as often as the other ranks may, on a rank that doesn't replay the saved iteration."""
    if not saved.iterable:
        with compact_orders():
            Lockstep(samplers, position, saved, record).finish(iter(()), starts_now=True)


def _lazily(sampler: Iterable[Index]) -> Iterator[Index]:
    """Iterate as Accelerate's SkipBatchSampler does, which calls iter only for the first batch."""
    yield from sampler


def _shard(loader: TorchLoader, samplers: SamplerStack, global_rank: int) -> str:
    """Return SHARD of the seeds, which names this rank's data. Ranks with the same data get the same seeds, as tensor parallelism needs."""
    rank = samplers.rank()
    if rank is None:  # programs use worker_init_fn to give their ranks other seeds
        rank = global_rank if loader.num_workers and loader.worker_init_fn else 0
    if isinstance(loader.dataset, Subset):  # each rank may have its own
        return f"{rank}/{fingerprint(list(itertools.islice(loader.dataset.indices, 4)))}"
    return str(rank)
