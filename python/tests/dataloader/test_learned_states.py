"""Tests for resuming stateful IterableDatasets, and samplers that the training loop updates.

Each resumed run is compared with an uninterrupted run.
"""

import collections
import copy
import dataclasses
import itertools
import json
import random
import warnings
from pathlib import Path
from unittest import mock

import pytest

torch = pytest.importorskip("torch")

from torch.utils.data import DistributedSampler, IterableDataset
from warned import warns_once

from shardfeed import DataLoader, StatefulDataLoader
from shardfeed._dataloader.state.record import from_state, to_state

pytestmark = pytest.mark.filterwarnings("error::UserWarning:test_.*")

ROWS, STEPS, EPOCHS = 13, 7, 4


def take(batches, count=None):
    return [batch.tolist() for batch in itertools.islice(batches, count)]


class ScoreSampler:
    """A sampler that derives each epoch's order from a score, and does not track its position in the epoch."""

    def __init__(self):
        self.state = {"score": 0, "at": 0}

    def __len__(self):
        return ROWS

    def report(self, rows):
        self.state["score"] += 1 + sum(rows)

    def order(self):
        return random.Random(self.state["score"]).sample(range(99), ROWS)

    def __iter__(self):
        return iter(self.order())

    def state_dict(self):
        return copy.deepcopy(self.state)

    def load_state_dict(self, state):
        self.state = copy.deepcopy(state)


class GlobalRngSampler(ScoreSampler):
    def order(self):
        return ((torch.randperm(ROWS) + self.state["score"]) % 99).tolist()


class AdaptiveSampler(ScoreSampler):
    """A sampler that uses the latest score to choose each row."""

    def __iter__(self):
        while self.state["at"] < ROWS:
            self.state["at"] += 1
            yield self.order()[self.state["at"] - 1]
        self.state["at"] = 0


class SamplerWithUnsavedOrder(ScoreSampler):
    def __iter__(self):
        for row in self.order()[self.state["at"] :]:
            self.state["at"] += 1
            yield row
        self.state["at"] = 0


class DeferredLoadSampler(ScoreSampler):
    """A sampler that applies a loaded position to its next iteration, as torchdata's samplers do."""

    first = 0

    def load_state_dict(self, state):
        super().load_state_dict(state)
        self.first = state["at"]

    def __iter__(self):
        self.state["at"], self.first = self.first, 0
        for row in self.rows()[self.state["at"] :]:
            self.state["at"] += 1
            yield row

    def rows(self):
        return self.order()


class SamplerWithSavedOrder(DeferredLoadSampler):
    def rows(self):
        if not self.state["at"]:
            self.state["order"] = self.order()
        return self.state["order"]


class SamplerWithUnsavedPosition(ScoreSampler):
    def __iter__(self):
        return (self.order()[at] for at in range(ROWS))


def collate_with_noise(rows):
    return torch.tensor([*rows, random.randrange(99)])


