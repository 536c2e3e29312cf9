"""Tests for the package's structure and import dependencies."""

import ast
import importlib.util
import inspect
import subprocess
import sys
from pathlib import Path

import pytest

import shardfeed
from shardfeed._workers.inspection.reach import origin

ROOT = Path(shardfeed.__file__).parent
# Each layer may import only the layers listed before it.
LAYERS = [
    "_version",
    "_base",
    "_random",
    "_handshake",
    "_command",
    "_options",
    "_pace",
    "_batches",
    "_feed",
    "_imaging",
    "_data",
    "_workers",
    "_sharing",
    "_deferred",
    "_native",
    "_transforms",
    "_running",
    "_frameworks",
    "_loading",
    "_dataloader",
    "_writing",
    "_consumed",
    "_all_ranks",
    "_pickles",
    "__init__",
    "_launcher",
    "__main__",
]
# The same rule applies to these subpackages. The modules directly in each parent package come last.
SUBPACKAGE_LAYERS = {
    "_dataloader": ["state", "seeding", "tracking", "reading", "remote", "fetchers", "map_style", "iterable"],
    "_workers": ["outputs", "inspection", "memory", "tasks", "read_ahead", "monitoring", "processes"],
    "_transforms": ["state_checks", "values", "batches", "packing", "streams"],
}


def layer_of(file):
    """Return the name of the top-level shardfeed module or subpackage that contains `file`."""
    return file.relative_to(ROOT).parts[0].removesuffix(".py")


def imported_names(file):
    """Yield each dotted name that `file` imports from shardfeed, split into a list. Local imports are included."""
    package = ".".join(file.relative_to(ROOT.parent).parts[:-1])
    for node in ast.walk(ast.parse(file.read_text(encoding="utf-8"))):
        if isinstance(node, ast.Import):
            names = [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            module = importlib.util.resolve_name("." * node.level + (node.module or ""), package)
            names = [f"{module}.{alias.name}" for alias in node.names]
        else:
            continue
        for top, *below in (name.split(".") for name in names):
            if top == "shardfeed":
                yield below


def imported_layers(file):
    return [name[0] if name and name[0] in LAYERS else "__init__" for name in imported_names(file)]


def test_no_module_imports_a_higher_layer():
    files = sorted(ROOT.rglob("*.py"))
    assert {layer_of(file) for file in files} == set(LAYERS)
    upward = [
        (str(file), other)
        for file in files
        for other in imported_layers(file)
        if LAYERS.index(other) > LAYERS.index(layer_of(file))
    ]
    assert not upward


@pytest.mark.parametrize("parent", SUBPACKAGE_LAYERS)
def test_no_subpackage_imports_a_higher_layer(parent):
    package, layers = ROOT / parent, SUBPACKAGE_LAYERS[parent]
    assert {file.parent.name for file in package.glob("*/*.py")} == set(layers)
    upward = [
        (str(file), ".".join(name))
        for number, layer in enumerate(layers)
        for file in (package / layer).rglob("*.py")
        for name in imported_names(file)
        if name[:1] == [parent] and name[1] not in layers[: number + 1]
    ]
    assert not upward


def test_dataloader_does_not_import_loader_modules():
    imported = {layer for file in (ROOT / "_dataloader").rglob("*.py") for layer in imported_layers(file)}
    assert "_workers" in imported
    assert not imported & {"_loading", "_transforms"}


def test_every_package_has_a_docstring():
    for folder in {file.parent for file in ROOT.rglob("*.py")}:
        assert ast.get_docstring(ast.parse((folder / "__init__.py").read_text(encoding="utf-8"))), folder


def test_import_needs_only_numpy():
    program = "import sys, shardfeed; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert "shardfeed" in modules
    assert not {"torch", "pyarrow", "PIL", "datasets", "jax", "accelerate", "lightning"}.intersection(modules)


def test_origin_distinguishes_user_code_from_package_code():
    assert origin(shardfeed.__file__) == origin(inspect.getfile(shardfeed.Loader)) == "package"
    assert origin(__file__) == "user"


def test_package_outside_site_packages_is_recognized(tmp_path, monkeypatch):
    (tmp_path / "tokens-1.0.dist-info").mkdir()
    monkeypatch.syspath_prepend(tmp_path)
    assert origin(str(tmp_path / "tokens" / "slow.py")) == "package"
    assert origin(str(tmp_path / "train.py")) == "user"


def test_unfinished_iterator_prints_no_errors_at_exit():
    program = (
        "import shardfeed\ndef f(): pass\nit = iter(shardfeed.Loader(list(range(12)), 4, num_workers=0))\nnext(it)"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")
