"""What goes wrong: wrong arguments, dead processes, forks, kept batches."""

import gc
import os
import pathlib
import signal
import subprocess
import sys
import time

import numpy
import pytest

from shardfeed import Loader
from test_loader import make, numbers


def children():
    """The processes that this one has started, also those that have ended."""
    return [int(p) for p in pathlib.Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()]


def left():
    """What a Loader could leave behind: processes, descriptors, mappings."""
    gc.collect()
    maps = pathlib.Path("/proc/self/maps").read_text()
    return len(children()), len(os.listdir("/proc/self/fd")), maps.count("memfd:shardfeed")


@pytest.mark.parametrize(
    "options, error, message",
    [
        (dict(batch_size=0), ValueError, "batch_size must be .*, but got 0"),
        (dict(batch_size=2.5), TypeError, "batch_size must be .*, but got 2.5"),
        (dict(batch_size=2**40), ValueError, "batch_size"),
        (dict(columns=["imag"]), ValueError, "imag.*image"),
        (dict(columns="image"), TypeError, "columns=.'image'."),
        (dict(columns=[]), ValueError, "columns"),
        (dict(columns=[0]), TypeError, "list of column names"),
        (dict(rank=2, world_size=2), ValueError, "from 0 to 1"),
        (dict(rank=-1, world_size=2), ValueError, "rank must be .*, but got -1"),
        (dict(rank=1), ValueError, "Invalid rank 1"),
        (dict(world_size=2), ValueError, "rank is required"),
        (dict(order="random"), ValueError, "order.*shuffled"),
        (dict(tail="cut"), ValueError, "tail.*uneven"),
        (dict(seed=-1), ValueError, "seed must be .*, but got -1"),
        (dict(num_workers=-1), ValueError, "num_workers must be .*, but got -1"),
        (dict(num_workers=10**6), ValueError, "invalid num_workers 1000000"),
        (dict(prefetch_factor=0), ValueError, "prefetch_factor must be .*, but got 0"),
        (dict(prefetch_factor=10**9), ValueError, "cannot prefetch .* batches"),
        (dict(as_="tensorflow"), ValueError, "as_"),
        (dict(image_size=8), ValueError, "no column contains images"),
        (dict(image_flip=True), ValueError, "no column contains images"),
        (dict(max_length=8), ValueError, "max_length"),
        (dict(fill=[0]), TypeError, "keyed by column name"),
        (dict(fill={"other": 0}), ValueError, "fill values are specified for columns that are not read"),
        (dict(fill={"label": "a"}), ValueError, "the fill value is a string for non-text column .label"),
        (dict(fill={"label": None}), TypeError, "fill value for column 'label'.*but got None"),
        (dict(fill={"label": 2**60 + 1}), ValueError, "1152921504606846977 for column 'label' cannot be represented exactly"),
        (dict(fill={"label": numpy.int64(2**60 + 1)}), ValueError, "1152921504606846977 for column 'label' cannot be represented exactly"),
        (dict(pad={"label": 2**60 + 1}), ValueError, "1152921504606846977 for column 'label' cannot be represented exactly"),
        (dict(pad={"label": "a"}), TypeError, "pad value for column 'label'.*but got 'a'"),
        (dict(skip_bad=-1), ValueError, "skip_bad must be .*, but got -1"),
        (dict(tokens=0), ValueError, "tokens must be .*, but got 0"),
        (dict(token_type="word"), TypeError, "word"),
    ],
)
def test_wrong_arguments(table, options, error, message):
    data = table(10)
    before = left()
    with pytest.raises(error, match=message):
        Loader(data, **{"as_": "numpy", **options})
    assert left() == before


def test_no_such_data(tmp_path):
    with pytest.raises(FileNotFoundError, match="nowhere"):
        make(tmp_path / "nowhere")


def test_no_command(table, monkeypatch):
    monkeypatch.setenv("SHARDFEED_COMMAND", "/nowhere")
    with pytest.raises(FileNotFoundError, match="pip install"):
        make(table(10))


