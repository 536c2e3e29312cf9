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


class SerialExecutor:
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


def make_process_pool(method="fork"):
    return ProcessPoolExecutor(2, multiprocessing.get_context(method))


def read_output(path):
    """Return the stored column types, the categories and the rows of the dataset at `path`."""
    data = shardfeed.Dataset(path)
    rows = [
        {name: np.asarray(value).tolist() for name, value in row.items()} for row in data.__getitems__(range(len(data)))
    ]
    return data._table["stored"], data.categories, rows


def write_and_read(data, **options):
    path = f"out-{next(numbers)}"
    count = shardfeed.write(path, data, **{"num_workers": 0, **options})
    result = read_output(path)
    assert count == len(result[2])
    return result


def make_input_files(*texts, suffix="jsonl"):
    """Create a directory with one file per argument (a string or a list of rows), and return its path."""
    path = Path(f"in-{next(numbers)}")
    path.mkdir()
    for n, text in enumerate(texts):
        text = text if isinstance(text, str) else "".join(json.dumps(row) + "\n" for row in text)
        (path / f"{n}.{suffix}").write_bytes(gzip.compress(text.encode()) if suffix.endswith(".gz") else text.encode())
    return str(path)


def make_jsonl_corpus(count=4, rows=70):
    return make_input_files(*([{"n": file * rows + n} for n in range(rows)] for file in range(count)))


def row_to_repr(row):
    """Replace a row with its repr, which captures the key order and the value types."""
    return {"row": repr(row)}


def randomly_drop_and_augment(row):
    if random.random() < 0.2:
        return None
    return {"row": repr(row), "draws": [random.random(), np.random.random(), shardfeed.sample_seed()]}


def record_sample_seed(row):
    return {"seed": shardfeed.sample_seed()}


FACTOR = 1


def multiply_by_factor(row):
    return {"n": row["n"] * FACTOR}


def multiply_every_70th_row(row):
    return {"n": row["n"] * (FACTOR if row["n"] % 70 == 69 else 1)}


BAD_ROW = None


def multiply_or_fail(row):
    """Multiply every 140th row by FACTOR, and raise KeyError on the row numbered BAD_ROW."""
    if row["n"] == BAD_ROW:
        raise KeyError(BAD_ROW)
    return {"n": row["n"] * (FACTOR if row["n"] % 140 == 139 else 1)}


def multiply_or_fail_from_env(row):
    """Multiply every 70th row by FACTOR, and raise KeyError on the row that $BAD_ROW specifies."""
    if str(row["n"]) == os.environ["BAD_ROW"]:  # the code hash does not cover environment variables
        raise KeyError(row["n"])
    return multiply_every_70th_row(row)


CACHE = {}


def multiply_by_cached_factor(row):
    return {"n": row["n"] * CACHE.setdefault("factor", FACTOR)}


SEEN = set()


def drop_duplicates(row):
    if row["n"] in SEEN:
        return None
    SEEN.add(row["n"])
    return row


def raise_on_duplicate(row):
    if drop_duplicates(row) is None:
        raise KeyError(row["n"])
    return row


def scale_by_env_variable(row):
    return {"n": row["n"] * int(os.environ.get("SCALE", 1))}


def increment_row_135(row):
    return {"n": row["n"] + (row["n"] == 135)}


