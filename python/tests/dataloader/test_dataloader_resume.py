"""Tests that a DataLoader over a map-style Dataset resumes with the same batches as an uninterrupted run."""

import copy
import io
import itertools
import json
import pickle
import random
import warnings
from unittest import mock

import numpy
import pytest

torch = pytest.importorskip("torch")

from noisy import Noisy, Repeating, Stream, generators, batches_to_lists, rows_of, seed_all, set_generators
from torch.utils.data import (
    BatchSampler,
    ConcatDataset,
    DistributedSampler,
    RandomSampler,
    Subset,
    WeightedRandomSampler,
)

from shardfeed import DataLoader


class EagerSampler:
    """A sampler that shuffles with a private RNG as soon as __iter__ is called."""

    def __init__(self, generator):
        self.generator = generator

    def __len__(self):
        return 22

    def __iter__(self):
        rows = list(range(22))
        self.generator.shuffle(rows)
        return iter(rows)


class UnsizedSampler:
    def __iter__(self):
        yield from numpy.random.permutation(22).tolist()


class AutoEpochSampler:
    """A sampler that increments its epoch automatically, as Accelerate's sampler does."""

    epoch = 0

    def set_epoch(self, epoch):
        self.epoch = epoch

    def __len__(self):
        return 22

    def __iter__(self):
        yield from numpy.random.default_rng(self.epoch).permutation(22).tolist()
        self.epoch += 1


class LazySampler:
    def __len__(self):
        return 22

    def __iter__(self):
        return (random.randrange(22) for _ in range(22))


pytestmark = pytest.mark.filterwarnings("error::UserWarning:(test_|noisy).*")


def make_generator(seed=3):
    return torch.Generator().manual_seed(seed)


ARGUMENTS = {
    "sequential": lambda: dict(batch_size=8),
    "shuffle": lambda: dict(batch_size=8, shuffle=True),
    "generator": lambda: dict(batch_size=11, shuffle=True, generator=make_generator()),
    "distributed": lambda: dict(batch_size=4, sampler=DistributedSampler(range(22), 2, 1)),
    "weighted": lambda: dict(
        batch_sampler=BatchSampler(WeightedRandomSampler(range(22), 22, generator=make_generator()), 7, True)
    ),
    "random": lambda: dict(batch_size=8, sampler=EagerSampler(random.Random(1))),
    "numpy": lambda: dict(batch_size=8, sampler=EagerSampler(numpy.random.default_rng(1))),
    "legacy": lambda: dict(batch_size=8, sampler=EagerSampler(numpy.random.RandomState(1))),
    "unsized": lambda: dict(batch_size=11, sampler=UnsizedSampler()),
    "lazy": lambda: dict(batch_size=8, sampler=LazySampler()),
    "counting": lambda: dict(batch_size=11, sampler=AutoEpochSampler()),
}


def train(loader, first_epoch=0, dropout=True):
    """Yield (epoch, batch, noise) for each training step. The noise is a random number that simulates dropout."""
    for epoch in range(first_epoch, 3):
        if isinstance(loader.sampler, DistributedSampler):
            loader.sampler.set_epoch(epoch)
        for batch in loader:
            yield epoch, batch.tolist(), torch.rand(()).item() if dropout else None


def save_and_reload(state):
    file = io.BytesIO()
    torch.save(json.loads(json.dumps(state)), file)
    file.seek(0)
    return torch.load(file, weights_only=True)


def train_with_checkpoints(loader, dropout=True):
    """Train, and return the steps and a checkpoint after each step except the last.

    A checkpoint consists of the next step's epoch, the loader's state and the global RNG states.
    """
    steps, states = [], []
    for step in train(loader, dropout=dropout):
        steps.append(step)
        states.append((loader.state_dict(), generators()))
    return steps, [(following[0], *state) for following, state in zip(steps[1:], states)]


@pytest.mark.parametrize("name", ARGUMENTS)
@pytest.mark.parametrize("workers, then, persistent", [(0, 0, False), (2, 0, False), (0, 1, False), (2, 1, True)])
def test_resume_matches_uninterrupted_run(name, workers, then, persistent):
    seed_all(1)
    steps, saved = train_with_checkpoints(
        DataLoader(Noisy(), num_workers=workers, persistent_workers=persistent, **ARGUMENTS[name]())
    )
    per_epoch = len(steps) // 3
    for done in range(1, len(steps)) if not then else (per_epoch, per_epoch + 1):
        epoch, state, rng_states = saved[done - 1]
        seed_all(2)
        loader = DataLoader(Noisy(), num_workers=then, persistent_workers=persistent, **ARGUMENTS[name]())
        loader.load_state_dict(save_and_reload(state))
        set_generators(rng_states)
        assert list(train(loader, epoch)) == steps[done:], f"resumed after {done} steps"


