"""Old states for token files, StatefulDataLoader and samplers resume exactly, even with a new world size.

The fixtures were written by earlier releases: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import importlib
import itertools
import json
import pathlib
import random
import sys
import tempfile
from unittest import mock

import numpy
import pytest
from test_compat import record, released_cases

import shardfeed

torch = pytest.importorskip("torch")

pytestmark = pytest.mark.filterwarnings("ignore")  # newer releases may add warnings
ROWS = range(48)


class Counting:
    """A sampler whose order depends on an iteration count, which it saves in its state_dict."""

    def __init__(self):
        self.passes = 0

    def __len__(self):
        return len(ROWS)

    def __iter__(self):
        self.passes += 1
        return iter(random.Random(self.passes).sample(ROWS, len(ROWS)))

    def state_dict(self):
        return {"passes": self.passes}

    def load_state_dict(self, state):
        self.passes = state["passes"]


def write_data(folder):
    for number in range(3):
        numpy.arange(1000 * number, 1000 * number + 33, dtype="uint16").tofile(folder / f"{number}.bin")
    (folder / "rows.jsonl").write_text("".join(json.dumps({"tokens": [row] * (1 + row % 5)}) + "\n" for row in ROWS))


def of_files(name, **options):
    return lambda folder, rank, ranks: shardfeed.Loader(
        folder / name, 6 // ranks, rank=rank, world_size=ranks, as_="numpy", **options
    )


def distributed(kind):
    return lambda _, rank, ranks: getattr(shardfeed, kind)(
        ROWS, 6 // ranks, sampler=torch.utils.data.DistributedSampler(ROWS, ranks, rank)
    )


# Each entry is (loader factory, world size when saving, world size when resuming).
CASES = {
    **{
        f"tokens-{order}": (of_files("*.bin", tokens=2, token_type="uint16", order=order), 2, 3)
        for order in ("shuffled", "interleaved", "streaming:auto")
    },
    "pad-multiple": (of_files("rows.jsonl", pad={"tokens": -1}, pad_multiple=4), 2, 3),
    "other-ranks": (distributed("DataLoader"), 2, 3),
    "stateful-other-ranks": (distributed("StatefulDataLoader"), 3, 2),
    "stateful": (lambda *_: shardfeed.StatefulDataLoader(ROWS, 6, shuffle=True), 1, 1),
    "sampler": (lambda *_: shardfeed.DataLoader(ROWS, 6, sampler=Counting()), 1, 1),
    "sampler-workers": (lambda *_: shardfeed.StatefulDataLoader(ROWS, 6, sampler=Counting(), num_workers=2), 1, 1),
}


def as_rank(rank, ranks):
    torch.manual_seed(3)
    try:
        position = importlib.import_module("shardfeed._dataloader.tracking.position")
    except ModuleNotFoundError:  # when recording fixtures with v0.7.0 or earlier
        position = importlib.import_module("shardfeed._dataloader.position")
    if hasattr(position, "_get_distributed_settings"):  # when recording fixtures with an earlier release
        return mock.patch.object(position, "_get_distributed_settings", return_value=(ranks, rank))
    return mock.patch("shardfeed._running.ranks.rank_and_world_size", return_value=(rank, ranks))


def saved(name, folder):
    """Return rank 0's state_dict after one full epoch and two more batches."""
    make, ranks, _ = CASES[name]
    with as_rank(0, ranks):
        loader = make(folder, 0, ranks)
        list(loader)
        batches = iter(loader)
        list(itertools.islice(batches, 2))
        return loader.state_dict()


def resumed(name, folder, state):
    """Load state on each rank, iterate over the loader twice, and return the batches by rank."""
    make, _, ranks = CASES[name]
    rows = []
    for rank in range(ranks):
        with as_rank(rank, ranks):
            loader = make(folder, rank, ranks)
            loader.load_state_dict(state)
            rows.append(
                [
                    [(batch if torch.is_tensor(batch) else batch["tokens"]).tolist() for batch in loader]
                    for _ in range(2)
                ]
            )
    return rows


@pytest.mark.parametrize("name", CASES)
def test_old_state_resumes_with_same_batches(name, tmp_path):
    write_data(tmp_path)
    for case in released_cases("resumes", "71d2427d", name):
        assert [len(iteration) for iteration in case["rows"][0]] == [6, 8]
        assert resumed(name, tmp_path, case["state"]) == case["rows"]
        assert saved(name, tmp_path).keys() == case["state"].keys()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        folder = pathlib.Path(temporary)
        write_data(folder)
        states = {name: saved(name, folder) for name in CASES}
        record(
            "resumes",
            sys.argv[1],
            [{"name": name, "state": state, "rows": resumed(name, folder, state)} for name, state in states.items()],
        )
