"""A recipe that streams chats with images, and compares packing with padding to the longest chat in the batch.

Padding doesn't count as tokens. PyTorch also runs without workers, when it sends no pixels between processes.
"""

import itertools
import json
from collections.abc import Iterator
from functools import cache, partial
from pathlib import Path
from typing import Any

import numpy as np
from PIL import Image

from .meter import Meter, consume, epochs
from .pinning import should_pin
from .recipe import CORES, Figure, Job, Recipe, System, Turn, shardfeed_system, require
from .store import cached_on_disk
from .user_code import use_one_thread

# A packed batch has ROWS rows of LENGTH tokens. A padded batch has CHATS chats, which is about as many tokens.
LENGTH, ROWS, CHATS = 2048, 2, 16
IMAGE_TOKEN = 10**6  # the image placeholder token; each one represents four patches
PATCH = 1176  # number of values in a Qwen2-VL patch
KEEP = ["pixel_values", "image_grid_thw"]


@cached_on_disk
def chats(job: Job, folder: Path) -> None:
    """Write each chat's ID, image size and word count as JSON lines. 75% have an image of 16 to 100 tokens."""
    rng = np.random.default_rng(0)
    count = job.size(2000, 50)
    for file in range(8):
        sides = rng.integers(4, 11, count) * (rng.random(count) < 0.75)
        words = rng.lognormal(5, 0.8, count).clip(8, LENGTH - 100).astype(int)
        rows = [{"id": 1 + file * count + i, "side": int(sides[i]), "words": int(words[i])} for i in range(count)]
        (folder / f"{file}.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))


@cache
def processor() -> Any:
    from transformers import Qwen2VLImageProcessor

    return Qwen2VLImageProcessor()


def process(row: dict[str, int]) -> dict[str, Any]:
    """Generate a chat's tokens and image, and convert the image to patches with Qwen2-VL's processor.

    Both the text tokens and the image's blue channel encode the chat's ID.
    """
    side = row["side"]
    images = {"pixel_values": np.zeros((0, PATCH), "float32"), "image_grid_thw": np.zeros((0, 3), "int64")}
    if side:
        images = processor()(Image.new("RGB", (28 * side + 9,) * 2, (0, 0, row["id"] % 256)), return_tensors="np")
    return {"input_ids": np.repeat(np.array([IMAGE_TOKEN, row["id"]], "int32"), [side * side, row["words"]]), **images}


def pad_and_collate(rows: list[dict[str, Any]]) -> dict[str, Any]:
    """Pad the tokens and concatenate the images, as the collators of vision-language models do."""
    import torch

    ids = torch.nn.utils.rnn.pad_sequence([torch.from_numpy(row["input_ids"]).long() for row in rows], batch_first=True)
    images = {name: torch.cat([torch.from_numpy(row[name]) for row in rows]) for name in KEEP}
    return {"input_ids": ids, "labels": ids.masked_fill(ids == 0, -100), "attention_mask": (ids != 0).long(), **images}


def check(batch: Any) -> None:
    """Check that each image token corresponds to four patches from the same chat as the text that follows it."""
    ids = np.asarray(batch["input_ids"]).ravel()
    texts = np.flatnonzero(ids != IMAGE_TOKEN)
    owners = ids[texts[np.searchsorted(texts, np.flatnonzero(ids == IMAGE_TOKEN))]]
    blue = 255 * (np.asarray(batch["pixel_values"])[:, -1] * processor().image_std[2] + processor().image_mean[2])
    require(np.array_equal(np.rint(blue), owners.repeat(4) % 256), "the images do not match the tokens")


def measure_tokens(job: Job, batches: Iterator[Any]) -> Iterator[Turn]:
    """Yield the throughput in non-padding tokens per second, and the percentage of padding."""
    for batch in itertools.islice(batches, 4):
        check(batch)
    consume(batches, job.seconds)
    while True:
        meter, tokens, positions = Meter(), 0, 0
        while not tokens or meter.seconds() < 2 * job.seconds:
            ids = np.asarray(next(batches)["input_ids"])
            tokens += int(np.count_nonzero(ids))
            positions += ids.size
        yield {"": meter.rate(tokens, "tokens"), "padding": Figure(100 * (1 - tokens / positions), "%")}


def measure_shardfeed(packs: bool, job: Job) -> Iterator[Turn]:
    import shardfeed

    stream = shardfeed.Stream(chats(job), process)
    options: dict[str, Any] = {"num_workers": CORES, "persistent_workers": True, "pin_memory": should_pin()}
    loader = (
        shardfeed.Loader(stream.pack(LENGTH, keep=KEEP), ROWS, **options)
        if packs
        else shardfeed.Loader(stream, CHATS, collate_rows=pad_and_collate, **options)
    )
    return measure_tokens(job, epochs(loader))


def measure_torch(job: Job, workers: int) -> Iterator[Turn]:
    import torch

    use_one_thread()
    rows: Any = [json.loads(line) for file in sorted(chats(job).iterdir()) for line in file.read_text().splitlines()]
    options: dict[str, Any] = {"shuffle": True, "num_workers": workers, "persistent_workers": workers > 0}
    loader = torch.utils.data.DataLoader(
        rows,
        CHATS,
        collate_fn=lambda samples: pad_and_collate(list(map(process, samples))),
        pin_memory=should_pin(),
        **options,
    )
    return measure_tokens(job, epochs(loader))


def prepare(job: Job) -> None:
    chats(job)
    processor()  # load the processor now, so that workers don't have to import transformers


SYSTEMS = [
    shardfeed_system(partial(measure_shardfeed, True)),
    System("shardfeed, padded", "shardfeed", partial(measure_shardfeed, False), module="shardfeed"),
    # These are two systems rather than two settings, because the search for the best setting would keep only the
    # variant without workers, which sends no pixels between processes.
    System("PyTorch with workers", "torch", measure_torch, [{"workers": CORES}]),
    System("PyTorch without workers", "torch", measure_torch, [{"workers": 0}]),
]
RECIPES = [
    Recipe(
        "pack-images",
        "packing chats with their images, beside padded batches",
        SYSTEMS,
        prepare,
        needs=("transformers",),
    )
]
