"""Tests that StatefulDataLoader yields the same rows as torchdata's, and resumes from torchdata's checkpoints."""

import io
import pickle
import random

import pytest

torch = pytest.importorskip("torch")
theirs = pytest.importorskip("torchdata.stateful_dataloader")

from torch.utils.data import DistributedSampler, RandomSampler
from torchdata.stateful_dataloader import sampler as their_samplers

import shardfeed
from shardfeed import StatefulDataLoader

pytestmark = pytest.mark.filterwarnings("error:.*sampler")
ROWS = list(range(18))
EPOCHS = 3


class StatefulSampler:
    """A sampler whose state_dict contains its epoch and its position."""

    def __init__(self):
        self.passes = self.at = self.start = 0

    def __len__(self):
        return len(ROWS)

    def __iter__(self):
        self.at, self.start = self.start, 0
        for row in random.Random(self.passes).sample(ROWS, len(ROWS))[self.at :]:
            self.at += 1
            yield row
        self.passes += 1
        self.at = 0

    def state_dict(self):
        return {"passes": self.passes, "at": self.at}

    def load_state_dict(self, state):
        self.passes, self.start = state["passes"], state["at"]


KINDS = {
    "plain": dict,
    "list": lambda: {"sampler": ROWS[::-1]},
    "shuffle": lambda: {"shuffle": True},
    "generator": lambda: {"shuffle": True, "generator": torch.Generator().manual_seed(5), "drop_last": True},
    "unbatched": lambda: {"shuffle": True, "batch_size": None},
    "replacement": lambda: {
        "sampler": their_samplers.RandomSampler(ROWS, True, 34),
        "batch_size": 8,
        "drop_last": True,
    },
    "batches": lambda: {
        "batch_sampler": their_samplers.BatchSampler(their_samplers.RandomSampler(ROWS), 4, False),
        "batch_size": 1,
    },
    "distributed": lambda: {"sampler": DistributedSampler(ROWS, 2, 1)},
    "stateful": lambda: {"sampler": their_samplers.StatefulDistributedSampler(ROWS, 2, 1)},
    "own": lambda: {"sampler": StatefulSampler(), "batch_size": 3},
}
PERSISTENT = {"num_workers": 1, "persistent_workers": True, "snapshot_every_n_steps": 4}


def save_and_reload(state):
    file = io.BytesIO()
    torch.save(state, file)
    file.seek(0)
    return torch.load(file, weights_only=True)


def train_with_checkpoints(loader, first_epoch=0):
    """Train, and return lists of (epoch, batch) pairs and of (state, epoch, batches consumed) checkpoints."""
    batches, states = [], []
    for epoch in range(first_epoch, EPOCHS):
        if hasattr(loader.sampler, "set_epoch"):
            loader.sampler.set_epoch(epoch)
        iterator = iter(loader)
        states.append((loader.state_dict(), epoch, len(batches)))
        for batch in iterator:
            batches.append((epoch, torch.as_tensor(batch).tolist()))
            states.append((loader.state_dict(), epoch, len(batches)))
        states.append((loader.state_dict(), epoch + 1, len(batches)))
    return batches, states


def torchdata_state_after_two_batches(dataset=ROWS, batch_size=4, **options):
    loader = theirs.StatefulDataLoader(dataset, batch_size, **options)
    iterator = iter(loader)
    next(iterator)
    next(iterator)
    return loader.state_dict()


@pytest.mark.parametrize(
    ("kind", "workers"),
    [*((kind, {}) for kind in KINDS), ("generator", {"num_workers": 1}), ("shuffle", PERSISTENT), ("own", PERSISTENT)],
)
def test_fresh_and_resumed_runs_match_torchdata(kind, workers):
    def make_loader(cls, seed, state=None):
        torch.manual_seed(seed)
        loader = cls(ROWS, **{"batch_size": 4, **KINDS[kind](), **workers})
        loader.load_state_dict(save_and_reload(state or {}))
        return loader

    want, states = train_with_checkpoints(make_loader(theirs.StatefulDataLoader, 0))
    assert train_with_checkpoints(make_loader(StatefulDataLoader, 0))[0] == want
    per_epoch = len(states) // EPOCHS
    for number in 0, per_epoch + 1, 2 * per_epoch - 3, 2 * per_epoch - 2, 2 * per_epoch - 1:
        state, epoch, done = states[number]
        got, ours = train_with_checkpoints(make_loader(StatefulDataLoader, 1, state), epoch)
        assert got == want[done:], f"resumed from torchdata checkpoint {number}"
        state, _, more = ours[1]
        rest = want[done + more :]
        assert train_with_checkpoints(make_loader(StatefulDataLoader, 2, state), rest[0][0])[0] == rest, (
            f"second resume, checkpoint {number}"
        )


