"""Programs that mypy --strict accepts. They are checked, and never run."""

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, assert_type

import numpy
import torch
from PIL import Image
from torch.utils import data as torch_data

import shardfeed
from shardfeed import Batch, DataLoader, Dataset, Images, Loader, Stream, concat, mix


class Medians:
    """Stands for a pandas.Series."""

    def items(self) -> Iterable[tuple[object, float]]:
        return []


def options(names: list[str], some: Sequence[str], more: dict[str, Any]) -> None:
    Dataset("rows", columns=names, split=["train", "test"], config="en", timeout=1.5, skip_bad=3)
    Dataset(Path("rows"), columns=some, fill=0, matrices={"x": names, "y": None})
    Dataset(path=b"rows", columns=("a", "b"), fill={"age": 0, "city": "unknown"}, pad={"ids": 0, "tags": None})
    Dataset(Dataset("rows"), columns=None, fill=Medians(), **more)
    Dataset("a.csv", types={"zip": "string", "city": names}, csv={"header": None, "skiprows": [1]})
    Dataset("a.json", field="rows", orient="index")
    Dataset("a.bin", tokens=128, token_type=numpy.uint16, documents=True, end_of_text=0, marker="last")
    Dataset("photos", image_size=(4, 4), image_crop="random", image_flip=True, copy_files=True)
    Dataset("photos", images={"mask": Images(mode="labels")})
    Stream("rows", lambda row: None, 100, batched=True, lanes=2, window=8, columns=["text"], token_type="uint16")
    Loader("a.csv", types={"c": names}, fill=Medians())
    Images(224, "random", True, layout="chw", dtype="float32", mean=(0.4, 0.4, 0.4), std=0.2)
    Images([4, 4], dtype=torch.bfloat16, mean=numpy.zeros(3), std=torch.ones(3), interpolation=Image.Resampling.BICUBIC)
    Images(dtype=numpy.float32, interpolation="nearest", scale=(0.5, 1))
    Images(dtype=numpy.dtype("uint8"))


def rows(dataset: Dataset) -> dict[str, Any]:
    for row in dataset:
        print(row["text"])
    for number, row in enumerate(dataset):
        print(number, row.keys())
    print(list(dataset)[0]["text"], next(iter(dataset))["text"], dataset[numpy.int64(1)]["text"], len(dataset))
    for row in dataset.bucket(100)[0]:
        print(row["text"])
    return dataset[0]


class Pairs(Dataset):
    def __getitem__(self, index: Any) -> tuple[str, int]:
        row = super().__getitem__(index)
        return row["text"], row["label"]


def subclass() -> None:
    for _, label in Pairs("rows"):
        assert_type(label, int)
    with Pairs("rows") as pairs:
        assert_type(pairs, Pairs)


def operations(dataset: Dataset, stream: Stream, weights: list[float]) -> None:
    dataset.select(slice(10)).select(range(5)).select([True, False]).select(numpy.arange(2)).select(
        torch.arange(2)
    ).select({1})
    train, test = dataset.split(0.9, 1, "label", by="row")
    dataset.split(0.9, stratify=[0, 1])
    dataset.weighted(weights).weighted(numpy.ones(2), 10).weighted(1 / n for n in range(1, 3))
    dataset = dataset.pack(8, "ids", "concat", loss_mask="mask").bucket(2.5, numpy.ones(2))
    assert_type(concat([train, test, "rows", Path("rows")]), Dataset)
    assert_type(mix([train, "rows"], [3, 1]), Dataset)
    assert_type(mix({"a": train, "b": test}, {"a": 3, "b": 1}, length=10), Dataset)
    assert_type(mix((Dataset(path) for path in "ab"), numpy.ones(2)), Dataset)
    assert_type(mix([stream, train], weights), Stream)
    assert_type(mix({"a": stream.pack(8), "b": stream}, weights), Stream)
    assert_type(mix({"a": stream, "b": train}, weights), Stream)
    sources = [stream, train]
    mix(sources, weights).pack(8)


def loops(stream: Stream, model: torch.nn.Module) -> None:
    Loader(
        "rows", as_="numpy", tail="uneven", split="train", config=None, csv={"sep": ";"}, in_order=True, generator=None
    )
    with Loader(stream, 8) as loader:
        assert_type(loader, Loader)
        for batch in loader:
            model(**batch)
    loader.load_state_dict(loader.state_dict())
    first: Batch = next(loader.epoch(0))
    print(first.samples, loader.stats()["advice"])
    for x, y in Loader([(1, 2)]):
        model(x, y)


def with_torch(dataset: Dataset, pairs: torch_data.Dataset[tuple[int, int]]) -> torch_data.DataLoader[tuple[int, int]]:
    for batch in DataLoader(dataset, batch_size=4, sampler=torch_data.DistributedSampler(dataset)):
        print(batch["text"])
    train, _ = torch_data.random_split(dataset, [0.9, 0.1])
    torch_data.DataLoader(torch_data.ConcatDataset([train, dataset]), sampler=torch_data.RandomSampler(dataset))
    loader: DataLoader[tuple[int, int]] = shardfeed.DataLoader(pairs, num_workers=2, device="cuda")
    with loader as same:
        assert_type(same, DataLoader[tuple[int, int]])
        for x, y in same:
            print(x, y, same.state_dict())
    return loader
