"""Generate random training loops from common patterns, and run them with and without interruptions.

Every loop follows the manual's rules for its kind of checkpoint, except for three patterns that a saved state
cannot represent: itertools.cycle, zipping a loader with itself, and peeking just before a save between epochs.
"""

import contextlib
import copy
import dataclasses
import itertools
import random

import torch
from augmented_rows import ByEpoch, Rows, seed_globals
from shardfeed import DataLoader, Loader
from torch.utils import data

EPOCH_STEPS = 4
STEPS_PAST_SAVE = 3


def habit(usual, share, *others):
    """Declare a dataclass field that takes one of the alternatives with the given probability."""
    return dataclasses.field(default=usual, metadata={"share": share, "others": others})


@dataclasses.dataclass
class Habits:
    """The features of a generated training loop, such as its sampler and when it saves checkpoints."""

    workers: int = habit(0, 0.02, 1)
    ranks: int = habit(1, 0.25, 2)
    sampler: str = habit("shuffle", 0.7, "sequential", "distributed", "custom", "weighted", "subset", "batch")
    tail: str = habit("", 0.6, "short", "dropped")
    shape: str = habit("epochs", 0.35, "endless", "retry")
    second: str = habit("", 0.2, "equal", "shorter", "longer", "endless", "cycle", "same")
    limit: str = habit("", 0.12, "break at top", "break at bottom")
    prefetches: bool = habit(False, 0.15, True)
    sets_epoch: bool = habit(True, 0.2, False)
    peek: str = habit("", 0.25, "at start", "at start", "in loop", "after epoch")
    unused_iterator: bool = habit(False, 0.05, True)
    validates: bool = habit(False, 0.5, True)
    save_epoch: int = habit(0, 0.55, 1, 1, 2)
    save: str = habit("middle", 0.6, "first", "last", "after epoch")
    accumulation: int = habit(1, 0.25, 2)
    saves_twice: bool = habit(False, 0.25, True)
    rolls_back: bool = habit(False, 0.12, True)

    @staticmethod
    def draw(seed):
        rng, habits = random.Random(seed), Habits()
        for field in dataclasses.fields(Habits):
            if rng.random() < field.metadata["share"]:
                setattr(habits, field.name, rng.choice(field.metadata["others"]))
        if habits.shape != "epochs":
            habits.limit = ""
            habits.second = habits.second and "endless"
            habits.save = habits.save.replace("after epoch", "last")
        if habits.second or habits.limit:
            habits.prefetches = False
        return habits

    def save_steps(self):
        first = self.save_epoch * EPOCH_STEPS + {"first": self.accumulation, "middle": 2}.get(self.save, EPOCH_STEPS)
        second = first + (EPOCH_STEPS if self.save == "after epoch" else self.accumulation)
        return [first, second] if self.saves_twice else [first]

    def lengths(self):
        length = EPOCH_STEPS + 2 * bool(self.limit)
        return {
            "equal": [length, length],
            "shorter": [length + 2, length],
            "longer": [length, length + 2],
            "endless": [length, 3],
            "cycle": [length, 3],
        }.get(self.second, [length])


class Killed(Exception):
    pass


def one_ahead(batches):
    iterator = iter(batches)
    ahead = next(iterator, None)
    while ahead is not None:
        batch, ahead = ahead, next(iterator, None)
        yield batch


