"""Make two large and four small views of each photo, for self-supervised training: python multi_crop.py photos"""

import sys
from typing import Any

import torch
from torchvision.transforms import v2

from shardfeed import Loader

finish = [v2.RandomHorizontalFlip(), v2.ColorJitter(0.4, 0.4), v2.PILToTensor(), v2.ToDtype(torch.float32, scale=True)]
large = v2.Compose([v2.RandomResizedCrop(224, scale=(0.4, 1.0)), *finish])
small = v2.Compose([v2.RandomResizedCrop(96, scale=(0.05, 0.4)), *finish])


def views(row: dict[str, Any]) -> dict[str, torch.Tensor]:
    return {
        "large": torch.stack([large(row["image"]) for _ in range(2)]),
        "small": torch.stack([small(row["image"]) for _ in range(4)]),
    }


if __name__ == "__main__":
    loader = Loader(sys.argv[1], 8, transform=views, num_workers=2)
    for batch in loader:
        print(batch["large"].shape, batch["small"].shape)  # rows, views, channels, height, width