def test_truncated_file(table, tmp_path):
    for file in pathlib.Path(table(100000)).iterdir():
        (tmp_path / file.name).write_bytes(file.read_bytes())
    loader = make(tmp_path, 100, shuffle=False)
    os.truncate(tmp_path / "part-00001.arrow", 4096)
    with pytest.raises(OSError, match="part-00001.arrow.*truncated"):
        for _ in loader:
            pass


def test_failure_of_another_loop(table, tmp_path):
    for file in pathlib.Path(table(100000)).iterdir():
        (tmp_path / file.name).write_bytes(file.read_bytes())
    loader = make(tmp_path, 1000, shuffle=False)
    os.truncate(tmp_path / "part-00001.arrow", 4096)
    bad, good = loader.epoch(0, skip=32), loader.epoch(0)
    next(bad)
    for _ in range(20):
        next(good)  # this receives the failure
    with pytest.raises(OSError, match="truncated"):
        next(bad)
    with pytest.raises(RuntimeError, match="another iteration"):
        next(good)


def test_kept_batches_stay(table):
    loader = make(table(1000), 10)
    kept = []
    for _ in range(5):
        for batch in loader:
            image = batch["image"]
            keep = [image, image[3:5], memoryview(image), numpy.from_dlpack(image), image.reshape(-1)[::2]]
            keep = keep[batch.index % 5]
            kept.append((batch.samples, batch.index, keep, numpy.array(keep)))
    assert len(kept) == 500
    del loader, batch, image
    for samples, index, keep, copy in kept:
        assert (numpy.asarray(keep) == copy).all()


def test_memory_is_used_again(table):
    loader = make(table(1000), 10, num_workers=2, prefetch_factor=16)
    for _ in range(10):
        for _ in loader:
            pass
    assert len(loader._feed.slots) <= 64


def test_nothing_is_left(table):
    data = table(100)
    before = left()

    def stop():
        for _ in make(data, 10):
            break

    def fail():
        with pytest.raises(ZeroDivisionError):
            for _ in make(data, 10):
                1 / 0

    def delete():
        loader = make(data, 10)
        batches = iter(loader)
        next(batches)
        del loader, batches

    def interrupt():
        signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell may have started this with SIGINT ignored
        with pytest.raises(KeyboardInterrupt):
            for batch in make(data, 10):
                signal.raise_signal(signal.SIGINT)

    for loop in [stop, fail, delete, interrupt]:
        loop()
        assert left() == before, loop
    for _ in range(100):
        list(make(data, 50))
    assert left() == before


def test_interrupted_wait(table):
    """An interrupt while the loop waits for a batch: the next loop is whole."""
    loader = make(table(1000), 1)
    signal.signal(signal.SIGALRM, signal.default_int_handler)
    try:
        for delay in numpy.linspace(0.001, 0.02, 10):
            with pytest.raises(KeyboardInterrupt):
                signal.setitimer(signal.ITIMER_REAL, delay)
                while True:
                    for _ in loader:
                        pass
            assert sorted(sum((numbers(b) for b in loader), [])) == list(range(1000))
    finally:
        signal.signal(signal.SIGALRM, signal.SIG_DFL)


@pytest.mark.parametrize("pause", [0, 0.3])
def test_the_program_dies(table, pause):
    loader = make(table(1000), 1)
    began, steps = None, 0
    with pytest.raises(RuntimeError, match="killed by signal 9"):
        while True:
            for batch in loader:
                if began is None:
                    os.kill(loader._feed.process.pid, signal.SIGKILL)
                    began = time.monotonic()
                    if pause:
                        os.waitid(os.P_PID, loader._feed.process.pid, os.WEXITED | os.WNOWAIT)
                steps += 1
                time.sleep(pause)
    assert time.monotonic() - began < 10
    assert steps <= 3 or not pause  # a slow loop doesn't first get all batches that are ready
    assert numbers(batch) == batch.samples.tolist()
    assert len(list(loader)) == 1000  # a new process


