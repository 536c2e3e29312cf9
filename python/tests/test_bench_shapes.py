"""The shapes of `shardfeed bench --recipes`."""

import os
import sys
from pathlib import Path

import pytest

pytest.importorskip("psutil")
pytest.importorskip("torchvision")
sys.path.append(str(Path(__file__).parents[2] / "bench"))

from recipes import contest, report, shape_datasets, shapes  # noqa: E402
from recipes.recipe import COST, NATIVE, Figure, Job  # noqa: E402


@pytest.fixture(scope="module")
def job(tmp_path_factory):
    folder = tmp_path_factory.mktemp("shapes")
    return Job(folder, folder, 0, True)


@pytest.mark.parametrize("recipe", shapes.RECIPES, ids=lambda recipe: recipe.name)
def test_both_dataloaders_run_a_shape(job, recipe):
    for module in recipe.needs:
        pytest.importorskip(module)
    result = contest.measure(recipe, job, 1, {})
    assert result["missing"] == {}
    assert f"| `{recipe.name}`: " in report.markdown([result])


def test_a_shape_without_its_package_is_left_out(job):
    result = contest.measure(shapes.recipe("shape-x", "title", shape_datasets.own, 8, "absent"), job, 1, {})
    assert list(result["missing"]) == ["absent"]
    assert report.markdown([result]).startswith("- `shape-x` lacks absent: not installed")


def test_other_batches_are_rejected():
    dataset = shape_datasets.Rows([(0, 0)], lambda source: {"value": int(os.environ.get("SHARDFEED_NATIVE", 1))})
    with pytest.raises(ValueError, match="batches differ"):
        shapes.check(dataset, 2)


def test_the_median_is_over_the_shapes_alone():
    def result(name, gain):
        turns = {"shardfeed": [{COST: Figure(0.001, "s"), NATIVE: Figure(50, "%")}], "DataLoader": [{COST: Figure(0.001 * gain, "s")}]}
        return {"name": name, "title": "title", "rows": contest.pair(turns), "searches": {}, "missing": {}}

    text = report.markdown([result("shape-a", 1), result("shape-b", 2), result("shape-c", 6), result("other", 9)])
    assert "| `shape-b`: title | 2 ms | 1 ms | 2 × | 50 % |" in text
    assert text.endswith("Median of 3 shapes: 2 × (1 to 6).")
