"""Tests of Loader with a custom sampler or batch sampler."""

import itertools
import json

import pytest

from shardfeed import Loader
from test_workers import Samples, data_utils, draw, same, torch


@pytest.fixture(params=["files", "transform", "dataset"])
def make(request, table):
    data = [{"label": i} for i in range(100)] if request.param == "dataset" else table(100)
    return lambda *args, **options: Loader(
        data, *args, transform=dict if request.param == "transform" else None, **options
    )


def rows(batches):
    return [batch["label"].tolist() for batch in batches]


def test_sampler_decides_alone(make):
    sampler = data_utils.DistributedSampler(range(100), 3, 1)
    loader = make(8, sampler=sampler, drop_last=True, rank=1, world_size=3)
    for epoch in 4, 2:
        loader.sampler.set_epoch(epoch)
        assert rows(loader) == list(data_utils.BatchSampler(sampler, 8, True)) and len(loader) == 4


def test_batch_sampler(make):
    batches = [[3], [7, 7, 99] * 2000, torch.tensor([1, -1])]
    assert rows(make(batch_sampler=batches)) == [*batches[:2], [1, 99]]
    assert rows(itertools.islice(make(2, sampler=itertools.cycle([1, 2, 3])), 2)) == [[1, 2], [3, 1]]


def test_resume(make):
    def start(epoch, state=None, world_size=1):
        sampler = data_utils.DistributedSampler(range(100), 1, 0)
        loader = make(batch_sampler=data_utils.BatchSampler(sampler, 30, False), rank=0, world_size=world_size)
        if state:
            loader.load_state_dict(json.loads(json.dumps(state)))
        sampler.set_epoch(epoch)
        return loader

    loader = start(5)
    batches, states = zip(*[(batch, loader.state_dict()) for batch in loader])
    for done, state in enumerate(states, 1):
        assert rows(start(5, state)) == rows(batches[done:])
    assert rows(start(6, states[-1])) == rows(start(6))
    with pytest.raises(ValueError, match="first 2 batches of epoch .* differ.*set_epoch"):
        rows(start(6, states[1]))
    with pytest.raises(ValueError, match="same world size"):
        start(5, states[1], world_size=2)
    with pytest.raises(ValueError, match="does not match the current run"):
        make(30).load_state_dict(states[1])


def test_resume_reads_no_skipped_row_and_keeps_seeds():
    def start(rank, make=draw):
        return Loader(Samples(9, make), 2, sampler=[0, 0, 1, 1], collate_fn=list, rank=rank, world_size=2)

    loader = start(0)
    (first, state), (second, _) = [(batch, loader.state_dict()) for batch in loader]
    resumed = start(0, lambda i: draw(1 // i))
    resumed.load_state_dict(state)
    assert list(resumed) == [second]
    assert len({*first, *second, *sum(loader, []), *sum(start(1), [])}) == 12


def test_keys_need_not_be_numbers():
    assert list(Loader(Samples(2, repr), 2, sampler=["a", (1, 224)], collate_fn=list)) == [["'a'", "(1, 224)"]]
    assert list(Loader(Samples(2, int), sampler=[2**64], collate_fn=sum)) == [2**64]


def test_replay_is_checked_within_long_keys():
    keys = torch.arange(4000).view(2, -1)
    loader = Loader(torch.arange(4000), None, sampler=keys)
    next(iter(loader))
    loader.load_state_dict(loader.state_dict())
    keys[0, 1000] = 0
    with pytest.raises(ValueError, match="differ"):
        list(loader)


def test_samplers_and_datasets_of_torch():
    part, generator = data_utils.TensorDataset(torch.eye(10), torch.arange(10)), torch.Generator()
    data = data_utils.ConcatDataset([part, data_utils.Subset(part, [7, 2])])
    for sampler in (
        data_utils.RandomSampler(data, generator=generator),
        data_utils.WeightedRandomSampler(range(12), 30, True, generator),
    ):
        runs = []
        for kind in Loader, data_utils.DataLoader:
            generator.manual_seed(1)
            loader = kind(data, 5, sampler=sampler)
            runs.append([len(loader), *loader, *loader])
        same(*runs)
