"""With a GPU, the benchmarks include memory pinning in the measured time of every loader."""

import sys
from pathlib import Path

import numpy as np
import pytest

sys.path.append(str(Path(__file__).parents[3] / "bench"))

from recipes import meter, pinning, unchanged
from recipes.recipe import Job


def last_timed_batch(monkeypatch, turns):
    """Run one round of a benchmark with a fake timer, and return the last batch loaded under the timer."""
    taken = []

    def timed(step, count):
        taken.append(step())
        return 1

    monkeypatch.setattr(meter, "timed", timed)
    next(turns)
    return taken[-1]


@pytest.mark.parametrize("module", ["shardfeed", "torch.utils.data"])
def test_dataloaders_use_their_built_in_pinning(module, tmp_path, monkeypatch):
    monkeypatch.delattr(pinning, "pin")
    inputs, labels = last_timed_batch(monkeypatch, unchanged.tensors_speed(module, Job(tmp_path, tmp_path, 0, True)))
    assert inputs.is_pinned() and labels.is_pinned()


def test_benchmark_pins_batches_for_loaders_that_do_not(tmp_path, monkeypatch):
    batches = meter.epochs([({"x": np.arange(3)}, 7)])
    columns, number = last_timed_batch(
        monkeypatch, meter.measure_throughput(Job(tmp_path, tmp_path, 0, True), batches, 3, "rows")
    )
    assert columns["x"].is_pinned() and columns["x"].tolist() == [0, 1, 2] and number == 7
