"""Buckets of text: tokenizing in a transform, dropping bad rows, and rows that are already padded."""

import json
from pathlib import Path
from typing import Any

import pytest
import torch
from PIL import Image

from shardfeed import Dataset, Loader

ROWS = 60


def tokens_of(row: int) -> list[int]:
    return list(range(100 + row, 103 + row + row * 7 % 20))


LENGTHS = [len(tokens_of(row)) for row in range(ROWS)]
BAD = [row for row in range(ROWS) if row % 9 == 4 or LENGTHS[row] > 19]  # Some buckets have only bad rows.


def dataset(directory: Path, rows: list[dict[str, Any]]) -> Dataset:
    path = directory / "rows.jsonl"
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return Dataset(path)


def tokenize(row: dict[str, Any]) -> dict[str, Any]:
    if int(row["text"]) in BAD:
        raise ValueError("no text")
    return {"input_ids": tokens_of(int(row["text"]))}


@pytest.mark.filterwarnings("ignore:.*(skipping|dropping)")
@pytest.mark.parametrize("world_size, workers", [(1, 1), (3, 0)])
def test_each_row_is_tokenized_or_dropped_once(tmp_path: Path, world_size: int, workers: int) -> None:
    data = dataset(tmp_path, [{"text": str(row)} for row in range(ROWS)]).bucket(64, LENGTHS)
    options: dict[str, Any] = {"pad": {"input_ids": 1}, "skip_bad": ROWS, "drop_bad": True, "num_workers": workers}
    delivered, dropped = [], []
    for rank in range(world_size):
        for batch in Loader(data, 1, transform=tokenize, rank=rank, world_size=world_size, **options):
            dropped += [bad.sample for bad in batch.dropped]
            for k in range(len(batch.samples) - batch.padded):
                row = int(batch.samples[k])
                padding = batch["input_ids"].shape[1] - LENGTHS[row]
                assert batch["input_ids"][k].tolist() == tokens_of(row) + [1] * padding
                assert batch["attention_mask"][k].tolist() == [1] * LENGTHS[row] + [0] * padding
                delivered.append(row)
    assert sorted(dropped) == BAD
    assert sorted(delivered + dropped) == list(range(ROWS))


@pytest.mark.filterwarnings("ignore:.*(skipping|dropping)")
def test_drop_bad_from_buckets_without_transform(tmp_path: Path) -> None:
    for row in range(ROWS):
        Image.new("RGB", (2, 2), (row, row, row)).save(tmp_path / f"{row:02}.png")
    for row in BAD:
        path = tmp_path / f"{row:02}.png"
        path.write_bytes(path.read_bytes()[:45])
    delivered, dropped = [], []
    for batch in Loader(Dataset(tmp_path).bucket(64, LENGTHS), 1, image_size=2, skip_bad=ROWS, drop_bad=True):
        delivered += [int(image.max()) for image in batch.get("image", ())]
        dropped += [bad.sample for bad in batch.dropped]
    assert sorted(dropped) == BAD
    assert sorted(delivered + dropped) == list(range(ROWS))


def as_tensor(row: dict[str, Any]) -> dict[str, Any]:
    return {"input_ids": torch.as_tensor(row["input_ids"])}


@pytest.mark.parametrize("transform", [None, dict, as_tensor])
@pytest.mark.parametrize("edge, step", [("end", 1), ("begin", -1)])
def test_rejects_padded_rows(tmp_path: Path, transform: Any, edge: str, step: int) -> None:
    rows = [{"input_ids": (tokens_of(row) + [7] * 32)[:32][::step]} for row in range(ROWS)]
    options: dict[str, Any] = {"transform": transform, "num_workers": 0} if transform else {}
    with pytest.raises(ValueError, match=f"is padded .* {edge} with repeats of token 7"):
        list(Loader(dataset(tmp_path, rows).bucket(256), 1, **options))


def test_late_bucket_that_resembles_padding_is_accepted(tmp_path: Path) -> None:
    rows = [{"input_ids": list(range(40))} for _ in range(100)]
    rows += [{"input_ids": [*range(100, 100 + n), *[7] * (32 - n)]} for n in (10, 20)]  # the last bucket
    loader = Loader(dataset(tmp_path, rows).bucket(64), 1, transform=dict, num_workers=0, shuffle=False)
    shapes = [batch["attention_mask"].shape for batch in loader]
    assert shapes[-1] == (2, 32) and sum(shape[0] for shape in shapes) == len(rows)
