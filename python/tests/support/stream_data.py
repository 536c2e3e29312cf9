"""Files and transforms for the tests of Stream. A row's id says what else it has, so tests need no reference run."""

import gzip
import json
from itertools import chain, islice, repeat

import pytest

from shardfeed import Loader

SIZES = (31, 44, 0, 27, 38, 50, 33, 41, 36)  # rows in each file
FEW_LANES = pytest.mark.filterwarnings("ignore:.*(3 ranks share|cannot be divided evenly)")


def text_of(number):
    return "abcdefghijklmnopqrstuvwxyz"[number % 7 :][: 1 + number * number % 11]


def write_files(folder, first=0, sizes=SIZES):
    """Write compressed JSON lines whose ids count from first, and return the ids."""
    folder.mkdir(parents=True, exist_ok=True)
    end = first
    for file, size in enumerate(sizes):
        lines = [json.dumps({"id": number, "text": text_of(number)}) + "\n" for number in range(end, end + size)]
        (folder / f"part-{file}.jsonl.gz").write_bytes(gzip.compress("".join(lines).encode()))
        end += size
    return range(first, end)


def tokens_of(number):
    """Return the tokens of a document. The first is its id plus 1000, and the others are below that."""
    return [1000 + number, *text_of(number).encode()]


def tokenize(row):
    """Drop each fifth row."""
    return None if row["id"] % 5 == 0 else {"input_ids": [1000 + row["id"], *row["text"].encode()]}


def load(data, batch_size=6, **options):
    return Loader(data, batch_size, **{"as_": "numpy", "num_workers": 0, **options})


def on_ranks(data, world, global_batch=6, **options):
    return [load(data, global_batch // world, rank=rank, world_size=world, **options) for rank in range(world)]


def take(loader, steps, column="id"):
    """Return a column of some batches, over as many passes as that needs."""
    return [batch[column].tolist() for batch in islice(chain.from_iterable(repeat(loader)), steps)]


def together(loaders, steps, column="id"):
    """Return a column of some global batches."""
    return [flat(parts) for parts in zip(*(take(loader, steps, column) for loader in loaders), strict=True)]


def flat(batches):
    return list(chain.from_iterable(batches))
