"""Tests that the advice in each warning about resuming works.

Each test triggers a warning, and then follows its advice literally. The corrected program must yield the same rows
as an uninterrupted run, without a warning.
"""

import contextlib
import itertools
import multiprocessing.dummy
import random
import time
import warnings
from unittest import mock

import numpy
import pytest

torch = pytest.importorskip("torch")

from torch.utils.data import (
    DistributedSampler,
    IterableDataset,
    RandomSampler,
    SubsetRandomSampler,
    WeightedRandomSampler,
)
from warned import does_not_warn, warns_once

from shardfeed import AllRanks, DataLoader, StatefulDataLoader, sample_seed
from shardfeed._dataloader.state.record import from_state, to_state

ROWS, BATCH, STEPS, EPOCHS = 12, 4, 3, 4  # per rank
DATA = range(2 * ROWS)
OWN_STATE = "save and load AllRanks(loader)"
NO_SKIP = "skips batches itself after a resume, remove that code"


def as_rank(rank, ranks=2):
    return mock.patch("shardfeed._running.ranks.rank_and_world_size", return_value=(rank, ranks))


def take(batches, count=None):
    return [batch.tolist() for batch in itertools.islice(batches, count)]


def loader_of(sampler):
    return DataLoader(DATA, BATCH, sampler=sampler)


class Run:
    """Runs a training loop, and records its batches and checkpoints.

    `states` contains the state saved after each step, and `ended` the state saved after each epoch's for loop.
    Both are keyed by the number of completed steps.
    """

    def __init__(self, loader, state=None, epoch=0, skips=0, learns=False):
        self.batches, self.states, self.ended = [], {}, {}
        if state is not None:
            AllRanks(loader).load_state_dict(state)
        for number in range(epoch, EPOCHS):
            if hasattr(loader.sampler, "set_epoch"):
                loader.sampler.set_epoch(number)
            for batch in loader:
                if skips:
                    skips -= 1
                    continue
                self.batches.append(batch.tolist())
                if learns:
                    loader.sampler.score += 1
                self.states[len(self.batches)] = loader.state_dict()
            self.ended[len(self.batches)] = loader.state_dict()


def on_ranks(make, ranks=2, **options):
    """Train on loader_factory(rank) for each simulated rank, and return the list of runs."""
    runs = []
    for rank in range(ranks):
        with as_rank(rank, ranks):
            runs.append(Run(make(rank), **options))
    return runs


@contextlib.contextmanager
def warns(*words):
    """Assert that the block emits a warning that contains every fragment.

    Other warnings are allowed, because one mistake may cause several.
    """
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        yield
    messages = [str(each.message) for each in caught]
    assert any(all(word in message for word in words) for message in messages), messages


class Hidden:
    """A sampler that counts epochs internally, with no epoch attribute or state_dict."""

    def __init__(self, rank=0):
        self.offset, self.turn, self.score = rank, 0, 0

    def __len__(self):
        return ROWS

    def order(self, *seed):
        return random.Random(str(seed)).sample(DATA, len(DATA))[self.offset :: 2]

    def __iter__(self):
        self.turn += 1
        return iter(self.order(self.turn, self.score))


class WithState(Hidden):
    def state_dict(self):
        return {"turn": self.turn, "score": self.score}

    def load_state_dict(self, state):
        self.turn, self.score = state["turn"], state["score"]


class WithEpoch(Hidden):
    epoch = 0

    def set_epoch(self, epoch):
        self.epoch = epoch

    def __iter__(self):
        return iter(self.order(self.epoch))


class Settable(WithState):
    """A sampler that has set_epoch, but no epoch attribute."""

    def set_epoch(self, epoch):
        self.turn = epoch

    def __iter__(self):
        return iter(self.order(self.turn, self.score))


def distributed(rank=0, ranks=2, batch_size=BATCH):
    return DataLoader(DATA, batch_size, sampler=DistributedSampler(DATA, ranks, rank))


