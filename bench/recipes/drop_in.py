"""Recipes that pass identical arguments to shardfeed.DataLoader and PyTorch's DataLoader."""

import importlib
import os
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any

import numpy as np

from .meter import epochs, check_and_measure
from .photos import BATCH
from .pinning import should_pin
from .recipe import CORES, Job, Recipe, System, Turn, require
from .user_code import check, dataset, use_one_thread

VOCABULARY_SIZE = 8000  # the tokenizer's vocabulary size, excluding its two special tokens
MIN_WORDS, MAX_WORDS = 32, 256  # minimum and maximum number of words per text


def texts(job: Job) -> list[str]:
    """Generate texts of consecutively numbered words, so that their token IDs are easy to verify."""
    rng = np.random.default_rng(0)
    words = [f"w{number}" for number in range(VOCABULARY_SIZE)]
    count = job.size(16000, 512)
    firsts = rng.integers(VOCABULARY_SIZE - MAX_WORDS, size=count)
    lengths = rng.integers(MIN_WORDS, MAX_WORDS + 1, size=count)
    return [" ".join(words[first : first + length]) for first, length in zip(firsts, lengths)]


def tokenizer_collator() -> Any:
    """Return a collate function that tokenizes and pads texts with BertTokenizer."""
    os.environ["TOKENIZERS_PARALLELISM"] = "false"  # the workers use all cores already
    transformers = importlib.import_module("transformers")
    tokens = ["[PAD]", "[UNK]", *(f"w{number}" for number in range(VOCABULARY_SIZE))]
    tokenizer = transformers.BertTokenizer(vocab={token: number for number, token in enumerate(tokens)})
    return partial(tokenizer, padding=True, add_special_tokens=False, return_tensors="pt")


def check_tokens(batches: Iterable[Any]) -> None:
    for batch in batches:
        ids = np.asarray(batch["input_ids"])
        mask = np.asarray(batch["attention_mask"])
        require(len(ids) == BATCH and mask[:, :MIN_WORDS].all(), "texts are missing")
        require((ids == (ids[:, :1] + np.arange(ids.shape[1])) * mask).all(), "the tokens are wrong")


def as_iterable_dataset(samples: Any) -> Any:
    """Return an IterableDataset in which each worker yields its share of the samples, shuffled."""
    from torch.utils.data import IterableDataset, get_worker_info

    order = np.random.default_rng(0).permutation(len(samples)).tolist()

    class Stream(IterableDataset[Any]):
        def __iter__(self) -> Iterator[Any]:
            worker = get_worker_info()
            for row in order[worker.id :: worker.num_workers] if worker else order:
                yield samples[row]

    return Stream()


def measure_loader(module: str, workload: str, job: Job, workers: int) -> Iterator[Turn]:
    """Measure the throughput of the named module's DataLoader on the given workload."""
    use_one_thread()
    arguments: dict[str, Any]
    if workload == "text":
        arguments = {"dataset": texts(job), "shuffle": True, "collate_fn": tokenizer_collator()}
    elif workload == "stream":
        arguments = {"dataset": as_iterable_dataset(dataset(job, "small"))}
    else:
        arguments = {"dataset": dataset(job, workload), "shuffle": True}
    loader_class = importlib.import_module(module).DataLoader
    loader = loader_class(
        **arguments, batch_size=BATCH, num_workers=workers, persistent_workers=workers > 0, pin_memory=should_pin()
    )
    check_batches = (
        check_tokens if workload == "text" else partial(check, "small" if workload == "stream" else workload)
    )
    return check_and_measure(job, epochs(loader), BATCH, "samples", check_batches)


def recipe(workload: str, title: str, workers: int) -> Recipe:
    systems = [
        System(
            "shardfeed",
            "shardfeed",
            partial(measure_loader, "shardfeed", workload),
            [{"workers": workers}],
            "shardfeed",
        ),
        System("DataLoader", "torch", partial(measure_loader, "torch.utils.data", workload), [{"workers": workers}]),
    ]
    return Recipe(f"dl-{workload}", f"DataLoader: {title}", systems)


RECIPES = [
    recipe("large", "3×224×224 floats", CORES),
    recipe("text", "a tokenizer as collator", CORES),
    recipe("stream", "an IterableDataset", CORES),
    recipe("small", "784 floats, no workers", 0),
]
