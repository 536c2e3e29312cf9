"""Tests of the benchmark harness behind `shardfeed bench --recipes`. They need no competing loaders."""

import mmap
import os
import signal
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest

from shardfeed._base.memory_files import memory_file

psutil = pytest.importorskip("psutil")
sys.path.append(str(Path(__file__).parents[3] / "bench"))

from recipes import contest, drop_in, meter, photos, report, restarts, runner, store, tables, tokens, unchanged
from recipes.images import check_native
from recipes.recipe import Figure, Job, Recipe, System, shardfeed_system


@pytest.fixture
def job(tmp_path):
    return Job(tmp_path, tmp_path, 0, True)


def make_fake_benchmark(*values):
    """Return a benchmark function that reports the given throughputs, one per round."""
    return lambda job, factor=1: ({"": Figure(factor * value, "rows/s", 0.002, 0.25)} for value in values)


def test_report_shows_best_setting_speedup_and_failures(job):
    systems = [
        shardfeed_system(make_fake_benchmark(10, 40, 30)),
        System("peer", "numpy", make_fake_benchmark(1, 1, 1, 10, 10, 50), [{"factor": 1}, {"factor": 2}]),
        System("absent", "no such package", make_fake_benchmark()),
        System("dying", "numpy", lambda job: os._exit(1)),
    ]
    recipe = Recipe("train", "title", systems)
    result = contest.measure(recipe, job, 3, {})
    text = report.markdown([result])
    assert (
        "| peer (factor=2) | 20 rows/s | 0.5 × (0.3 to 2) | 2 ms | 25.0 % |" in text
    )  # the median of the per-round ratios; the ratio of the medians would be 1.5
    assert "| `train` | shardfeed | 1.01 |" in text
    assert "lacks absent: not installed" in text and "lacks dying: its process has died" in text
    # The tuned setting is reused.
    assert contest.measure(recipe, job, 1, result)["rows"][0]["systems"][1]["values"] == [2]


def test_tuning_is_not_misled_by_one_slow_measurement(job):
    def run(job, kind):
        return make_fake_benchmark(*{"steady": (5, 5, 5, 5), "disturbed": (1, 9, 1, 9)}[kind])(job)

    recipe = Recipe("train", "title", [System("peer", "numpy", run, [{"kind": "steady"}, {"kind": "disturbed"}])])
    assert contest.measure(recipe, job, 1, {})["searches"]["peer"]["setting"] == "kind=disturbed"


def test_hung_benchmark_process_is_killed(job, monkeypatch):
    monkeypatch.setattr(runner, "PATIENCE", 0.01)
    hanging = runner.Runner(lambda job: signal.pause(), job, {}, spawn=False)
    hanging.start()
    pid = hanging.process.pid
    with pytest.raises(runner.Failure, match="no answer"):
        hanging.turn()
    assert not psutil.pid_exists(pid)


