"""Tests that a loader defers image operations only while doing so saves time. The tests use fake clocks."""

import io
import random
import time

import numpy
import pytest

pytest.importorskip("torch")
pytest.importorskip("torchvision")

from chain_files import encode, picture
from PIL import Image
from test_guarantees import Rows, compare_loaders, open_image, thumbnail
from torchvision.transforms import functional

from shardfeed import DataLoader
from shardfeed._deferred.recorder import cpu_time
from shardfeed._deferred.trials import Trials
from shardfeed._imaging.interception import thread


def simulate_slowdown(ratio, batches, rows=32, spread=0.0, seed=0):
    """Simulate a run in which Trials decides when to defer, and return its time relative to the optimum.

    Deferring multiplies the time of batch k by ratio(k).
    """
    trials = Trials()
    generator = random.Random(seed)
    taken = best = 0.0
    for number in range(batches):
        load = 1 + number // 37 % 2  # simulates a competing program that starts and stops
        usual = 0.002 * load * sum(generator.lognormvariate(0, spread) for _ in range(rows))
        seconds = usual * ratio(number) if trials.should_record() else usual
        trials.add(seconds + (number == 0), rows, has_saved_time=False)  # the first batch includes process startup
        taken += seconds
        best += usual * min(ratio(number), 1)
    return taken / best


@pytest.mark.parametrize("ratio", [0.3, 0.7, 0.9, 1.0, 1.1, 1.3, 3])
@pytest.mark.parametrize("rows, spread", [(32, 0), (32, 0.5), (1, 0.5)])
def test_trials_stay_within_4_percent_of_faster_mode(ratio, rows, spread):
    losses = [simulate_slowdown(lambda _: ratio, 12_800 // rows, rows, spread, seed) for seed in range(3)]
    assert sum(losses) / len(losses) < 1.04


def test_single_trial_does_not_disable_deferring():
    trials = Trials()
    for seconds in 9, 1.0, 0.3:
        trials.add(seconds, 4, has_saved_time=False)
    assert trials.should_record()


def test_fluctuating_system_load_adds_little_overhead():
    losses = [simulate_slowdown(lambda _: 1.3, 12_800, 1, 0.5, seed) for seed in range(10)]
    assert max(losses) < 1.04


@pytest.mark.parametrize("first, then", [(0.5, 2), (2, 0.5)])
def test_trials_adapt_when_faster_mode_changes(first, then):
    assert simulate_slowdown(lambda number: first if number < 500 else then, 4000) < 1.05


def read_with_fake_clock(monkeypatch, read, recorded_seconds):
    """Read 12 batches with a fake clock, and return the indices of the deferred batches and the loader's stats.

    A row takes `recorded_seconds` when its operations are deferred, and 0.1 seconds otherwise.
    """
    recorded = set()
    times = []

    def timed(row):
        times.append(0.1 if thread.recording is None else recorded_seconds)
        if thread.recording is not None:
            recorded.add(row // 4)
        return read(row)

    monkeypatch.setattr("shardfeed._deferred.recorder.cpu_time", lambda _: sum(times))
    stats = compare_loaders(lambda: Rows(timed, 48))
    return sorted(recorded), stats


def small_array(row):
    return numpy.array(thumbnail(row))


def test_deferring_stops_when_slower(monkeypatch):
    recorded, stats = read_with_fake_clock(monkeypatch, small_array, 0.111)
    assert recorded == [0, 1, 3, 4, 8]
    assert (stats["samples"], stats["python_samples"]) == (20, 28)
    assert "too early" in stats["reason"]


def test_deferring_continues_when_faster(monkeypatch):
    recorded, stats = read_with_fake_clock(monkeypatch, small_array, 0.07)
    assert recorded == [0, 1, *range(3, 12)]
    assert "to measure" in stats["reason"]


@pytest.mark.parametrize("format", ["JPEG", "BMP"])
def test_large_downscale_is_deferred_without_timing_trial(monkeypatch, format):
    file = encode(picture(0, (640, 480)), format)
    recorded, stats = read_with_fake_clock(
        monkeypatch, lambda _: functional.to_tensor(Image.open(io.BytesIO(file)).resize((32, 32))), 0.2
    )
    assert recorded == list(range(12))
    assert (stats["samples"], stats["reason"]) == (48, "")


def test_high_overhead_falls_back_to_pillow_mid_batch():
    def patches(row):
        image = open_image(row)
        return numpy.stack([numpy.asarray(image.crop((x, 0, x + 8, 8))) for x in range(40)])

    stats = compare_loaders(lambda: Rows(patches, 8), batch_size=8)
    assert (stats["samples"], stats["python_samples"]) == (1, 7)


def test_cpu_time_includes_go_process(monkeypatch):
    readings = []
    monkeypatch.setattr(time, "thread_time", lambda: 0.0)
    monkeypatch.setattr(
        "shardfeed._deferred.recorder.cpu_time", lambda runner: readings.append(cpu_time(runner)) or 0.0
    )
    with DataLoader(Rows(small_array, 4), 4) as loader:
        list(loader)
    before, after = readings
    assert 0 == before < after