class Program:
    """A training program on the last rank. Subclasses implement the training loop and checkpointing."""

    def __init__(self, habits, cls):
        seed_globals(7)
        self.habits, self.cls, self.step = habits, cls, 0
        self.epochs = habits.save_steps()[-1] // EPOCH_STEPS + 2
        self.samplers, self.generators = [], []
        self.loaders = [self.make_loader(length) for length in habits.lengths()]
        self.validation = DataLoader(range(2), generator=self.make_generator())
        if habits.peek == "at start":
            self.peek()

    def make_loader(self, batches):
        habits, generator = self.habits, self.make_generator()
        is_sharded = habits.sampler in ("distributed", "custom") or (
            self.cls is Loader and habits.sampler in ("shuffle", "sequential")
        )
        rows = (3 * batches + {"": 0, "short": -1, "dropped": 1}[habits.tail]) * (habits.ranks if is_sharded else 1)
        sampler = {
            "distributed": data.DistributedSampler(range(rows), habits.ranks, habits.ranks - 1),
            "custom": ByEpoch(rows, habits.ranks - 1, habits.ranks),
            "weighted": data.WeightedRandomSampler(range(1, rows + 1), rows, generator=generator),
            "subset": data.SubsetRandomSampler(range(rows), generator),
            "batch": data.RandomSampler(range(rows), generator=generator),
        }.get(habits.sampler)
        self.samplers.append(sampler)
        self.generators.append(generator)
        options = dict(batch_size=3, drop_last=habits.tail == "dropped")
        if habits.sampler == "batch":
            options = dict(batch_sampler=data.BatchSampler(sampler, **options))
        elif sampler is None:
            options["shuffle"] = habits.sampler == "shuffle"
        else:
            options["sampler"] = sampler
        if self.cls is DataLoader:
            options["generator"] = generator
        return self.cls(Rows(rows), num_workers=habits.workers, **options)

    def close(self):
        for loader in self.loaders:
            loader.close()

    def run(self, checkpoint, save_at):
        """Resume from checkpoint, and return the batches consumed up to step save_at.

        Training continues for a few steps after that save, or to the end if save_at is None.
        """
        self.log, self.save_at, self.checkpoint = [], save_at, None
        self.load(checkpoint)
        if self.habits.unused_iterator:
            iter(self.loaders[0])
        with contextlib.suppress(Killed):
            self.train()
        return self.log

    def take_step(self, batches):
        habits = self.habits
        if self.checkpoint is None:
            self.log.append([batch.tolist() for batch in batches])
        self.step += 1
        torch.rand(3)  # consume random numbers, as dropout does
        if self.step in habits.save_steps() or self.step % 5 == 0:
            if habits.peek == "in loop" and self.may_peek():
                self.peek()
            if habits.validates:
                list(self.validation)
        if habits.save != "after epoch":
            self.save_if_due(back=int(habits.prefetches))
        if self.checkpoint is not None and self.step >= self.save_at + STEPS_PAST_SAVE:
            raise Killed

    def end_epoch(self):
        if self.habits.peek == "after epoch":
            self.peek()
        self.save_if_due(back=0)

    def save_if_due(self, back):
        if self.step == self.save_at and self.checkpoint is None:
            self.checkpoint = self.save(back)


