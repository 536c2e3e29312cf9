"""Check read_ahead with PyTorch's DataLoader and python -m shardfeed, sharded by Accelerate or Lightning."""

import threading

import accelerate
import lightning
import torch
from lightning.pytorch.plugins.environments import TorchElasticEnvironment

import shardfeed
from common import fork_ranks
from drop_in import start_launcher


class Rows:
    def __len__(self):
        return 32

    @shardfeed.read_ahead
    def read(self, index):
        return threading.current_thread() is not threading.main_thread()

    def __getitem__(self, index):
        return index, self.read(index)


def new_loader():
    return torch.utils.data.DataLoader(Rows(), 4, num_workers=1)


def check_batches(batches):
    """Check that each rank gets half of the rows, and that background threads read every row but the first."""
    indices, in_thread = (torch.cat(column) for column in zip(*batches))
    assert in_thread.tolist() == [False] + [True] * 15, "only the first row should be read in the main thread"
    indices_by_rank = [torch.empty_like(indices) for _ in range(2)]
    torch.distributed.all_gather(indices_by_rank, indices)
    assert sorted(torch.cat(indices_by_rank).tolist()) == list(range(32))


def check(rank, world):
    check_batches(list(accelerate.Accelerator(cpu=True).prepare(new_loader())))
    batches = []

    class Model(lightning.LightningModule):
        def predict_step(self, batch):
            batches.append(batch)
            return 0

    quiet = {"logger": False, "enable_progress_bar": False, "plugins": [TorchElasticEnvironment()]}
    lightning.Trainer(accelerator="cpu", devices=world, strategy="ddp", **quiet).predict(Model(), new_loader())
    check_batches(batches)


start_launcher()
fork_ranks(check, 2)
