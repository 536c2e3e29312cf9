"""The order and seeds of batches() must not change, because programs resume from a batch number alone.

The fixtures were written by earlier releases: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import functools
import random
import sys
import warnings
from collections.abc import Iterator
from typing import Any

import numpy
import pytest
from test_compat import RELEASES, record, released_cases
from test_compat_dataloader import Rows, collate, draws, seed_all, start_worker
from test_compat_datasets import digest

import shardfeed

torch = pytest.importorskip("torch")
data = torch.utils.data
pytestmark = pytest.mark.filterwarnings("ignore")  # newer releases may add warnings

SEED = 2**63 + 5
ROWS = len(Rows())
RESUME_AT, STOP = 7, 12  # in every case, RESUME_AT is after the first epoch


class GlobalSampler:
    """A sampler that uses the global RNGs. Each epoch is longer than the previous one."""

    epoch = 0

    def set_epoch(self, epoch: int) -> None:
        self.epoch = epoch

    def __len__(self) -> int:
        return 8 + 3 * self.epoch

    def __iter__(self) -> Iterator[int]:
        return (sum(self.draw()) % ROWS for _ in range(len(self)))

    def draw(self) -> list[int]:
        return draws()


class GeneratorSampler(GlobalSampler):
    """A sampler that has private PyTorch, Python and NumPy generators."""

    def __init__(self) -> None:
        self.torch = torch.Generator()
        self.python = random.Random()
        self.numpy = numpy.random.default_rng()
        self.legacy = numpy.random.RandomState()

    def draw(self) -> list[int]:
        return [
            int(torch.randint(1000, (), generator=self.torch)),
            self.python.randrange(1000),
            int(self.numpy.integers(1000)),
            int(self.legacy.randint(1000)),
        ]


def augment(row: dict[str, Any]) -> dict[str, Any]:
    return {**row, "draws": numpy.array(draws())}


def collate_columns(batch: dict[str, Any]) -> list[Any]:
    return collate({name: column.tolist() for name, column in batch.items()})


dataloader = functools.partial(shardfeed.DataLoader, Rows(), batch_size=3, collate_fn=collate)
on_rank_1 = functools.partial(shardfeed.Loader, seed=SEED, rank=1, world_size=2, as_="numpy")
over_rows = functools.partial(on_rank_1, Rows(), 3, collate_fn=collate, num_workers=0)
over_files = functools.partial(on_rank_1, RELEASES["082d2ce"] / "shards", 6, columns=["image"])
CASES = {
    "dataloader-shuffled": lambda: dataloader(shuffle=True),
    "dataloader-generator": lambda: dataloader(shuffle=True, generator=torch.Generator(), drop_last=True),
    "dataloader-unbatched": lambda: dataloader(batch_size=None, sampler=data.SubsetRandomSampler(range(5))),
    "dataloader-distributed": lambda: dataloader(sampler=data.DistributedSampler(Rows(), 2, 1, seed=4)),
    "dataloader-worker-init": lambda: dataloader(shuffle=True, num_workers=1, worker_init_fn=start_worker),
    "dataloader-global-sampler": lambda: dataloader(sampler=GlobalSampler()),
    "dataloader-generator-sampler": lambda: dataloader(sampler=GeneratorSampler()),
    "stateful-dataloader": lambda: shardfeed.StatefulDataLoader(Rows(), 3, shuffle=True, collate_fn=collate),
    "loader-dataset": over_rows,
    "loader-random-sampler": lambda: over_rows(sampler=data.RandomSampler(Rows())),
    "loader-global-sampler": lambda: over_rows(sampler=GlobalSampler()),
    "loader-generator-sampler": lambda: over_rows(sampler=GeneratorSampler()),
    "loader-files": over_files,
    "loader-files-collate": lambda: over_files(collate_fn=collate_columns),
    "loader-files-transform": lambda: over_files(transform=augment, num_workers=0),
}


def batch_hashes(name: str, start: int) -> list[str]:
    seed_all(start)  # the global RNG state must not affect the result
    with CASES[name]() as loader:
        assert len(loader) < RESUME_AT
        options = {} if isinstance(loader, shardfeed.Loader) else {"seed": SEED}
        return [digest(batch) for batch in loader.batches(start, STOP, **options)]


@pytest.mark.parametrize("start", [0, RESUME_AT])
@pytest.mark.parametrize("name", CASES)
def test_order_and_seeds_are_unchanged(name: str, start: int) -> None:
    for case in released_cases("batches", "58873604", name):
        assert batch_hashes(name, start) == case["batches"][start:]


if __name__ == "__main__":
    warnings.simplefilter("ignore")
    record("batches", sys.argv[1], [{"name": name, "batches": batch_hashes(name, 0)} for name in CASES])