# Warnings about the epoch at which the training loop resumes.


def test_a_later_epoch_leaves_out_the_rest():
    right = Run(distributed())
    with warns_once("the rest of epoch 1 is skipped", "start the training loop at epoch 1", NO_SKIP):
        Run(distributed(), right.states[4], epoch=2, skips=1)
    with does_not_warn():
        assert Run(distributed(), right.states[4], epoch=1, skips=0).batches == right.batches[4:]


@pytest.mark.parametrize("skips", [0, STEPS])
def test_the_finished_epoch_is_set_again(skips):
    right = Run(distributed())
    with warns_once("the epoch will be repeated", "Start the training loop at epoch 2", NO_SKIP):
        Run(distributed(), right.states[6], epoch=1, skips=skips)
    with does_not_warn():
        assert Run(distributed(), right.states[6], epoch=2, skips=0).batches == right.batches[6:]


def test_the_loop_counts_its_epochs_from_zero():
    right = Run(loader_of(Settable()))
    with warns_once(
        "same first batch as in an earlier epoch", "save the epoch number with the checkpoint and continue"
    ):
        Run(loader_of(Settable()), right.ended[6], epoch=0)
    with does_not_warn():
        assert Run(loader_of(Settable()), right.ended[6], epoch=2).batches == right.batches[6:]


def test_an_epoch_that_is_set_before_the_load():
    right, sampler = Run(loader_of(Settable())), Settable()
    sampler.set_epoch(2)
    with warns_once("neither the saved state", "set its epoch after you call load_state_dict"):
        Run(loader_of(sampler), right.ended[6], epoch=2)
    with does_not_warn():
        assert Run(loader_of(Settable()), right.ended[6], epoch=2).batches == right.batches[6:]


def test_a_peek_uses_the_state_up():
    def make():
        return DataLoader(DATA, 8, shuffle=True, generator=torch.Generator().manual_seed(0))

    right, loader = Run(make()), make()
    loader.load_state_dict(right.states[4])
    next(iter(loader))
    with warns_once("an earlier iterator used up the loaded state", "move that call before load_state_dict"):
        Run(loader, epoch=1)
    loader = make()
    with does_not_warn():
        next(iter(loader))
        assert Run(loader, right.states[4], epoch=1).batches == right.batches[4:]


# Warnings about samplers with missing or incomplete state.


@pytest.mark.parametrize("fixed", [WithEpoch, WithState])
@pytest.mark.parametrize(
    "checkpoint, words",
    [("ended", "same first batch as in an earlier epoch"), ("states", "did not reproduce the order")],
)
def test_a_sampler_hides_its_epoch(checkpoint, words, fixed):
    state = getattr(Run(loader_of(Hidden())), checkpoint)[6]
    with warns(words, "stores self.epoch", "call set_epoch before each epoch", "state_dict and load_state_dict"):
        Run(loader_of(Hidden()), state, epoch=2)
    with does_not_warn():
        right = Run(loader_of(fixed()))
        assert Run(loader_of(fixed()), getattr(right, checkpoint)[6], epoch=2).batches == right.batches[6:]


def test_a_samplers_state_cannot_be_saved():
    class Unstorable(WithState):
        def state_dict(self):
            return {**super().state_dict(), "file": object()}

    with warns_once("made to the sampler will be lost", "only numbers, strings, arrays and containers"):
        Run(loader_of(Unstorable()), learns=True)
    with does_not_warn():
        right = Run(loader_of(WithState()), learns=True)
        assert Run(loader_of(WithState()), right.states[4], epoch=1, learns=True).batches == right.batches[4:]


def test_a_state_of_v050_lacks_the_scores():
    right = Run(loader_of(WithState()), learns=True)
    record = from_state(right.states[1])
    record.sampler_states = record.sampler_states._replace(latest=None)
    with warns_once("are lost", "a checkpoint saved by a later version"):
        Run(loader_of(WithState()), to_state(record), learns=True)
    with does_not_warn():
        assert Run(loader_of(WithState()), right.states[1], learns=True).batches == right.batches[1:]


