"""Measures how fast PyTorch's DistributedSampler shuffles an epoch.

The digest is that of the order of epoch 0, as int64.
"""

import itertools
import zlib
from importlib.metadata import version

import torch

from recipes.meter import timed
from settings import best


def start(args, answer):
    epochs = itertools.count()

    def order():
        g = torch.Generator()
        g.manual_seed(args.seed + next(epochs))
        return torch.randperm(args.samples, generator=g)

    digest = f"{zlib.crc32(order().numpy()):08x}"

    def begin(threads):
        torch.set_num_threads(threads)
        return lambda n: timed(order, n), lambda: None

    setting, name, each = best(begin, {"1 thread": {"threads": 1}})
    run, _ = begin(**setting)
    answer(peer="torch.randperm", version=version("torch"), setting=name, seconds=each, digest=digest)
    return run