def failing(row):
    """Raise ZeroDivisionError on rows 75, 175, 275 and so on."""
    return {"n": 1 // (row["n"] % 100 - 75)}


def crash_once_at_row_200(row):
    if row["n"] == 200 and not os.path.exists("died"):
        Path("died").touch()
        os._exit(9)
    return row


def emit_runtime_warning(row):
    warnings.warn("a doubtful row", RuntimeWarning, stacklevel=1)
    return row


class SquaresDataset:
    def __len__(self):
        return 150

    def __getitem__(self, index):
        return {"n": index**2, "noise": random.random()}


class RandomItemList(list):
    def __getitem__(self, index):
        return {"noise": random.random()}


def make_parquet_file():
    pyarrow = pytest.importorskip("pyarrow")
    pytest.importorskip("pyarrow.parquet").write_table(
        pyarrow.table({"n": np.arange(150, dtype="int16")}), "a.parquet", row_group_size=40
    )
    return "a.parquet"


SIZED_SOURCES = {
    "list": lambda: [{"n": n if n < 140 else n / 2, "items": list(range(n % 3))} for n in range(150)],
    "columns": lambda: {"n": np.arange(150, dtype="uint8"), "text": [str(n) for n in range(150)]},
    "tuple": lambda: (np.arange(300.0).reshape(150, 2), np.arange(150)),
    "table": lambda: pytest.importorskip("pyarrow").table({"n": range(150)}),
    "map-style": SquaresDataset,
    "subclass of list": lambda: RandomItemList(range(150)),
    "parquet": make_parquet_file,
    "selection": lambda: shardfeed.Dataset(make_jsonl_corpus()).select(range(279, 0, -2)),
}


@pytest.mark.parametrize("kind", SIZED_SOURCES)
def test_executor_matches_single_process_for_sized_data(kind):
    data = SIZED_SOURCES[kind]()
    if kind in ("list", "columns", "parquet"):  # these sources use a different code path without a transform
        assert write_and_read(data, executor=SerialExecutor(), tasks=2) == write_and_read(data)
    assert write_and_read(
        data, transform=randomly_drop_and_augment, seed=3, executor=SerialExecutor(), tasks=2
    ) == write_and_read(data, transform=randomly_drop_and_augment, seed=3)


def test_pickled_task_contains_only_its_slice_of_the_data():
    rows = np.arange(100_000.0).reshape(100, -1)
    for data in {"x": rows}, [{"x": row} for row in rows]:
        executor = SerialExecutor()
        shardfeed.write(f"out-{next(numbers)}", data, executor=executor, tasks=2)
        assert max(executor.sizes) < 0.6 * rows.nbytes


def make_tar_files():
    path = Path(make_input_files())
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
COMPATIBLE_SOURCES = {
    "narrower": lambda: make_input_files(
        [{"x": 0.5, "k": "a"}], [{"k": "b", "x": 1}], [{"x": None}], suffix="jsonl.gz"
    ),
    "empty files": lambda: make_input_files("", [{"x": 1}], "", [{"x": 2}]),
    "mixed": lambda: make_input_files([{"x": 1}, {"x": "a"}, {"x": {"y": 1}}], [{"x": 2.5}], [{"x": [1, 2]}]),
    "repeated key": lambda: make_input_files([{"x": 1}], '{"x": 2, "x": 3}\n'),
    "csv": lambda: make_input_files("a,b\nx,1.5\n", "b,a\n2,007\n", "a,b\n", "a\ny\n", suffix="csv"),
    "text": lambda: make_input_files("one\ntwo\n", "three\n", suffix="txt"),
    "tar": make_tar_files,
}

# Sources in which a later file changes the types or columns of earlier rows.
WIDENING_SOURCES = {
    "float": lambda: make_input_files([{"x": 1}], [{"x": 1.5}]),
    "text": lambda: make_input_files([{"x": 1.5}, {"x": 1}], [{"x": "a"}]),
    "null": lambda: make_input_files([{"x": None, "k": 1}], [{"x": 1, "k": 1}], [{"x": 1.5, "k": 1}]),
    "late key": lambda: make_input_files([{"x": 1}], [{"x": 1}, {"x": 2, "z": "a", "k": 1}]),
    "late null": lambda: make_input_files([{"x": 1}], [{"x": 1, "k": None}]),
    "large integer": lambda: make_input_files([{"x": 0.5}], [{"x": 2**53 + 1}]),
    "csv text": lambda: make_input_files("a,b\n07,x\n", "a,b\nseven,y\n", suffix="csv"),
    "csv column": lambda: make_input_files("a,b\n1,x\n", "a,b,c\n1,y,2\n", suffix="csv"),
}


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("kind", COMPATIBLE_SOURCES)
def test_executor_matches_single_process_for_streamed_files(kind):
    path = COMPATIBLE_SOURCES[kind]()
    assert write_and_read(path, transform=row_to_repr, executor=SerialExecutor(), tasks=2) == write_and_read(
        path, transform=row_to_repr
    )


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("kind", WIDENING_SOURCES)
def test_schema_change_in_later_file_raises(kind):
    """Passing a Dataset instead of a path avoids the error, because it infers the schema from all files."""
    path = WIDENING_SOURCES[kind]()
    with pytest.raises((ValueError, OSError), match=r"(?s)1\.(jsonl|csv).*types.*shardfeed\.Stream.*index"):
        write_and_read(path, transform=row_to_repr, executor=SerialExecutor(), tasks=1)
    if kind in ("text", "null", "late key", "csv text", "csv column"):
        data = shardfeed.Dataset(path)
        assert write_and_read(data, transform=row_to_repr, executor=SerialExecutor(), tasks=1) == write_and_read(
            data, transform=row_to_repr
        )


@pytest.mark.filterwarnings("ignore:.*read as text to preserve the values")
def test_executor_honors_dataset_and_stream_options():
    path = make_input_files("c,n,other\nb,1,1\n", "c,n,other\na,,x\n", suffix="csv")
    options = {"columns": ["n", "c"], "fill": {"n": 7}}
    expected = write_and_read(shardfeed.Dataset(path, types={"c": "category"}, **options))
    assert expected[1] == {"c": ["a", "b"]}
    assert (
        write_and_read(shardfeed.Dataset(path, types={"c": "category"}, **options), executor=SerialExecutor())
        == expected
    )
    assert (
        write_and_read(shardfeed.Stream(path, types={"c": ["a", "b"]}, **options), executor=SerialExecutor())
        == expected
    )
    assert write_and_read(shardfeed.Stream(make_parquet_file()))[2] == [{"n": n} for n in range(150)]
    with pytest.raises(TypeError, match="a Stream with a fixed length"):
        write_and_read(shardfeed.Stream(path, row_to_repr, length=5), executor=SerialExecutor())


def test_executor_accepts_list_of_paths():
    first, others = (
        make_input_files([{"a": 1, "b": "x"}]),
        make_input_files([{"b": "y", "a": 2}], [{"b": "z", "a": 3}], [{"a": 0.5, "b": ""}]),
    )
    paths, executor = [f"{first}/0.jsonl", f"{others}/[01].jsonl", f"{others}/0.jsonl"], SerialExecutor()
    assert write_and_read(paths, executor=executor) == write_and_read(paths)
    assert executor.written_tasks == [0, 1, 2, 3]
    assert (
        len(
            {
                row["seed"]
                for row in write_and_read(
                    shardfeed.concat(paths), transform=record_sample_seed, executor=SerialExecutor()
                )[2]
            }
        )
        == 4
    )
    with pytest.raises(ValueError, match=r"'a' is float64 in the first rows of .*2\.jsonl, but int64"):
        write_and_read([*paths, f"{others}/2.jsonl"], executor=SerialExecutor())


def test_each_row_of_long_streamed_file_has_unique_seed():
    rows = write_and_read(shardfeed.Stream(make_jsonl_corpus(1, 300)), transform=record_sample_seed)[
        2
    ]  # Go sends 256 rows at a time
    assert len({row["seed"] for row in rows}) == 300


def test_random_numbers_do_not_depend_on_tasks_or_threads():
    path, interval = make_jsonl_corpus(), sys.getswitchinterval()
    expected = write_and_read(shardfeed.Stream(path), transform=randomly_drop_and_augment, num_workers=2)
    assert len({row["draws"][0] for row in expected[2]}) == len(expected[2])
    assert write_and_read(path, transform=randomly_drop_and_augment, executor=SerialExecutor(), tasks=3) == expected
    sys.setswitchinterval(1e-5)
    try:
        with ThreadPoolExecutor(4) as threads:
            assert write_and_read(path, transform=randomly_drop_and_augment, executor=threads) == expected
    finally:
        sys.setswitchinterval(interval)
    assert not list(Path("cache").rglob("*.arrow"))


def test_dask_heartbeats_do_not_disturb_transform_rng():
    ioloop = pytest.importorskip("tornado.ioloop")
    sizeof = pytest.importorskip("dask.sizeof").sizeof

    def augment_during_heartbeat(row):
        ioloop.random.random()  # the worker's event loop does both at any time
        sizeof(list(range(100)))
        return randomly_drop_and_augment(row)

    with ThreadPoolExecutor(1) as thread:
        assert write_and_read(range(9), transform=augment_during_heartbeat, executor=thread) == write_and_read(
            range(9), transform=randomly_drop_and_augment
        )


def test_skip_bad_limit_is_shared_by_all_tasks():
    path = make_input_files(*(f'{{"n": {n}}}\n{{"n": \n{{"n": 75}}\n' for n in range(3)))
    with pytest.warns(UserWarning, match="(?i)skipping"):
        data = shardfeed.Dataset(path, skip_bad=3)
        assert write_and_read(data, transform=failing, executor=SerialExecutor()) == write_and_read(
            data, transform=failing
        )
    with pytest.warns(UserWarning, match="(?i)skipping"), pytest.raises(OSError, match="exceeds skip_bad=2"):
        write_and_read(shardfeed.Stream(path, skip_bad=2), executor=SerialExecutor())


def test_input_file_changes_during_write_are_detected():
    path = make_jsonl_corpus(2)
    with pytest.warns(UserWarning, match=r"added.*new\.jsonl"):
        rows = write_and_read(
            path, executor=SerialExecutor(before=lambda task: Path(path, "new.jsonl").write_text('{"n": 0}\n'))
        )[2]
    assert len(rows) == 140
    with pytest.raises(OSError, match=r"0\.jsonl has changed"):
        write_and_read(
            path,
            executor=SerialExecutor(
                before=lambda task: task.number == 1 and Path(path, "0.jsonl").write_text('{"n": 0}\n')
            ),
        )


@pytest.mark.parametrize("counted", [False, True])
def test_resume_runs_only_unfinished_tasks(counted, monkeypatch):
    data = [{"n": n} for n in range(280)] if counted else make_jsonl_corpus()
    with pytest.raises(RuntimeError, match="failed to complete task 2.*the worker is gone.*resume=True"):
        shardfeed.write("out", data, transform=scale_by_env_variable, executor=SerialExecutor(dies_at=2), tasks=4)
    executor = SerialExecutor()
    for source, options in (
        (data[1:] if counted else make_jsonl_corpus(), {}),
        (data, {"seed": 1}),
        (data, {"transform": increment_row_135}),
    ):
        message = "a different write" if "transform" in options else "written with different settings"
        with pytest.raises(ValueError, match=message):
            shardfeed.write(
                "out", source, **{"transform": scale_by_env_variable, **options}, executor=executor, resume=True
            )
    with monkeypatch.context() as patch, pytest.raises(ValueError, match="have different values"):
        patch.setenv("SCALE", "2")
        shardfeed.write("out", data, transform=scale_by_env_variable, executor=executor, resume=True)
    for _ in range(2):
        assert (
            shardfeed.write("out", data, transform=scale_by_env_variable, executor=executor, tasks=3, resume=True)
            == 280
        )
    assert executor.written_tasks == [2, 3]
    assert read_output("out")[2] == [{"n": n} for n in range(280)]


def test_workers_with_different_globals_are_detected(monkeypatch):
    def move_to_worker(task):  # each task gets a new worker; the worker of part 1 has a different FACTOR
        monkeypatch.setattr(tasks, "_code_hashes", {})
        monkeypatch.setitem(globals(), "FACTOR", 2 if type(task) is tasks.WriteTask and task.number == 1 else 1)

    path = make_jsonl_corpus(3)
    for executor in SerialExecutor(before=move_to_worker), SerialExecutor():
        with pytest.raises(ValueError, match="workers do not all have the same code.*have different values"):
            shardfeed.write("out", path, transform=multiply_by_factor, executor=executor, resume=True)
    with pytest.raises(ValueError, match="without an executor, .* started with one; pass an executor to write"):
        shardfeed.write("out", path, transform=multiply_by_factor, resume=True)


@pytest.mark.parametrize("odd", [0, 1])
def test_worker_mismatch_in_last_row_is_detected(monkeypatch, odd):
    def move_to_worker(task):
        monkeypatch.setattr(tasks, "_code_hashes", {})
        monkeypatch.setitem(globals(), "FACTOR", 2 if type(task) is tasks.WriteTask and task.number == odd else 1)

    data = [{"n": n} for n in range(140)]
    for _ in "the write", "its resume":
        with pytest.raises(ValueError, match="workers do not all have the same code.*have different values"):
            shardfeed.write(
                "out",
                data,
                transform=multiply_every_70th_row,
                executor=SerialExecutor(before=move_to_worker),
                tasks=2,
                resume=True,
            )


def test_worker_mismatch_in_cached_value_is_detected(monkeypatch):
    workers = [({}, {}, 1), ({}, {}, 2)]

    def move_to_worker(task):
        hashes, cache, factor = workers[task.number if type(task) is tasks.WriteTask else 0]
        monkeypatch.setattr(tasks, "_code_hashes", hashes)
        monkeypatch.setitem(globals(), "CACHE", cache)
        monkeypatch.setitem(globals(), "FACTOR", factor)

    with pytest.raises(ValueError, match="workers do not all have the same code.*have different values"):
        write_and_read(
            make_jsonl_corpus(2), transform=multiply_by_cached_factor, executor=SerialExecutor(before=move_to_worker)
        )


@pytest.mark.filterwarnings("ignore:the transform or the source may have changed")
@pytest.mark.parametrize("bad_row", [90, 140])  # the first run fails within part 0, or just after it
def test_worker_mismatch_is_detected_on_resume(monkeypatch, bad_row):
    def move_to_worker(task):
        monkeypatch.setattr(tasks, "_code_hashes", {})
        monkeypatch.setitem(
            globals(), "FACTOR", 2 if type(task) is tasks.WriteTask and task.number == bad_row // 140 else 1
        )

    def write(executor):
        shardfeed.write(
            "out",
            [{"n": n} for n in range(280)],
            transform=multiply_or_fail,
            executor=executor,
            tasks=2,
            resume=True,
        )

    monkeypatch.setitem(globals(), "BAD_ROW", bad_row)
    with pytest.raises(KeyError):
        write(SerialExecutor())
    monkeypatch.setitem(globals(), "BAD_ROW", None)
    with pytest.raises(ValueError, match="workers do not all have the same code.*have different values"):
        write(SerialExecutor(before=move_to_worker))


class RetryingExecutor(SerialExecutor):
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
def test_new_worker_can_resume_only_with_same_globals(monkeypatch, factor):
    def write(*attempts):
        rows = [{"n": n} for n in range(280)]
        return shardfeed.write(
            "out",
            rows,
            transform=multiply_or_fail_from_env,
            executor=RetryingExecutor(monkeypatch, *attempts),
            tasks=1,
            resume=True,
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
def test_retry_on_worker_with_different_globals_is_detected(monkeypatch, attempts):
    monkeypatch.setattr(probes, "_MOST", 2)  # as in a large part, most rows are not covered by a probe
    rows = [{"n": n} for n in range(700)]
    with (
        pytest.raises((ValueError, UserWarning), match="workers do not all have the same code"),
        warnings.catch_warnings(),
    ):
        warnings.simplefilter("error")
        warnings.filterwarnings("ignore", ".*use of fork")
        shardfeed.write(
            "out", rows, transform=multiply_or_fail_from_env, executor=RetryingExecutor(monkeypatch, *attempts), tasks=1
        )


def test_worker_globals_are_rechecked_for_each_write(monkeypatch):
    hashes, factors = [{}, {}], [1, 1]

    def move_to_worker(task):
        worker = task.number if type(task) is tasks.WriteTask else 0
        monkeypatch.setattr(tasks, "_code_hashes", hashes[worker])
        monkeypatch.setitem(globals(), "FACTOR", factors[worker])

    path = make_jsonl_corpus(2)
    write_and_read(path, transform=multiply_by_factor, executor=SerialExecutor(before=move_to_worker))
    factors[1] = 2
    with pytest.raises(ValueError, match="workers do not all have the same code.*have different values"):
        write_and_read(path, transform=multiply_by_factor, executor=SerialExecutor(before=move_to_worker))


def test_resume_raises_if_new_code_fails_on_stored_rows(monkeypatch):
    def write(executor):
        shardfeed.write(
            "out",
            [{"n": n} for n in range(280)],
            transform=multiply_or_fail,
            executor=executor,
            tasks=2,
            resume=True,
        )

    with pytest.raises(RuntimeError, match="failed to complete task 1"):
        write(SerialExecutor(dies_at=1))
    monkeypatch.setattr(tasks, "_code_hashes", {})
    monkeypatch.setitem(globals(), "FACTOR", 2)
    monkeypatch.setitem(globals(), "BAD_ROW", 0)  # verification fails before it reaches the changed row, 139
    with pytest.raises(KeyError):
        write(SerialExecutor())


@pytest.mark.filterwarnings("ignore:The transform is stateful")
@pytest.mark.parametrize("transform", [drop_duplicates, raise_on_duplicate])
def test_workers_with_different_transform_state_warn(monkeypatch, transform):
    def move_to_worker(task):  # each part gets a new worker, which has already seen the earlier rows
        if type(task) is tasks.WriteTask:
            monkeypatch.setattr(tasks, "_code_hashes", {})

    monkeypatch.setitem(globals(), "SEEN", set())
    with pytest.warns(
        UserWarning,
        match="not all have the same code.*transform state, so .* inconsistent. The rows .* could not be compared",
    ):
        assert (
            len(
                write_and_read(
                    make_jsonl_corpus(2), transform=transform, executor=SerialExecutor(before=move_to_worker)
                )[2]
            )
            == 140
        )


@pytest.mark.filterwarnings("ignore:the transform or the source may have changed")
def test_stale_task_running_old_transform_is_detected():
    data, old = [{"n": n} for n in range(280)], []
    with pytest.raises(RuntimeError):
        shardfeed.write(
            "out", data, transform=increment_row_135, executor=SerialExecutor(dies_at=1, before=old.append), tasks=4
        )

    def run_stale_task(task):
        if type(task) is tasks.WriteTask and task.number == 1:
            assert tasks.run(old[-1]).failure is None

    with pytest.raises(ValueError, match="have different values"):
        shardfeed.write(
            "out", data, transform=scale_by_env_variable, executor=SerialExecutor(before=run_stale_task), resume=True
        )


def test_row_count_mismatch_between_dataset_and_files_raises(monkeypatch):
    data = shardfeed.Dataset(make_jsonl_corpus(2))
    monkeypatch.setitem(data._table, "rows", 139)
    with pytest.raises(ValueError, match="The Dataset has 139 rows, but the executor's workers read 140 rows"):
        write_and_read(data, executor=SerialExecutor())


def test_task_from_abandoned_write_stores_nothing():
    path, old = make_jsonl_corpus(2), []
    with pytest.raises(RuntimeError):
        shardfeed.write("out", path, transform=failing, executor=SerialExecutor(dies_at=0, before=old.append))
    outcomes = []
    shardfeed.write(
        "out",
        path,
        transform=scale_by_env_variable,
        executor=SerialExecutor(before=lambda task: outcomes.append(tasks.run(old[-1]))),
    )
    assert all("in use by a more recent call to write()" in str(outcome.failure) for outcome in outcomes)
    assert read_output("out")[2] == [{"n": n} for n in range(140)]


def test_write_resumes_after_pool_worker_dies():
    path = make_jsonl_corpus()
    with make_process_pool() as workers, pytest.raises(RuntimeError, match="BrokenProcessPool.*resume=True"):
        shardfeed.write("out", path, transform=crash_once_at_row_200, executor=workers)
    with make_process_pool() as workers:
        shardfeed.write("out", path, transform=crash_once_at_row_200, executor=workers, resume=True)
    assert read_output("out")[2] == [{"n": n} for n in range(280)]


def test_worker_errors_and_warnings_reach_the_caller():
    path = make_jsonl_corpus(2)
    with make_process_pool() as workers:
        with pytest.raises(ZeroDivisionError, match=r"(?s)row 5 of \S*1\.jsonl.*in failing"):
            write_and_read(path, transform=failing, executor=workers)
        with pytest.raises(TypeError, match="failed to pickle or unpickle the transform .*<lambda>.*top level"):
            shardfeed.write("lambda", path, transform=lambda row: row, executor=workers)
        assert not list(Path().glob("*lambda*"))
        for _ in range(2):
            with pytest.warns(RuntimeWarning, match="a doubtful row") as caught:
                write_and_read(path, transform=emit_runtime_warning, executor=workers)
            assert [each.category for each in caught].count(RuntimeWarning) == 1


def test_error_reports_cause_from_remote_traceback():
    def raise_with_remote_traceback(task):
        raise RuntimeError(
            "the job has failed:\nTraceback:\n  pickle.load(file)\n"
            "AttributeError: Can't get attribute 'load'\nSee its log."
        )

    with pytest.raises(TypeError, match="Can't get attribute 'load'.*functools.cache"):
        write_and_read([1], transform=record_sample_seed, executor=SerialExecutor(before=raise_with_remote_traceback))


@pytest.mark.parametrize("error", [KeyboardInterrupt, ZeroDivisionError])
def test_pending_tasks_are_cancelled_on_error(error):
    class InterruptingFuture(Future):
        def done(self):
            if len(futures) == 4:
                raise KeyboardInterrupt
            return False

    class StalledExecutor(SerialExecutor):
        def submit(self, function, task):
            runs = type(task) is tasks.Check or (task.number == 3 and error is ZeroDivisionError)
            future = (
                super().submit(function, task)
                if runs
                else InterruptingFuture()
                if error is KeyboardInterrupt
                else Future()
            )
            futures.extend([future] * (type(task) is tasks.WriteTask))
            return future

    futures = []
    with pytest.raises(error):
        write_and_read(make_jsonl_corpus(), transform=failing, executor=StalledExecutor())
    assert all(future.cancelled() for future in futures[:3])


def test_progress_is_shown_with_minimal_executor(capsys, monkeypatch):
    class MinimalExecutor:
        def submit(self, function, task):
            return type("Result", (), {"result": lambda self: function(task)})()

    monkeypatch.setattr(job.ProgressLine, "is_due", lambda self, now: True)
    write_and_read(range(100), executor=MinimalExecutor(), tasks=2)
    assert "shardfeed.write: 1 / 2 tasks, 50 / 100 rows" in capsys.readouterr().err


@pytest.mark.parametrize(
    "change, message",
    [
        ({"path": "/nowhere/out"}, "cannot find the output.*shared by all machines"),
        ({"version": "0.0.1"}, "the driver has 0.0.1"),
    ],
)
def test_worker_with_wrong_path_or_version_raises(change, message):
    def override_task_settings(task):
        task.settings = task.settings._replace(**change)

    with pytest.raises((OSError, RuntimeError), match=message):
        shardfeed.write("out", range(10), executor=SerialExecutor(before=override_task_settings))
    assert os.listdir() == []


def test_invalid_executor_arguments_raise():
    rows = iter(range(3))
    for data, options, kind, message in [
        (rows, {"executor": SerialExecutor()}, TypeError, "can only be read sequentially"),
        ({1, 2}, {"executor": SerialExecutor()}, TypeError, "can only be read sequentially"),
        ([], {"executor": SerialExecutor()}, ValueError, "empty dataset"),
        ([1], {"executor": SerialExecutor(), "part": (0, 2)}, ValueError, "Omit `part`"),
        ([1], {"executor": SerialExecutor(), "tasks": 0}, ValueError, "tasks"),
        ([1], {"executor": ThreadPoolExecutor}, TypeError, r"submit\(\) method"),
        ([1], {"tasks": 2}, ValueError, "requires an executor"),
        (
            [threading.Lock()],
            {"executor": SerialExecutor()},
            TypeError,
            "failed to pickle or unpickle the rows of the list",
        ),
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


def test_write_works_with_spawn_and_submitit_executors():
    pytest.importorskip("submitit")
    Path("program.py").write_text(PROGRAM)
    subprocess.run([sys.executable, "program.py", make_jsonl_corpus(2, 3)], check=True)
    assert read_output("spawn")[2] == read_output("submitit")[2] == [{"n": 2 * n} for n in range(6)]


def sample_noise(draw, row):
    return {"noise": draw(0, 1)}


@pytest.mark.parametrize("draw", [random.uniform, np.random.normal])
def test_bound_method_of_global_rng_is_seeded_in_tasks(draw):
    rows, transform = [{"id": row} for row in range(40)], partial(sample_noise, draw)
    shardfeed.write("local", rows, transform=transform, num_workers=0)
    with make_process_pool() as workers:
        shardfeed.write("tasks", rows, transform=transform, executor=workers, tasks=4)
    assert list(shardfeed.Dataset("tasks")) == list(shardfeed.Dataset("local"))