@pytest.mark.parametrize(
    "name, seed", [*itertools.product(["shuffle", "distributed", "generator"], [1, 2]), ("unsized", 1), ("lazy", 1)]
)
def test_resume_is_exact_without_restoring_global_rngs(name, seed):
    seed_all(1)
    steps, saved = train_with_checkpoints(DataLoader(Noisy(), **ARGUMENTS[name]()), dropout=False)
    for done, (epoch, state, _) in enumerate(saved, 1):
        for _ in range(2):  # the resumed run is interrupted again after one step
            seed_all(seed)
            loader = DataLoader(Noisy(), **ARGUMENTS[name]())
            loader.load_state_dict(state)
            rest = train(loader, epoch, dropout=False)
            assert next(rest) == steps[done]
            state, done = loader.state_dict(), done + 1
            assert list(rest) == steps[done:]
            if done == len(steps):
                break
            epoch = steps[done][0]


@pytest.mark.parametrize("own", [False, True])
@pytest.mark.parametrize("seed_of", [lambda epoch: 7 + epoch, lambda epoch: 7])
def test_resume_is_exact_if_program_reseeds_each_epoch(own, seed_of):
    def start():
        torch.manual_seed(7)
        return DataLoader(Noisy(), 11, shuffle=True, generator=make_generator() if own else None)

    def run(loader, first):
        for epoch in range(first, 4):
            (loader.generator or torch).manual_seed(seed_of(epoch))
            for batch in loader:
                yield batch.tolist(), loader.state_dict()

    steps, states = zip(*run(start(), 0))
    for done in 3, 4, 5:
        loader = start()
        loader.load_state_dict(states[done - 1])
        assert [batch for batch, _ in run(loader, done // 2)] == list(steps[done:])


def test_resume_is_exact_with_lazy_random_sampler():
    seed_all(0)
    steps, saved = train_with_checkpoints(DataLoader(Noisy(), 2, sampler=LazySampler(), num_workers=2))
    epoch, state, rng_states = saved[13]
    loader = DataLoader(Noisy(), 2, sampler=LazySampler())
    loader.load_state_dict(state)
    set_generators(rng_states)
    assert list(train(loader, epoch)) == steps[14:]


def state_after(loader, batches):
    """Read the given number of batches (a whole epoch if None), and return the loader's state_dict."""
    batches_to_lists(loader, batches)
    return loader.state_dict()


def test_resume_does_not_read_skipped_rows():
    loader = DataLoader(Noisy(), 4)
    loader.load_state_dict(state_after(DataLoader(Noisy(), 4), 3))
    assert rows_of(loader) == loader.dataset.read == list(range(12, 22))


def test_loaded_state_is_kept_until_a_batch_is_consumed():
    state = state_after(DataLoader(Noisy(), 4), 3)
    loader = DataLoader(Noisy(), 4, num_workers=1, persistent_workers=True)
    earlier = iter(loader)
    loader.load_state_dict(state)
    assert rows_of(earlier) == list(range(12, 22))
    loader.load_state_dict(state)
    iter(loader)
    assert loader.state_dict() == state
    for other in (
        pickle.loads(pickle.dumps(make_resumed_loader(state))),
        copy.deepcopy(make_resumed_loader(state)),
        loader,
    ):
        assert rows_of(other) == list(range(12, 22))
        assert rows_of(other) == list(range(22))


def make_resumed_loader(state, *arguments, **options):
    loader = DataLoader(*(arguments or (Noisy(), 4)), **options)
    loader.load_state_dict(state)
    return loader


def test_state_of_unused_loader_restarts_from_beginning():
    loader = DataLoader(Noisy(), 4)
    fresh = loader.state_dict(back=1)
    assert state_after(loader, 2).keys() == fresh.keys()
    loader.load_state_dict(loader.state_dict())
    loader.load_state_dict(fresh)
    assert rows_of(loader) == list(range(22))


def test_peeking_with_second_iterator_does_not_change_state():
    loader = DataLoader(Noisy(), 4)
    batches = iter(loader)
    next(batches)
    next(iter(loader))
    next(batches)
    assert rows_of(make_resumed_loader(loader.state_dict())) == list(range(8, 22))
    next(iter(loader))
    next(iter(loader))
    assert rows_of(make_resumed_loader(loader.state_dict())) == list(range(8, 22))
    assert rows_of(make_resumed_loader(loader.state_dict(back=1))) == list(range(4, 22))
    # The state follows a later loop, even though the first iterator is still alive.
    assert rows_of(make_resumed_loader(state_after(loader, 3))) == list(range(12, 22))


def prefetch(batches, count):
    waiting = list(itertools.islice(batches, count))
    for batch in batches:
        waiting.append(batch)
        yield waiting.pop(0)
    yield from waiting


@pytest.mark.parametrize("back, workers", [(1, 0), (2, 0), (2, 2)])
def test_state_dict_rewinds_across_epoch_boundary(back, workers):
    def repeat_forever(loader):
        while True:
            yield from loader

    loader = DataLoader(Noisy(), 8, shuffle=True, generator=make_generator(), num_workers=workers)
    steps, states = zip(
        *(
            (batch.tolist(), loader.state_dict(back=back))
            for batch in itertools.islice(prefetch(repeat_forever(loader), back), 12)
        )
    )
    for done in range(1, 8):
        loader = make_resumed_loader(states[done - 1], Noisy(), 8, shuffle=True, generator=make_generator(9))
        assert batches_to_lists(repeat_forever(loader), 4) == list(steps[done : done + 4])


def test_state_dict_back_at_end_of_epoch_and_out_of_range():
    loader = DataLoader(Noisy(), 8)
    states = [loader.state_dict(back=1) for _ in prefetch(iter(loader), 1)]
    assert [rows_of(make_resumed_loader(state, Noisy(), 8))[0] for state in states] == [8, 16, 0]
    with pytest.raises(ValueError, match="back argument is too large"):
        loader.state_dict(back=5)
    with pytest.raises(ValueError, match="back"):
        loader.state_dict(back=-1)


def test_interrupted_batch_is_not_lost():
    loader = DataLoader(Noisy(), 4)
    batches = iter(loader)
    next(batches)
    with mock.patch.object(Noisy, "__getitem__", side_effect=KeyboardInterrupt), pytest.raises(KeyboardInterrupt):
        next(batches)
    assert rows_of(make_resumed_loader(loader.state_dict())) == rows_of(batches) == list(range(4, 22))


def test_resume_with_in_order_false_yields_each_row_once():
    gate = torch.multiprocessing.Event()

    class Slow(Noisy):
        def __getitem__(self, row):
            assert row != 0 or gate.wait(60)
            return super().__getitem__(row)

    loader = DataLoader(Slow(), 2, num_workers=2, in_order=False)
    batches = iter(loader)
    early = rows_of(batches_to_lists(batches, 3))
    state = loader.state_dict()
    gate.set()
    assert 0 not in early
    assert (
        sorted(early + rows_of(batches))
        == sorted(early + rows_of(make_resumed_loader(state, Noisy(), 2)))
        == list(range(22))
    )


def make_distributed_loader(rank=0, world=2, length=22, size=2, **options):
    return DataLoader(Noisy(length), size, sampler=DistributedSampler(range(length), world, rank, **options))


@pytest.mark.parametrize(
    "other, words",
    [
        (lambda: make_distributed_loader(seed=1), "first 3 batches do not match"),
        (lambda: make_distributed_loader(rank=1), "first 3 batches do not match"),
        (lambda: make_distributed_loader(size=3), "6 batches per epoch, but the loader now has 4"),
        (lambda: make_distributed_loader(length=4), "6 batches per epoch, but the loader now has 1"),
        (lambda: DataLoader(Stream()), "map-style"),
    ],
)
def test_resume_raises_if_sampler_or_options_changed(other, words):
    loader = other()
    loader.load_state_dict(state_after(make_distributed_loader(), 3))
    for _ in range(2):  # the second attempt must also raise, instead of restarting the epoch
        with pytest.raises(ValueError, match=words):
            iter(loader)


def test_resume_raises_if_string_keys_are_reordered():
    data = dict(zip("abcd", range(4)))
    loader = make_resumed_loader(state_after(DataLoader(data, 2, sampler="abcd"), 1), data, 2, sampler="bacd")
    with pytest.raises(ValueError, match="do not match"):
        iter(loader)


def test_set_epoch_after_loading_mid_epoch_state():
    first = make_distributed_loader()
    first.sampler.set_epoch(2)
    whole = batches_to_lists(first)
    first.sampler.set_epoch(3)
    following = batches_to_lists(first)
    first.sampler.set_epoch(2)
    state = state_after(first, 2)

    def resume_at_epoch(epoch):
        loader = make_distributed_loader()
        loader.load_state_dict(state)
        if epoch is not None:
            loader.sampler.set_epoch(epoch)
        return batches_to_lists(loader)

    assert resume_at_epoch(None) == resume_at_epoch(2) == whole[2:]
    with pytest.warns(UserWarning, match="the rest of epoch 2 is skipped") as caught:
        assert resume_at_epoch(3) == following
    assert caught[0].filename.endswith("noisy.py")
    with pytest.raises(ValueError, match="Start the training loop at epoch 2"):
        resume_at_epoch(0)


def test_state_saved_after_last_batch_resumes_at_next_epoch():
    first = make_distributed_loader()
    first.sampler.set_epoch(2)
    state = state_after(first, 6)
    first.sampler.set_epoch(3)
    loader = make_distributed_loader()
    loader.load_state_dict(state)
    assert batches_to_lists(loader) == batches_to_lists(first)
    loader.load_state_dict(state)
    loader.sampler.set_epoch(2)
    assert list(loader) == []


def test_resume_raises_if_sampler_hides_its_epoch():
    class HiddenEpochSampler(EagerSampler):
        def __iter__(self):
            self.generator += 1
            yield from numpy.random.default_rng(self.generator).permutation(22).tolist()

    loader = DataLoader(Noisy(), 11, sampler=HiddenEpochSampler(0))
    batches_to_lists(loader)
    with pytest.raises(ValueError, match="may repeat earlier ones"):
        iter(make_resumed_loader(state_after(loader, 2), Noisy(), 11, sampler=HiddenEpochSampler(0)))


def test_resume_with_batch_sampler_that_reuses_its_list():
    class ListReusingBatchSampler:
        def __iter__(self):
            batch = []
            for row in range(0, 22, 2):
                batch[:] = row, row + 1
                yield batch

    state = state_after(DataLoader(Noisy(), batch_sampler=ListReusingBatchSampler(), num_workers=1), 2)
    assert rows_of(make_resumed_loader(state, Noisy(), batch_sampler=ListReusingBatchSampler())) == list(range(4, 22))


@pytest.mark.parametrize(
    "data",
    [
        lambda flip: ConcatDataset([Noisy(8), Noisy(14)][::flip]),
        lambda flip: Subset(Noisy(44), list(range(44))[::flip][:22]),
        lambda flip: Noisy(22 + flip),
    ],
)
def test_resume_raises_if_dataset_changed(data):
    state = state_after(DataLoader(data(1), 4), 2)
    assert len(batches_to_lists(make_resumed_loader(state, data(1), 4))) == 4
    with pytest.raises(ValueError, match="The Dataset has changed"):
        iter(make_resumed_loader(state, data(-1), 4))


def test_resume_is_exact_if_set_epoch_is_never_called():
    loader = make_distributed_loader()
    batches_to_lists(loader)
    batches_to_lists(loader)
    state = loader.state_dict()
    other = make_distributed_loader()
    other.load_state_dict(state)
    assert batches_to_lists(other) == batches_to_lists(loader)


def test_resume_with_infinite_batch_sampler():
    def start():
        sampler = DistributedSampler(range(22), 2, 0)
        loader = DataLoader(Noisy(), batch_sampler=Repeating(BatchSampler(sampler, 4, False)))
        return loader, sampler, iter(loader)

    loader, sampler, batches = start()
    batches_to_lists(batches, 3)
    sampler.set_epoch(1)
    batches_to_lists(batches, 1)
    other, _, resumed = start()
    other.load_state_dict(loader.state_dict())
    assert batches_to_lists(resumed, 5) == batches_to_lists(batches, 5)


def as_rank(rank, world=2):
    return mock.patch("shardfeed._running.ranks.rank_and_world_size", return_value=(rank, world))


@pytest.mark.parametrize("own", [False, True])
def test_rank_1_resumes_exactly_from_rank_0_state(own):
    def start(rank):
        torch.manual_seed(10 + rank)
        sampler = DistributedSampler(range(22), 2, rank)
        return DataLoader(Noisy(), 4, sampler=sampler, generator=make_generator(rank) if own else None)

    with as_rank(0):
        _, saved = train_with_checkpoints(start(0), dropout=False)
    with as_rank(1):
        steps = list(train(start(1), dropout=False))
        for done, (epoch, state, _) in enumerate(saved, 1):
            loader = start(1)
            loader.load_state_dict(state)
            assert list(train(loader, epoch, dropout=False)) == steps[done:]


@pytest.mark.parametrize(
    "sampler",
    [
        lambda rank: RandomSampler(range(22), generator=make_generator(rank)),
        lambda rank: EagerSampler(random.Random(rank)),
    ],
)
def test_state_from_differently_seeded_rank_raises(sampler):
    with as_rank(0):
        loader = DataLoader(Noisy(), 4, sampler=sampler(0))
        batches = iter(loader)
        next(batches)
        state = loader.state_dict()
        rest = batches_to_lists(batches)
    with as_rank(1):
        assert batches_to_lists(make_resumed_loader(state, Noisy(), 4, sampler=sampler(0))) == rest
        with pytest.raises(ValueError, match="a separate state for each rank"):
            iter(make_resumed_loader(state, Noisy(), 4, sampler=sampler(1)))


@pytest.mark.parametrize("rank", [0, 1])
def test_new_world_size_raises_mid_epoch_but_not_between_epochs(rank):
    with as_rank(0):
        middle, end = state_after(make_distributed_loader(), 2), state_after(make_distributed_loader(), 6)
    with as_rank(rank, 3):
        loader = make_distributed_loader(rank, 3)
        loader.load_state_dict(middle)
        with pytest.raises(ValueError, match="world size changed from 2 to 3"):
            iter(loader)
        loader.load_state_dict(end)
        loader.sampler.set_epoch(1)
        assert rows_of(loader) == list(loader.sampler)


def test_peeking_before_load_state_dict_keeps_resume_exact():
    def start():
        seed_all(1)
        loader = DataLoader(Noisy(), 11, shuffle=True)
        next(iter(loader))
        return loader

    loader = start()
    epochs, states = zip(*((batches_to_lists(loader), loader.state_dict()) for _ in range(7)))
    loader = start()
    loader.load_state_dict(states[4])
    assert (batches_to_lists(loader), batches_to_lists(loader)) == epochs[5:]


def test_rank_resumes_exactly_with_different_global_seed():
    with as_rank(0):
        seed_all(1)
        steps, saved = train_with_checkpoints(make_distributed_loader(), dropout=False)
        seed_all(2)
        loader = make_distributed_loader()
        loader.load_state_dict(saved[2][1])
        assert list(train(loader, dropout=False)) == steps[3:]


def test_epoch_end_state_from_other_rank_warns_if_shuffled():
    with as_rank(0):
        seed_all(0)
        shuffled, in_order = (state_after(DataLoader(Noisy(), 11, shuffle=shuffle), None) for shuffle in (True, False))
    with as_rank(1):
        seed_all(1)
        iter(make_resumed_loader(in_order, Noisy(), 11))
        with pytest.warns(UserWarning, match="rank 1 may repeat the shuffle order of its first epochs"):
            iter(make_resumed_loader(shuffled, Noisy(), 11, shuffle=True))


def test_ranks_keep_same_shuffle_order_after_resume():
    def run(rank, state=None, first=0):
        with as_rank(rank):
            seed_all(1)
            loader = DataLoader(Noisy(), 11, shuffle=True)
            if state:
                loader.load_state_dict(state)
            return [(rows_of(loader), loader.state_dict()) for _ in range(first, 3)]

    rows, states = zip(*run(0))
    for rank in 0, 1:
        assert [epoch for epoch, _ in run(rank, states[0], 1)] == list(rows[1:])


def test_resume_from_torch_distributed_checkpoint(tmp_path):
    from torch.distributed import checkpoint

    first, second, third = make_distributed_loader(), make_distributed_loader(), make_distributed_loader(seed=1)
    batches = iter(first)
    next(batches)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # PyTorch warns that there is no process group
        checkpoint.save({"loader": first}, checkpoint_id=tmp_path)
        for loader in second, third:
            checkpoint.load({"loader": loader}, checkpoint_id=tmp_path)
    assert batches_to_lists(second) == batches_to_lists(batches)
    with pytest.raises(ValueError, match="do not match"):
        iter(third)


def test_load_state_dict_rejects_invalid_states():
    state = state_after(DataLoader(Noisy(), 4), 1)
    text = state["position"]
    flipped = text[:500] + ("A" if text[500] != "A" else "B") + text[501:]
    for bad, error, words in [
        ([], TypeError, "but got list"),
        ({"epoch": 1, "batch": 2}, ValueError, "with the keys"),
        ({**state, "version": 2}, ValueError, "Upgrade"),
        *(
            ({**state, "position": position}, ValueError, "corrupt")
            for position in (text[:-40], flipped, "", None, "é")
        ),
    ]:
        with pytest.raises(error, match=words):
            make_resumed_loader(bad)
