"""Tests of the `shape-*` benchmarks of `shardfeed bench --recipes`, which cover common image pipelines."""

import os
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

pytest.importorskip("psutil")
torch = pytest.importorskip("torch")
pytest.importorskip("torchvision")
sys.path.append(str(Path(__file__).parents[3] / "bench"))

from recipes import contest, report, shape_datasets, shapes
from recipes.recipe import COST, NATIVE, Figure, Job


@pytest.fixture(scope="module")
def job(tmp_path_factory):
    folder = tmp_path_factory.mktemp("shapes")
    return Job(folder, folder, 0, True)


@pytest.mark.parametrize(
    "recipe", [each for each in shapes.RECIPES if each not in shapes.TENSORS], ids=lambda recipe: recipe.name
)
def test_image_benchmarks_run_with_shardfeed_and_pytorch(job, recipe):
    if reasons := contest.find_missing_modules(recipe.needs):
        pytest.skip(str(reasons))
    result = contest.measure(recipe, job, 1, {})
    assert result["missing"] == {}
    assert f"| `{recipe.name}`: " in report.markdown([result])


SIZES = {  # expected shapes of the image tensors in one sample
    "shape-processor": [(3, 336, 336)],
    "shape-slow-processor": [(3, 336, 336)],
    "shape-patches": [(26 * 36, 3 * 2 * 14 * 14)],
    "shape-decode": [(3, 224, 224)],
    "shape-decode-folder": [(3, 224, 224)],
    "shape-to-image": [(3, 224, 224)],
    "shape-tensor-blur": [(3, 256, 256)] * 2 + [(3, 112, 112)] * 8,
    "shape-small-views": [(3, 96, 96)] * 2,
    "shape-numpy": [(3, 256, 256)],
}


@pytest.mark.parametrize("recipe", shapes.TENSORS, ids=lambda recipe: recipe.name)
def test_tensor_benchmark_samples_have_expected_shapes(job, recipe):
    if reasons := contest.find_missing_modules(recipe.needs):
        pytest.skip(str(reasons))
    _, make, _, _ = recipe.systems[0].run.args
    values = shapes.leaves(make(job)[0])
    assert [value.shape for value in values if getattr(value, "dtype", None) == torch.float32] == SIZES[recipe.name]


def test_benchmark_is_skipped_if_its_package_is_missing(job):
    result = contest.measure(shapes.recipe("shape-x", "title", shape_datasets.custom_dataset, 8, "absent"), job, 1, {})
    assert list(result["missing"]) == ["absent"]
    assert report.markdown([result]).startswith("- `shape-x` lacks absent: not installed")


@pytest.mark.parametrize(
    ("least", "is_too_old"), [("1", False), ("1.9", False), ("1.10", False), ("1.11", True), ("2", True)]
)
def test_outdated_package_is_reported_as_too_old(monkeypatch, least, is_too_old):
    monkeypatch.setitem(sys.modules, "library", SimpleNamespace(__version__="1.10.2+cpu"))
    reasons = {f"library>={least}": "version 1.10.2+cpu is too old; run bench/peers/setup"}
    assert contest.find_missing_modules((f"library>={least}",)) == (reasons if is_too_old else {})


def test_benchmark_fails_if_native_and_python_batches_differ():
    dataset = shape_datasets.Rows([(0, 0)], lambda source: {"value": int(os.environ.get("SHARDFEED_NATIVE", 1))})
    with pytest.raises(ValueError, match="batches differ"):
        shapes.check(dataset, 2)


def test_medians_exclude_skipped_and_unrelated_benchmarks():
    def result(name, speedup):
        turns = {
            "shardfeed": [{COST: Figure(0.001, "s"), NATIVE: Figure(50, "%")}],
            "DataLoader": [{COST: Figure(0.001 * speedup, "s")}],
        }
        return {"name": name, "title": "title", "rows": contest.compare_systems(turns), "searches": {}, "missing": {}}

    skipped = {
        "name": "shape-patches",
        "title": "title",
        "rows": [],
        "searches": {},
        "missing": {"transformers>=5": "too old"},
    }
    results = [
        result("shape-own", 1),
        result("shape-mask", 2),
        result("shape-numpy", 6),
        result("own-text", 9),
        skipped,
    ]
    text = report.markdown(results)
    assert "| `shape-mask`: title | 2 ms | 1 ms | 2 × | 50 % |" in text
    assert text.splitlines()[-4:] == [
        "- Median of `shapes`, 3 of 19: 2 × (1 to 6).",
        "- Median of `classic-shapes`, 2 of 10: 1.5 × (1 to 2).",
        "- Median of `tensor-shapes`, 1 of 9: 6 ×.",
        "- Skipped, and not counted: `shape-patches`.",
    ]
