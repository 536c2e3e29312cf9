"""Smoke-test an installed package. Run this in an empty directory, with the Python that it is installed in.

test_wheel.py and the release command use this script. With PyTorch and pyarrow, it runs all README examples
unchanged. With only NumPy, it skips the code that needs those libraries, and Loaders yield NumPy arrays.
"""

import importlib
import importlib.metadata
import importlib.util
import itertools
import json
import os
import pkgutil
import re
import subprocess
import sys
from pathlib import Path

import shardfeed

ROOT = Path(__file__).parents[2]
PACKAGE = Path(shardfeed.__file__).parent
HAS_TORCH = importlib.util.find_spec("torch") is not None


def check_files():
    assert Path(sys.prefix) in PACKAGE.parents, f"{PACKAGE} isn't the installed package"
    assert shardfeed.__version__ == importlib.metadata.version("shardfeed")
    assert (PACKAGE / "py.typed").exists()
    assert "=== github.com/spf13/cobra" in (PACKAGE / "bin" / "LICENSES").read_text(encoding="utf-8")
    printed = subprocess.check_output([PACKAGE / "bin" / "shardfeed", "--version"], text=True)
    assert printed.startswith(f"shardfeed v{shardfeed.__version__} ")


def run_readme_examples():
    names = {}
    for page in "README.md", "python/README.md":
        for program in re.findall("```python\n(.*?)```", (ROOT / page).read_text(encoding="utf-8"), re.S):
            if HAS_TORCH or "DataLoader" not in program:
                exec(program, names)
    assert names["state"]["batch"] > 0  # from python/README.md, which needs no PyTorch


def import_modules():
    for module in pkgutil.walk_packages(shardfeed.__path__, "shardfeed.", onerror=lambda name: None):
        if module.name.endswith((".__main__", ".sitecustomize")):  # importing these modules would run them
            continue
        try:
            importlib.import_module(module.name)
        except ImportError as error:
            missing = error.name or getattr(error.__cause__, "name", None)
            if (module.name, missing) == (
                "shardfeed._writing.stream_rows",
                "datasets",
            ):  # this module is only imported for Hugging Face datasets
                continue
            is_in_dask_extra = missing in ("dask", "distributed", "cloudpickle")
            if ".remote" in module.name and is_in_dask_extra:
                continue
            if HAS_TORCH or missing not in ("torch", "pyarrow"):
                raise


def double(row):
    return {"n": 2 * row["n"], "pid": os.getpid()}


def check_doubled(data, **options):
    batches = list(itertools.islice(shardfeed.Loader(data, 10, as_="numpy", **options), 10))  # a Stream is infinite
    assert sorted(n for batch in batches for n in batch["n"]) == list(range(0, 200, 2))
    assert os.getpid() not in {pid for batch in batches for pid in batch["pid"]}


def check_workers():
    Path("rows.jsonl").write_text("".join(json.dumps({"n": n}) + "\n" for n in range(100)))
    check_doubled("rows.jsonl", transform=double, num_workers=1)
    check_doubled(shardfeed.Stream("rows.jsonl", transform=double), shuffle=False, num_workers=1)
    shardfeed.write("doubled", shardfeed.Dataset("rows.jsonl"), transform=double, num_workers=1)
    check_doubled("doubled")


if __name__ == "__main__":
    check_files()
    run_readme_examples()
    check_workers()
    import_modules()
