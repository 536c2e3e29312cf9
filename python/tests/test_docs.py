"""The Python programs in the documentation run, and the reference is complete."""

import inspect
import re
from pathlib import Path

import pytest

import shardfeed
from shardfeed._options.reading import OPTIONS

ROOT = Path(__file__).parents[2]


def run(page, names):
    programs = re.findall("```python\n(.*?)```", (ROOT / page).read_text(encoding="utf-8"), re.S)
    assert programs
    for program in programs:
        exec(program, names)


@pytest.mark.parametrize("page", ["docs/guides/images.md", "docs/guides/transforms.md", "docs/start/pytorch.md", "docs/guides/torchvision.md"])
def test_docs(page, table, tmp_path, monkeypatch):
    torch = pytest.importorskip("torch")
    pytest.importorskip("torchvision")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))
    Path("mnist").mkdir()
    Path("mnist/train").symlink_to(table(1000))
    for n in range(8):
        Path(f"photos/{n % 2}").mkdir(parents=True, exist_ok=True)
        pytest.importorskip("PIL.Image").new("RGB", (30 + n, 20)).save(f"photos/{n % 2}/{n}.jpg")
    names = {
        "dataset": [(torch.zeros(2, 2), n) for n in range(10)],
        "model": lambda image, label: image.sum() + label.sum(),
        "rank": 0,
        "world_size": 2,
    }
    run(page, names)
    names.clear()  # ends its Loaders


def test_datasets_page(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    names = {}
    run("docs/guides/datasets.md", names)
    assert names["attention_mask"].sum() == 210 and len(names["balanced"]) == 45
    assert len(names["test"]) == 25 and len(names["by_column"]) == len(names["by_array"]) == 5
    names.clear()


def test_readme_needs_no_data(tmp_path, monkeypatch):
    pytest.importorskip("torch")
    monkeypatch.chdir(tmp_path)
    names = {}
    run("README.md", {})
    run("python/README.md", names)
    assert names["state"]["batch"] == 2
    names.clear()


def test_reference_of_dataloader():
    torch = pytest.importorskip("torch")
    text = (ROOT / "docs/reference/dataloader.md").read_text(encoding="utf-8")
    added = {name for name in dir(shardfeed.DataLoader) if not name.startswith("_") and not hasattr(torch.utils.data.DataLoader, name)}
    assert added == set(re.findall(r"^\| `(\w+)\(", text, re.M))


def test_reference():
    text = (ROOT / "docs/reference/python.md").read_text(encoding="utf-8")
    loader = shardfeed.Loader([1], as_="numpy")
    names = [*shardfeed.__all__, *OPTIONS, *dir(loader), *loader.stats(), *vars(shardfeed.Dataset), *vars(shardfeed.Batch)]
    assert [name for name in names if not name.startswith("_") and not re.search(f"`{name}[`(]", text)] == []
    for function in shardfeed.Loader, shardfeed.write:
        for name, argument in inspect.signature(function).parameters.items():
            if argument.default is not argument.empty:
                assert f"| `{name}` | `{argument.default!r}` |".replace("'", '"') in text
