"""The usual DDP program, with its own Dataset, samplers and collate_fn: python ddp_tutorial.py"""

import tempfile

import torch
import torch.distributed as dist
import torch.multiprocessing as mp
from torch.nn.parallel import DistributedDataParallel
from torch.utils.data import BatchSampler, Dataset, DistributedSampler

from shardfeed import DataLoader  # was: from torch.utils.data import DataLoader

Pair = tuple[torch.Tensor, torch.Tensor]


class Sums(Dataset[Pair]):
    """Four numbers and their sum."""

    def __init__(self) -> None:
        self.numbers = torch.randn(101, 4, generator=torch.Generator().manual_seed(0))

    def __len__(self) -> int:
        return len(self.numbers)

    def __getitem__(self, index: int) -> Pair:
        return self.numbers[index], self.numbers[index].sum(0, keepdim=True)


def collate(samples: list[Pair]) -> Pair:
    inputs, targets = zip(*samples)
    return torch.stack(inputs), torch.stack(targets)


def train(rank: int, world_size: int, rendezvous: str) -> None:
    dist.init_process_group("gloo", rendezvous, rank=rank, world_size=world_size)
    dataset = Sums()
    sampler = DistributedSampler[int](dataset, seed=42)
    loader = DataLoader(dataset, batch_sampler=BatchSampler(sampler, 8, False), collate_fn=collate, num_workers=1)
    model = DistributedDataParallel(torch.nn.Linear(4, 1))
    optimizer = torch.optim.SGD(model.parameters(), lr=0.2)
    for epoch in range(3):
        sampler.set_epoch(epoch)
        for inputs, targets in loader:
            loss = (model(inputs) - targets).square().mean()
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
        print(f"rank {rank}: epoch {epoch}, loss {loss.item():.3f}")
    dist.destroy_process_group()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        mp.spawn(train, (2, f"file://{folder}/rendezvous"), nprocs=2)  # type: ignore[attr-defined, no-untyped-call]
