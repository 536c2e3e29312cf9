"""Tests of Loader with a custom sampler or batch sampler."""

import itertools
import json

import pytest

from shardfeed import Loader
from test_workers import Samples, data_utils, random_sample, assert_same, torch


@pytest.fixture(params=["files", "transform", "dataset"])
def make(request, table):
    data = [{"label": i} for i in range(100)] if request.param == "dataset" else table(100)
    return lambda *args, **options: Loader(
        data, *args, transform=dict if request.param == "transform" else None, **options
    )


def collect_labels(batches):
    return [batch["label"].tolist() for batch in batches]


def test_custom_sampler_is_not_sharded_again(make):
    sampler = data_utils.DistributedSampler(range(100), 3, 1)
    loader = make(8, sampler=sampler, drop_last=True, rank=1, world_size=3)
    for epoch in 4, 2:
        loader.sampler.set_epoch(epoch)
        assert collect_labels(loader) == list(data_utils.BatchSampler(sampler, 8, True)) and len(loader) == 4


def test_irregular_batch_sampler_and_infinite_sampler(make):
    batches = [[3], [7, 7, 99] * 2000, torch.tensor([1, -1])]
    assert collect_labels(make(batch_sampler=batches)) == [*batches[:2], [1, 99]]
    assert collect_labels(itertools.islice(make(2, sampler=itertools.cycle([1, 2, 3])), 2)) == [[1, 2], [3, 1]]


def test_resume_with_custom_batch_sampler(make):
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
        assert collect_labels(start(5, state)) == collect_labels(batches[done:])
    assert collect_labels(start(6, states[-1])) == collect_labels(start(6))
    with pytest.raises(ValueError, match="first 2 batches of epoch .* differ.*set_epoch"):
        collect_labels(start(6, states[1]))
    with pytest.raises(ValueError, match="same world size"):
        start(5, states[1], world_size=2)
    with pytest.raises(ValueError, match="does not match the current run"):
        make(30).load_state_dict(states[1])


def test_resume_keeps_seeds_and_does_not_load_skipped_rows():
    def start(rank, make=random_sample):
        return Loader(Samples(9, make), 2, sampler=[0, 0, 1, 1], collate_fn=list, rank=rank, world_size=2)

    loader = start(0)
    (first, state), (second, _) = [(batch, loader.state_dict()) for batch in loader]
    resumed = start(0, lambda i: random_sample(1 // i))
    resumed.load_state_dict(state)
    assert list(resumed) == [second]
    assert len({*first, *second, *sum(loader, []), *sum(start(1), [])}) == 12


def test_sampler_may_yield_arbitrary_keys():
    assert list(Loader(Samples(2, repr), 2, sampler=["a", (1, 224)], collate_fn=list)) == [["'a'", "(1, 224)"]]
    assert list(Loader(Samples(2, int), sampler=[2**64], collate_fn=sum)) == [2**64]


def test_resume_detects_change_inside_large_index_tensor():
    keys = torch.arange(4000).view(2, -1)
    loader = Loader(torch.arange(4000), None, sampler=keys)
    next(iter(loader))
    loader.load_state_dict(loader.state_dict())
    keys[0, 1000] = 0
    with pytest.raises(ValueError, match="differ"):
        list(loader)


def test_torch_samplers_yield_same_batches_as_dataloader():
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
        assert_same(*runs)
