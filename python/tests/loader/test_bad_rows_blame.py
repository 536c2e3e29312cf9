"""skip_bad skips errors caused by a row's data, but not errors caused by the machine or the job scheduler."""

import asyncio
import errno
import io
import itertools
import json
import multiprocessing
import os
import signal
import socket
import sqlite3
import subprocess
import sys
import tarfile
import urllib.error

import numpy
import pytest

from shardfeed import Dataset, Loader, Stream, write
from shardfeed._data.blame import is_bad_row
from shardfeed._workers.monitoring.diagnostics import Diagnostics
from shardfeed._workers.processes.worker import Worker
from test_workers import Samples, torch

Image = pytest.importorskip("PIL.Image")


class Panic(BaseException):
    """Imitates pyo3's PanicException, which does not derive from Exception."""


def throw(error):
    raise error


def reraise_as_value_error(fail):
    try:
        fail()
    except BaseException:
        raise ValueError("can't tokenize") from None


def fail_in_fallback_decoder():
    try:
        import no_such_decoder  # noqa: F401
    except ImportError:
        json.loads("{")


def raise_from_signal_handler(number=signal.SIGUSR1):
    before = signal.signal(number, lambda *_: throw(ValueError("time is up")))
    try:
        signal.raise_signal(number)
    finally:
        signal.signal(number, before)


class OrderCancelled(ValueError):
    pass


def make_png():
    file = io.BytesIO()
    Image.effect_noise((32, 32), 50).save(file, "PNG")
    return file.getvalue()


def raises_bad_row_error(fail):
    """Call `fail`, and return whether its exception is classified as a bad row."""
    try:
        fail()
    except BaseException as error:
        return is_bad_row(error)
    pytest.fail("expected the function to raise an exception")


def make_http_error(status):
    return urllib.error.HTTPError("http://127.0.0.1/a.jpg", status, "", {}, None)


def test_data_errors_count_as_bad_rows():
    for fail in [
        lambda: open("/no/such/photo.jpg"),
        lambda: Image.open(io.BytesIO(make_png()[:200])).load(),
        lambda: int("out of memory"),
        lambda: torch.ones(2) + torch.ones(3),
        lambda: throw(Panic("index out of bounds")),
        lambda: throw(make_http_error(404)),
        lambda: throw(OrderCancelled()),
        lambda: throw(subprocess.CalledProcessError(1, "ffmpeg")),
        lambda: throw(sqlite3.OperationalError("no such column")),
        lambda: raise_from_signal_handler(signal.SIGALRM),
        fail_in_fallback_decoder,
    ]:
        assert raises_bad_row_error(fail) and raises_bad_row_error(lambda: reraise_as_value_error(fail))  # noqa: B023


def test_system_errors_do_not_count_as_bad_rows():
    errors = [OSError(number, "") for number in (errno.ENOMEM, errno.ENOSPC, errno.EMFILE, errno.EIO, errno.ESTALE)]
    errors += [
        ConnectionResetError(),
        TimeoutError(),
        subprocess.TimeoutExpired("ffmpeg", 1),
        make_http_error(503),
        asyncio.CancelledError(),
    ]
    errors += [KeyboardInterrupt(), SystemExit(), RuntimeError("can't start new thread"), torch.cuda.OutOfMemoryError()]
    errors += [sqlite3.OperationalError("database is locked"), subprocess.CalledProcessError(-signal.SIGKILL, "ffmpeg")]
    fails = [lambda error=error: throw(error) for error in errors]
    fails += [
        lambda: numpy.empty(2**60, "u1"),
        lambda: torch.empty(2**60),
        lambda: __import__("no_such_decoder"),
        raise_from_signal_handler,
    ]
    for fail in fails:
        assert not raises_bad_row_error(fail) and not raises_bad_row_error(lambda: reraise_as_value_error(fail))  # noqa: B023


def test_bad_row_is_recognized_inside_unrelated_except_block():
    try:
        raise MemoryError
    except MemoryError:
        assert raises_bad_row_error(lambda: 1 / 0)


@pytest.fixture(params=["map-style", "transform", "stream", "batched stream", "write"])
def read(request, tmp_path):
    """Return a function that loads 8 rows, raising a given error at row 5, and returns the loaded IDs."""
    path = tmp_path / "rows.jsonl"
    path.write_text("".join(json.dumps({"id": row}) + "\n" for row in range(8)))

    def rows(error, skip_bad, workers):
        def transform(row):
            return throw(error) if row["id"] == 5 else row

        if request.param == "write":
            write(tmp_path / "out", Dataset(path, skip_bad=skip_bad), transform=transform, num_workers=workers)
            return set(Dataset(tmp_path / "out").column("id").tolist())
        if request.param == "map-style":
            data, options = Samples(8, lambda i: transform({"id": i})), {"skip_bad": skip_bad}
        elif request.param == "transform":
            data, options = path, {"skip_bad": skip_bad, "transform": transform}
        elif request.param == "stream":
            data, options = Stream(path, transform=transform, skip_bad=skip_bad, lanes=1), {}
        else:
            data, options = (
                Stream(
                    path, transform=lambda rows: list(map(transform, rows)), batched=True, skip_bad=skip_bad, lanes=1
                ),
                {},
            )
        with Loader(data, 8, num_workers=workers, **options) as loader:
            return set(next(iter(loader))["id"].tolist())

    return rows


