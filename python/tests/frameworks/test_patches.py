"""Tests of the table of framework patches, and of the supported library versions.

frameworks/programs/on_patches.py checks the patches against the real libraries.
"""

import ast
import inspect
import re
import sys
from pathlib import Path
from types import ModuleType

import pytest

import shardfeed
from shardfeed._frameworks import installing, patches, versions
from shardfeed._frameworks.versions import Patch
from shardfeed._base.oldest import OLDEST

PACKAGE = Path(shardfeed.__file__).parent
REPOSITORY = Path(__file__).parents[3]


def test_each_patch_is_listed_and_checked(launch, tmp_path):
    launch(tmp_path, "on_patches.py", "torch", "accelerate", "transformers", "lightning")


def test_monkey_patching_is_centralized():
    """Only installing.py imports the patching helpers, and only wrapping.py patches with setattr.

    Patching by plain assignment is not detected here.
    """
    wrapping, setting = set(), set()
    for file in PACKAGE.rglob("*.py"):
        for node in ast.walk(ast.parse(file.read_text(encoding="utf-8"))):
            if isinstance(node, ast.ImportFrom) and {alias.name for alias in node.names} & {
                "wrap",
                "wrap_in_place",
                "wrapping",
            }:
                wrapping.add(file.name)
            if isinstance(node, ast.Name) and node.id == "setattr" and file.parent.name in ("_frameworks", "_launcher"):
                setting.add(file.name)
    assert (wrapping, setting) == ({"installing.py"}, {"wrapping.py"})


def test_each_feature_is_registered_and_describes_its_impact():
    features = [value for value in vars(patches).values() if isinstance(value, patches.Feature)]
    assert all(feature in patches.FOR_LOADER + patches.FOR_DATALOADER for feature in features)
    assert len({feature.impact for feature in features}) == len(features)
    assert all(patch.why for feature in features for patch in feature.patches)


def test_wrappers_pass_on_new_optional_arguments():
    for feature in patches.FOR_LOADER + patches.FOR_DATALOADER:
        for patch in feature.patches:
            # Python calls these special methods with fixed arguments.
            if patch.wrapper is not None and patch.name not in ("__iter__", "__getattr__"):
                inspect.signature(patch.wrapper(None)).bind(*patch.parameters.split(), "new", newer=1)


def test_patch_is_compatible_with_installed_albumentations():
    pytest.importorskip("albumentations")
    (feature,) = (each for each in patches.FOR_DATALOADER if "albumentations" in each.packages)
    assert [versions.find_mismatch("albumentations", patch) for patch in feature.patches] == [""]


def double_result(original):
    return lambda *args, **kwargs: 2 * original(*args, **kwargs)


@pytest.fixture
def loop(monkeypatch):
    """Install a fake package `library` with version 1.5.0rc1, and return its class library.loops.Loop."""

    class Loop:
        def __init__(self):
            self._count = 1

        def step(self, batch):
            return batch

        def reset(self):
            return 1

    for name in "library", "library.loops":
        monkeypatch.setitem(sys.modules, name, ModuleType(name))
    sys.modules["library"].__version__ = "1.5.0rc1"
    sys.modules["library.loops"].Loop = Loop
    monkeypatch.setattr(installing, "_applied", {})
    monkeypatch.setattr(versions, "_warned", set())
    return Loop


def apply_patches(**more):
    """Patch Loop.step and Loop.reset to double their results, passing `more` to the patch for reset."""
    step = Patch("loops:Loop", "step", "self batch", double_result, "")
    reset = Patch("loops:Loop", "reset", "self", double_result, "", **more)
    installing.apply(patches.Feature(("library",), "It is lost", [step, reset]), "library")


def test_strict_mode_raises_only_for_resume_related_patches(loop, monkeypatch):
    monkeypatch.setenv("SHARDFEED_STRICT_RESUME", "1")
    for _ in range(2):
        with pytest.raises(shardfeed.ResumeWarning, match="not compatible with library"):
            installing.apply(patches._TRAINER_SAVES, "library")
    with pytest.warns(UserWarning, match="not compatible with library"):
        installing.apply(patches._ACCELERATE_GATHERS, "library")


def test_missing_attribute_disables_all_patches_of_feature(loop):
    with pytest.warns(
        UserWarning, match=r"not compatible with library 1.5.0rc1: Loop._counter is missing\. It is lost"
    ):
        apply_patches(needs={"loops:Loop": "_count _counter"})
    assert (loop().step(1), loop().reset()) == (1, 1)


@pytest.mark.filterwarnings("error")
def test_patch_is_skipped_for_older_library_version(loop):
    apply_patches(needs={"loops:Loop": "_counter"}, since=(1, 6))
    assert (loop().step(1), loop().reset()) == (2, 1)


@pytest.mark.filterwarnings("error")
def test_function_replaced_by_another_library_is_repatched(loop):
    apply_patches(needs={"loops:Loop": "_count"}, since=(1, 5))
    loop.step = lambda self, *args, **kwargs: 10
    apply_patches()
    assert (loop().step(1), loop().reset()) == (20, 2)


def test_the_oldest_versions_are_documented_and_tested():
    manual = (REPOSITORY / "docs/start/install.md").read_text(encoding="utf-8")
    pins = (REPOSITORY / ".ci/old-stack.txt").read_text(encoding="utf-8")
    for library, (major, minor) in OLDEST.items():
        name = "pillow" if library == "PIL" else library
        assert f"\n{name}=={major}.{minor}." in pins
        assert re.search(rf"^\| (py)?{name} \| {major}\.{minor} \|", manual, re.IGNORECASE | re.MULTILINE), name
