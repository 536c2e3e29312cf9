"""Tests that workers that are not forked see the global variables that a program sets after its import."""

import pickle
import subprocess
import sys

import numpy
import pytest
import torch

from shardfeed._workers.processes import global_variables


def run(tmp_path, program, *arguments):
    (tmp_path / "main.py").write_text(program)
    command = [sys.executable, "main.py", *arguments]
    return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=300)


SETTINGS = """
import multiprocessing, sys, threading
import numpy, shardfeed
import project.settings

class Config:
    offset = 0

class Marker:
    pass

class Scaler:
    def __init__(self):
        self.scale = FACTOR

def unchanged(value):
    return value

def negated(value):
    return value * SIGN

FACTOR = SCALE = SIGN = 1
NAMES = {}
MARKER = Marker()
LOCK = threading.Lock()
LARGE = UNUSED = numpy.zeros(3 << 20)
handle = None
convert = unchanged

def open_handle():
    global handle
    handle = handle or open(__file__)

class Rows:
    def __init__(self):
        self.UNUSED = len(UNUSED)

    def __len__(self):
        return self.UNUSED and 1

    def __getitem__(self, index, marker=MARKER):
        open_handle()
        with LOCK:
            settings = [Scaler().scale * SCALE, Config.offset, project.settings.size, NAMES.get("a", 0), only_later]
        return numpy.array([*settings, convert(5), *(LARGE[each] for each in [0]), marker is MARKER], int)

def train(method):
    global FACTOR, SCALE, SIGN, UNUSED, convert, only_later
    FACTOR, Config.offset, project.settings.size, NAMES["a"], only_later = 2, 3, 4, 5, 6
    convert, SIGN = negated, -1
    UNUSED = UNUSED[1:]
    open_handle()
    loader = shardfeed.Loader(Rows(), as_="numpy", num_workers=1, multiprocessing_context=method)
    for SCALE in 2, 7:
        print(*next(iter(loader))[0], flush=True)

if __name__ == "__main__":
    if sys.argv[1] == "rank":
        multiprocessing.get_context("spawn").Process(target=train, args=[None]).start()
    else:
        train(sys.argv[1])
"""


@pytest.mark.parametrize("method", ["fork", "forkserver", "rank"])
def test_workers_see_what_forked_workers_see(tmp_path, method):
    (tmp_path / "project").mkdir()
    (tmp_path / "project/__init__.py").touch()
    (tmp_path / "project/settings.py").write_text("size = 0")
    result = run(tmp_path, SETTINGS, method)
    assert result.stdout.splitlines() == ["4 3 4 5 6 -5 0 1", "14 3 4 5 6 -5 0 1"], result.stderr


TRANSFORMS = """
import multiprocessing, sys
import numpy, shardfeed

WEIGHTS = numpy.ones(int(sys.argv[1]), int)

def scale(row):
    return {"x": row["x"] * WEIGHTS[0]}

class Rows:
    def __len__(self):
        return 1000

    def __getitem__(self, index):
        return scale({"x": 1})

def report(read):
    try:
        print(read())
    except RuntimeError as error:
        print(*str(error).partition(" in worker 0 than")[0].split()[-4:])

def write(path, data, **options):
    shardfeed.write(path, data, num_workers=1, **options)
    return shardfeed.Dataset(path)[999]["x"]

if __name__ == "__main__":
    multiprocessing.set_start_method("spawn", force=True)
    WEIGHTS *= 3
    for data, transform in ([{"x": 1}], scale), (shardfeed.Stream("rows.jsonl", transform=scale), None):
        report(lambda: next(iter(shardfeed.Loader(data, transform=transform, as_="numpy", num_workers=1)))["x"][0])
    report(lambda: write("shards", [{"x": 1}] * 1000, transform=scale))
    import torch
    shardfeed._writing.rows._HAS_LOADER = False  # as on Windows
    report(lambda: write("windows", Rows()))
"""


@pytest.mark.parametrize("length, want", [(1, "3"), (3 << 20, "__main__.WEIGHTS has another value")])
def test_small_values_are_sent_and_large_ones_must_be_equal(tmp_path, length, want):
    (tmp_path / "rows.jsonl").write_text('{"x": 1}\n')
    result = run(tmp_path, TRANSFORMS, str(length))
    assert result.stdout.splitlines() == [want] * 4, result.stderr


def test_large_values_are_not_pickled(tmp_path):
    mapped = numpy.memmap(tmp_path / "sparse", "uint8", "w+", shape=1 << 40)
    for value in mapped, [torch.from_numpy(mapped)[:1]], bytes(17 << 20):
        assert global_variables._try_pickle(value) is None
    assert pickle.loads(global_variables._try_pickle([mapped[:2]]))[0].tolist() == [0, 0]