class Adapting(WithState):
    """A sampler that uses the latest score to choose each row."""

    def __iter__(self):
        return (self.order(self.score)[at] for at in range(ROWS))


class WithPosition(WithState):
    """Like AdaptiveSampler, but saves its position in the epoch as `turn`."""

    def __iter__(self):
        while self.turn < ROWS:
            self.turn += 1
            yield self.order(self.score)[self.turn - 1]
        self.turn = 0


def test_a_samplers_state_lacks_its_position():
    state = Run(loader_of(Adapting()), learns=True).states[5]
    with warns_once("position could not be verified", "including the position in the epoch"):
        Run(loader_of(Adapting()), state, epoch=1, learns=True)
    with does_not_warn():
        right = Run(loader_of(WithPosition()), learns=True)
        assert Run(loader_of(WithPosition()), right.states[5], epoch=1, learns=True).batches == right.batches[5:]


# Warnings about loading a state that another rank saved.


def with_scores(rank, kind=WithState):
    sampler = kind(rank)
    sampler.score = rank
    return loader_of(sampler)


def with_own_seed(rank):
    return loader_of(RandomSampler(DATA, num_samples=ROWS, generator=torch.Generator().manual_seed(rank)))


class Endless(IterableDataset):
    """A dataset that starts each epoch where the previous epoch ended."""

    def __init__(self, rank=0):
        self.rank, self.at = rank, 0

    def __iter__(self):
        for _ in range(ROWS):
            self.at += 1
            yield 2 * self.at + self.rank

    def state_dict(self):
        return {"at": self.at}

    def load_state_dict(self, state):
        self.at = state["at"]