class WithBatches(Program):
    """A program that uses batches() and saves only its step number.

    Its loaders share one generator. It may peek at any time, and does not restore any RNG state.
    """

    def make_generator(self):
        return self.generators[0] if self.generators else torch.Generator()

    def may_peek(self):
        return True

    def peek(self):
        next(iter(self.loaders[0]))

    def save(self, back):
        return self.step

    def load(self, checkpoint):
        self.step = checkpoint or 0
        seed_globals(self.step)
        if self.habits.peek:
            self.peek()

    def train(self):
        total = self.epochs * EPOCH_STEPS
        loaders = self.loaders * (2 if self.habits.second == "same" else 1)
        while self.step < total:
            stop = (self.step // EPOCH_STEPS + 1) * EPOCH_STEPS if self.habits.shape == "epochs" else total
            sources = [
                loader.batches(self.step, stop, **({"seed": seed} if self.cls is DataLoader else {}))
                for seed, loader in enumerate(loaders)
            ]
            for batches in one_ahead(zip(*sources)) if self.habits.prefetches else zip(*sources):
                self.take_step(batches)
            self.end_epoch()


class WithStates(Program):
    """A program that saves and restores each loader's state_dict."""

    def make_generator(self):
        return torch.Generator().manual_seed(len(self.generators))

    def may_peek(self):
        return self.step % EPOCH_STEPS != 1

    def peek(self):
        loader = self.loaders[0]
        next(loader.epoch(0) if self.cls is Loader else iter(loader))

    def follows_epochs(self, number):
        return number == 0 or self.habits.second != "endless"

    def save(self, back):
        leaves_epochs = self.habits.limit or self.habits.second in ("equal", "shorter", "longer")
        end_epoch = bool(leaves_epochs) and self.step % EPOCH_STEPS == 0
        states = [
            loader.state_dict(back, end_epoch=end_epoch and self.follows_epochs(number))
            for number, loader in enumerate(self.loaders)
        ]
        return self.step, torch.get_rng_state(), copy.deepcopy(states)

    def load(self, checkpoint):
        self.first_epochs = [0] * len(self.loaders)
        if checkpoint is None:
            return
        self.step, rng, states = checkpoint
        for number, (loader, state) in enumerate(zip(self.loaders, states)):
            loader.load_state_dict(state)
            steps = EPOCH_STEPS if self.follows_epochs(number) else len(loader)
            self.first_epochs[number] = state["epoch"] if self.cls is Loader else self.step // steps
        torch.set_rng_state(rng)

    def epoch_of(self, number, epoch):
        """Prepare self.loaders[number] for epoch and return it. Custom samplers of a Loader are reseeded."""
        loader, sampler = self.loaders[number], self.samplers[number]
        if hasattr(sampler, "set_epoch"):
            if self.habits.sets_epoch or self.cls is Loader:
                sampler.set_epoch(epoch)
        elif self.cls is Loader:
            self.generators[number].manual_seed(epoch)
            if self.habits.sets_epoch:
                loader.set_epoch(epoch)
        return loader

    def endless(self, number):
        for epoch in itertools.count(self.first_epochs[number]):
            yield from self.epoch_of(number, epoch)

    def retrying(self, number):
        epochs = itertools.count(self.first_epochs[number])
        iterator = iter(self.epoch_of(number, next(epochs)))
        while True:
            try:
                yield next(iterator)
            except StopIteration:
                iterator = iter(self.epoch_of(number, next(epochs)))

    def steps_of(self, *sources):
        return one_ahead(zip(*sources)) if self.habits.prefetches else zip(*sources)

    def train(self):
        if self.habits.shape == "epochs":
            return self.train_by_epochs()
        source = self.endless if self.habits.shape == "endless" else self.retrying
        steps = self.steps_of(*map(source, range(len(self.loaders))))
        while self.step < self.epochs * EPOCH_STEPS:
            self.take_step(next(steps))

    def train_by_epochs(self):
        limit, endless = self.habits.limit, self.endless(1)
        for epoch in range(self.first_epochs[0], self.epochs):
            last_step = (epoch + 1) * EPOCH_STEPS
            for batches in self.steps_of(self.epoch_of(0, epoch), *self.second_source(epoch, endless)):
                if limit == "break at top" and self.step >= last_step:
                    break
                self.take_step(batches)
                if limit == "break at bottom" and self.step >= last_step:
                    break
            self.end_epoch()

    def second_source(self, epoch, endless):
        kind = self.habits.second
        if kind in ("", "same", "endless"):
            return {"": [], "same": self.loaders, "endless": [endless]}[kind]
        loader = self.epoch_of(1, epoch)
        return [itertools.cycle(loader) if kind == "cycle" else loader]


def train(program_class, habits, cls, saves):
    """Run a training loop, interrupting and resuming it at each step in saves, and return all its batches."""
    log, checkpoint, program = [], None, None
    with contextlib.ExitStack() as stack:
        for save_at in [*saves, None]:
            if program is None or not habits.rolls_back:
                stack.close()
                program = stack.enter_context(contextlib.closing(program_class(habits, cls)))
            log += program.run(checkpoint, save_at)
            checkpoint = program.checkpoint
    return log
