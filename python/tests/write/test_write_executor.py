"""write() produces the same output with an executor as in a single process."""

import gzip
import io
import itertools
import json
import multiprocessing
import os
import pickle
import random
import subprocess
import sys
import tarfile
import threading
import warnings
from concurrent.futures import Future, ProcessPoolExecutor, ThreadPoolExecutor
from functools import partial
from pathlib import Path

import numpy as np
import pytest

import shardfeed
from shardfeed._writing import job, probes, tasks

numbers = itertools.count()


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    """Run each test in its own working directory, with an empty cache."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))


class Serial:
    """A fake executor that pickles each task and runs it synchronously.

    The write task numbered `dies_at` fails as if its worker had died. `before` is called before each task runs.
    """

    def __init__(self, dies_at=None, before=lambda task: None):
        self.dies_at, self.before = dies_at, before
        self.written_tasks, self.sizes = [], []

    def submit(self, function, task):
        future, sent = Future(), pickle.dumps(task)
        task = pickle.loads(sent)
        self.before(task)
        if type(task) is tasks.WriteTask and task.number == self.dies_at:
            future.set_exception(ConnectionError("the worker is gone"))
            return future
        if type(task) is tasks.WriteTask:
            self.written_tasks.append(task.number)
            self.sizes.append(len(sent))
        future.set_result(pickle.loads(pickle.dumps(function(task))))
        return future


def pool(method="fork"):
    return ProcessPoolExecutor(2, multiprocessing.get_context(method))


def content(path):
    """Return the stored column types, the categories and the rows of the dataset at `path`."""
    data = shardfeed.Dataset(path)
    rows = [
        {name: np.asarray(value).tolist() for name, value in row.items()} for row in data.__getitems__(range(len(data)))
    ]
    return data._table["stored"], data.categories, rows


def written(data, **options):
    path = f"out-{next(numbers)}"
    count = shardfeed.write(path, data, **{"num_workers": 0, **options})
    result = content(path)
    assert count == len(result[2])
    return result


def files(*texts, suffix="jsonl"):
    """Create a directory with one file per argument (a string or a list of rows), and return its path."""
    path = Path(f"in-{next(numbers)}")
    path.mkdir()
    for n, text in enumerate(texts):
        text = text if isinstance(text, str) else "".join(json.dumps(row) + "\n" for row in text)
        (path / f"{n}.{suffix}").write_bytes(gzip.compress(text.encode()) if suffix.endswith(".gz") else text.encode())
    return str(path)


def corpus(count=4, rows=70):
    return files(*([{"n": file * rows + n} for n in range(rows)] for file in range(count)))


def shown(row):
    """Replace a row with its repr, which captures the key order and the value types."""
    return {"row": repr(row)}


def drawing(row):
    if random.random() < 0.2:
        return None
    return {"row": repr(row), "draws": [random.random(), np.random.random(), shardfeed.sample_seed()]}


def seeded(row):
    return {"seed": shardfeed.sample_seed()}


FACTOR = 1


def multiplied(row):
    return {"n": row["n"] * FACTOR}


def multiplied_late(row):
    return {"n": row["n"] * (FACTOR if row["n"] % 70 == 69 else 1)}


BAD_ROW = None


def multiplied_unless_bad(row):
    """Multiply every 140th row by FACTOR, and raise KeyError on the row numbered BAD_ROW."""
    if row["n"] == BAD_ROW:
        raise KeyError(BAD_ROW)
    return {"n": row["n"] * (FACTOR if row["n"] % 140 == 139 else 1)}


def multiplied_until_bad(row):
    """Multiply every 70th row by FACTOR, and raise KeyError on the row that $BAD_ROW specifies."""
    if str(row["n"]) == os.environ["BAD_ROW"]:  # the code hash does not cover environment variables
        raise KeyError(row["n"])
    return multiplied_late(row)


CACHE = {}


def multiplied_lazily(row):
    return {"n": row["n"] * CACHE.setdefault("factor", FACTOR)}


SEEN = set()


def unseen(row):
    if row["n"] in SEEN:
        return None
    SEEN.add(row["n"])
    return row


def unique(row):
    if unseen(row) is None:
        raise KeyError(row["n"])
    return row


def scaled(row):
    return {"n": row["n"] * int(os.environ.get("SCALE", 1))}


def changed_late(row):
    return {"n": row["n"] + (row["n"] == 135)}


def failing(row):
    """Raise ZeroDivisionError on rows 75, 175, 275 and so on."""
    return {"n": 1 // (row["n"] % 100 - 75)}


def dying(row):
    if row["n"] == 200 and not os.path.exists("died"):
        Path("died").touch()
        os._exit(9)
    return row


def warning(row):
    warnings.warn("a doubtful row", RuntimeWarning, stacklevel=1)
    return row


class Squares:
    def __len__(self):
        return 150

    def __getitem__(self, index):
        return {"n": index**2, "noise": random.random()}


class Noise(list):
    def __getitem__(self, index):
        return {"noise": random.random()}


def parquet():
    pyarrow = pytest.importorskip("pyarrow")
    pytest.importorskip("pyarrow.parquet").write_table(
        pyarrow.table({"n": np.arange(150, dtype="int16")}), "a.parquet", row_group_size=40
    )
    return "a.parquet"


COUNTED = {
    "list": lambda: [{"n": n if n < 140 else n / 2, "items": list(range(n % 3))} for n in range(150)],
    "columns": lambda: {"n": np.arange(150, dtype="uint8"), "text": [str(n) for n in range(150)]},
    "tuple": lambda: (np.arange(300.0).reshape(150, 2), np.arange(150)),
    "table": lambda: pytest.importorskip("pyarrow").table({"n": range(150)}),
    "map-style": Squares,
    "subclass of list": lambda: Noise(range(150)),
    "parquet": parquet,
    "selection": lambda: shardfeed.Dataset(corpus()).select(range(279, 0, -2)),
}


@pytest.mark.parametrize("kind", COUNTED)
def test_counted_data_has_the_rows_and_draws_of_one_process(kind):
    data = COUNTED[kind]()
    if kind in ("list", "columns", "parquet"):  # these sources use a different code path without a transform
        assert written(data, executor=Serial(), tasks=2) == written(data)
    assert written(data, transform=drawing, seed=3, executor=Serial(), tasks=2) == written(
        data, transform=drawing, seed=3
    )


def test_a_task_gets_only_its_own_rows():
    rows = np.arange(100_000.0).reshape(100, -1)
    for data in {"x": rows}, [{"x": row} for row in rows]:
        executor = Serial()
        shardfeed.write(f"out-{next(numbers)}", data, executor=executor, tasks=2)
        assert max(executor.sizes) < 0.6 * rows.nbytes


def tars():
    path = Path(files())
    for n in range(3):
        with tarfile.open(path / f"{n}.tar", "w") as archive:
            for name, value in [
                (f"{n}{k}.{kind}", text)
                for k in range(3)
                for kind, text in (("cls", str(k)), ("json", f'{{"a": {n}}}'))
            ]:
                member = tarfile.TarInfo(name)
                member.size = len(value)
                archive.addfile(member, io.BytesIO(value.encode()))
    return str(path)


# Sources whose later files are compatible with the types inferred from the first rows.
FITTING = {
    "narrower": lambda: files([{"x": 0.5, "k": "a"}], [{"k": "b", "x": 1}], [{"x": None}], suffix="jsonl.gz"),
    "empty files": lambda: files("", [{"x": 1}], "", [{"x": 2}]),
    "mixed": lambda: files([{"x": 1}, {"x": "a"}, {"x": {"y": 1}}], [{"x": 2.5}], [{"x": [1, 2]}]),
    "repeated key": lambda: files([{"x": 1}], '{"x": 2, "x": 3}\n'),
    "csv": lambda: files("a,b\nx,1.5\n", "b,a\n2,007\n", "a,b\n", "a\ny\n", suffix="csv"),
    "text": lambda: files("one\ntwo\n", "three\n", suffix="txt"),
    "tar": tars,
}

# Sources in which a later file changes the types or columns of earlier rows.
WIDENING = {
    "float": lambda: files([{"x": 1}], [{"x": 1.5}]),
    "text": lambda: files([{"x": 1.5}, {"x": 1}], [{"x": "a"}]),
    "null": lambda: files([{"x": None, "k": 1}], [{"x": 1, "k": 1}], [{"x": 1.5, "k": 1}]),
    "late key": lambda: files([{"x": 1}], [{"x": 1}, {"x": 2, "z": "a", "k": 1}]),
    "late null": lambda: files([{"x": 1}], [{"x": 1, "k": None}]),
    "large integer": lambda: files([{"x": 0.5}], [{"x": 2**53 + 1}]),
    "csv text": lambda: files("a,b\n007,x\n", "a,b\nseven,y\n", suffix="csv"),
    "csv column": lambda: files("a,b\n1,x\n", "a,b,c\n1,y,2\n", suffix="csv"),
}


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("kind", FITTING)
def test_uncounted_files_have_the_rows_of_one_process(kind):
    path = FITTING[kind]()
    assert written(path, transform=shown, executor=Serial(), tasks=2) == written(path, transform=shown)


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("kind", WIDENING)
def test_a_later_type_is_an_error_unless_a_dataset_knows_it(kind):
    """Passing a Dataset instead of a path avoids the error, because it infers the schema from all files."""
    path = WIDENING[kind]()
    with pytest.raises((ValueError, OSError), match=r"(?s)1\.(jsonl|csv).*types.*shardfeed\.Stream.*index"):
        written(path, transform=shown, executor=Serial(), tasks=1)
    if kind in ("text", "null", "late key", "csv text", "csv column"):
        data = shardfeed.Dataset(path)
        assert written(data, transform=shown, executor=Serial(), tasks=1) == written(data, transform=shown)


@pytest.mark.filterwarnings("ignore:.*read as text to preserve the values")
def test_options_of_datasets_and_streams():
    path = files("c,n,other\nb,1,1\n", "c,n,other\na,,x\n", suffix="csv")
    options = {"columns": ["n", "c"], "fill": {"n": 7}}
    expected = written(shardfeed.Dataset(path, types={"c": "category"}, **options))
    assert expected[1] == {"c": ["a", "b"]}
    assert written(shardfeed.Dataset(path, types={"c": "category"}, **options), executor=Serial()) == expected
    assert written(shardfeed.Stream(path, types={"c": ["a", "b"]}, **options), executor=Serial()) == expected
    assert written(shardfeed.Stream(parquet()))[2] == [{"n": n} for n in range(150)]
    with pytest.raises(TypeError, match="a Stream with a fixed length"):
        written(shardfeed.Stream(path, shown, length=5), executor=Serial())


def test_a_list_of_paths():
    first, others = (
        files([{"a": 1, "b": "x"}]),
        files([{"b": "y", "a": 2}], [{"b": "z", "a": 3}], [{"a": 0.5, "b": ""}]),
    )
    paths, executor = [f"{first}/0.jsonl", f"{others}/[01].jsonl", f"{others}/0.jsonl"], Serial()
    assert written(paths, executor=executor) == written(paths)
    assert executor.written_tasks == [0, 1, 2, 3]
    assert len({row["seed"] for row in written(shardfeed.concat(paths), transform=seeded, executor=Serial())[2]}) == 4
    with pytest.raises(ValueError, match=r"'a' is float64 in the first rows of .*2\.jsonl, but int64"):
        written([*paths, f"{others}/2.jsonl"], executor=Serial())


def test_each_row_of_a_long_uncounted_file_has_its_own_seed():
    rows = written(shardfeed.Stream(corpus(1, 300)), transform=seeded)[2]  # Go sends 256 rows at a time
    assert len({row["seed"] for row in rows}) == 300


def test_draws_in_uncounted_files_depend_on_neither_tasks_nor_threads():
    path, interval = corpus(), sys.getswitchinterval()
    expected = written(shardfeed.Stream(path), transform=drawing, num_workers=2)
    assert len({row["draws"][0] for row in expected[2]}) == len(expected[2])
    assert written(path, transform=drawing, executor=Serial(), tasks=3) == expected
    sys.setswitchinterval(1e-5)
    try:
        with ThreadPoolExecutor(4) as threads:
            assert written(path, transform=drawing, executor=threads) == expected
    finally:
        sys.setswitchinterval(interval)
    assert not list(Path("cache").rglob("*.arrow"))


def test_the_heartbeats_of_dask_leave_the_draws_alone():
    ioloop = pytest.importorskip("tornado.ioloop")
    sizeof = pytest.importorskip("dask.sizeof").sizeof

    def interrupted(row):
        ioloop.random.random()  # the worker's event loop does both at any time
        sizeof(list(range(100)))
        return drawing(row)

    with ThreadPoolExecutor(1) as thread:
        assert written(range(9), transform=interrupted, executor=thread) == written(range(9), transform=drawing)


def test_skip_bad_is_for_all_tasks_together():
    path = files(*(f'{{"n": {n}}}\n{{"n": \n{{"n": 75}}\n' for n in range(3)))
    with pytest.warns(UserWarning, match="(?i)skipping"):
        data = shardfeed.Dataset(path, skip_bad=3)
        assert written(data, transform=failing, executor=Serial()) == written(data, transform=failing)
    with pytest.warns(UserWarning, match="(?i)skipping"), pytest.raises(OSError, match="exceeds skip_bad=2"):
        written(shardfeed.Stream(path, skip_bad=2), executor=Serial())


def test_files_that_change_meanwhile():
    path = corpus(2)
    with pytest.warns(UserWarning, match=r"added.*new\.jsonl"):
        rows = written(path, executor=Serial(before=lambda task: Path(path, "new.jsonl").write_text('{"n": 0}\n')))[2]
    assert len(rows) == 140
    with pytest.raises(OSError, match=r"0\.jsonl has changed"):
        written(
            path,
            executor=Serial(before=lambda task: task.number == 1 and Path(path, "0.jsonl").write_text('{"n": 0}\n')),
        )


@pytest.mark.parametrize("counted", [False, True])
def test_resume(counted, monkeypatch):
    data = [{"n": n} for n in range(280)] if counted else corpus()
    with pytest.raises(RuntimeError, match="failed to complete task 2.*the worker is gone.*resume=True"):
        shardfeed.write("out", data, transform=scaled, executor=Serial(dies_at=2), tasks=4)
    executor = Serial()
    for source, options in (
        (data[1:] if counted else corpus(), {}),
        (data, {"seed": 1}),
        (data, {"transform": changed_late}),
    ):
        message = "a different write" if "transform" in options else "written with different settings"
        with pytest.raises(ValueError, match=message):
            shardfeed.write("out", source, **{"transform": scaled, **options}, executor=executor, resume=True)
    with monkeypatch.context() as patch, pytest.raises(ValueError, match="have different values"):
        patch.setenv("SCALE", "2")
        shardfeed.write("out", data, transform=scaled, executor=executor, resume=True)
    for _ in range(2):
        assert shardfeed.write("out", data, transform=scaled, executor=executor, tasks=3, resume=True) == 280
    assert executor.written_tasks == [2, 3]
    assert content("out")[2] == [{"n": n} for n in range(280)]


def test_workers_with_different_settings(monkeypatch):
    def move_to_worker(task):  # each task gets a new worker; the worker of part 1 has a different FACTOR
        monkeypatch.setattr(tasks, "_code_hashes", {})
        monkeypatch.setitem(globals(), "FACTOR", 2 if type(task) is tasks.WriteTask and task.number == 1 else 1)

    path = corpus(3)
    for executor in Serial(before=move_to_worker), Serial():
        with pytest.raises(ValueError, match="workers do not all have the same code.*have different values"):
            shardfeed.write("out", path, transform=multiplied, executor=executor, resume=True)
    with pytest.raises(ValueError, match="without an executor, .* started with one; pass an executor to write"):
        shardfeed.write("out", path, transform=multiplied, resume=True)


@pytest.mark.parametrize("odd", [0, 1])
def test_workers_that_differ_only_in_a_late_row(monkeypatch, odd):
    def move_to_worker(task):
        monkeypatch.setattr(tasks, "_code_hashes", {})
        monkeypatch.setitem(globals(), "FACTOR", 2 if type(task) is tasks.WriteTask and task.number == odd else 1)

    data = [{"n": n} for n in range(140)]
    for _ in "the write", "its resume":
        with pytest.raises(ValueError, match="workers do not all have the same code.*have different values"):
            shardfeed.write(
                "out", data, transform=multiplied_late, executor=Serial(before=move_to_worker), tasks=2, resume=True
            )


def test_different_workers_that_fill_a_cache(monkeypatch):
    workers = [({}, {}, 1), ({}, {}, 2)]

    def move_to_worker(task):
        hashes, cache, factor = workers[task.number if type(task) is tasks.WriteTask else 0]
        monkeypatch.setattr(tasks, "_code_hashes", hashes)
        monkeypatch.setitem(globals(), "CACHE", cache)
        monkeypatch.setitem(globals(), "FACTOR", factor)

    with pytest.raises(ValueError, match="workers do not all have the same code.*have different values"):
        written(corpus(2), transform=multiplied_lazily, executor=Serial(before=move_to_worker))


@pytest.mark.filterwarnings("ignore:the transform or the source may have changed")
@pytest.mark.parametrize("bad_row", [90, 140])  # the first run fails within part 0, or just after it
def test_different_workers_resume_after_a_changed_setting(monkeypatch, bad_row):
    def move_to_worker(task):
        monkeypatch.setattr(tasks, "_code_hashes", {})
        monkeypatch.setitem(
            globals(), "FACTOR", 2 if type(task) is tasks.WriteTask and task.number == bad_row // 140 else 1
        )

    def write(executor):
        shardfeed.write(
            "out",
            [{"n": n} for n in range(280)],
            transform=multiplied_unless_bad,
            executor=executor,
            tasks=2,
            resume=True,
        )

    monkeypatch.setitem(globals(), "BAD_ROW", bad_row)
    with pytest.raises(KeyError):
        write(Serial())
    monkeypatch.setitem(globals(), "BAD_ROW", None)
    with pytest.raises(ValueError, match="workers do not all have the same code.*have different values"):
        write(Serial(before=move_to_worker))


class Retrying(Serial):
    """A fake executor that runs each write task once per attempt, each time on a new simulated worker.

    An attempt is a pair: the worker's value of FACTOR, and the row at which the worker fails.
    """

    def __init__(self, monkeypatch, *attempts):
        super().__init__()
        self.monkeypatch, self.attempts = monkeypatch, attempts

    def submit(self, function, task):
        for factor, bad_row in self.attempts if type(task) is tasks.WriteTask else self.attempts[-1:]:
            with self.monkeypatch.context() as worker:
                worker.setattr(tasks, "_code_hashes", {})
                worker.setitem(globals(), "FACTOR", factor)
                worker.setenv("BAD_ROW", str(bad_row))
                future = super().submit(function, task)
        return future


@pytest.mark.parametrize("factor", [1, 2])
def test_other_workers_resume_a_part(monkeypatch, factor):
    def write(*attempts):
        rows = [{"n": n} for n in range(280)]
        return shardfeed.write(
            "out", rows, transform=multiplied_until_bad, executor=Retrying(monkeypatch, *attempts), tasks=1, resume=True
        )

    with pytest.raises(KeyError):
        write((1, 200))
    if factor == 1:
        assert write((factor, None)) == 280
    else:
        with pytest.raises(ValueError, match="workers do not all have the same code.*have different values"):
            write((factor, None))


@pytest.mark.parametrize(
    "attempts",
    [
        [(1, 200), (2, None)],
        [(1, 200), (2, 400), (2, None)],  # the second worker also fails, so its in-memory state is lost
        [(1, 520), (2, 600), (1, None)],  # no probe covers the rows that the second worker writes
    ],
)
def test_other_workers_retry_a_part(monkeypatch, attempts):
    monkeypatch.setattr(probes, "_MOST", 2)  # as in a large part, most rows are not covered by a probe
    rows = [{"n": n} for n in range(700)]
    with (
        pytest.raises((ValueError, UserWarning), match="workers do not all have the same code"),
        warnings.catch_warnings(),
    ):
        warnings.simplefilter("error")
        shardfeed.write("out", rows, transform=multiplied_until_bad, executor=Retrying(monkeypatch, *attempts), tasks=1)


def test_workers_whose_settings_differ_since_an_earlier_write(monkeypatch):
    hashes, factors = [{}, {}], [1, 1]

    def move_to_worker(task):
        worker = task.number if type(task) is tasks.WriteTask else 0
        monkeypatch.setattr(tasks, "_code_hashes", hashes[worker])
        monkeypatch.setitem(globals(), "FACTOR", factors[worker])

    path = corpus(2)
    written(path, transform=multiplied, executor=Serial(before=move_to_worker))
    factors[1] = 2
    with pytest.raises(ValueError, match="workers do not all have the same code.*have different values"):
        written(path, transform=multiplied, executor=Serial(before=move_to_worker))


def test_changed_code_that_fails_on_stored_rows(monkeypatch):
    def write(executor):
        shardfeed.write(
            "out",
            [{"n": n} for n in range(280)],
            transform=multiplied_unless_bad,
            executor=executor,
            tasks=2,
            resume=True,
        )

    with pytest.raises(RuntimeError, match="failed to complete task 1"):
        write(Serial(dies_at=1))
    monkeypatch.setattr(tasks, "_code_hashes", {})
    monkeypatch.setitem(globals(), "FACTOR", 2)
    monkeypatch.setitem(globals(), "BAD_ROW", 0)  # verification fails before it reaches the changed row, 139
    with pytest.raises(KeyError):
        write(Serial())


@pytest.mark.filterwarnings("ignore:The transform is stateful")
@pytest.mark.parametrize("transform", [unseen, unique])
def test_workers_that_remember_other_rows(monkeypatch, transform):
    def move_to_worker(task):  # each part gets a new worker, which has already seen the earlier rows
        if type(task) is tasks.WriteTask:
            monkeypatch.setattr(tasks, "_code_hashes", {})

    monkeypatch.setitem(globals(), "SEEN", set())
    with pytest.warns(
        UserWarning,
        match="not all have the same code.*transform state, so .* inconsistent. The rows .* could not be compared",
    ):
        assert len(written(corpus(2), transform=transform, executor=Serial(before=move_to_worker))[2]) == 140


@pytest.mark.filterwarnings("ignore:the transform or the source may have changed")
def test_a_task_of_the_earlier_driver_has_other_code():
    data, old = [{"n": n} for n in range(280)], []
    with pytest.raises(RuntimeError):
        shardfeed.write("out", data, transform=changed_late, executor=Serial(dies_at=1, before=old.append), tasks=4)

    def finish_old(task):
        if type(task) is tasks.WriteTask and task.number == 1:
            assert tasks.run(old[-1]).failure is None

    with pytest.raises(ValueError, match="have different values"):
        shardfeed.write("out", data, transform=scaled, executor=Serial(before=finish_old), resume=True)


def test_a_dataset_with_other_rows_than_its_files(monkeypatch):
    data = shardfeed.Dataset(corpus(2))
    monkeypatch.setitem(data._table, "rows", 139)
    with pytest.raises(ValueError, match="The Dataset has 139 rows, but the executor's workers read 140 rows"):
        written(data, executor=Serial())


def test_a_task_of_an_abandoned_write_stores_nothing():
    path, old = corpus(2), []
    with pytest.raises(RuntimeError):
        shardfeed.write("out", path, transform=failing, executor=Serial(dies_at=0, before=old.append))
    outcomes = []
    shardfeed.write(
        "out", path, transform=scaled, executor=Serial(before=lambda task: outcomes.append(tasks.run(old[-1])))
    )
    assert all("in use by a more recent call to write()" in str(outcome.failure) for outcome in outcomes)
    assert content("out")[2] == [{"n": n} for n in range(140)]


def test_a_pool_with_a_dead_worker():
    path = corpus()
    with pool() as workers, pytest.raises(RuntimeError, match="BrokenProcessPool.*resume=True"):
        shardfeed.write("out", path, transform=dying, executor=workers)
    with pool() as workers:
        shardfeed.write("out", path, transform=dying, executor=workers, resume=True)
    assert content("out")[2] == [{"n": n} for n in range(280)]


def test_errors_and_warnings_of_other_processes():
    path = corpus(2)
    with pool() as workers:
        with pytest.raises(ZeroDivisionError, match=r"(?s)row 5 of \S*1\.jsonl.*in failing"):
            written(path, transform=failing, executor=workers)
        with pytest.raises(TypeError, match="failed to pickle or unpickle the transform .*<lambda>.*top level"):
            shardfeed.write("lambda", path, transform=lambda row: row, executor=workers)
        assert not list(Path().glob("*lambda*"))
        for _ in range(2):
            with pytest.warns(RuntimeWarning, match="a doubtful row") as caught:
                written(path, transform=warning, executor=workers)
            assert [each.category for each in caught].count(RuntimeWarning) == 1


def test_the_cause_in_a_quoted_traceback_is_named():
    def refuse(task):
        raise RuntimeError(
            "the job has failed:\nTraceback:\n  pickle.load(file)\n"
            "AttributeError: Can't get attribute 'load'\nSee its log."
        )

    with pytest.raises(TypeError, match="Can't get attribute 'load'.*functools.cache"):
        written([1], transform=seeded, executor=Serial(before=refuse))


@pytest.mark.parametrize("error", [KeyboardInterrupt, ZeroDivisionError])
def test_waiting_tasks_are_cancelled(error):
    class Interrupted(Future):
        def done(self):
            if len(futures) == 4:
                raise KeyboardInterrupt
            return False

    class Stuck(Serial):
        def submit(self, function, task):
            runs = type(task) is tasks.Check or (task.number == 3 and error is ZeroDivisionError)
            future = (
                super().submit(function, task) if runs else Interrupted() if error is KeyboardInterrupt else Future()
            )
            futures.extend([future] * (type(task) is tasks.WriteTask))
            return future

    futures = []
    with pytest.raises(error):
        written(corpus(), transform=failing, executor=Stuck())
    assert all(future.cancelled() for future in futures[:3])


def test_an_executor_with_nothing_but_results_shows_progress(capsys, monkeypatch):
    class Lazy:
        def submit(self, function, task):
            return type("Result", (), {"result": lambda self: function(task)})()

    monkeypatch.setattr(job.ProgressLine, "is_due", lambda self, now: True)
    written(range(100), executor=Lazy(), tasks=2)
    assert "shardfeed.write: 1 / 2 tasks, 50 / 100 rows" in capsys.readouterr().err


@pytest.mark.parametrize(
    "change, message",
    [
        ({"path": "/nowhere/out"}, "cannot find the output.*shared by all machines"),
        ({"version": "0.0.1"}, "the driver has 0.0.1"),
    ],
)
def test_a_worker_that_does_not_fit(change, message):
    def move(task):
        task.settings = task.settings._replace(**change)

    with pytest.raises((OSError, RuntimeError), match=message):
        shardfeed.write("out", range(10), executor=Serial(before=move))
    assert os.listdir() == []


def test_bad_arguments():
    rows = iter(range(3))
    for data, options, kind, message in [
        (rows, {"executor": Serial()}, TypeError, "can only be read sequentially"),
        ({1, 2}, {"executor": Serial()}, TypeError, "can only be read sequentially"),
        ([], {"executor": Serial()}, ValueError, "empty dataset"),
        ([1], {"executor": Serial(), "part": (0, 2)}, ValueError, "Omit `part`"),
        ([1], {"executor": Serial(), "tasks": 0}, ValueError, "tasks"),
        ([1], {"executor": ThreadPoolExecutor}, TypeError, r"submit\(\) method"),
        ([1], {"tasks": 2}, ValueError, "requires an executor"),
        ([threading.Lock()], {"executor": Serial()}, TypeError, "failed to pickle or unpickle the rows of the list"),
    ]:
        with pytest.raises(kind, match=message):
            shardfeed.write("out", data, **options)
    assert next(rows) == 0
    assert os.listdir() == []


PROGRAM = """
import multiprocessing, os, sys, shardfeed, submitit
from concurrent.futures import ProcessPoolExecutor

