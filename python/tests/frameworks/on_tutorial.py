"""The DDP tutorial under mp.spawn, with a DataLoader beside its Loader."""

from pathlib import Path

import torch

import ddp_tutorial
from common import passed
from shardfeed import Loader


class Compared:
    def __init__(self, *args, **options):
        self.ours = Loader(*args, multiprocessing_context="fork", **options)  # spawn would import torch again
        self.theirs = torch.utils.data.DataLoader(*args, **options)

    def __iter__(self):
        batches = list(self.ours)
        torch.testing.assert_close(batches, list(self.theirs), rtol=0, atol=0)
        assert len(batches) == len(self.ours) == 7
        return iter(batches)


def train(rank):
    torch.manual_seed(1)
    ddp_tutorial.Loader = Compared
    ddp_tutorial.train(rank, 2, Path("rendezvous").absolute().as_uri())
    passed(rank)


if __name__ == "__main__":
    torch.multiprocessing.spawn(train, nprocs=2)
