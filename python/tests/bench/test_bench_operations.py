"""Runs the recipes of the group "operations" on tiny inputs."""

import shutil
import sys
from pathlib import Path

import pytest

pytest.importorskip("psutil")
pytest.importorskip("torchvision")
sys.path.append(str(Path(__file__).parents[3] / "bench"))

from recipes import contest, operations
from recipes.recipe import Job


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    """Return a directory that the recipes share, so that the Go program is linked only once."""
    if not shutil.which("go"):
        pytest.skip("needs Go")
    return tmp_path_factory.mktemp("recipes")


@pytest.mark.parametrize("recipe", operations.RECIPES, ids=lambda recipe: recipe.name)
def test_operation_is_compared_with_its_peer(recipe, root, tmp_path):
    result = contest.measure(recipe, Job(root, tmp_path, 0, True), 1, {})
    if any(why.startswith("not installed") for why in result["missing"].values()):
        pytest.skip(str(result["missing"]))
    assert result["missing"] == {}
    _, peer = result["rows"][0]["systems"]
    assert peer["ratios"][0] > 0
