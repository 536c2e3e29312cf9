"""Kill the timm example on 2 ranks and resume it on 3. Every sample must match an uninterrupted run exactly."""

import hashlib
import os
import signal
from pathlib import Path

import pytest
import torch
import torch.distributed as dist

import with_timm
from common import fork_ranks
from shardfeed import Loader


def run(name, checkpoint, world, workers, killed_at=None):
    class RecordingLoader(Loader):
        def __iter__(self):
            for batch in super().__iter__():
                if (batch.epoch, batch.index) == killed_at:
                    dist.barrier()
                    os.kill(os.getpid(), signal.SIGKILL)
                with open(name, "a") as file:
                    for row, image in zip(self.samples, batch["image"]):
                        print(batch.epoch, batch.index, row, hashlib.sha256(image.numpy()).hexdigest(), file=file)
                yield batch

    def train(rank, world):
        dist.init_process_group("gloo", Path(name + ".rendezvous").absolute().as_uri(), rank=rank, world_size=world)
        with_timm.train("photos", Path(checkpoint), "test_resnet", 32, workers)

    with_timm.Loader = RecordingLoader
    fork_ranks(train, world)


def samples(name):
    return sorted(line.split() for line in Path(name).read_text().splitlines())


run("whole", "whole.pt", world=1, workers=0)
with pytest.raises((torch.multiprocessing.ProcessExitedException, torch.multiprocessing.ProcessRaisedException)):
    run("killed", "run.pt", world=2, workers=2, killed_at=(0, 3))  # one batch after the checkpoint
run("resumed", "run.pt", world=3, workers=1)
whole = samples("whole")
assert len({digest for *_, digest in whole}) == 2 * 48
assert samples("killed") == whole[:36]
assert samples("resumed") == whole[24:]
