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


def random_field(default, probability, *alternatives):
    """Declare a dataclass field that takes one of the alternatives with the given probability."""
    return dataclasses.field(default=default, metadata={"share": probability, "others": alternatives})


@dataclasses.dataclass
class LoopConfig:
    """The features of a generated training loop, such as its sampler and when it saves checkpoints."""

    workers: int = random_field(0, 0.02, 1)
    ranks: int = random_field(1, 0.25, 2)
    sampler: str = random_field("shuffle", 0.7, "sequential", "distributed", "custom", "weighted", "subset", "batch")
    tail: str = random_field("", 0.6, "short", "dropped")
    shape: str = random_field("epochs", 0.35, "endless", "retry")
    second: str = random_field("", 0.2, "equal", "shorter", "longer", "endless", "cycle", "same")
    limit: str = random_field("", 0.12, "break at top", "break at bottom")
    prefetches: bool = random_field(False, 0.15, True)
    sets_epoch: bool = random_field(True, 0.2, False)
    peek: str = random_field("", 0.25, "at start", "at start", "in loop", "after epoch")
    unused_iterator: bool = random_field(False, 0.05, True)
    validates: bool = random_field(False, 0.5, True)
    save_epoch: int = random_field(0, 0.55, 1, 1, 2)
    save: str = random_field("middle", 0.6, "first", "last", "after epoch")
    accumulation: int = random_field(1, 0.25, 2)
    saves_twice: bool = random_field(False, 0.25, True)
    rolls_back: bool = random_field(False, 0.12, True)

    @staticmethod
    def from_seed(seed):
        rng, config = random.Random(seed), LoopConfig()
        for field in dataclasses.fields(LoopConfig):
            if rng.random() < field.metadata["share"]:
                setattr(config, field.name, rng.choice(field.metadata["others"]))
        if config.shape != "epochs":
            config.limit = ""
            config.second = config.second and "endless"
            config.save = config.save.replace("after epoch", "last")
        if config.second or config.limit:
            config.prefetches = False
        return config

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


def prefetch_one(batches):
    iterator = iter(batches)
    ahead = next(iterator, None)
    while ahead is not None:
        batch, ahead = ahead, next(iterator, None)
        yield batch


class Program:
    """A training program on the last rank. Subclasses implement the training loop and checkpointing."""

    def __init__(self, config, cls):
        seed_globals(7)
        self.config, self.cls, self.step = config, cls, 0
        self.epochs = config.save_steps()[-1] // EPOCH_STEPS + 2
        self.samplers, self.generators = [], []
        self.loaders = [self.make_loader(length) for length in config.lengths()]
        self.validation = DataLoader(range(2), generator=self.make_generator())
        if config.peek == "at start":
            self.peek()

    def make_loader(self, batches):
        config, generator = self.config, self.make_generator()
        is_sharded = config.sampler in ("distributed", "custom") or (
            self.cls is Loader and config.sampler in ("shuffle", "sequential")
        )
        rows = (3 * batches + {"": 0, "short": -1, "dropped": 1}[config.tail]) * (config.ranks if is_sharded else 1)
        sampler = {
            "distributed": data.DistributedSampler(range(rows), config.ranks, config.ranks - 1),
            "custom": ByEpoch(rows, config.ranks - 1, config.ranks),
            "weighted": data.WeightedRandomSampler(range(1, rows + 1), rows, generator=generator),
            "subset": data.SubsetRandomSampler(range(rows), generator),
            "batch": data.RandomSampler(range(rows), generator=generator),
        }.get(config.sampler)
        self.samplers.append(sampler)
        self.generators.append(generator)
        options = dict(batch_size=3, drop_last=config.tail == "dropped")
        if config.sampler == "batch":
            options = dict(batch_sampler=data.BatchSampler(sampler, **options))
        elif sampler is None:
            options["shuffle"] = config.sampler == "shuffle"
        else:
            options["sampler"] = sampler
        if self.cls is DataLoader:
            options["generator"] = generator
        return self.cls(Rows(rows), num_workers=config.workers, **options)

    def close(self):
        for loader in self.loaders:
            loader.close()

    def run(self, checkpoint, save_at):
        """Resume from checkpoint, and return the batches consumed up to step save_at.

        Training continues for a few steps after that save, or to the end if save_at is None.
        """
        self.log, self.save_at, self.checkpoint = [], save_at, None
        self.load(checkpoint)
        if self.config.unused_iterator:
            iter(self.loaders[0])
        with contextlib.suppress(Killed):
            self.train()
        return self.log

    def take_step(self, batches):
        config = self.config
        if self.checkpoint is None:
            self.log.append([batch.tolist() for batch in batches])
        self.step += 1
        torch.rand(3)  # consume random numbers, as dropout does
        if self.step in config.save_steps() or self.step % 5 == 0:
            if config.peek == "in loop" and self.may_peek():
                self.peek()
            if config.validates:
                list(self.validation)
        if config.save != "after epoch":
            self.save_if_due(back=int(config.prefetches))
        if self.checkpoint is not None and self.step >= self.save_at + STEPS_PAST_SAVE:
            raise Killed

    def end_epoch(self):
        if self.config.peek == "after epoch":
            self.peek()
        self.save_if_due(back=0)

    def save_if_due(self, back):
        if self.step == self.save_at and self.checkpoint is None:
            self.checkpoint = self.save(back)