def double(row):
    return {"n": 2 * row["n"]}

if __name__ == "__main__":
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), os.chdir, ["/"]) as pool:
        shardfeed.write("spawn", sys.argv[1], transform=double, executor=pool)
    executor = submitit.LocalExecutor("logs")
    shardfeed.write("submitit", sys.argv[1], transform=lambda row: double(row), executor=executor, tasks=1)
"""


def test_spawned_workers_in_another_folder_and_submitit():
    pytest.importorskip("submitit")
    Path("program.py").write_text(PROGRAM)
    subprocess.run([sys.executable, "program.py", corpus(2, 3)], check=True)
    assert content("spawn")[2] == content("submitit")[2] == [{"n": 2 * n} for n in range(6)]


def noise_from(draw, row):
    return {"noise": draw(0, 1)}


@pytest.mark.parametrize("draw", [random.uniform, np.random.normal])
def test_a_stored_function_of_a_global_generator_is_seeded_in_tasks(draw):
    rows, transform = [{"id": row} for row in range(40)], partial(noise_from, draw)
    shardfeed.write("local", rows, transform=transform, num_workers=0)
    with pool() as workers:
        shardfeed.write("tasks", rows, transform=transform, executor=workers, tasks=4)
    assert list(shardfeed.Dataset("tasks")) == list(shardfeed.Dataset("local"))
