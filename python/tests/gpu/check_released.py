"""Old states with CUDA generators and tensors still resume, and batches() seeds CUDA generators as before.

Earlier releases wrote the fixtures: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import sys
from pathlib import Path

import pytest

from shardfeed import DataLoader

from . import check_programs
from .check_programs import (
    PROGRAMS,
    ROWS,
    EpochOrder,
    make_cuda_generator,
    fake_random_kernels,
    run_resumed,
    take,
    run_uninterrupted,
)

sys.path.append(str(Path(__file__).parents[1] / "compat"))
from test_compat import record, released_cases

kernels = check_programs.kernels
pytestmark = pytest.mark.filterwarnings("error::shardfeed.ResumeWarning")
STATES = ["indices", "state", "batches"]  # keys of PROGRAMS
GENERATORS = {"own": make_cuda_generator, "global": lambda: None}


def read_seeded_batches(name: str) -> list[list[int]]:
    return take(DataLoader(ROWS, batch_sampler=EpochOrder(GENERATORS[name]())).batches(0, 6, seed=3))


@pytest.mark.parametrize("name", STATES)
def test_cuda_state_from_earlier_release_resumes_exactly(name: str) -> None:
    for case in released_cases("cuda-states", "58873604", name):
        assert run_resumed(PROGRAMS[name], case["state"]) == case["batches"]


@pytest.mark.parametrize("name", GENERATORS)
def test_cuda_seeds_match_earlier_releases(name: str) -> None:
    for case in released_cases("cuda-batches", "58873604", name):
        assert read_seeded_batches(name) == case["batches"]


def record_state(name: str) -> dict[str, object]:
    state, batches = run_uninterrupted(PROGRAMS[name], 7)
    return {"name": name, "state": state, "batches": batches}


if __name__ == "__main__":
    with fake_random_kernels():
        record("cuda-states", sys.argv[1], map(record_state, STATES))
        record(
            "cuda-batches", sys.argv[1], [{"name": name, "batches": read_seeded_batches(name)} for name in GENERATORS]
        )
