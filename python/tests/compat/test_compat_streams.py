"""Old states for Streams, streaming:auto and changed mixtures resume with the same rows.

The fixtures were written by earlier releases: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import itertools
import json
import pathlib
import random
import sys
import tempfile
import warnings

import numpy
import pytest
from test_compat import record, released_cases
from test_compat_datasets import PAD, digest, folder, write_data  # noqa: F401

import shardfeed
from shardfeed import Dataset, Images, Loader, Stream, mix

torch = pytest.importorskip("torch")
pytestmark = pytest.mark.filterwarnings("ignore")  # newer releases may add warnings

# ruff: noqa: F811


def draws():
    return [
        random.randrange(1000),
        int(numpy.random.randint(1000)),
        int(torch.randint(1000, ())),
        shardfeed.sample_seed() % 1000,
    ]


def tokenize(row):
    """Drop rows labeled "c", duplicate rows labeled "a", and append random tokens to detect seed changes."""
    if row["label"] == "c":
        return None
    rows = [{"input_ids": [*map(int, row["input_ids"]), *draws()]} for _ in range(2)]
    return rows if row["label"] == "a" else rows[0]


def tokenize_all(rows):
    return [{"input_ids": [*map(int, row["input_ids"]), len(rows), *draws()]} for row in rows]


def add_draws(row):
    return {**row, "draws": draws()}


def streams(f, length=None, **weights):
    """Return a weighted mixture of packed sources. The "books" source is a Dataset, and the rest are Streams."""
    sources = {
        name: Dataset(f / name) if name == "books" else Stream(f / name, tokenize, window=12) for name in weights
    }
    return mix({name: source.pack(32, "input_ids") for name, source in sources.items()}, list(weights.values()), length)


def datasets(f, length, **weights):
    return mix({name: Dataset(f / name) for name in weights}, list(weights.values()), length)


AUTO = {"order": "streaming:auto", **PAD}
# Each function returns the data for each stage of a run, and the Loader options.
CASES = {
    "plain": lambda f: ([Stream(f / "web")], PAD),
    "stored-order": lambda f: ([Stream(f / "code")], {"shuffle": False, **PAD}),
    "epochs": lambda f: ([Stream(f / "web", length=32, lanes=2, window=10)], PAD),
    "transform": lambda f: ([Stream(f / "web", tokenize, window=12)], PAD),
    "batched-transform": lambda f: ([Stream(f / "web", tokenize_all, batched=True)], PAD),
    "loader-transform": lambda f: ([Stream(f / "web")], {"transform": add_draws, **PAD}),
    "packed": lambda f: ([Stream(f / "web").pack(16, "input_ids")], {}),
    "packed-transform": lambda f: ([Stream(f / "web", tokenize).pack(32, strategy="concat")], {}),
    "mixed": lambda f: ([streams(f, web=5, code=3, books=2)], {}),
    "mixed-changed": lambda f: ([streams(f, 80, web=7, code=3), streams(f, 96, web=1, books=1)], {}),
    "auto": lambda f: ([f / "web"], AUTO),
    "auto-transform": lambda f: ([datasets(f, 80, web=7, code=3)], {"transform": add_draws, **AUTO}),
    "auto-crops": lambda f: (
        [f / "photos"],
        {"order": "streaming:auto", "images": Images((8, 6), crop="random", flip=True)},
    ),
    "auto-changed": lambda f: (
        [datasets(f, 80, web=7, code=3), datasets(f, 120, web=1, books=1), datasets(f, 144, web=1, code=4)],
        AUTO,
    ),
    "changed": lambda f: (
        [datasets(f, 80, web=7, code=3), datasets(f, 120, web=1, books=1)],
        {"transform": add_draws, **PAD},
    ),
}


def loader_of(data, options, rank, world, workers=0):
    return Loader(
        data,
        8 // world,
        seed=5,
        rank=rank,
        world_size=world,
        as_="numpy",
        num_workers=workers,
        allow_changes=True,
        **options,
    )


def take(loader, steps):
    """Read the given number of batches, across epochs if needed, and return each one's epoch, index and hash."""
    batches = itertools.chain.from_iterable(itertools.repeat(loader))
    return [f"{batch.epoch}/{batch.index} {digest(dict(batch))}" for batch in itertools.islice(batches, steps)]


def next_rows(name, folder, states, workers=0):
    """Resume a two-rank run in two ways, and return the next 16 batch hashes for each.

    The first resumes on a single rank. The second loads rank 0's state on rank 1 of 2.
    """
    stages, options = CASES[name](folder)
    rows = []
    for rank, world, state in (0, 1, states if "bookmarks" in states[0] else states[1]), (1, 2, states[0]):
        with loader_of(stages[-1], options, rank, world, workers) as loader:
            loader.load_state_dict(state)
            rows.append(take(loader, 16))
            assert sorted(loader.state_dict()) == sorted(states[0]), "the state_dict keys changed"
    return rows


@pytest.mark.parametrize("name, workers", [*((name, 0) for name in CASES), ("transform", 2), ("mixed-changed", 2)])
def test_old_state_resumes_with_same_batches(name, workers, folder):
    for case in released_cases("streams", "332288a", name):
        assert next_rows(name, folder, case["states"], workers) == case["rows"]


def states_of(name, folder):
    """Run each stage of the named test case for five steps on two ranks, and return both final states."""
    stages, options = CASES[name](folder)
    states = []
    for data in stages:
        loaders = [loader_of(data, options, rank, 2) for rank in range(2)]
        for rank, loader in enumerate(loaders):
            if states:
                loader.load_state_dict(states[rank])
            take(loader, 5)
        states = [json.loads(json.dumps(loader.state_dict())) for loader in loaders]
    return states


def record_states(folder):
    for name in CASES:
        states = states_of(name, folder)
        yield {"name": name, "states": states, "rows": next_rows(name, folder, states)}


if __name__ == "__main__":
    warnings.simplefilter("ignore")
    with tempfile.TemporaryDirectory() as temporary:
        write_data(pathlib.Path(temporary))
        record("streams", sys.argv[1], list(record_states(pathlib.Path(temporary))))