def train(sampler_class, saved=None, workers=0, back=0, loads_too=False, loader_class=DataLoader, steps=STEPS):
    """Train with a sampler_class instance, and return each step's (rows, sampler score) and checkpoint."""
    torch.manual_seed(0)
    sampler = sampler_class()
    loader = loader_class(range(99), 2, sampler=sampler, collate_fn=collate_with_noise, num_workers=workers)
    done, seen, checkpoints = 0, [], []
    if saved:
        done, state, sampler_state = saved
        loader.load_state_dict(json.loads(state))
        if loads_too:
            sampler.load_state_dict(sampler_state)
    for _ in range(done // steps, EPOCHS):
        if done % steps == 0 and not loads_too:
            sampler.report([1000])
        batches = iter(loader)
        ahead = take(batches, back)
        while ahead := ahead + take(batches, 1):
            rows = ahead.pop(0)
            sampler.report(rows)
            seen.append((rows, sampler.state["score"]))
            done += 1
            leaves = steps < STEPS and done % steps == 0
            state = loader.state_dict(back, end_epoch=leaves)
            checkpoints.append((done, json.dumps(state), sampler.state_dict()))
            if leaves:
                break
    return seen, checkpoints


WAYS = [
    {},
    dict(workers=2),
    dict(workers="auto"),
    dict(back=1),
    dict(loads_too=True),
    dict(loader_class=StatefulDataLoader),
    dict(steps=3),
]


@pytest.mark.parametrize("rows", [13, 14])
@pytest.mark.parametrize("way", WAYS, ids=lambda way: "".join(way))
@pytest.mark.parametrize(
    "kind",
    [
        ScoreSampler,
        GlobalRngSampler,
        AdaptiveSampler,
        SamplerWithUnsavedOrder,
        DeferredLoadSampler,
        SamplerWithSavedOrder,
    ],
)
def test_resume_preserves_updates_to_sampler(kind, way, rows, monkeypatch):
    monkeypatch.setitem(globals(), "ROWS", rows)
    monkeypatch.setitem(globals(), "EPOCHS", 2 if "steps" in way else 3)
    expected, checkpoints = train(kind, **way)
    for saved in (
        [checkpoints[8 if rows == 13 else 13]]
        if "workers" in way
        else checkpoints[rows % 2 : 14 : 2][: 2 if "steps" in way else 7]
    ):
        got, later = train(kind, saved, **way)
        assert got == expected[saved[0] :], f"resumed after step {saved[0]}"
        assert "workers" in way or train(kind, later[0], **way)[0] == got[1:], f"resumed after step {saved[0]}"


def test_warns_if_replay_cannot_verify_position():
    expected, checkpoints = train(SamplerWithUnsavedPosition)
    with warns_once("could not be verified"):
        assert train(SamplerWithUnsavedPosition, checkpoints[9])[0] == expected[10:]
    assert train(SamplerWithUnsavedPosition, checkpoints[13])[0] == expected[14:]


class SamplerWithUnsavedRng(AdaptiveSampler):
    def __iter__(self):
        draws = random.Random(0)
        return ((row + draws.randrange(99)) % 99 for row in super().__iter__())


def test_warns_if_sampler_rng_is_missing_from_state():
    with warns_once("could not be verified"):
        train(SamplerWithUnsavedRng, train(SamplerWithUnsavedRng)[1][2])


class FixedPrefixSampler(ScoreSampler):
    def order(self):
        return [0, 1, 2, 3, *super().order()[4:]]


class HiddenEpochSampler(ScoreSampler):
    count = 0

    def order(self):
        self.count += 1
        return random.Random(self.count).sample(range(99), ROWS)


class Module(ScoreSampler, torch.nn.Module):
    pass


@pytest.mark.parametrize(
    "kind, step", [(FixedPrefixSampler, 8), (HiddenEpochSampler, 3), (FixedPrefixSampler, 14), (Module, 9)]
)
@pytest.mark.parametrize("loads_too", [False, True])
def test_unusual_samplers_resume_exactly(kind, step, loads_too):
    expected, checkpoints = train(kind, loads_too=loads_too)
    assert train(kind, checkpoints[step - 1], loads_too=loads_too)[0] == expected[step:]


def test_changed_seed_is_not_mistaken_for_sampler_update():
    stateful = pytest.importorskip("torchdata.stateful_dataloader.sampler").StatefulDistributedSampler
    first, second = (DataLoader(range(99), 2, sampler=stateful(range(99), 1, 0, seed=seed)) for seed in (0, 1))
    take(first, 3)
    second.load_state_dict(first.state_dict())
    with pytest.raises(ValueError, match="do not match"):
        iter(second)


def test_v050_state_warns_that_sampler_updates_are_lost():
    expected, checkpoints = train(ScoreSampler)
    record = from_state(json.loads(checkpoints[2][1]))
    record.sampler_states = record.sampler_states._replace(latest=None)
    with warns_once("are lost", "does not include the sampler's latest state"):
        got, _ = train(ScoreSampler, (3, json.dumps(to_state(record)), None))
    assert [rows for rows, _ in got[:4]] == [rows for rows, _ in expected[3:7]]


@pytest.mark.parametrize("step", [2, 6])
def test_sampler_state_from_other_rank_is_not_loaded(step, monkeypatch):
    monkeypatch.setenv("SHARDFEED_STRICT_RESUME", "accept")
    with mock.patch("shardfeed._running.ranks.rank_and_world_size", return_value=(0, 2)) as settings:
        _, checkpoints = train(ScoreSampler)
        settings.return_value = 1, 2
        with mock.patch.object(ScoreSampler, "load_state_dict") as load, pytest.warns(UserWarning, match="own state"):
            train(ScoreSampler, checkpoints[step])
    load.assert_not_called()


def test_error_in_sampler_load_state_dict_is_reported():
    _, checkpoints = train(ScoreSampler, loads_too=True)
    with (
        mock.patch.object(ScoreSampler, "load_state_dict", side_effect=KeyError("old")),
        pytest.raises(ValueError, match="KeyError"),
    ):
        train(ScoreSampler, checkpoints[2])


class Cursor:
    def __init__(self, extra=None):
        self.state = {"at": 0, "extra": extra}

    def __next__(self):
        reads.append(None)
        self.state["at"] += 1
        return self.state["at"]

    def state_dict(self):
        return dict(self.state)

    def load_state_dict(self, state):
        self.state.update(state)


class InDataset(Cursor, IterableDataset):
    def __iter__(self):
        return iter(self.__next__, None)


class StateInIterator(IterableDataset):
    def __iter__(self):
        return Cursor()


class StateInDatasetAndIterator(Cursor, IterableDataset):
    """A dataset with state both in itself and in its iterator. Each iteration starts at a different row."""

    def __iter__(self):
        self.state["at"] += 1000
        cursor = Cursor()
        cursor.load_state_dict(self.state)
        return cursor


class DeferredLoadDataset(Cursor, IterableDataset):
    first = iterations = 0

    def __iter__(self):
        self.iterations += 1
        self.state, self.first = {"at": self.first, "iterations": self.iterations}, 0
        return self

    def load_state_dict(self, state):
        self.first, self.iterations = state["at"], state["iterations"]


class SelfIteratingDataset(Cursor, IterableDataset):
    def __init__(self):
        pass

    def __iter__(self):
        Cursor.__init__(self)
        return self


reads = []


def resume_and_count_reads(first, second, workers=0):
    first, second = (DataLoader(dataset, 5, num_workers=workers) for dataset in (first, second))
    if isinstance(first.dataset, StateInDatasetAndIterator):
        take(first, 2)
    batches = iter(first)
    take(batches, 21)
    first.state_dict()
    second.load_state_dict(json.loads(json.dumps(first.state_dict())))
    expected = take(batches, 3)
    reads.clear()
    assert take(second, 3) == expected
    count = len(reads)
    assert take(second, 2) == take(first, 2)
    return count


@pytest.mark.parametrize("workers", [0, 2])
@pytest.mark.parametrize(
    "kind", [StateInIterator, StateInDatasetAndIterator, SelfIteratingDataset, DeferredLoadDataset]
)
def test_stateful_iterator_resumes_without_full_replay(kind, workers):
    assert resume_and_count_reads(kind(), kind(), workers) == (0 if workers else 20)


@pytest.mark.parametrize("extra", [collections.defaultdict(list, web=[3]), collections.Counter(web=3), Path("a/é")])
def test_dataset_state_preserves_collections_and_paths(extra):
    second = InDataset()
    assert resume_and_count_reads(InDataset(extra), second) == 20
    assert repr(second.state["extra"]) == repr(extra)


@pytest.mark.parametrize("workers", [0, 2])
def test_first_save_warns_about_unserializable_value(workers):
    extra = dataclasses.make_dataclass("Place", [])()
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        take(DataLoader(InDataset(extra)), 3)
    with warns_once("InDataset", "Place", "again"):
        resume_and_count_reads(InDataset(extra), InDataset(extra), workers)


@pytest.mark.parametrize("before, after, steps", [(4, 2, 3), (2, 4, 4), (3, 2, 2), (4, 1, 1), (1, 2, 6)])
def test_resume_with_new_world_size_and_global_batch_size(before, after, steps):
    def make_loader(rank, ranks):
        return DataLoader(range(61), 2, sampler=DistributedSampler(range(61), ranks, rank))

    first = make_loader(before - 1, before)
    take(first, steps)
    for rank in range(after):
        loader = make_loader(rank, after)
        loader.load_state_dict(first.state_dict())
        with warns_once(f"now has {len(loader)} steps instead of {len(first)}"):
            got = take(loader, 2)
        again = make_loader(rank, after)
        again.load_state_dict(loader.state_dict())
        assert got + take(again) == take(make_loader(rank, after))[steps * before // after :]
    uneven = make_loader(0, 5)
    uneven.load_state_dict(first.state_dict())
    with pytest.raises(ValueError, match="global batch size"):
        iter(uneven)