def test_world_size_can_change_after_migrating_from_torchdata():
    rows = range(36)
    loader = StatefulDataLoader(rows, 3, sampler=DistributedSampler(rows, 2, 0))
    loader.load_state_dict(torchdata_state_after_two_batches(rows, 3, sampler=DistributedSampler(rows, 2, 0)))
    next(iter(loader))
    for rank in range(3):
        resumed = StatefulDataLoader(rows, 2, sampler=DistributedSampler(rows, 3, rank))
        resumed.load_state_dict(loader.state_dict())
        assert torch.cat(list(resumed)).tolist() == list(DistributedSampler(rows, 3, rank))[6:]


def test_pickling_preserves_loaded_state():
    loader = StatefulDataLoader(ROWS, 4)
    loader.load_state_dict(torchdata_state_after_two_batches())
    assert torch.cat(list(pickle.loads(pickle.dumps(loader)))).tolist() == ROWS[8:]


class WithState(list):
    def state_dict(self):
        return {"seen": 1}

    def load_state_dict(self, state):
        pass


class Stream(torch.utils.data.IterableDataset):
    def __iter__(self):
        return iter(ROWS)


@pytest.mark.parametrize(
    ("then", "now", "message"),
    [
        ({"dataset": WithState(ROWS)}, {}, "includes the Dataset's state_dict"),
        ({"dataset": WithState(ROWS), "num_workers": 1}, {}, "includes the Dataset's state_dict"),
        ({"dataset": Stream()}, {}, "IterableDataset"),
        ({"shuffle": True}, {}, "a different type of sampler"),
        ({}, {"shuffle": True}, "a different type of sampler"),
        ({"batch_size": 3}, {}, "6 rows in 2 batches"),
        ({"sampler": RandomSampler(ROWS)}, {"sampler": RandomSampler(ROWS)}, "how RandomSampler shuffled"),
        ({"sampler": WithState(ROWS)}, {"sampler": WithState(ROWS)}, "the position of WithState"),
    ],
)
def test_incompatible_torchdata_states_raise(then, now, message):
    state = torchdata_state_after_two_batches(**then)
    loader = StatefulDataLoader(ROWS, 4, **now)
    with pytest.raises(ValueError, match=message):
        loader.load_state_dict(state)
        iter(loader)


def test_shuffled_torchdata_state_requires_stateful_dataloader():
    with pytest.raises(ValueError, match=r"Use shardfeed\.StatefulDataLoader"):
        shardfeed.DataLoader(ROWS, 4, shuffle=True).load_state_dict(torchdata_state_after_two_batches(shuffle=True))


def test_torchdata_state_with_in_order_false_raises():
    loader = StatefulDataLoader(ROWS, 4, num_workers=2)
    loader.in_order = False
    loader.load_state_dict(torchdata_state_after_two_batches())
    with pytest.raises(ValueError, match="in_order=False"):
        iter(loader)


def test_state_loaded_after_iter_applies_only_before_first_batch():
    loader = StatefulDataLoader(ROWS, 4)
    batches = iter(loader)
    loader.load_state_dict(torchdata_state_after_two_batches())
    assert next(batches).tolist() == ROWS[8:12]
    loader.load_state_dict(torchdata_state_after_two_batches())
    with pytest.raises(RuntimeError, match="load_state_dict"):
        next(batches)


@pytest.mark.parametrize("workers", [0, 1])
@pytest.mark.parametrize("epoch_of_program", [None, 0, 3])
def test_sampler_epoch_is_restored_from_torchdata_state(workers, epoch_of_program):
    """Loading a checkpoint restores the sampler's epoch, which torchdata saves in versions after 0.11."""
    torchdata = pytest.importorskip("torchdata.stateful_dataloader")
    kind = torchdata.sampler.StatefulDistributedSampler
    theirs = torchdata.StatefulDataLoader(range(20), 2, sampler=kind(range(20), 1, 0), num_workers=workers)
    theirs.sampler.set_epoch(3)
    batches = iter(theirs)
    next(batches)
    state, expected = theirs.state_dict(), [batch.tolist() for batch in batches]
    main = state["_snapshot"]["_main_snapshot"] if workers else state
    main["_sampler_iter_state"]["sampler_state"]["epoch"] = 3

    def resume_at_epoch(epoch):
        ours = StatefulDataLoader(range(20), 2, sampler=kind(range(20), 1, 0), num_workers=workers)
        ours.load_state_dict(state)
        assert ours.sampler.epoch == 3
        if epoch is not None:
            ours.sampler.set_epoch(epoch)
        return [batch.tolist() for batch in ours]

    assert resume_at_epoch(epoch_of_program) == expected
    theirs.sampler.set_epoch(4)
    with pytest.warns(UserWarning, match="rest of epoch 3 is skipped"):
        assert resume_at_epoch(4) == [batch.tolist() for batch in theirs]
