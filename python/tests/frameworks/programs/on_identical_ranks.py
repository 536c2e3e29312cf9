"""Ranks that should divide the rows, but do not, get an error or a warning. Ranks with their own rows get neither."""

import json
import warnings
from functools import partial
from pathlib import Path
from unittest import mock

import numpy
import torch
import torch.distributed as dist
from torch.utils.data import DistributedSampler, SequentialSampler, WeightedRandomSampler

from common import fork_ranks
from shardfeed import DataLoader, Dataset, Loader, Stream, concat, mix


class SeededByRank:
    def __init__(self, rank):
        self.rank, self.generator = rank, numpy.random.default_rng(rank)

    def set_epoch(self, epoch):
        pass

    def __len__(self):
        return 48

    def __iter__(self):
        return iter(self.generator.integers(96, size=48).tolist())


class RowsOfThisRank:
    """A Dataset whose attributes do not show that each rank has different rows."""

    def __len__(self):
        return 96

    def __getitem__(self, row):
        return 1000 * dist.get_rank() + row


def on_both_ranks(batches):
    """Read the batches. Return each rank's rows, and the errors and warnings of both ranks as one text."""
    rows, messages = [], []
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", UserWarning)
        try:
            for batch in batches():
                rows += (batch["id"] if isinstance(batch, dict) else batch).tolist()
        except ValueError as error:
            messages.append(f"error: {error}")
    messages += [f"warning: {each.message}" for each in caught if each.category is UserWarning]
    results = [None, None]
    dist.all_gather_object(results, (rows, messages))
    (first, first_messages), (second, second_messages) = results
    return first, second, "\n".join(first_messages + second_messages)


def numbered(cls, sampler, seed=0, data=range(96)):
    if cls is DataLoader:
        return on_both_ranks(lambda: DataLoader(data, 4, sampler=sampler).batches(0, 6, seed=seed))
    return on_both_ranks(lambda: Loader(data, 4, sampler=sampler, seed=seed, num_workers=0).batches(0, 6))


def check_numbered_batches(cls, rank):
    weighted = WeightedRandomSampler([1.0] * 96, 96)
    for sampler in SeededByRank(rank), weighted:
        *_, report = numbered(cls, sampler)
        # Either rank may be the one that raises, and the other may warn.
        assert "error: batches() yields the same rows on ranks" in report, report

    for first, second, report in (
        numbered(cls, weighted, seed=1 + rank),
        numbered(cls, weighted, data=list(range(rank, 192, 2))),
        numbered(cls, DistributedSampler(range(96))),
    ):
        assert first != second and len(first) == len(second) == 24 and not report, report
    first, second, report = numbered(cls, weighted, seed=3, data=RowsOfThisRank())
    assert len(first) == len(second) == 24 and "error" not in report, report

    with torch.no_grad():
        evaluation = numbered(cls, weighted, seed=4)
    weighted.rank = 0
    for first, second, report in evaluation, numbered(cls, weighted, seed=5):
        assert first == second and len(first) == 24 and not report, report


def check_custom_sampler_in_ordinary_loop():
    def read(sampler, rows):
        return on_both_ranks(lambda: Loader(range(rows), 4, sampler=sampler, num_workers=0))

    first, second, report = read(SequentialSampler(range(20)), 20)
    assert first == second == list(range(20))
    assert report.startswith("warning: The sampler appears to yield the same rows"), report
    assert not read(DistributedSampler(range(24)), 24)[2]
    with torch.no_grad():
        assert not read(SequentialSampler(range(28)), 28)[2]


def write_rows(path, rows):
    Path(path).write_text("".join(json.dumps({"id": row}) + "\n" for row in rows))
    return path


def check_loader_settings(rank):
    def read(data, **options):
        return on_both_ranks(lambda: Loader(data, 4, **options))

    def assert_divided(first, second, report):
        assert sorted(first + second) == list(range(24)) and not report, report

    copy = write_rows(f"copy-{rank}.jsonl", range(24))
    longer = write_rows(f"longer-{rank}.jsonl", range(24 + 8 * rank))
    for data in copy, range(24), Stream(copy, length=24):
        assert "Pass the same seed on all ranks" in read(data, seed=rank)[2]
    reordered = write_rows(f"reordered-{rank}.jsonl", range(24)[:: -1 if rank else 1])
    for data in longer, reordered, Stream(reordered, length=24):
        report = read(data)[2]
        assert "Give the Loader the same files" in report, report
    assert "Give the Loader the same data" in read(range(24 + rank))[2]

    own_split, _ = Dataset(copy).split(0.5, seed=rank)
    assert "Give the Loader the same data" in read(mix({"a": own_split, "b": Dataset(copy)}, [1, 1]))[2]
    for data in concat([Dataset(copy), Dataset(copy)]), mix({"a": Dataset(copy), "b": Dataset(copy)}, [1, 1]):
        assert not read(data)[2], "the names of the copies do not matter"

    if rank == 0:  # a Loader on one rank neither waits nor displaces the later ones
        assert len(list(Loader(range(8), 4, seed=9, num_workers=0))) == 1
    assert_divided(*read(copy, seed=42))
    assert "error" not in read(Stream(copy, length=24))[2]
    assert_divided(*read(copy, seed=rank, shuffle=False))
    first, second, report = read(longer, seed=rank, rank=0, world_size=1)
    assert (sorted(first), sorted(second), report) == (list(range(24)), list(range(32)), "")


def check_loaders_from_different_lines(rank):
    def create(rows, seed):
        if rank == 0:
            return Loader(range(rows), 4, seed=seed)
        return Loader(range(rows), 4, seed=seed)

    with mock.patch("shardfeed._loading.agreement._WAIT_SECONDS", 2):
        assert "Pass the same seed on all ranks" in on_both_ranks(lambda: create(40, seed=rank))[2]
        assert "Pass the same seed on all ranks" in on_both_ranks(lambda: create(48, rank).batches(0, 200))[2]

    if rank == 0:  # it first reads the same data by itself, while the other rank goes ahead
        assert len(list(Loader(range(56), 4, seed=9))) == 7
    for seed in 1, 2:
        first, second, report = on_both_ranks(partial(create, 56, seed))
        assert sorted(first + second) == list(range(56)) and not report, report


def check(rank, world):
    if not dist.is_initialized():
        dist.init_process_group("gloo")
    for cls in DataLoader, Loader:
        check_numbered_batches(cls, rank)
    check_custom_sampler_in_ordinary_loop()
    check_loader_settings(rank)
    check_loaders_from_different_lines(rank)


fork_ranks(check, 2)
