"""A memory benchmark for a Dataset that stores annotations in a list of dicts, as vision-language Datasets do."""

import json
import random
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any

from .meter import memory
from .recipe import Figure, Job, Recipe, System, Turn, shardfeed_system, require

WORKERS = 8


def generate_conversations(count: int) -> list[dict[str, Any]]:
    """Generate count annotations, round-tripped through JSON so that they are allocated as if loaded from a file."""
    rng = random.Random(0)

    def conversation(row: int) -> dict[str, Any]:
        speakers = ["human", "gpt"] * rng.randint(1, 4)
        turns = [{"from": speaker, "value": "x" * rng.randint(10, 360)} for speaker in speakers]
        return {"id": row, "image": f"train/{row:012}.jpg", "conversations": turns}

    return list(json.loads(json.dumps([conversation(row) for row in range(count)])))


class Conversations:
    def __init__(self, rows: Sequence[dict[str, Any]]) -> None:
        self.rows = rows

    def __len__(self) -> int:
        return len(self.rows)

    def __getitem__(self, index: int) -> tuple[int, int]:
        row = self.rows[index]
        return row["id"], len(row["image"].join(turn["from"] + turn["value"] for turn in row["conversations"]))


def memory_after_an_epoch(is_shared: bool, job: Job) -> Iterator[Turn]:
    import torch
    from shardfeed import DataLoader, shared

    before = memory().value
    count = job.size(50_000, 500)
    dataset: Any = Conversations(shared(generate_conversations(count)) if is_shared else generate_conversations(count))
    kind = DataLoader if is_shared else torch.utils.data.DataLoader
    loader = kind(dataset, 64, shuffle=True, num_workers=WORKERS, persistent_workers=True)
    require(sum(int(ids.sum()) for ids, _ in loader) == sum(range(count)), "the epoch did not contain each row once")
    yield {"": Figure(memory().value - before, "MB")}


RECIPES = [
    Recipe(
        "annotations",
        f"memory for a list of annotations, with {WORKERS} workers",
        [
            shardfeed_system(partial(memory_after_an_epoch, True)),
            System("DataLoader", "torch", partial(memory_after_an_epoch, False)),
        ],
        cold=True,
        spawn=True,
    )
]
