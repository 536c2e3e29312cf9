"""Augment class folders with timm, and resume after a kill: torchrun --nproc-per-node=2 with_timm.py photos

Start it again on any number of ranks that divides GLOBAL_BATCH. Each sample gets the same augmentation.
"""

import os
import sys
from pathlib import Path

import timm
import torch
import torch.distributed as dist
from timm.data.transforms_factory import create_transform
from torch.nn.parallel import DistributedDataParallel

from shardfeed import Loader

GLOBAL_BATCH = 12


def train(photos: str, checkpoint: Path, architecture: str = "resnet18", size: int = 224, workers: int = 4) -> None:
    augment = create_transform(
        size, is_training=True, auto_augment="rand-m9-mstd0.5", interpolation="random", re_prob=0.25
    )
    loader = Loader(photos, GLOBAL_BATCH // dist.get_world_size(), transform={"image": augment}, num_workers=workers)
    model = DistributedDataParallel(timm.create_model(architecture, num_classes=len(loader.dataset.classes)))
    optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
    criterion = torch.nn.CrossEntropyLoss()
    if checkpoint.exists():
        saved = torch.load(checkpoint)
        model.load_state_dict(saved["model"])
        loader.load_state_dict(saved["loader"])
    for epoch in range(loader.state_dict()["epoch"], 2):
        for batch in loader:
            loss = criterion(model(batch["image"]), batch["label"].long())
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
            if dist.get_rank() == 0 and batch.index % 100 == 1:
                with checkpoint.with_suffix(".new").open("wb") as file:
                    torch.save({"model": model.state_dict(), "loader": loader.state_dict()}, file)
                    file.flush()
                    os.fsync(file.fileno())
                checkpoint.with_suffix(".new").replace(checkpoint)
                print(f"epoch {epoch}, batch {batch.index}: loss {loss.item():.3f}")


if __name__ == "__main__":
    dist.init_process_group("gloo")
    train(sys.argv[1], Path("checkpoint.pt"))
    dist.destroy_process_group()
