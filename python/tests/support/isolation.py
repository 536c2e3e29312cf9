"""A pytest plugin that makes the tests independent of the environment that they are started in.

It applies the same list of variables as Go's package testenv. pytest loads it before conftest.py, and so before
shardfeed or PyTorch is imported.
"""

import os
import shutil
import tempfile
from fnmatch import fnmatchcase
from pathlib import Path

VARIABLES = Path(__file__).parents[3] / "internal/testsupport/testenv/variables.txt"
ISOLATED = "SHARDFEED_TEST_ISOLATED"  # set once the environment is clean; subprocesses inherit it


def isolate():
    """Remove and set the variables that variables.txt lists, and reset the umask."""
    lines = [line for line in VARIABLES.read_text(encoding="utf-8").splitlines() if not line.startswith("#")]
    for name in list(os.environ):
        is_kept = any(fnmatchcase(f"!{name}", line) for line in lines if line.startswith("!"))
        if not is_kept and any(fnmatchcase(name, line) for line in lines):
            del os.environ[name]
    trims_paths = "-trimpath" in os.environ.get("GOFLAGS", "")
    os.environ.update(line.split("=", 1) for line in lines if "=" in line)
    if trims_paths:  # without it, a test that builds a program could not use the caller's build cache
        os.environ["GOFLAGS"] += " -trimpath"
    os.umask(0o022)
    os.environ[ISOLATED] = "1"


def pytest_configure(config):
    """Move the libraries' caches to a temporary directory. They read these variables when they are imported."""
    caches = tempfile.mkdtemp(prefix="shardfeed-test-caches")
    config.add_cleanup(lambda: shutil.rmtree(caches, ignore_errors=True))
    for name in "HF_DATASETS_CACHE", "HF_MODULES_CACHE", "TORCHINDUCTOR_CACHE_DIR", "TRITON_CACHE_DIR":
        os.environ[name] = os.path.join(caches, name.lower())


if not os.environ.get(ISOLATED):
    isolate()