LOOP = """
import os, sys, time
from shardfeed import Loader
loader = Loader(sys.argv[1], as_="numpy")
for batch in loader:
    if sys.argv[2] == "fork" and os.fork() == 0:
        os.read(0, 1)  # holds the socket open until the test ends
        os._exit(0)
    print(loader._feed.process.pid, flush=True)
    if sys.argv[2] == "exit":
        sys.exit()
    if sys.argv[2] == "_exit":
        os._exit(0)
    time.sleep(60)
"""


@pytest.mark.parametrize("how", ["kill", "terminate", "fork", "exit", "_exit"])
def test_python_dies(table, how):
    path = os.pathsep.join([str(pathlib.Path(__file__).parents[1]), os.environ.get("PYTHONPATH", "")])
    python = subprocess.Popen(
        [sys.executable, "-c", LOOP, table(100), how], stdin=subprocess.PIPE, stdout=subprocess.PIPE, env={**os.environ, "PYTHONPATH": path}
    )
    pid = int(python.stdout.readline())
    if how == "terminate":
        python.terminate()
    elif "exit" not in how:
        python.kill()
    python.wait()
    python.stdout.close()
    deadline = time.monotonic() + 20
    with python.stdin:
        while alive(pid):
            assert time.monotonic() < deadline
            time.sleep(0.01)


def alive(pid):
    try:
        fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")")[1].split()
        return fields[0] != "Z" or int(fields[17]) > 1
    except (FileNotFoundError, ProcessLookupError):
        return False


def in_child(function):
    """Call a function in a fork and return what it returns or raises, as text."""
    read, write = os.pipe()
    pid = os.fork()
    if pid == 0:
        try:
            text = str(function())
        except BaseException as e:
            text = repr(e)
        os.write(write, text.encode())
        os._exit(0)
    os.close(write)
    with open(read, "rb") as f:
        text = f.read().decode()
    os.waitpid(pid, 0)
    return text


def test_fork(table):
    loader = make(table(100), 10)
    assert in_child(lambda: len(list(loader))) == "10"  # not read yet: the child starts its own process
    batches = iter(loader)
    next(batches)
    for function in [lambda: list(loader), lambda: next(batches), lambda: list(loader.epoch(0))]:
        assert "Create the Loader in the process that iterates over it" in in_child(function)
    assert len(list(batches)) == 9  # the child has changed nothing


def test_fork_keeps_batches(table):
    loader = make(table(1000), 10)
    batches = iter(loader)
    batch = next(batches)
    read, write = os.pipe()
    pid = os.fork()
    if pid == 0:
        os.read(read, 1)  # until the parent has read everything
        os._exit(0 if numbers(batch) == batch.samples.tolist() else 1)
    del batch
    for _ in range(3):
        list(batches), [None for _ in loader]
    os.write(write, b"1")
    os.close(read), os.close(write)
    assert os.waitpid(pid, 0)[1] == 0


def test_many_kept_batches(table):
    """Memory grows, and is used again later."""
    loader = make(table(20000), 1)
    files = len(os.listdir("/proc/self/fd"))
    for _ in range(2):
        kept = list(loader)
        assert len(os.listdir("/proc/self/fd")) < files + 20
        assert all(numbers(batch) == batch.samples.tolist() for batch in kept)
        del kept
    slots = len(loader._feed.slots)
    for _ in loader:
        pass
    assert len(loader._feed.slots) == slots


def test_the_program_dies_between_loops(table):
    loader = make(table(100), 10)
    assert len(list(loader)) == 10
    loader._feed.process.kill()
    loader._feed.process.wait()
    assert [batch.epoch for batch in loader] == [1] * 10


def test_break_after_the_program_died(table, capfd):
    loader = make(table(1000), 1)
    for _ in loader:
        loader._feed.process.kill()
        loader._feed.process.wait()
        break
    assert len(list(loader)) == 1000
    assert capfd.readouterr().err == ""
