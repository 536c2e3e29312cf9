"""Runs the recipes of the group "gpu" on tiny inputs, with the CPU in place of the GPU."""

import ast
import json
import os
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest

pytest.importorskip("psutil")
pytest.importorskip("torchvision")
CLONE = Path(__file__).parents[3]
sys.path.append(str(CLONE / "bench"))

from recipes import contest, gpu, report
from recipes.recipe import CORES, Job, Recipe


@pytest.mark.parametrize("recipe", gpu.RECIPES, ids=lambda recipe: recipe.name)
def test_every_figure_is_compared_with_every_peer(
    recipe: Recipe, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(gpu, "DEVICE", "cpu")
    monkeypatch.setattr(gpu, "WARM_STEPS", 1)
    result = contest.measure(replace(recipe, find_missing_hardware=dict), Job(tmp_path, tmp_path, 0, True), 1, {})
    assert result["missing"] == {}
    assert result["rows"]
    for row in result["rows"]:
        assert [system["name"] for system in row["systems"]] == [system.name for system in recipe.systems]
        assert all(peer["ratios"][0] > 0 for peer in row["systems"][1:])
    assert "lower is better" not in report.markdown([result])


def test_warm_up_and_prefetched_batches_are_not_timed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    clock, steps_made, prefetched = 0.0, 0, 2 * CORES + 2

    def work(steps: int, skip: int = 0) -> None:
        """Simulate a loop whose first two steps are slow, and whose loader needs 10 ms for each batch."""
        nonlocal clock, steps_made, prefetched
        clock += 60 * max(0, min(steps, 2 - steps_made))
        clock += 0.01 * max(0, skip + steps - prefetched)
        if steps_made >= 2:  # the loader keeps up with the slow steps
            prefetched = max(0, prefetched - skip - steps)
        steps_made += steps

    monkeypatch.setattr(time, "perf_counter", lambda: clock)
    task = gpu.Task("resnet18", 256, (3, 224, 224), folder="images")
    figure = next(gpu.measure_task(Job(tmp_path, tmp_path, 0, True), task, work))
    assert (figure.value, figure.unit) == (pytest.approx(25_600), "samples/s")


def test_error_in_go_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gpu, "DEVICE", "cpu")
    turns = gpu.measure_go(lambda job: {"": gpu.Task("vit", 1, (4,))}, Job(tmp_path, tmp_path, 0, True))
    with pytest.raises(RuntimeError, match='unknown model "vit"'):
        next(turns)


def test_recipes_are_skipped_without_a_gpu(command: str, tmp_path: Path) -> None:
    arguments = [command, "bench", "--recipes=gpu", "--python", sys.executable, "--dir", str(tmp_path), "--json"]
    output = subprocess.check_output(arguments, cwd=CLONE, env=dict(os.environ, CUDA_VISIBLE_DEVICES=""))
    results = json.loads(output)["recipes"]
    assert [result["name"] for result in results] == [recipe.name for recipe in gpu.RECIPES]
    assert all("PyTorch finds no CUDA device" in result["missing"]["a GPU"] for result in results)
    assert not list(tmp_path.rglob("*.jpg"))


def test_recipes_have_the_syntax_of_python_312() -> None:
    """GPU machines often have an older Python than the package supports."""
    files = list((CLONE / "bench" / "recipes").glob("*.py"))
    assert files
    for file in files:
        ast.parse(file.read_text(), file, feature_version=(3, 12))