@pytest.mark.parametrize("workers", [0, 1])
def test_memory_error_is_not_skipped(read, workers):
    with pytest.raises(MemoryError):
        read(MemoryError(), 10, workers)


@pytest.mark.parametrize("workers", [0, 1])
def test_rust_panic_counts_as_a_bad_row(read, workers):
    with pytest.raises(RuntimeError, match=r"(?s)Panic: no such token.*row 5"):
        read(Panic("no such token"), 0, workers)
    with pytest.warns(UserWarning, match="[Ss]kipping.*row 5.*Panic"):
        assert read(Panic("no such token"), 10, workers) == {0, 1, 2, 3, 4, 6, 7}


def test_keyboard_interrupt_is_not_skipped(read):
    with pytest.raises(KeyboardInterrupt):
        read(KeyboardInterrupt(), 10, 0)


SUBMITIT = """
import os, signal, sys, shardfeed, submitit

def transform(row):
    if row["id"] == 20 and not os.path.exists("signalled"):
        open("signalled", "w").close()
        signal.raise_signal(signal.SIGUSR2)
    return row

with open("rows.jsonl", "w") as file:
    file.writelines('{"id": %d}\\n' % row for row in range(40))
executor = submitit.LocalExecutor("logs")
executor.update_parameters(timeout_min=int(sys.argv[1]))
shardfeed.write("out", shardfeed.Stream("rows.jsonl", skip_bad=10), transform=transform, executor=executor, tasks=1)
"""


@pytest.mark.parametrize(
    "minutes", [60, 5], ids=["preempted", "time limit"]
)  # submitit attributes a signal in the last ten minutes to the time limit
def test_submitit_requeues_task_without_losing_rows(tmp_path, minutes):
    pytest.importorskip("submitit")
    subprocess.run([sys.executable, "-c", SUBMITIT, str(minutes)], cwd=tmp_path, check=True, timeout=300)
    assert (tmp_path / "signalled").exists()
    assert Dataset(tmp_path / "out").column("id").tolist() == list(range(40))


def write_incomplete_tar(path, member):
    """Write a tar archive of 10 samples, in which sample 7 lacks the file with extension `member`."""
    with tarfile.open(path, "w") as archive:
        for key, (extension, content) in itertools.product(
            range(10), [("png", make_png()), ("txt", b"a photo"), ("cls", b"3")]
        ):
            if (key, extension) != (7, member):
                info = tarfile.TarInfo(f"{key}.{extension}")
                info.size = len(content)
                archive.addfile(info, io.BytesIO(content))
    return path


@pytest.mark.parametrize("member", ["png", "txt", "cls"])
@pytest.mark.parametrize("kind", [Dataset, Stream])
def test_incomplete_tar_sample_is_a_bad_row(tmp_path, kind, member):
    path = write_incomplete_tar(tmp_path / "0.tar", member)

    def keys(**options):
        with Loader(kind(path, image_size=4, **options), 10) as loader:
            return set(map(int, next(iter(loader))["__key__"]))

    with pytest.raises((OSError, ValueError), match=f"{member}.*set (or increase )?skip_bad"):
        keys()
    assert keys(skip_bad=1) == set(range(10)) - {7}
    if member != "png":
        assert keys(skip_bad=1, columns=["__key__", "png"]) == set(range(10))
        assert keys(skip_bad=1, fill={"txt": "", "cls": 0}) == set(range(10))


def test_no_exit_code_is_reported_for_a_running_worker():
    ours, theirs = socket.socketpair()
    process = multiprocessing.get_context("fork").Process(target=signal.pause)
    process.start()
    try:
        with ours, theirs:
            worker = Worker(0, ours, None, "spawn", {}, Diagnostics())
            worker.process = process
            message = worker.report_exit() + worker.advice()
    finally:
        os.kill(process.pid, signal.SIGKILL)
        process.join()
    assert "exit code" not in message and "re-imports the main module" in message


def test_cuda_error_in_forked_worker_suggests_zero_workers(read):
    with pytest.raises(RuntimeError, match="num_workers=0"):
        read(RuntimeError("Cannot re-initialize CUDA in forked subprocess. Use the 'spawn' start method"), 10, 1)
