"""Crop and flip an image and its mask together: python segmentation.py scenes.parquet

The data has the image columns "image" and "mask". The pixels of a mask are class numbers.
"""

from __future__ import annotations

import sys
from typing import Any

import torch
from torchvision import tv_tensors
from torchvision.transforms import v2

from shardfeed import Loader

augment = v2.Compose([v2.ToImage(), v2.RandomResizedCrop(128), v2.RandomHorizontalFlip(), v2.ToDtype(torch.float32, scale=True)])


def together(row: dict[str, Any]) -> dict[str, torch.Tensor]:
    image, mask = augment(row["image"].convert("RGB"), tv_tensors.Mask(row["mask"]))
    return {"image": image, "mask": mask[0].long()}


if __name__ == "__main__":
    loader = Loader(sys.argv[1], 4, transform=together)
    for batch in loader:
        print(batch["image"].shape, "classes:", batch["mask"].unique().tolist())
