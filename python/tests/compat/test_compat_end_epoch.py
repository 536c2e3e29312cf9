"""A state that was saved with end_epoch=True still resumes at the next epoch.

The fixtures were written by earlier releases: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import itertools
import sys
from typing import Any

import pytest
from test_compat import record, released_cases
from test_compat_dataloader import LongRows, Rows, begin, collate, loader_of, of_rank_1, seed_all
from test_compat_datasets import digest

import shardfeed

torch = pytest.importorskip("torch")
pytestmark = pytest.mark.filterwarnings("error::shardfeed.ResumeWarning")

# Each entry is (loader factory, number of batches after which the training loop breaks out of epoch 1).
CASES = {
    "dataloader": (lambda: loader_of("generator", 0), 2),
    # The last batch is full, so the sampler has not yet consumed the random numbers that follow its last index.
    "dataloader-last-batch": (
        lambda: shardfeed.DataLoader(Rows(), 2, shuffle=True, collate_fn=collate, generator=torch.Generator()),
        7,
    ),
    "dataloader-iterable": (lambda: loader_of("iterable", 1), 2),
    "loader": (lambda: shardfeed.Loader(Rows(), 3, seed=3, collate_fn=collate, num_workers=0), 2),
    "loader-sampler": (
        lambda: shardfeed.Loader(LongRows(), 3, sampler=of_rank_1(), collate_fn=collate, num_workers=0),
        2,
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_resumes_with_next_epoch(name: str) -> None:
    make, _ = CASES[name]
    for case in released_cases("end-epoch", "58873604", name):
        seed_all(3)
        with make() as loader:
            loader.load_state_dict(case["state"])
            assert list(map(digest, begin(loader, 2))) == case["batches"]
            assert sorted(loader.state_dict(end_epoch=True)) == sorted(case["state"]), "the state_dict keys changed"


def record_case(name: str) -> dict[str, Any]:
    """Save a state with end_epoch=True, and return it together with the next epoch's batch hashes."""
    make, steps = CASES[name]
    seed_all(3)
    with make() as loader:
        list(begin(loader, 0))
        list(itertools.islice(begin(loader, 1), steps))
        state = loader.state_dict(end_epoch=True)
        return {"name": name, "state": state, "batches": list(map(digest, begin(loader, 2)))}


if __name__ == "__main__":
    record("end-epoch", sys.argv[1], map(record_case, CASES))
