"""Recipes that pass identical arguments to shardfeed.DataLoader and PyTorch's DataLoader."""

from __future__ import annotations

import importlib
import os
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any

import numpy as np

from .meter import epochs, steady
from .photos import BATCH
from .pinning import pins
from .recipe import CORES, Job, Recipe, System, Turn, require
from .user_code import check, dataset, one_thread

WORDS = 8000  # the tokenizer's vocabulary size, excluding its two special tokens
SHORTEST, LONGEST = 32, 256  # minimum and maximum number of words per text


def texts(job: Job) -> list[str]:
    """Generate texts of consecutively numbered words, so that their token IDs are easy to verify."""
    rng = np.random.default_rng(0)
    words = [f"w{number}" for number in range(WORDS)]
    count = job.size(16000, 512)
    firsts = rng.integers(WORDS - LONGEST, size=count)
    lengths = rng.integers(SHORTEST, LONGEST + 1, size=count)
    return [" ".join(words[first : first + length]) for first, length in zip(firsts, lengths)]


def tokenizer_collator() -> Any:
    """Return a collate function that tokenizes and pads texts with BertTokenizer."""
    os.environ["TOKENIZERS_PARALLELISM"] = "false"  # the workers use all cores already
    transformers = importlib.import_module("transformers")
    tokens = ["[PAD]", "[UNK]", *(f"w{number}" for number in range(WORDS))]
    tokenizer = transformers.BertTokenizer(vocab={token: number for number, token in enumerate(tokens)})
    return partial(tokenizer, padding=True, add_special_tokens=False, return_tensors="pt")


def check_tokens(batches: Iterable[Any]) -> None:
    for batch in batches:
        ids = np.asarray(batch["input_ids"])
        mask = np.asarray(batch["attention_mask"])
        require(len(ids) == BATCH and mask[:, :SHORTEST].all(), "texts are missing")
        require((ids == (ids[:, :1] + np.arange(ids.shape[1])) * mask).all(), "the tokens are wrong")


def stream(samples: Any) -> Any:
    """Return an IterableDataset in which each worker yields its share of the samples, shuffled."""
    from torch.utils.data import IterableDataset, get_worker_info

    order = np.random.default_rng(0).permutation(len(samples)).tolist()

    class Stream(IterableDataset[Any]):
        def __iter__(self) -> Iterator[Any]:
            worker = get_worker_info()
            for row in order[worker.id :: worker.num_workers] if worker else order:
                yield samples[row]

    return Stream()


def speed(module: str, work: str, job: Job, workers: int) -> Iterator[Turn]:
    """Measure the throughput of the named module's DataLoader on the given workload."""
    one_thread()
    arguments: dict[str, Any]
    if work == "text":
        arguments = {"dataset": texts(job), "shuffle": True, "collate_fn": tokenizer_collator()}
    elif work == "stream":
        arguments = {"dataset": stream(dataset(job, "small"))}
    else:
        arguments = {"dataset": dataset(job, work), "shuffle": True}
    loader_class = importlib.import_module(module).DataLoader
    loader = loader_class(
        **arguments, batch_size=BATCH, num_workers=workers, persistent_workers=workers > 0, pin_memory=pins()
    )
    check_batches = check_tokens if work == "text" else partial(check, "small" if work == "stream" else work)
    return steady(job, epochs(loader), BATCH, "samples", check_batches)


def recipe(work: str, title: str, workers: int) -> Recipe:
    systems = [
        System("shardfeed", "shardfeed", partial(speed, "shardfeed", work), [{"workers": workers}], "shardfeed"),
        System("DataLoader", "torch", partial(speed, "torch.utils.data", work), [{"workers": workers}]),
    ]
    return Recipe(f"dl-{work}", f"DataLoader: {title}", systems)


RECIPES = [
    recipe("large", "3×224×224 floats", CORES),
    recipe("text", "a tokenizer as collator", CORES),
    recipe("stream", "an IterableDataset", CORES),
    recipe("small", "784 floats, no workers", 0),
]
