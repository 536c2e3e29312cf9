"""Run the DDP tutorial on two ranks, and compare its Loader's batches with those of PyTorch's DataLoader."""

from pathlib import Path

import torch

import ddp_tutorial
from common import fork_ranks
from shardfeed import Loader


class ComparingLoader:
    def __init__(self, *args, **options):
        self.ours = Loader(*args, **options)
        self.theirs = torch.utils.data.DataLoader(*args, **options)

    def __iter__(self):
        batches = list(self.ours)
        torch.testing.assert_close(batches, list(self.theirs), rtol=0, atol=0)
        assert len(batches) == len(self.ours) == 7
        return iter(batches)


def train(rank, world):
    torch.manual_seed(1)
    ddp_tutorial.Loader = ComparingLoader
    ddp_tutorial.train(rank, world, Path("rendezvous").absolute().as_uri())


fork_ranks(train, 2)