def test_cpu_time_includes_child_processes():
    watch = meter.Meter()
    work = "import sys, time\nwhile time.process_time() < 0.2: pass\nprint(flush=True)\nsys.stdin.read()"
    with subprocess.Popen([sys.executable, "-c", work], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        child.stdout.readline()
        assert watch.rate(1, "rows").cpu > 0.15
    assert watch.rate(1, "rows").cpu > 0.15


def test_commit_id_is_marked_dirty_after_edits(tmp_path):
    def git(*arguments):
        identity = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
        return subprocess.check_output(["git", "-C", tmp_path, *identity, *arguments], text=True)

    assert meter.commit(tmp_path / "absent") == ""
    (tmp_path / "source").write_text("a")
    git("init"), git("add", "source"), git("commit", "-m", "first"), git("tag", "-a", "v1", "-m", "v1")
    head = git("rev-parse", "HEAD")[:8]
    assert meter.commit(tmp_path) == head
    (tmp_path / "source").write_text("bb")
    assert meter.commit(tmp_path) == f"{head}-dirty"


def test_clean_deletes_only_generated_benchmark_files(job):
    @store.cached_on_disk
    def data(job, folder):
        (folder / "ours").write_text("12345")

    (data(job) / "theirs").write_text("mine")
    assert store.clean(job.root) == 5
    assert [file.name for file in job.root.glob("*/*")] == ["theirs"]
    assert (data(job) / "ours").exists()


def test_benchmark_rejects_incorrectly_processed_images():
    rng, labels = np.random.default_rng(0), np.arange(64) % 8
    images = np.array(
        [photos.generate_image(rng, label).resize((224, 224), box=(62, 0, 437, 375)) for label in range(8)]
    )[labels]
    photos.check_center([(images, labels)])
    with pytest.raises(ValueError, match="central square"):
        photos.check_center([(images[:, :, ::-1].copy(), labels)])
    with pytest.raises(ValueError, match="labels"):
        photos.check_center([(images, labels[::-1])])
    normalized = (
        ((images[:8] / 255 - photos.MEAN) / photos.STD).transpose(0, 3, 1, 2).astype("float32", order="C")[labels]
    )
    with pytest.raises(ValueError, match="crops cover 0.7"):
        photos.check_training([(normalized, labels)])
    with pytest.raises(ValueError, match="center of the resized photo"):
        photos.check_evaluation([(normalized, labels)])
    with pytest.raises(ValueError, match="0% of the images have an erased box"):
        photos.check_augmented([(normalized, labels)])


@pytest.mark.parametrize("python_samples, reason", [(8, ""), (0, "Lambda")])
def test_native_benchmark_rejects_python_fallback(python_samples, reason):
    stats = {"native": {"samples": 8, "python_samples": python_samples, "reason": reason}}
    with pytest.raises(ValueError, match="natively"):
        check_native(SimpleNamespace(stats=lambda: stats), list, [])


def test_benchmark_rejects_incorrect_table_and_token_batches():
    with pytest.raises(ValueError, match="samples are wrong"):
        unchanged.check_table([(np.zeros((64, 784), "float32"), np.arange(64)[::-1])])
    with pytest.raises(ValueError, match="not shuffled"):
        tables.check({}, [tables.values(np.arange(4096))])
    positions = np.tile(np.arange(4096) % 1024, (8, 1))
    ids = (positions + 7) * (np.arange(4096) < 3072)
    assert tokens.check([tokens.build_batch(ids, positions)], 1) == 0.25
    with pytest.raises(ValueError, match="first source has 100%"):
        tokens.check([tokens.build_batch(ids, positions)], 0.7)
    with pytest.raises(ValueError, match="labels"):
        tokens.check([{**tokens.build_batch(ids, positions), "labels": ids}], 1)


@pytest.mark.parametrize("recipe", drop_in.RECIPES, ids=lambda recipe: recipe.name)
def test_drop_in_benchmarks_run_with_shardfeed_and_pytorch(job, recipe):
    pytest.importorskip("torch")
    pytest.importorskip("transformers.models.bert.tokenization_bert")  # import once, before forking
    result = contest.measure(recipe, job, 1, {})
    assert result["missing"] == {}
    assert [system["name"] for system in result["rows"][0]["systems"]] == ["shardfeed", "DataLoader"]


def test_benchmark_rejects_wrong_tokens_and_missing_texts():
    ids = np.tile(np.arange(2, 42), (64, 1))
    drop_in.check_tokens([{"input_ids": ids, "attention_mask": np.ones_like(ids)}])
    with pytest.raises(ValueError, match="tokens are wrong"):
        drop_in.check_tokens([{"input_ids": ids[:, ::-1], "attention_mask": np.ones_like(ids)}])
    with pytest.raises(ValueError, match="texts are missing"):
        drop_in.check_tokens([{"input_ids": ids[1:], "attention_mask": np.ones_like(ids[1:])}])


def test_memory_meter_counts_memfd_once_mapped_or_not():
    before = meter.memory().value
    with open(memory_file("batch"), "r+b") as file:
        os.posix_fallocate(file.fileno(), 0, 100_000_000)
        assert meter.memory().value - before == pytest.approx(100, abs=20)
        with mmap.mmap(file.fileno(), 0) as mapping:
            assert mapping.find(b"x") == -1  # touches every page
            assert meter.memory().value - before == pytest.approx(100, abs=20)


def test_restart_recipe_reports_pauses_for_fixed_and_automatic_workers(job):
    pytest.importorskip("torch")
    result = contest.measure(restarts.RECIPES[0], job, 1, {})
    assert result["missing"] == {}
    medians, longest = (row["systems"] for row in result["rows"])
    assert len(medians) == 2
    assert all(0 < median["median"] <= maximum["median"] for median, maximum in zip(medians, longest))