@pytest.mark.parametrize(
    "make, steps, learns, words",
    [
        (lambda rank: loader_of(WithState(rank)), 6, False, "this rank's sampler may repeat earlier epochs"),
        (lambda rank: loader_of(Settable(rank)), 6, False, "this rank's sampler may repeat earlier epochs"),
        (with_own_seed, 6, False, "uses a different seed"),
        (lambda rank: DataLoader(Endless(rank), BATCH), 6, False, "restarts from its first epoch"),
        (lambda rank: loader_of(WithState(rank)), 1, True, "are lost"),
        (with_scores, 1, False, "may not resume with the same rows"),
    ],
    ids=["hidden epoch", "changed sampler", "other seed", "IterableDataset", "lost scores", "other scores"],
)
def test_the_state_of_another_rank(make, steps, learns, words):
    runs = on_ranks(make, learns=learns)
    # AllRanks also accepts a list with one state per rank.
    states = [run.ended.get(steps) or run.states[steps] for run in runs]
    with as_rank(1):
        with warns(words, OWN_STATE):
            Run(make(1), states[0], steps // STEPS, learns=learns)
        with does_not_warn():
            assert Run(make(1), states, steps // STEPS, learns=learns).batches == runs[1].batches[steps:]


class WithEpochAndState(WithEpoch):
    def state_dict(self):
        return {"epoch": self.epoch}

    def load_state_dict(self, state):
        self.epoch = state["epoch"]


@pytest.mark.parametrize(
    "make, fixed, words",
    [
        (
            lambda rank: loader_of(WithState(rank)),
            lambda rank: loader_of(WithEpochAndState(rank)),
            "only from self.epoch",
        ),
        (with_own_seed, distributed, "such as DistributedSampler"),
    ],
    ids=["hidden epoch", "other seed"],
)
def test_a_new_rank_has_no_state_of_its_own(make, fixed, words):
    state = on_ranks(make, 1)[0].ended[6]
    with as_rank(1), warns("If the world size must change", words):
        Run(make(1), state, epoch=2)
    state = on_ranks(fixed, 1)[0].ended[6]
    with as_rank(1), does_not_warn():
        assert Run(fixed(1), state, epoch=2).batches == Run(fixed(1)).batches[6:]


def test_another_global_batch_size():
    state = on_ranks(distributed)[0].states[4]
    with warns_once("6 steps instead of 3", "set batch_size so that the global batch size is 8"):
        Run(distributed(0, 1), state, epoch=1)
    with does_not_warn():
        assert Run(distributed(0, 1, 8), state, epoch=1).batches == Run(distributed(0, 1, 8)).batches[4:]


# Warnings about IterableDatasets.


def resumed_and_unbroken(make, steps=2):
    """Checkpoint after `steps` batches, and return the next batch of the resumed and the original run."""
    first, second = DataLoader(make(), BATCH), DataLoader(make(), BATCH)
    batches = iter(first)
    take(batches, steps)
    second.load_state_dict(first.state_dict())
    return take(second, 1), take(batches, 1)


class Unstorable(Endless):
    def state_dict(self):
        return {**super().state_dict(), "file": object()}


class CountingLate(Endless):
    def __iter__(self):
        while True:
            yield self.at
            self.at += 1


class Stamped(Endless):
    def __iter__(self):
        return (numpy.array([row, time.perf_counter_ns()]) for row in super().__iter__())


@pytest.mark.parametrize(
    "kind, words",
    [
        (Unstorable, ["read the epoch's earlier batches again", "only numbers, strings, arrays and containers"]),
        (CountingLate, ["its first 2 batches are read again", "advance the saved position before each yield"]),
        (Stamped, ["position, and that batch does not match", "such as timestamps"]),
    ],
)
def test_an_iterable_dataset_with_a_faulty_state(kind, words):
    with warns_once(*words):
        resumed_and_unbroken(kind)
    with does_not_warn():
        got, right = resumed_and_unbroken(Endless)
    assert got == right


def stream(rows):
    return pytest.importorskip("datasets").Dataset.from_dict({"row": rows}).to_iterable_dataset()


class Cycling(IterableDataset):
    """Repeats a Hugging Face IterableDataset forever, incrementing its epoch each time."""

    def __init__(self):
        self.inner = stream(range(ROWS))

    def __iter__(self):
        while True:
            yield from (100 * self.inner.epoch + sample["row"] for sample in self.inner)
            self.inner.set_epoch(self.inner.epoch + 1)

    def state_dict(self):
        return self.inner.state_dict()

    def load_state_dict(self, state):
        self.inner.load_state_dict(state)


def test_a_wrapped_stream_loses_its_epoch():
    class Fixed(Cycling):
        def load_state_dict(self, state):
            self.inner.set_epoch(state["epoch"])
            super().load_state_dict(state)

    with warns_once("batches are read again", "call that dataset's set_epoch in load_state_dict"):
        resumed_and_unbroken(Cycling, 5)
    with does_not_warn():
        got, right = resumed_and_unbroken(Fixed, 5)
    assert got == right


def test_a_stream_with_a_shuffle_buffer():
    def resume(make):
        first, second = (
            DataLoader(make(), BATCH, collate_fn=lambda samples: torch.tensor([each["row"] for each in samples]))
            for _ in range(2)
        )
        batches = iter(first)
        take(batches, 2)
        second.load_state_dict(first.state_dict())
        assert take(second) == take(batches)

    with warns_once("shuffle buffer", "shuffle the data before you store it"):
        resume(lambda: stream(DATA).shuffle(seed=0, buffer_size=4))
    with does_not_warn():
        resume(lambda: stream(random.Random(0).sample(DATA, len(DATA))))


def test_a_rollback_to_before_the_first_iteration():
    loader = DataLoader(Endless(), BATCH)
    state = loader.state_dict()
    right = take(loader)
    with warns_once(
        "before the loader's first iteration",
        "a loader with a new Dataset",
        "save the state after calling iter(loader)",
    ):
        loader.load_state_dict(state)
    with does_not_warn():
        loader = DataLoader(Endless(), BATCH)
        loader.load_state_dict(state)
        assert take(loader) == right

        loader = DataLoader(Endless(), BATCH)
        batches = iter(loader)
        state = loader.state_dict()
        take(batches)
        loader.load_state_dict(state)
        assert take(loader) == right


def test_a_rollback_of_a_dataset_that_cannot_rewind():
    class ForwardOnly(Endless):
        def load_state_dict(self, state):
            self.at = max(self.at, state["at"])

    loader = DataLoader(ForwardOnly(), BATCH)
    batches = iter(loader)
    state = loader.state_dict()
    right = take(batches)
    with warns_once("before the first batch of an epoch", "a loader with a new Dataset"):
        loader.load_state_dict(state)
        take(loader)
    with does_not_warn():
        loader = DataLoader(ForwardOnly(), BATCH)
        loader.load_state_dict(state)
        assert take(loader) == right


# Warnings about random augmentation.


class Noisy:
    def __init__(self):
        self.generator = numpy.random.default_rng(0)

    def __len__(self):
        return ROWS

    def __getitem__(self, row):
        return numpy.array([row, self.generator.integers(2**62)])


class SeededFromRandom(Noisy):
    def __getitem__(self, row):
        self.generator = numpy.random.default_rng(random.getrandbits(32))
        return super().__getitem__(row)


class SeededWithIndex(Noisy):
    def __getitem__(self, row):
        self.generator = numpy.random.default_rng([sample_seed(), row])
        return super().__getitem__(row)


def repeats_noise(batches):
    noise = [number for batch in batches for _, number in batch]
    return len(set(noise)) < len(noise)


def test_a_dataset_with_a_generator_of_its_own():
    def run(kind, *resume):
        torch.manual_seed(0)
        return Run(DataLoader(kind(), BATCH), *resume)

    with warns_once("its own random number generator", "numpy.random.default_rng(random.getrandbits(32))"):
        run(Noisy)
    with does_not_warn():
        right = run(SeededFromRandom)
        assert run(SeededFromRandom, right.states[4], 1).batches == right.batches[4:]
    assert not repeats_noise(right.batches)


def seed_dataset(worker):
    info = torch.utils.data.get_worker_info()
    info.dataset.generator = numpy.random.default_rng(info.seed)


@pytest.mark.parametrize("kind, workers", [(Noisy, "auto"), (SeededWithIndex, 1)])
def test_a_generator_that_worker_init_fn_seeds(kind, workers):
    def resume(kind, workers):
        first, second = (DataLoader(kind(), BATCH, num_workers=workers, worker_init_fn=seed_dataset) for _ in range(2))
        batches = iter(first)
        next(batches)
        second.load_state_dict(first.state_dict())
        return take(batches), take(second)

    with warns_once(
        "Augmentation after this resume will differ", 'num_workers="auto"', "default_rng([sample_seed(), index])"
    ):
        resume(Noisy, 1)
    with does_not_warn():
        right, got = resume(kind, workers)
    assert got == right
    assert not repeats_noise(got)


# Warnings about falling back to PyTorch's iterator.


def test_workers_that_are_threads(monkeypatch):
    class Threads(multiprocessing.context.BaseContext):
        Process = multiprocessing.dummy.Process

    # Only the warnings matter here, so don't start any threads. test_torch_calls.py tests real thread workers.
    monkeypatch.setattr(torch.utils.data.dataloader, "_MultiProcessingDataLoaderIter", lambda loader: iter(()))
    advice = "remove the multiprocessing_context argument", "also remove any code that skips batches"
    loader = DataLoader(DATA, BATCH, num_workers=1, multiprocessing_context=Threads())
    with warns_once("cannot save or restore its position"):
        iter(loader)
    with warns_once("does not record a position", *advice):
        loader.state_dict()
    monkeypatch.undo()

    first = DataLoader(DATA, BATCH, num_workers=1)
    batches = iter(first)
    next(batches)
    with does_not_warn():
        state = first.state_dict()
        second = DataLoader(DATA, BATCH, num_workers=1)
        second.load_state_dict(state)
        assert take(second) == take(batches)

    monkeypatch.setattr(torch.utils.data.dataloader, "_MultiProcessingDataLoaderIter", lambda loader: iter(()))
    loader.load_state_dict(state)
    with warns_once("state is ignored", *advice):
        iter(loader)


# Warnings for programs that migrate from torchdata.


@pytest.mark.filterwarnings("ignore:'set_vital' is deprecated")
def test_torchdatas_state_lacks_the_order():
    theirs = pytest.importorskip("torchdata.stateful_dataloader").StatefulDataLoader

    def make(kind):
        return kind(DATA, BATCH, sampler=RandomSampler(DATA, generator=torch.Generator().manual_seed(0)))

    first = make(theirs)
    take(first)
    state, of_generator = first.state_dict(), first.sampler.generator.get_state()
    loader = make(StatefulDataLoader)
    with warns_once(
        "not record the shuffle order of RandomSampler", "do not need to load it", "restore the random number generator"
    ):
        loader.load_state_dict(state)
        take(loader)
    loader = make(StatefulDataLoader)
    with does_not_warn():
        loader.sampler.generator.set_state(of_generator)
        got = take(loader)
    assert got == take(first)


def test_a_map_style_dataset_with_a_state():
    class Renamed:
        reads = 0

        def __len__(self):
            return ROWS

        def __getitem__(self, row):
            self.reads += 1
            return 100 * self.reads + row

        def save(self):
            return {"reads": self.reads}

        def load_state_dict(self, state):
            self.reads = state["reads"]

    class Original(Renamed):
        state_dict = Renamed.save

    with warns_once("Save and load that state yourself", "rename the Dataset's state_dict"):
        StatefulDataLoader(Original(), BATCH)
    with does_not_warn():
        first, second = (StatefulDataLoader(Renamed(), BATCH) for _ in range(2))
        batches = iter(first)
        next(batches)
        second.load_state_dict(first.state_dict())
        second.dataset.load_state_dict(first.dataset.save())
        assert take(second) == take(batches)


# Correct programs must not trigger a warning.


def of_torchdata(rank):
    return loader_of(
        pytest.importorskip("torchdata.stateful_dataloader.sampler").StatefulDistributedSampler(DATA, 2, rank)
    )


USUAL = {
    "sequential": lambda rank: DataLoader(range(ROWS), BATCH),
    "shuffle": lambda rank: DataLoader(range(ROWS), BATCH, shuffle=True),
    "generator": lambda rank: DataLoader(range(ROWS), BATCH, shuffle=True, generator=torch.Generator().manual_seed(1)),
    "StatefulDataLoader": lambda rank: StatefulDataLoader(range(ROWS), BATCH, shuffle=True),
    "weighted": lambda rank: loader_of(WeightedRandomSampler(range(1, 2 * ROWS), ROWS)),
    "subset": lambda rank: loader_of(SubsetRandomSampler(range(ROWS))),
    "distributed": distributed,
    "torchdata": of_torchdata,
    "epoch": lambda rank: loader_of(WithEpoch(rank)),
    "epoch and state": lambda rank: loader_of(WithEpochAndState(rank)),
}


@pytest.mark.parametrize("rank", [0, 1])
@pytest.mark.parametrize("name", USUAL)
def test_an_exact_resume_between_epochs_gets_no_warning(name, rank):
    """Common samplers resume exactly and without a warning when every rank loads rank 0's checkpoint."""

    def run(rank, *resume):
        torch.manual_seed(0)
        with as_rank(rank):
            return Run(USUAL[name](rank), *resume)

    saved, right = run(0), run(rank)
    with warnings.catch_warnings():
        warnings.simplefilter("error", UserWarning)
        for steps in STEPS, 2 * STEPS:
            for state in saved.states[steps], saved.ended[steps]:
                assert run(rank, state, steps // STEPS).batches == right.batches[steps:]
