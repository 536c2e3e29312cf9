"""Old states with CUDA generators and tensors still resume, and batches() seeds CUDA generators as before.

Earlier releases wrote the fixtures: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from shardfeed import DataLoader

from . import check_programs
from .check_programs import PROGRAMS, ROWS, EpochOrder, own, random_kernels, resumed, take, unbroken

sys.path.append(str(Path(__file__).parents[1] / "compat"))
from test_compat import record, released_cases

kernels = check_programs.kernels
pytestmark = pytest.mark.filterwarnings("error::shardfeed.ResumeWarning")
STATES = ["indices", "state", "batches"]  # keys of PROGRAMS
GENERATORS = {"own": own, "global": lambda: None}


def numbered_batches(name: str) -> list[list[int]]:
    return take(DataLoader(ROWS, batch_sampler=EpochOrder(GENERATORS[name]())).batches(0, 6, seed=3))


@pytest.mark.parametrize("name", STATES)
def test_state(name: str) -> None:
    for case in released_cases("cuda-states", "58873604", name):
        assert resumed(PROGRAMS[name], case["state"]) == case["batches"]


@pytest.mark.parametrize("name", GENERATORS)
def test_seeds_of_batches(name: str) -> None:
    for case in released_cases("cuda-batches", "58873604", name):
        assert numbered_batches(name) == case["batches"]


def record_state(name: str) -> dict[str, object]:
    state, batches = unbroken(PROGRAMS[name], 7)
    return {"name": name, "state": state, "batches": batches}


if __name__ == "__main__":
    with random_kernels():
        record("cuda-states", sys.argv[1], map(record_state, STATES))
        record("cuda-batches", sys.argv[1], [{"name": name, "batches": numbered_batches(name)} for name in GENERATORS])
