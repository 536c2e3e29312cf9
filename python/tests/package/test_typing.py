"""Type checkers accept valid programs, and find mistakes in options."""

import ast
import inspect
import os
import re
import subprocess
import sys
import typing
from pathlib import Path

import pytest

import shardfeed
from shardfeed import Dataset, Images, Loader
from shardfeed._options.reading import OPTIONS

ROOT = Path(__file__).parents[3]
HINTS = ast.parse((ROOT / "python/shardfeed/_options/hints.py").read_text(encoding="utf-8"))


def declared_annotations(name="Options"):
    """Return the field annotations of the class `name` in _options/hints.py, keyed by field name."""
    classes = [node for node in HINTS.body if getattr(node, "name", "") in (name, "_SharedOptions")]
    return {
        field.target.id: field.annotation for each in classes for field in each.body if isinstance(field, ast.AnnAssign)
    }


def string_literals(annotation):
    return [
        node.value for node in ast.walk(annotation) if isinstance(node, ast.Constant) and isinstance(node.value, str)
    ]


def test_sample_programs_pass_mypy(tmp_path):
    pytest.importorskip("mypy")
    pytest.importorskip("torch")
    cache = os.environ.get("SHARDFEED_TEST_MYPY_CACHE") or tmp_path
    programs = sorted((ROOT / "python/tests/package/testdata/typing").glob("*.py"))
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    command = [sys.executable, "-m", "mypy", "--cache-dir", cache, *programs]
    result = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True)
    assert result.stdout == "Success: no issues found in 2 source files\n", result.stdout + result.stderr


def test_every_option_has_a_type_annotation():
    assert declared_annotations().keys() == {*OPTIONS, "timeout"}
    without_parameter = OPTIONS.keys() - inspect.signature(Loader).parameters.keys()
    assert declared_annotations("LoaderOptions").keys() == {
        *without_parameter,
        "in_order",
        "generator",
        "pin_memory_device",
    }


def test_loader_documents_every_option_without_a_parameter():
    for name in OPTIONS.keys() - inspect.signature(Loader).parameters.keys():
        assert re.search(rf"^ *({name}:|\*\*options:[^.]*\b{name}\b)", Loader.__doc__, re.MULTILINE), name


@pytest.mark.parametrize("option", ["format", "orient"])
def test_type_hint_matches_accepted_values(tmp_path, option):
    (tmp_path / "a.json").write_text('[{"a": 1}]')
    with pytest.raises(
        ValueError, match=f"must be one of {', '.join(string_literals(declared_annotations()[option]))}($|;)"
    ):
        Dataset(tmp_path / "a.json", **{option: "other"})


def test_images_accepts_every_literal_in_its_type_hints():
    hints = typing.get_type_hints(Images.__init__)
    for name in "crop", "interpolation", "mode":
        choices = [
            each for each in (hints[name], *typing.get_args(hints[name])) if typing.get_origin(each) is typing.Literal
        ]
        for word in typing.get_args(choices[0]):
            images = Images(2, **{name: word})
            Loader(ROOT / "internal/compat/testdata/462510b/data/images", images={"image": images}, as_="numpy").close()


def test_typing_only_modules_are_not_imported_at_run_time():
    program = (
        "import sys, shardfeed; print({'torch', 'typing_extensions', 'shardfeed._options.hints'} & set(sys.modules))"
    )
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "set()\n"


@pytest.mark.parametrize("kind", [Dataset, Images, Loader, shardfeed.Stream])
def test_annotations_resolve_at_run_time(kind):
    methods = [
        each for name, each in vars(kind).items() if inspect.isfunction(each) and (name == "__init__" or name[0] != "_")
    ]
    for function in [*methods, shardfeed.concat, shardfeed.mix, shardfeed.write]:
        assert typing.get_type_hints(function).keys() == function.__annotations__.keys()


def test_public_signatures_can_be_inspected():
    """inspect.signature evaluates annotations, so they must not use names that only type checkers import."""
    pytest.importorskip("torch")
    for name in [*shardfeed.__all__, "DataLoader", "StatefulDataLoader"]:
        public = getattr(shardfeed, name)
        if inspect.isfunction(public):
            inspect.signature(public)
        for member, function in inspect.getmembers_static(public, inspect.isfunction):
            if function.__module__.startswith("shardfeed") and (member[0] != "_" or member.endswith("__")):
                inspect.signature(function)
