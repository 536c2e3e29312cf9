"""Batch wide and tall images apart, and flip them with their boxes: python detection.py scenes.parquet

The data has the columns "image", "width", "height" and "objects", a list of {"box": [x1, y1, x2, y2], "label": n}.
"""

import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import torch
from torch.utils.data import RandomSampler
from torchvision import tv_tensors
from torchvision.transforms import v2

from shardfeed import Dataset, Loader

augment = v2.Compose([v2.ToImage(), v2.RandomHorizontalFlip(), v2.ToDtype(torch.float32, scale=True)])


class Grouped:
    """A batch sampler whose batches each come from one group."""

    def __init__(self, sampler: Iterable[int], groups: Sequence[int], size: int) -> None:
        self.sampler, self.groups, self.size = sampler, groups, size

    def __iter__(self) -> Iterator[list[int]]:
        waiting: dict[int, list[int]] = defaultdict(list)
        for index in self.sampler:
            group = self.groups[index]
            waiting[group].append(index)
            if len(waiting[group]) == self.size:
                yield waiting.pop(group)
        yield from waiting.values()


def with_target(row: dict[str, Any]) -> dict[str, Any]:
    corners = torch.tensor([item["box"] for item in row["objects"]], dtype=torch.float32).reshape(-1, 4)
    labels = torch.tensor([item["label"] for item in row["objects"]], dtype=torch.int64)
    image, boxes = augment(
        row["image"], tv_tensors.BoundingBoxes(corners, format="XYXY", canvas_size=(row["height"], row["width"]))
    )
    return {"image": image, "target": {"boxes": boxes, "labels": labels}}


def as_lists(rows: list[dict[str, Any]]) -> tuple[list[Any], list[Any]]:
    return [row["image"] for row in rows], [row["target"] for row in rows]


if __name__ == "__main__":
    dataset = Dataset(sys.argv[1])
    wide = dataset.column("width") > dataset.column("height")
    generator = torch.Generator()
    batches = Grouped(RandomSampler(dataset, generator=generator), wide.tolist(), 4)
    loader = Loader(dataset, batch_sampler=batches, transform=with_target, collate_rows=as_lists, num_workers=2)
    for epoch in range(2):
        generator.manual_seed(epoch)  # so that a resume can replay the sampler
        for images, targets in loader:
            print([tuple(image.shape) for image in images], sum(len(target["boxes"]) for target in targets), "boxes")
