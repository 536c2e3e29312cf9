"""Tests of resuming a DataLoader with a different world size or with a stateful sampler.

The expected batches come from the samplers themselves.
"""

import contextlib
import dataclasses
import itertools
import os
import random
from unittest import mock

import pytest

torch = pytest.importorskip("torch")

from torch.utils.data import BatchSampler, DistributedSampler

from shardfeed import AllRanks, DataLoader
from shardfeed._dataloader.state.record import from_state, to_state

pytestmark = pytest.mark.filterwarnings("error::UserWarning:test_.*")


def as_rank(rank, ranks):
    return mock.patch("shardfeed._running.ranks.rank_and_world_size", return_value=(rank, ranks))


def take(batches, count=None):
    return [batch.tolist() for batch in itertools.islice(batches, count)]


def batch_sampler(kind, rows, rank, ranks, drop_last=False, pads=True, seed=3, size=12):
    """Return the batch sampler for the given rank, with its epoch set to 2."""
    if kind in ("batches", "parts"):
        accelerate = pytest.importorskip("accelerate.data_loader")
        sampler = accelerate.SeedableRandomSampler(range(rows), data_seed=seed)
        sampler.set_epoch(2)
        batches = BatchSampler(sampler, size if kind == "parts" else size // ranks, drop_last)
        return batches if ranks == 1 else accelerate.BatchSamplerShard(batches, ranks, rank, kind == "parts", pads)
    data = range(rows)
    if kind == "torchdata":
        kind = pytest.importorskip("torchdata.stateful_dataloader.sampler").StatefulDistributedSampler
    elif kind == "lightning":
        kind = pytest.importorskip("lightning.fabric.utilities.distributed").DistributedSamplerWrapper
        data = data[::-1]
    sampler = kind(data, ranks, rank, seed=seed, drop_last=not pads)
    sampler.set_epoch(2)
    return BatchSampler(sampler, size // ranks, drop_last)


def run_rank(
    rank, ranks, state=None, count=None, kind=DistributedSampler, rows=96, options=(), in_group=True, **sharding
):
    """Read up to `count` batches as the given rank, and return them with the loader's final state."""
    with as_rank(rank, ranks) if in_group else contextlib.nullcontext():
        loader = DataLoader(
            range(rows), batch_sampler=batch_sampler(kind, rows, rank, ranks, **sharding), **dict(options)
        )
        if state is not None:
            AllRanks(loader).load_state_dict(state)
        batches = iter(loader)
        return take(batches, count), loader.state_dict()


@pytest.mark.parametrize("kind", [DistributedSampler, "torchdata", "lightning", "batches", "parts"])
def test_world_size_can_change_repeatedly_within_an_epoch(kind):
    draw = random.Random(str(kind))
    for _ in range(25):
        rows, in_group = draw.randrange(24, 90), draw.random() < 0.7
        sharding = dict(drop_last=draw.random() < 0.5, pads=draw.random() < 0.5)
        done, state, seen, ranks = 0, None, [], 0
        while True:
            ranks, count = draw.choice([n for n in (1, 2, 3, 4, 6) if in_group or n != ranks]), draw.randrange(1, 4)
            right = [list(batch_sampler(kind, rows, rank, ranks, **sharding)) for rank in range(ranks)]
            is_last = done + count >= min(map(len, right))
            states = []
            for rank in range(ranks):
                options = dict(num_workers=2 if draw.random() < 0.05 else 0)
                got, saved = run_rank(
                    rank, ranks, state, None if is_last else count, kind, rows, options, in_group, **sharding
                )
                assert got == right[rank][done : None if is_last else done + count]
                seen += itertools.chain(*got)
                states.append(saved)
            if is_last:
                break
            done += count
            state = draw.choice([states, *states])
        assert len(set(seen)) == min(rows, len(seen)) > rows - 12
        assert len(seen) >= rows or sharding != dict(drop_last=False, pads=True)


def test_resume_when_new_world_size_shortens_the_epoch():
    """If no batches remain at the new world size, the resumed epoch ends instead of restarting.

    With 4 ranks, padding completes the second batch. With 1 rank, that batch is incomplete and is dropped.
    """
    _, state = run_rank(0, 4, count=1, rows=22, drop_last=True)
    assert run_rank(0, 1, state, rows=22, drop_last=True)[0] == []


def test_finished_epoch_is_not_extended_by_new_world_size():
    _, state = run_rank(0, 1, count=1, rows=22, drop_last=True)
    with pytest.warns(UserWarning, match="saved at the end of epoch 2"):
        assert len(run_rank(0, 4, state, rows=22, drop_last=True)[0]) == 2


def test_elastic_resume_from_state_without_sharding_info():
    state = to_state(dataclasses.replace(from_state(run_rank(1, 2, count=3)[1]), share=None))
    assert run_rank(2, 3, state)[0] == run_rank(2, 3)[0][3:]
    with pytest.raises(ValueError, match="global batch size"):
        run_rank(2, 3, state, size=18)


class ContiguousSampler(DistributedSampler):
    def __iter__(self):
        return iter(range(self.rank * self.num_samples, (self.rank + 1) * self.num_samples))


@pytest.mark.parametrize("rank, ranks", [(0, 1), (0, 3), (2, 3)])
@pytest.mark.parametrize(
    "before, after, words",
    [
        ({}, dict(seed=4), "sampling order does not match"),
        ({}, dict(rows=95), "Dataset has changed"),
        ({}, dict(size=24), "global batch size of 12"),
        (dict(kind=ContiguousSampler), dict(kind=ContiguousSampler), "__iter__ is not overridden"),
        (dict(kind=ContiguousSampler), {}, "__iter__ is not overridden"),
    ],
)
def test_elastic_resume_rejects_incompatible_loader(before, after, words, rank, ranks):
    _, state = run_rank(0, 2, count=3, **before)
    with pytest.raises(ValueError, match=words):
        run_rank(rank, ranks, state, **after)


def test_elastic_resume_rejects_out_of_order_loading():
    _, state = run_rank(0, 2, count=3, options=dict(num_workers=2, in_order=False))
    with pytest.raises(ValueError, match="in_order=False"):
        run_rank(1, 3, state)


class StatefulSampler:
    """A sampler that shuffles based on a counter, which is exposed only through state_dict.

    Each iteration adds `step` to the counter. With step=0, only a subclass's set_epoch advances it.
    """

    def __init__(self, step=1, seed=0, rank=0, batched=False):
        self._state, self._step, self._offset, self._batched = {"turn": 0, "seed": seed}, step, rank, batched

    def __len__(self):
        return 3 if self._batched else 12

    def __iter__(self):
        rows = random.Random(str(self._state)).sample(range(24), 24)[self._offset :: 2]
        self._state["turn"] += self._step
        return iter(BatchSampler(rows, 4, False) if self._batched else rows)

    def state_dict(self):
        return self._state

    def load_state_dict(self, state):
        self._state = state


class SamplerWithSetEpoch(StatefulSampler):
    def set_epoch(self, epoch):
        self._state["turn"] = epoch


class Unstorable(SamplerWithSetEpoch):
    """A sampler whose state_dict cannot be serialized."""

    def state_dict(self):
        return {"file": object()}


def make_loader(sampler, workers=0):
    return DataLoader(
        range(24),
        num_workers=workers,
        **dict(batch_sampler=sampler) if sampler._batched else dict(sampler=sampler, batch_size=4),
    )


def train(sampler, workers=0, sets_epoch=False, done=0, state=None):
    """Train until the end of the fourth epoch, starting from `state`, which was saved after `done` batches.

    Return the batches, and a (total batches read, state) pair after every batch and every epoch.
    """
    loader, batches, states = make_loader(sampler, workers), [], []
    if state is not None:
        loader.load_state_dict(state)
    for epoch in range(done // 3, 4):
        if sets_epoch:
            sampler.set_epoch(epoch)
        for batch in loader:
            batches.append(batch.tolist())
            states.append((done + len(batches), loader.state_dict()))
        states.append((done + len(batches), loader.state_dict()))
    return batches, states


@pytest.mark.parametrize("workers, batched", [(0, False), (0, True), (1, True)])
@pytest.mark.parametrize(
    "kind, step, sets_epoch",
    [
        (StatefulSampler, 1, False),
        (SamplerWithSetEpoch, 1, False),
        (SamplerWithSetEpoch, 1, True),
        (SamplerWithSetEpoch, 0, True),
    ],
)
def test_stateful_sampler_resumes_exactly(kind, step, sets_epoch, workers, batched):
    def resume(*saved):
        return train(
            kind(step, os.urandom(8) if kind is StatefulSampler else 0, batched=batched), workers, sets_epoch, *saved
        )

    right, states = resume()
    for done, state in states[5:8] if workers else states[:9]:
        got, later = resume(done, state)
        assert got == right[done:]
        assert resume(*later[0])[0] == right[done + 1 :]


@pytest.mark.parametrize("index", [5, 6, 7])
def test_stateful_sampler_can_be_rolled_back(index):
    right, states = train(SamplerWithSetEpoch())
    done, state = states[index]
    loader = make_loader(SamplerWithSetEpoch())
    take(itertools.chain(loader, loader, loader))
    loader.load_state_dict(state)
    assert take(itertools.chain(loader, loader), 3) == right[done : done + 3]


def test_epoch_set_before_load_state_dict_is_kept():
    right, states = train(SamplerWithSetEpoch(0), sets_epoch=True)
    sampler = SamplerWithSetEpoch(0)
    sampler.set_epoch(2)
    with pytest.warns(UserWarning, match="set its epoch after you call load_state_dict"):
        assert train(sampler, 0, True, *states[7])[0] == right[6:]


@pytest.mark.parametrize("index", [3, 6, 7])
@pytest.mark.filterwarnings("ignore:.*the state_dict of Unstorable")
def test_unserializable_sampler_state_raises(index):
    with pytest.warns(UserWarning, match="the state_dict of Unstorable cannot be saved"):
        _, states = train(Unstorable())
    with pytest.raises(ValueError, match="built-in types"):
        train(Unstorable(), 0, False, *states[4])
    with pytest.raises(ValueError, match="may repeat earlier"):
        train(Unstorable(), 0, False, *states[index])


def test_sampler_state_from_another_rank_is_not_loaded():
    with as_rank(0, 2):
        _, states = train(SamplerWithSetEpoch())
    with as_rank(1, 2), mock.patch.object(StatefulSampler, "load_state_dict") as load:
        with pytest.raises(ValueError, match="a separate state for each rank"):
            train(SamplerWithSetEpoch(rank=1), 0, False, *states[4])
        with pytest.raises(ValueError, match="may repeat earlier"):
            train(SamplerWithSetEpoch(rank=1), 0, False, *states[7])
        assert train(SamplerWithSetEpoch(rank=1), 0, True, *states[4])[0] == train(SamplerWithSetEpoch(rank=1))[0][4:]
    load.assert_not_called()


@pytest.mark.parametrize("rank", [0, 1])
def test_torchdata_sampler_resumes_without_an_empty_epoch(rank):
    def make(rank):
        sampler = pytest.importorskip("torchdata.stateful_dataloader.sampler").StatefulDistributedSampler(
            range(24), 2, rank
        )
        sampler._batched = False
        return sampler

    with as_rank(0, 2):
        _, states = train(make(0), sets_epoch=True)
    with as_rank(rank, 2):
        right, _ = train(make(rank), sets_epoch=True)
        for done, state in states:
            got, _ = train(make(rank), 0, True, done, state)
            assert got == right[done:]


class SamplerWithEpochAttribute(SamplerWithSetEpoch):
    @property
    def epoch(self):
        return self._state["turn"]


def test_seed_is_restored_for_sampler_with_epoch_attribute():
    right, states = train(SamplerWithEpochAttribute(0, seed=1), sets_epoch=True)
    for done, state in states:
        assert train(SamplerWithEpochAttribute(0, seed=2), 0, True, done, state)[0] == right[done:]


def test_last_batch_state_from_another_rank_replays_sampler():
    with as_rank(0, 2):
        _, states = train(StatefulSampler())
    with as_rank(1, 2), pytest.warns(UserWarning, match="may repeat earlier"):
        assert train(StatefulSampler(rank=1), 0, False, *states[2])[0] == train(StatefulSampler(rank=1))[0][3:]


class RankSavingSampler(DistributedSampler):
    def state_dict(self):
        return {"rank": self.rank}

    def load_state_dict(self, state):
        self.rank = state["rank"]


def test_rank_mismatch_is_detected_without_process_group():
    _, state = run_rank(0, 2, count=3, kind=RankSavingSampler, in_group=False)
    with pytest.raises(ValueError, match="a separate state for each rank"):
        run_rank(1, 2, state, kind=RankSavingSampler, in_group=False)


def test_raises_if_epoch_counter_restarts_after_resume():
    _, states = train(SamplerWithSetEpoch(), sets_epoch=True)
    with pytest.raises(ValueError, match="save the epoch number with the checkpoint"):
        train(SamplerWithSetEpoch(), 0, True, 0, states[6][1])


def test_registered_loader_gets_the_state_of_its_own_rank(tmp_path):
    from shardfeed._frameworks.accelerate_checkpoints import load_states, save_states

    def make_prepared_loader(rank):
        return pytest.importorskip("accelerate.data_loader").prepare_data_loader(
            make_loader(StatefulSampler(rank=rank)), num_processes=1, process_index=0
        )

    states = []
    for rank in 0, 1:
        with as_rank(rank, 2):
            loader = make_prepared_loader(rank)
            batches = itertools.chain(loader, loader)
            take(batches, 4)
            save_states(tmp_path, rank, [loader], [])
            states.append(loader.state_dict())
    with as_rank(1, 2):
        loader = make_prepared_loader(1)
        load_states(tmp_path, 1, [loader])
        loader.load_state_dict(states[0])
        assert take(loader) == take(batches)
