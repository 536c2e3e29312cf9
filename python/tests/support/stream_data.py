"""Files and transforms for the Stream tests.

A row's contents are derived from its id, so tests need no reference run.
"""

import gzip
import json
from itertools import chain, islice, repeat

import pytest

from shardfeed import Loader

SIZES = (31, 44, 0, 27, 38, 50, 33, 41, 36)  # rows in each file
FEW_LANES = pytest.mark.filterwarnings("ignore:.*(3 ranks share|cannot be divided evenly)")


def text_of(number):
    """Return the text of the row whose id is `number`."""
    return "abcdefghijklmnopqrstuvwxyz"[number % 7 :][: 1 + number * number % 11]


def write_files(folder, first=0, sizes=SIZES):
    """Write gzipped JSON Lines files with consecutive row ids starting at `first`, and return the ids."""
    folder.mkdir(parents=True, exist_ok=True)
    end = first
    for file, size in enumerate(sizes):
        lines = [json.dumps({"id": number, "text": text_of(number)}) + "\n" for number in range(end, end + size)]
        (folder / f"part-{file}.jsonl.gz").write_bytes(gzip.compress("".join(lines).encode()))
        end += size
    return range(first, end)


def tokens_of(number):
    """Return the tokens of document `number`. The first token is 1000 + number, and the rest are below 1000."""
    return [1000 + number, *text_of(number).encode()]


def tokenize(row):
    """Tokenize a row, or drop it if its id is a multiple of 5."""
    return None if row["id"] % 5 == 0 else {"input_ids": [1000 + row["id"], *row["text"].encode()]}


def load(data, batch_size=6, **options):
    """Return a Loader that, by default, yields NumPy batches and uses no workers."""
    return Loader(data, batch_size, **{"as_": "numpy", "num_workers": 0, **options})


def make_rank_loaders(data, world, global_batch=6, **options):
    """Return one Loader per rank for the world size `world`."""
    return [load(data, global_batch // world, rank=rank, world_size=world, **options) for rank in range(world)]


def take(loader, steps, column="id"):
    """Return `column` from the next `steps` batches, iterating over the loader again whenever it ends."""
    return [batch[column].tolist() for batch in islice(chain.from_iterable(repeat(loader)), steps)]


def take_global_batches(loaders, steps, column="id"):
    """Return `column` from the next `steps` global batches, each concatenated across the per-rank loaders."""
    return [flat(parts) for parts in zip(*(take(loader, steps, column) for loader in loaders), strict=True)]


def flat(batches):
    """Concatenate the batches into one list."""
    return list(chain.from_iterable(batches))
