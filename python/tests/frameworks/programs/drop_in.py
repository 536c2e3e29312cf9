"""Datasets for the DataLoader programs, and a check that a killed run resumes exactly."""

import json
import os
import random
import runpy
import signal
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from unittest import mock

import numpy
import pytest
import torch
from torch.utils.data import dataloader as stock

import shardfeed
from common import fork_ranks


class Rows(torch.utils.data.Dataset):
    """A regression dataset. If noisy is set, samples use the global RNGs of PyTorch, Python and NumPy."""

    def __init__(self, noisy=True, rows=24):
        self.noisy = noisy
        self.rows = rows

    def __len__(self):
        return self.rows

    def __getitem__(self, row):
        noise = torch.rand(()).item() + random.random() + numpy.random.rand() if self.noisy else 0
        return {"x": torch.tensor([row / 24, noise]), "labels": torch.tensor([row % 3.0])}


class Stream(torch.utils.data.IterableDataset):
    """An iterable dataset without a length. Its order depends on the epoch, and its rows depend on rank."""

    def __init__(self, rows=24, rank=0):
        self.rows = rows
        self.rank = rank
        self.epoch = 0

    def set_epoch(self, epoch):
        self.epoch = epoch

    def __iter__(self):
        worker = torch.utils.data.get_worker_info()
        order = random.Random(self.epoch).sample(range(self.rows), self.rows)
        for row in order[worker.id :: worker.num_workers] if worker else order:
            yield Rows(noisy=False)[row + 100 * self.rank]


class Model(torch.nn.Linear):
    def __init__(self):
        super().__init__(2, 1)

    def forward(self, x, labels):
        return {"loss": (super().forward(x) - labels).square().mean()}


def start_launcher():
    """Run the startup hook of python -m shardfeed in the current process."""
    startup = Path(shardfeed.__file__).parent / "_launcher" / "startup"
    runpy.run_path(str(startup / "sitecustomize.py"), run_name="sitecustomize")


@contextmanager
def forbid_pytorch_iterator():
    """Fail if PyTorch's DataLoader iterator is created inside the with block.

    This patches the base class, because shardfeed falls back to PyTorch's iterator if a subclass is patched.
    """
    construct = stock._BaseDataLoaderIter.__init__

    def checked_init(self, loader):
        assert not isinstance(self, (stock._SingleProcessDataLoaderIter, stock._MultiProcessingDataLoaderIter)), (
            "PyTorch's iterator ran"
        )
        construct(self, loader)

    with mock.patch.object(stock._BaseDataLoaderIter, "__init__", checked_init):
        yield


@dataclass
class Run:
    """The settings of one training run, and the loss and learning rate recorded at each step."""

    DataLoader: type
    folder: str
    noisy: bool = True
    resume: bool = False
    kill_after: int = 0
    steps: list = field(default_factory=list)

    def record_step(self, loss, rate):
        self.steps.append([float(loss), float(rate)])
        if len(self.steps) == self.kill_after:
            torch.distributed.barrier()
            os.kill(os.getpid(), signal.SIGKILL)


SAVE_AT = 6  # the step after which a checkpoint is saved; a run has three epochs of four steps on two ranks


def check_drop_in_replacement(train, launcher=False):
    """Check that training on two ranks matches PyTorch's DataLoader and resumes exactly after SIGKILL."""
    loader_class = stock.DataLoader if launcher else shardfeed.DataLoader

    def steps(DataLoader, name, **options):
        run = Run(DataLoader, f"launched-{name}" if launcher else name, **options)
        torch.manual_seed(1)
        train(run)
        return run.steps

    def train_until_killed(rank, world):
        want = steps(stock.DataLoader, "stock", noisy=False)
        assert len(want) == 12 and len({rate for loss, rate in want}) > 6
        if launcher:
            start_launcher()
        with forbid_pytorch_iterator():
            assert steps(loader_class, "plain", noisy=False) == want
            whole = steps(loader_class, "whole")
            assert whole != want
            Path(f"whole-{rank}.json").write_text(json.dumps(whole))
            steps(loader_class, "killed", kill_after=SAVE_AT + 1)

    def check_resume(rank, world):
        if launcher:
            start_launcher()
        with forbid_pytorch_iterator():
            rest = steps(loader_class, "killed", resume=True)
        assert rest == json.loads(Path(f"whole-{rank}.json").read_text())[SAVE_AT:]

    with pytest.raises(torch.multiprocessing.ProcessExitedException, match="SIGKILL"):
        fork_ranks(train_until_killed, 2)
    fork_ranks(check_resume, 2)
