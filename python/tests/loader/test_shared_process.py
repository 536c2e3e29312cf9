"""The Datasets in a program share one reader process."""

import os
import pickle
import select
import shutil
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy
import pytest
from process_handles import pidfd_open

from shardfeed import Dataset, mix
from test_loader_bad import children, in_child, left
from test_timeout import store  # noqa: F401


def write_npy(folder, number):
    folder.mkdir(exist_ok=True)
    numpy.save(folder / "x.npy", numpy.arange(5) + 5 * number)
    return folder / "x.npy"


def first_value(data):
    [value] = data[0].values()
    return value


def wait_until(condition):
    """Poll until condition() is true, and fail after two minutes."""
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline, "timed out waiting for the condition"
        select.select([], [], [], 0.01)


def test_many_datasets_share_one_reader_process(table):
    path = table(100)
    before = left()
    with ThreadPoolExecutor(4) as threads:
        sets = list(threads.map(lambda number: Dataset(path, columns=["label"]), range(50)))
        sets += list(threads.map(lambda data, number: data.select([number]), sets, range(50)))
        sets += pickle.loads(pickle.dumps(sets[97:]))
        assert list(threads.map(first_value, sets * 3)) == ([0] * 50 + [*range(50), 47, 48, 49]) * 3
    assert len(mix(sets[:100], [1] * 100)) == 5050
    assert len({data._feed.process.pid for data in sets}) == 1
    assert left()[1] <= before[1] + 5  # a socket for each thread, and one for messages
    pid = sets[0]._feed.process.pid
    del sets
    assert left() == before and not os.path.exists(f"/proc/{pid}")


def test_deleted_dataset_closes_its_files(table, tmp_path):
    other = Dataset(write_npy(tmp_path, 1))
    process = Path(f"/proc/{other._feed.process.pid}")
    assert first_value(other) == 5
    descriptors = len(os.listdir(process / "fd"))
    for _ in range(20):
        data = Dataset(table(10))
        assert data[9]["label"] == data.select([9])[0]["label"] == 9
        with pytest.raises(FileNotFoundError):
            Dataset(tmp_path / "nothing")
    assert table(10) in (process / "maps").read_text()
    del data
    wait_until(lambda: table(10) not in (process / "maps").read_text())
    wait_until(lambda: len(os.listdir(process / "fd")) <= descriptors + 2)
    assert first_value(other) == 5


def test_dataset_uses_cwd_and_environment_at_creation(tmp_path, monkeypatch):
    sets = []
    for number in range(2):
        monkeypatch.chdir(write_npy(tmp_path / str(number), number).parent)
        sets.append(Dataset("x.npy"))
    shutil.rmtree(tmp_path / "1")
    monkeypatch.chdir(write_npy(tmp_path / "1", 2).parent)
    sets.append(Dataset("x.npy"))
    assert list(map(first_value, sets)) == [0, 5, 10]
    Path("a.jsonl").write_text('{"x": 1}')
    for name in "ab":
        monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / name))
        sets.append(Dataset("a.jsonl"))
        assert any((tmp_path / name).rglob("*.arrow"))


def test_killed_reader_process_is_restarted(table, tmp_path):
    (tmp_path / "a.jsonl").write_text('{"x": [1, 2]}')
    sets = [Dataset(table(10)), Dataset(tmp_path / "a.jsonl").bucket(4)]
    rows = [repr(data[0]) for data in sets]
    sets[0]._feed.process.kill()
    assert [repr(data[0]) for data in sets] == rows
    sets[0]._feed.process.kill()
    sets.append(Dataset(table(10)))
    assert [repr(data[0]) for data in sets] == [*rows, rows[0]]
    assert len({data._feed.process.pid for data in sets}) == 1


def test_datasets_are_readable_in_forked_child(tmp_path):
    sets = [Dataset(write_npy(tmp_path / str(number), number)) for number in range(3)]
    assert first_value(sets[0]) == 0

    def read_and_drop():
        values = list(map(first_value, sets))
        sets.clear()
        return values, children()

    assert in_child(read_and_drop) == "([0, 5, 10], [])"
    table = sets[1]._feed
    assert first_value(sets[1]) == 5 and sets[1]._feed is table  # the child did not close the parent's dataset
    table.close()  # simulate the parent deleting the Dataset after the fork
    assert in_child(lambda: (list(map(first_value, sets)), len(children()))) == "([0, 5, 10], 1)"


def test_interrupted_open_does_not_affect_other_datasets(tmp_path, store):  # noqa: F811
    data = Dataset(write_npy(tmp_path / "local", 1))
    table = data._feed

    def interrupt(request):
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
        request.connection.recv(1)  # blocks until the reader process disconnects
        hung_up.set()

    hung_up, store.fault = threading.Event(), interrupt
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    with pytest.raises(KeyboardInterrupt):
        Dataset(store.url + "/0.parquet")
    signal.signal(signal.SIGINT, handler)
    assert hung_up.wait(25)  # shorter than the request's timeout
    assert first_value(data) == 5 and data._feed is table


def test_reader_exits_with_parent_even_if_a_fork_survives(table):
    program = (
        "import os, sys, shardfeed\ndata = shardfeed.Dataset(sys.argv[1])\n"
        "if os.fork(): print(data._feed.process.pid, flush=True)\nsys.stdin.read()"
    )
    with subprocess.Popen(
        [sys.executable, "-c", program, table(10)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as python:
        process = pidfd_open(int(python.stdout.readline()))
        python.kill()
        assert select.select([process], [], [], 60)[0]
        os.close(process)
