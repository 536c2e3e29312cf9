import gc
import importlib
import multiprocessing
import os
import struct
import subprocess
import sys
from contextlib import closing

import numpy
import pytest

if os.environ.get("SHARDFEED_PORTABLE") == "1" and sys.platform == "linux":
    importlib.import_module("like_macos")

from launcher import Launcher
from shardfeed import _command

os.environ["NO_ALBUMENTATIONS_UPDATE"] = "1"  # or its import asks the network
if os.environ.get("CI"):  # a missing library fails instead of skipping its tests
    pytest.importorskip = lambda name, *args, **options: importlib.import_module(name)

# No other method can give the lambdas of most tests to workers.
multiprocessing.set_start_method(os.environ.get("SHARDFEED_TEST_START", "fork"))

# The ranks that tests start in this process and in its forks listen on loopback only.
importlib.import_module("loopback.sitecustomize")
os.environ.update(GLOO_SOCKET_IFNAME="lo0" if sys.platform == "darwin" else "lo", PET_LOCAL_ADDR="127.0.0.1")


def pytest_collection_modifyitems(items):
    """Run the tests of JAX last: once its threads run, a fork may deadlock."""
    items.sort(key=lambda item: "jax" in item.name)


def pytest_collection_finish():
    """Hide the imported libraries from the garbage collector, which would take half a second for each pass over them."""
    gc.freeze()


@pytest.fixture(scope="module", autouse=True)
def freeze_later_imports():
    """Also hide the libraries that the tests of earlier files have imported."""
    gc.collect()
    gc.freeze()


@pytest.fixture(scope="session", autouse=True)
def cache_of_the_run(tmp_path_factory):
    """Leave the user's cache alone. Entries of earlier runs would also make each test slower."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SHARDFEED_CACHE", str(tmp_path_factory.mktemp("cache")))
        yield


@pytest.fixture(scope="session")
def launch():
    """Return a function that runs a program of frameworks/."""
    with closing(Launcher()) as launcher:
        yield launcher


@pytest.fixture(scope="session")
def command():
    """Return the path of the Go program."""
    return _command.path()


@pytest.fixture(scope="session")
def table(command, tmp_path_factory):
    """Return a function that makes shards with n rows.

    The image of a row holds its number, as four bytes.
    """
    tables = {}

    def make(n):
        if n not in tables:
            folder = tmp_path_factory.mktemp("table")
            (folder / "images").write_bytes(
                struct.pack(">BBBBIII", 0, 0, 8, 3, n, 2, 2) + numpy.arange(n, dtype="<u4").tobytes()
            )
            (folder / "labels").write_bytes(
                struct.pack(">BBBBI", 0, 0, 8, 1, n) + (numpy.arange(n) % 251).astype("u1").tobytes()
            )
            subprocess.run(
                [command, "convert", "--images", folder / "images", "--labels", folder / "labels"]
                + ["--out", folder / "data", "--rows", str(n // 3 + 1)],
                check=True,
            )
            tables[n] = str(folder / "data")
        return tables[n]

    return make


@pytest.fixture(scope="session", autouse=True)
def no_trials():
    """Stop the clock by which readers decide whether to defer images, so that no statistics depend on timing."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("shardfeed._deferred.recorder.cpu_time", lambda _: 0.0)
        yield


@pytest.fixture(scope="session", autouse=True)
def no_worker_advice():
    """Turn off the warnings that advise workers, so that a busy machine does not add warnings to a test."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("shardfeed._running.stats._ADVICE_WAIT", float("inf"))
        patch.setattr("shardfeed._writing.rows._SLOW_SECONDS", float("inf"))
        yield


@pytest.fixture(scope="session", autouse=True)
def small_files_at_once():
    """Defer small JPEG files from the first sample, so that short tests compare Go's pixels for them too."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("shardfeed._deferred.recorder._SMALL_FILE_PIXELS", 0)
        yield


@pytest.fixture(autouse=True)
def pending_tensors(monkeypatch):
    """Ignore the subclasses of Tensor that other tests have defined. With those, no tensor would be pending."""
    if "torchvision" in sys.modules:
        from shardfeed._deferred import tensors

        known = {cls.__module__ for cls in sys.modules["torch"].Tensor.__subclasses__()}
        is_of_library = tensors._is_of_library
        monkeypatch.setattr(tensors, "_is_of_library", lambda module: module in known or is_of_library(module))


@pytest.fixture(autouse=True)
def forget_earlier_loaders():
    """Keep the DataLoaders of earlier tests from counting as other views of the same rows, which get other seeds."""
    if corrections := sys.modules.get("shardfeed._dataloader.seeding.corrections"):
        corrections._seen.clear()
