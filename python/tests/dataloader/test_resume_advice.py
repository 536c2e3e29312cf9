"""Tests that the advice in each error or warning about resuming works.

Each test triggers one, and then follows its advice literally. The corrected program must yield the same rows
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


def make_loader(sampler):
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


def run_on_ranks(loader_factory, ranks=2, **options):
    """Train on loader_factory(rank) for each simulated rank, and return the list of runs."""
    runs = []
    for rank in range(ranks):
        with as_rank(rank, ranks):
            runs.append(Run(loader_factory(rank), **options))
    return runs


@contextlib.contextmanager
def assert_warns(*fragments):
    """Assert that the block emits a warning that contains every fragment.

    Other warnings are allowed, because one mistake may cause several.
    """
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        yield
    messages = [str(each.message) for each in caught]
    assert any(all(fragment in message for fragment in fragments) for message in messages), messages


@contextlib.contextmanager
def assert_refuses(*fragments):
    """Assert that the block refuses to resume, with an error that contains every fragment."""
    with pytest.raises(ValueError, match="SHARDFEED_STRICT_RESUME=accept") as caught:
        yield
    assert all(fragment in str(caught.value) for fragment in fragments), caught.value


class HiddenEpochSampler:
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


class StatefulSampler(HiddenEpochSampler):
    def state_dict(self):
        return {"turn": self.turn, "score": self.score}

    def load_state_dict(self, state):
        self.turn, self.score = state["turn"], state["score"]


class EpochSampler(HiddenEpochSampler):
    epoch = 0

    def set_epoch(self, epoch):
        self.epoch = epoch

    def __iter__(self):
        return iter(self.order(self.epoch))


class SetEpochOnlySampler(StatefulSampler):
    """A sampler that has set_epoch, but no epoch attribute."""

    def set_epoch(self, epoch):
        self.turn = epoch

    def __iter__(self):
        return iter(self.order(self.turn, self.score))


def make_distributed_loader(rank=0, ranks=2, batch_size=BATCH):
    return DataLoader(DATA, batch_size, sampler=DistributedSampler(DATA, ranks, rank))


# Warnings about the epoch at which the training loop resumes.


def test_advice_when_resuming_at_later_epoch():
    expected = Run(make_distributed_loader())
    with assert_refuses("the rest of epoch 1 is skipped", "start the training loop at epoch 1", NO_SKIP):
        Run(make_distributed_loader(), expected.states[4], epoch=2, skips=1)
    with does_not_warn():
        assert Run(make_distributed_loader(), expected.states[4], epoch=1, skips=0).batches == expected.batches[4:]


def test_loop_may_start_at_the_finished_epoch_or_the_next():
    expected = Run(make_distributed_loader())
    with does_not_warn():
        assert Run(make_distributed_loader(), expected.states[6], epoch=1).batches == expected.batches[6:]
        assert Run(make_distributed_loader(), expected.states[6], epoch=2, skips=0).batches == expected.batches[6:]


def test_advice_when_epoch_counter_restarts_at_zero():
    expected = Run(make_loader(SetEpochOnlySampler()))
    with assert_refuses(
        "same first batch as in an earlier epoch", "save the epoch number with the checkpoint and continue"
    ):
        Run(make_loader(SetEpochOnlySampler()), expected.ended[6], epoch=0)
    with does_not_warn():
        assert Run(make_loader(SetEpochOnlySampler()), expected.ended[6], epoch=2).batches == expected.batches[6:]


def test_advice_when_set_epoch_precedes_load_state_dict():
    expected, sampler = Run(make_loader(SetEpochOnlySampler())), SetEpochOnlySampler()
    sampler.set_epoch(2)
    with warns_once("neither the saved state", "set its epoch after you call load_state_dict"):
        Run(make_loader(sampler), expected.ended[6], epoch=2)
    with does_not_warn():
        assert Run(make_loader(SetEpochOnlySampler()), expected.ended[6], epoch=2).batches == expected.batches[6:]


def test_advice_when_peeking_consumes_loaded_state():
    def make():
        return DataLoader(DATA, 8, shuffle=True, generator=torch.Generator().manual_seed(0))

    expected, loader = Run(make()), make()
    loader.load_state_dict(expected.states[4])
    with warns_once("an earlier iterator used up the loaded state", "move that call before load_state_dict"):
        for _ in range(2):  # a peek that is repeated on the same line cannot be told from a training loop
            next(iter(loader))
    loader = make()
    with does_not_warn():
        next(iter(loader))
        assert Run(loader, expected.states[4], epoch=1).batches == expected.batches[4:]


# Warnings about samplers with missing or incomplete state.


@pytest.mark.parametrize("fixed", [EpochSampler, StatefulSampler])
@pytest.mark.parametrize(
    "checkpoint, words",
    [("ended", "same first batch as in an earlier epoch"), ("states", "did not reproduce the order")],
)
def test_advice_for_sampler_with_hidden_epoch(checkpoint, words, fixed):
    state = getattr(Run(make_loader(HiddenEpochSampler())), checkpoint)[6]
    with assert_refuses(
        words, "stores self.epoch", "call set_epoch before each epoch", "state_dict and load_state_dict"
    ):
        Run(make_loader(HiddenEpochSampler()), state, epoch=2)
    with does_not_warn():
        expected = Run(make_loader(fixed()))
        assert Run(make_loader(fixed()), getattr(expected, checkpoint)[6], epoch=2).batches == expected.batches[6:]


def test_advice_for_unserializable_sampler_state():
    class UnserializableState(StatefulSampler):
        def state_dict(self):
            return {**super().state_dict(), "file": object()}

    with warns_once("sampler will be lost", "only numbers, strings, arrays and containers"):
        saved = Run(make_loader(UnserializableState()), learns=True)
    with assert_refuses("sampler would be lost", "Restore the sampler's state yourself"):
        Run(make_loader(UnserializableState()), saved.ended[6], epoch=2, learns=True)
    restored = UnserializableState()
    restored.load_state_dict({"turn": 2, "score": 6})
    with warns_once("sampler will be lost"):
        assert Run(make_loader(restored), saved.ended[6], epoch=2, learns=True).batches == saved.batches[6:]
    with does_not_warn():
        expected = Run(make_loader(StatefulSampler()), learns=True)
        assert (
            Run(make_loader(StatefulSampler()), expected.states[4], epoch=1, learns=True).batches
            == expected.batches[4:]
        )


def test_advice_for_v050_state_without_sampler_updates():
    expected = Run(make_loader(StatefulSampler()), learns=True)
    record = from_state(expected.states[1])
    record.sampler_states = record.sampler_states._replace(latest=None)
    with warns_once("are lost", "a checkpoint saved by a later version"):
        Run(make_loader(StatefulSampler()), to_state(record), learns=True)
    with does_not_warn():
        assert Run(make_loader(StatefulSampler()), expected.states[1], learns=True).batches == expected.batches[1:]


class AdaptiveSampler(StatefulSampler):
    """A sampler that uses the latest score to choose each row."""

    def __iter__(self):
        return (self.order(self.score)[at] for at in range(ROWS))


class AdaptiveSamplerWithPosition(StatefulSampler):
    """Like AdaptiveSampler, but saves its position in the epoch as `turn`."""

    def __iter__(self):
        while self.turn < ROWS:
            self.turn += 1
            yield self.order(self.score)[self.turn - 1]
        self.turn = 0


def test_advice_for_sampler_state_without_position():
    state = Run(make_loader(AdaptiveSampler()), learns=True).states[5]
    with warns_once("position could not be verified", "including the position in the epoch"):
        Run(make_loader(AdaptiveSampler()), state, epoch=1, learns=True)
    with does_not_warn():
        expected = Run(make_loader(AdaptiveSamplerWithPosition()), learns=True)
        assert (
            Run(make_loader(AdaptiveSamplerWithPosition()), expected.states[5], epoch=1, learns=True).batches
            == expected.batches[5:]
        )


# Warnings about loading a state that another rank saved.


def make_loader_with_rank_score(rank, kind=StatefulSampler):
    sampler = kind(rank)
    sampler.score = rank
    return make_loader(sampler)


def make_loader_with_rank_seed(rank):
    return make_loader(RandomSampler(DATA, num_samples=ROWS, generator=torch.Generator().manual_seed(rank)))


class ContinuingDataset(IterableDataset):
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
        (lambda rank: make_loader(StatefulSampler(rank)), 6, False, "this rank's sampler may repeat earlier epochs"),
        (
            lambda rank: make_loader(SetEpochOnlySampler(rank)),
            6,
            False,
            "this rank's sampler may repeat earlier epochs",
        ),
        (make_loader_with_rank_seed, 6, False, "uses a different seed"),
        (lambda rank: DataLoader(ContinuingDataset(rank), BATCH), 6, False, "restarts from its first epoch"),
        (lambda rank: make_loader(StatefulSampler(rank)), 1, True, "are lost"),
        (make_loader_with_rank_score, 1, False, "may not resume with the same rows"),
    ],
    ids=["hidden epoch", "changed sampler", "other seed", "IterableDataset", "lost scores", "other scores"],
)
def test_advice_for_state_saved_by_another_rank(make, steps, learns, words, request):
    may_be_exact = request.node.callspec.id in ("changed sampler", "other scores")
    runs = run_on_ranks(make, learns=learns)
    # AllRanks also accepts a list with one state per rank.
    states = [run.ended.get(steps) or run.states[steps] for run in runs]
    with as_rank(1):
        with (assert_warns if may_be_exact else assert_refuses)(words, OWN_STATE):
            Run(make(1), states[0], steps // STEPS, learns=learns)
        with does_not_warn():
            assert Run(make(1), states, steps // STEPS, learns=learns).batches == runs[1].batches[steps:]


class StatefulEpochSampler(EpochSampler):
    def state_dict(self):
        return {"epoch": self.epoch}

    def load_state_dict(self, state):
        self.epoch = state["epoch"]


@pytest.mark.parametrize(
    "make, fixed, assert_reports, words",
    [
        (
            lambda rank: make_loader(StatefulSampler(rank)),
            lambda rank: make_loader(StatefulEpochSampler(rank)),
            assert_refuses,
            "only from self.epoch",
        ),
        (make_loader_with_rank_seed, make_distributed_loader, assert_warns, "such as DistributedSampler"),
    ],
    ids=["hidden epoch", "other seed"],
)
def test_advice_for_added_rank_without_saved_state(make, fixed, assert_reports, words):
    state = run_on_ranks(make, 1)[0].ended[6]
    with as_rank(1), assert_reports("If the world size must change", words):
        Run(make(1), state, epoch=2)
    state = run_on_ranks(fixed, 1)[0].ended[6]
    with as_rank(1), does_not_warn():
        assert Run(fixed(1), state, epoch=2).batches == Run(fixed(1)).batches[6:]


def test_advice_for_changed_global_batch_size():
    state = run_on_ranks(make_distributed_loader)[0].states[4]
    with warns_once("6 steps instead of 3", "set batch_size so that the global batch size is 8"):
        Run(make_distributed_loader(0, 1), state, epoch=1)
    with does_not_warn():
        assert (
            Run(make_distributed_loader(0, 1, 8), state, epoch=1).batches
            == Run(make_distributed_loader(0, 1, 8)).batches[4:]
        )


# Warnings about IterableDatasets.


def read_with_and_without_resume(make_dataset, steps=2):
    """Checkpoint after `steps` batches, and return the next batch of the resumed and the original run."""
    first, second = DataLoader(make_dataset(), BATCH), DataLoader(make_dataset(), BATCH)
    batches = iter(first)
    take(batches, steps)
    second.load_state_dict(first.state_dict())
    return take(second, 1), take(batches, 1)


class UnserializableState(ContinuingDataset):
    def state_dict(self):
        return {**super().state_dict(), "file": object()}


class LaggingStateDataset(ContinuingDataset):
    def __iter__(self):
        while True:
            yield self.at
            self.at += 1


class TimestampedDataset(ContinuingDataset):
    def __iter__(self):
        return (numpy.array([row, time.perf_counter_ns()]) for row in super().__iter__())


@pytest.mark.parametrize(
    "kind, words",
    [
        (
            UnserializableState,
            ["read the epoch's earlier batches again", "only numbers, strings, arrays and containers"],
        ),
        (LaggingStateDataset, ["its first 2 batches are read again", "advance the saved position before each yield"]),
        (TimestampedDataset, ["position, and that batch does not match", "such as timestamps"]),
    ],
)
def test_advice_for_faulty_iterable_dataset_state(kind, words):
    with warns_once(*words):
        read_with_and_without_resume(kind)
    with does_not_warn():
        got, expected = read_with_and_without_resume(ContinuingDataset)
    assert got == expected


def make_huggingface_dataset(rows):
    return pytest.importorskip("datasets").Dataset.from_dict({"row": rows}).to_iterable_dataset()


class HuggingFaceWrapper(IterableDataset):
    """Repeats a Hugging Face IterableDataset forever, incrementing its epoch each time."""

    def __init__(self):
        self.inner = make_huggingface_dataset(range(ROWS))

    def __iter__(self):
        while True:
            yield from (100 * self.inner.epoch + sample["row"] for sample in self.inner)
            self.inner.set_epoch(self.inner.epoch + 1)

    def state_dict(self):
        return self.inner.state_dict()

    def load_state_dict(self, state):
        epoch = self.inner.epoch
        self.inner.load_state_dict(state)
        self.inner.set_epoch(epoch)  # lose the saved epoch, as datasets does before version 5.3


def test_advice_when_wrapped_huggingface_dataset_loses_epoch():
    class Fixed(HuggingFaceWrapper):
        def load_state_dict(self, state):
            self.inner.set_epoch(state["epoch"])
            super().load_state_dict(state)

    with warns_once("batches are read again", "call that dataset's set_epoch in load_state_dict"):
        read_with_and_without_resume(HuggingFaceWrapper, 5)
    with does_not_warn():
        got, expected = read_with_and_without_resume(Fixed, 5)
    assert got == expected


def test_advice_for_huggingface_shuffle_buffer():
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
        resume(lambda: make_huggingface_dataset(DATA).shuffle(seed=0, buffer_size=4))
    with does_not_warn():
        resume(lambda: make_huggingface_dataset(random.Random(0).sample(DATA, len(DATA))))


class ForwardOnly(ContinuingDataset):
    def load_state_dict(self, state):
        self.at = max(self.at, state["at"])


def test_advice_for_rollback_to_before_first_iteration():
    loader = DataLoader(ForwardOnly(), BATCH)
    state = loader.state_dict()
    expected = take(loader)
    with assert_refuses(
        "before the loader's first iteration",
        "a loader with a new Dataset",
        "save the state after calling iter(loader)",
    ):
        loader.load_state_dict(state)
    with does_not_warn():
        loader = DataLoader(ForwardOnly(), BATCH)
        loader.load_state_dict(state)
        assert take(loader) == expected

        loader = DataLoader(ContinuingDataset(), BATCH)
        batches = iter(loader)
        state = loader.state_dict()
        take(batches)
        loader.load_state_dict(state)
        assert take(loader) == expected


def test_advice_for_rollback_if_dataset_cannot_rewind():
    loader = DataLoader(ForwardOnly(), BATCH)
    batches = iter(loader)
    state = loader.state_dict()
    expected = take(batches)
    with warns_once("before the first batch of an epoch", "a loader with a new Dataset"):
        loader.load_state_dict(state)
        take(loader)
    with does_not_warn():
        loader = DataLoader(ForwardOnly(), BATCH)
        loader.load_state_dict(state)
        assert take(loader) == expected


# Warnings about random augmentation.


class DatasetWithRng:
    def __init__(self):
        self.generator = numpy.random.default_rng(0)

    def __len__(self):
        return ROWS

    def __getitem__(self, row):
        return numpy.array([row, self.generator.integers(2**62)])


class SeededFromRandom(DatasetWithRng):
    def __getitem__(self, row):
        self.generator = numpy.random.default_rng(random.getrandbits(32))
        return super().__getitem__(row)


class SeededWithIndex(DatasetWithRng):
    def __getitem__(self, row):
        self.generator = numpy.random.default_rng([sample_seed(), row])
        return super().__getitem__(row)


def repeats_noise(batches):
    noise = [number for batch in batches for _, number in batch]
    return len(set(noise)) < len(noise)


def test_advice_for_dataset_with_private_rng():
    def run(kind, *resume):
        torch.manual_seed(0)
        return Run(DataLoader(kind(), BATCH), *resume)

    with warns_once("its own random number generator", "numpy.random.default_rng(random.getrandbits(32))"):
        run(DatasetWithRng)
    with does_not_warn():
        expected = run(SeededFromRandom)
        assert run(SeededFromRandom, expected.states[4], 1).batches == expected.batches[4:]
    assert not repeats_noise(expected.batches)


def seed_dataset(worker):
    info = torch.utils.data.get_worker_info()
    info.dataset.generator = numpy.random.default_rng(info.seed)


@pytest.mark.parametrize("kind, workers", [(DatasetWithRng, "auto"), (SeededWithIndex, 1)])
def test_advice_for_rng_seeded_by_worker_init_fn(kind, workers):
    def resume(kind, workers):
        first, second = (DataLoader(kind(), BATCH, num_workers=workers, worker_init_fn=seed_dataset) for _ in range(2))
        batches = iter(first)
        next(batches)
        second.load_state_dict(first.state_dict())
        return take(batches), take(second)

    with warns_once(
        "Augmentation after this resume will differ", 'num_workers="auto"', "default_rng([sample_seed(), index])"
    ):
        resume(DatasetWithRng, 1)
    with does_not_warn():
        expected, got = resume(kind, workers)
    assert got == expected
    assert not repeats_noise(got)


# Warnings about falling back to PyTorch's iterator.


def test_advice_for_thread_based_workers(monkeypatch):
    class Threads(multiprocessing.context.BaseContext):
        Process = multiprocessing.dummy.Process

    def in_main_process(loader):
        return iter(torch.utils.data.DataLoader(DATA, BATCH))

    # Only the messages matter here, so don't start any threads. test_torch_calls.py tests real thread workers.
    monkeypatch.setattr(torch.utils.data.dataloader, "_MultiProcessingDataLoaderIter", in_main_process)
    advice = "remove the multiprocessing_context argument", "also remove any code that skips batches"
    loader = DataLoader(DATA, BATCH, num_workers=1, multiprocessing_context=Threads())
    with warns_once("cannot save or restore its position"):
        batches = iter(loader)
    next(batches)
    with warns_once("does not record a position", *advice):
        mid_epoch = loader.state_dict()
    with assert_refuses("has no position", "Resume from a checkpoint saved between epochs"):
        loader.load_state_dict(mid_epoch)
    take(batches)
    with does_not_warn():
        loader.load_state_dict(loader.state_dict())
        assert len(take(loader)) == len(loader)
    monkeypatch.undo()

    first = DataLoader(DATA, BATCH, num_workers=1)
    batches = iter(first)
    next(batches)
    with does_not_warn():
        state = first.state_dict()
        second = DataLoader(DATA, BATCH, num_workers=1)
        second.load_state_dict(state)
        assert take(second) == take(batches)

    monkeypatch.setattr(torch.utils.data.dataloader, "_MultiProcessingDataLoaderIter", in_main_process)
    loader.load_state_dict(state)
    with assert_refuses("state is ignored", *advice):
        iter(loader)


# Warnings for programs that migrate from torchdata.


@pytest.mark.filterwarnings("ignore:'set_vital' is deprecated")
def test_advice_for_torchdata_state_without_shuffle_order():
    theirs = pytest.importorskip("torchdata.stateful_dataloader").StatefulDataLoader

    def make(kind):
        return kind(DATA, BATCH, sampler=RandomSampler(DATA, generator=torch.Generator().manual_seed(0)))

    first = make(theirs)
    take(first)
    state, generator_state = first.state_dict(), first.sampler.generator.get_state()
    loader = make(StatefulDataLoader)
    with warns_once(
        "not record the shuffle order of RandomSampler", "do not need to load it", "restore the random number generator"
    ):
        loader.load_state_dict(state)
        take(loader)
    loader = make(StatefulDataLoader)
    with does_not_warn():
        loader.sampler.generator.set_state(generator_state)
        got = take(loader)
    assert got == take(first)


# Correct programs must not trigger a warning.


def make_loader_with_torchdata_sampler(rank):
    return make_loader(
        pytest.importorskip("torchdata.stateful_dataloader.sampler").StatefulDistributedSampler(DATA, 2, rank)
    )


COMMON_LOADERS = {
    "sequential": lambda rank: DataLoader(range(ROWS), BATCH),
    "shuffle": lambda rank: DataLoader(range(ROWS), BATCH, shuffle=True),
    "generator": lambda rank: DataLoader(range(ROWS), BATCH, shuffle=True, generator=torch.Generator().manual_seed(1)),
    "StatefulDataLoader": lambda rank: StatefulDataLoader(range(ROWS), BATCH, shuffle=True),
    "weighted": lambda rank: make_loader(WeightedRandomSampler(range(1, 2 * ROWS), ROWS)),
    "subset": lambda rank: make_loader(SubsetRandomSampler(range(ROWS))),
    "distributed": make_distributed_loader,
    "torchdata": make_loader_with_torchdata_sampler,
    "epoch": lambda rank: make_loader(EpochSampler(rank)),
    "epoch and state": lambda rank: make_loader(StatefulEpochSampler(rank)),
}


@pytest.mark.parametrize("rank", [0, 1])
@pytest.mark.parametrize("name", COMMON_LOADERS)
def test_exact_resume_between_epochs_does_not_warn(name, rank):
    """Common samplers resume exactly and without a warning when every rank loads rank 0's checkpoint."""

    def run(rank, *resume):
        torch.manual_seed(0)
        with as_rank(rank):
            return Run(COMMON_LOADERS[name](rank), *resume)

    saved, expected = run(0), run(rank)
    with warnings.catch_warnings():
        warnings.simplefilter("error", UserWarning)
        for steps in STEPS, 2 * STEPS:
            for state in saved.states[steps], saved.ended[steps]:
                assert run(rank, state, steps // STEPS).batches == expected.batches[steps:]