class BatchesProgram(Program):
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
        if self.config.peek:
            self.peek()

    def train(self):
        total = self.epochs * EPOCH_STEPS
        loaders = self.loaders * (2 if self.config.second == "same" else 1)
        while self.step < total:
            stop = (self.step // EPOCH_STEPS + 1) * EPOCH_STEPS if self.config.shape == "epochs" else total
            sources = [
                loader.batches(self.step, stop, **({"seed": seed} if self.cls is DataLoader else {}))
                for seed, loader in enumerate(loaders)
            ]
            for batches in prefetch_one(zip(*sources)) if self.config.prefetches else zip(*sources):
                self.take_step(batches)
            self.end_epoch()


class StateDictProgram(Program):
    """A program that saves and restores each loader's state_dict."""

    def make_generator(self):
        return torch.Generator().manual_seed(len(self.generators))

    def may_peek(self):
        return self.step % EPOCH_STEPS != 1

    def peek(self):
        loader = self.loaders[0]
        next(loader.epoch(0) if self.cls is Loader else iter(loader))

    def follows_epochs(self, number):
        return number == 0 or self.config.second != "endless"

    def save(self, back):
        leaves_epochs = self.config.limit or self.config.second in ("equal", "shorter", "longer")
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

    def start_epoch(self, number, epoch):
        """Prepare self.loaders[number] for epoch and return it. Custom samplers of a Loader are reseeded."""
        loader, sampler = self.loaders[number], self.samplers[number]
        if hasattr(sampler, "set_epoch"):
            if self.config.sets_epoch or self.cls is Loader:
                sampler.set_epoch(epoch)
        elif self.cls is Loader:
            self.generators[number].manual_seed(epoch)
            if self.config.sets_epoch:
                loader.set_epoch(epoch)
        return loader

    def endless(self, number):
        for epoch in itertools.count(self.first_epochs[number]):
            yield from self.start_epoch(number, epoch)

    def restart_on_exhaustion(self, number):
        epochs = itertools.count(self.first_epochs[number])
        iterator = iter(self.start_epoch(number, next(epochs)))
        while True:
            try:
                yield next(iterator)
            except StopIteration:
                iterator = iter(self.start_epoch(number, next(epochs)))

    def zip_sources(self, *sources):
        return prefetch_one(zip(*sources)) if self.config.prefetches else zip(*sources)

    def train(self):
        if self.config.shape == "epochs":
            return self.train_by_epochs()
        source = self.endless if self.config.shape == "endless" else self.restart_on_exhaustion
        steps = self.zip_sources(*map(source, range(len(self.loaders))))
        while self.step < self.epochs * EPOCH_STEPS:
            self.take_step(next(steps))

    def train_by_epochs(self):
        limit, endless = self.config.limit, self.endless(1)
        for epoch in range(self.first_epochs[0], self.epochs):
            last_step = (epoch + 1) * EPOCH_STEPS
            for batches in self.zip_sources(self.start_epoch(0, epoch), *self.second_source(epoch, endless)):
                if limit == "break at top" and self.step >= last_step:
                    break
                self.take_step(batches)
                if limit == "break at bottom" and self.step >= last_step:
                    break
            self.end_epoch()

    def second_source(self, epoch, endless):
        kind = self.config.second
        if kind in ("", "same", "endless"):
            return {"": [], "same": self.loaders, "endless": [endless]}[kind]
        loader = self.start_epoch(1, epoch)
        return [itertools.cycle(loader) if kind == "cycle" else loader]


def train(program_class, config, cls, saves):
    """Run a training loop, interrupting and resuming it at each step in saves, and return all its batches."""
    log, checkpoint, program = [], None, None
    with contextlib.ExitStack() as stack:
        for save_at in [*saves, None]:
            if program is None or not config.rolls_back:
                stack.close()
                program = stack.enter_context(contextlib.closing(program_class(config, cls)))
            log += program.run(checkpoint, save_at)
            checkpoint = program.checkpoint
    return log
