"""Tests of shardfeed.write with transform, part and resume. Arrow reads the values back."""

import json
import os
import random
import signal
import subprocess
import sys
from itertools import count
from types import SimpleNamespace

import numpy as np
import pytest

import shardfeed

pa = pytest.importorskip("pyarrow")
ROWS = 300


def read_table(path):
    return pa.concat_tables(pa.ipc.open_file(str(name)).read_all() for name in sorted(path.glob("*.arrow")))


def read_output_files(path):
    return {name.name: name.read_bytes() for name in path.iterdir() if name.name != ".written"}


def make_rows(rows=ROWS):
    return [{"n": n} for n in range(rows)]


def tokenize(row):
    """A fake tokenizer that drops rows 100 to 199 and every seventh row.

    Its token lists are empty at first, then have a fixed length, and vary in length from row 280 on.
    """
    n = int(row["n"])
    if 100 <= n < 200 or n % 7 == 3:
        return None
    return {"n": n, "ids": [n] * (0 if n < 64 else 3 if n < 280 else n % 5), "text": "ä" * (n % 3)}


WANT = [row for row in map(tokenize, make_rows()) if row]


def make_sharded_dataset(path):
    shardfeed.write(path / "raw", make_rows(), rows_per_shard=70)
    return shardfeed.Dataset(path / "raw")


SOURCES = {
    "shards": make_sharded_dataset,
    "list": lambda _: make_rows(),
    "generator": lambda _: iter(make_rows()),
    "arrays": lambda _: {"n": np.arange(ROWS)},
    "table": lambda _: pa.Table.from_pylist(make_rows()),
    "datasets": lambda _: (
        pytest.importorskip("datasets").Dataset.from_list(make_rows()[::-1]).select(range(ROWS)[::-1])
    ),
}


@pytest.mark.parametrize("source", SOURCES)
def test_transform_is_applied_to_every_source_type(tmp_path, source):
    assert shardfeed.write(
        tmp_path / "a", SOURCES[source](tmp_path), transform=tokenize, rows_per_shard=50, num_workers=2
    ) == len(WANT)
    assert read_table(tmp_path / "a").to_pylist() == WANT
    assert read_table(tmp_path / "a")["ids"].type.value_type == pa.int64()


def test_random_transform_is_reproducible_in_multi_part_write(tmp_path):
    def tokenize_with_noise(row):
        return tokenize(row) and {**tokenize(row), "noise": random.random() + np.random.random()}

    shardfeed.write(tmp_path / "whole", make_rows(), transform=tokenize_with_noise, num_workers=2)
    assert len(set(read_table(tmp_path / "whole")["noise"].to_pylist())) == len(WANT)
    for part, rows, done in (2, 86, False), (2, 86, False), (0, 86, False), (1, 0, True), (0, 86, True):
        assert (
            shardfeed.write(tmp_path / "a", make_rows(), transform=tokenize_with_noise, part=(part, 3), num_workers=0)
            == rows
        )
        assert (tmp_path / "a").exists() == done
    assert read_table(tmp_path / "a") == read_table(tmp_path / "whole")
    assert sorted(os.listdir(tmp_path)) == ["a", "whole"]


@pytest.mark.parametrize(
    "data",
    [
        {"x": np.arange(5)},
        pa.table({"x": [1, 2, None, 4, 5]}),
        pa.table({"x": [[[1, 2]]] * 4 + [[[1], [2, 3]]]}),
        dict.fromkeys("abcde").keys(),
    ],
)
def test_multi_part_write_matches_single_write(tmp_path, data):
    shardfeed.write(tmp_path / "whole", data, rows_per_shard=2)
    assert [shardfeed.write(tmp_path / "a", data, rows_per_shard=2, part=(i, 2)) for i in (1, 0)] == [3, 2]
    assert read_output_files(tmp_path / "a") == read_output_files(tmp_path / "whole")


def test_untouched_columns_keep_their_types(tmp_path):
    shardfeed.write(
        tmp_path / "raw", [{"x": np.ones(n, np.float32), "kind": "ab"[n % 2], "n": np.int8(n)} for n in range(3)]
    )
    raw = shardfeed.Dataset(tmp_path / "raw", types={"kind": "category"})
    shardfeed.write(tmp_path / "a", raw, transform={"n": lambda n: n / 2}, num_workers=0)
    assert read_table(tmp_path / "a").to_pylist()[1] == {"x": [1], "kind": 1, "n": 0.5}
    assert read_table(tmp_path / "a")["x"].type.value_type == pa.float32()
    assert shardfeed.Dataset(tmp_path / "a").categories == {"kind": ["a", "b"]}


def test_bad_rows_are_dropped_and_not_replaced(tmp_path):
    shardfeed.write(tmp_path / "raw", make_rows(3))
    with pytest.warns(UserWarning, match="Skipping row 1"):
        shardfeed.write(
            tmp_path / "a",
            shardfeed.Dataset(tmp_path / "raw", skip_bad=1),
            transform=lambda row: 1 // (row["n"] - 1),
            num_workers=0,
        )
    assert read_table(tmp_path / "a").to_pydict() == {"0": [-1, 1]}


KILLED = """
import os, random, sys, shardfeed

def transform(n):
    if n == 1500 and sys.argv[2] == "kill":
        os.kill(os.getppid(), 9)
    assert n > 500 or sys.argv[2] != "resume"
    return {"ids": [n] * random.randrange(9)} if n % 3 else None

resume = sys.argv[2] == "resume"
print(shardfeed.write(sys.argv[1], range(2000), transform=transform, rows_per_shard=450, num_workers=2, resume=resume))
"""


def test_resume_after_sigkill_matches_uninterrupted_write(tmp_path):
    def run(name, mode):
        return subprocess.run(
            [sys.executable, "-Werror", "-c", KILLED, tmp_path / name, mode], stdout=subprocess.PIPE, check=False
        )

    assert run("a", "kill").returncode == -signal.SIGKILL
    assert not (tmp_path / "a").exists()
    assert json.loads(run("a", "resume").stdout) == json.loads(run("whole", "once").stdout) == 1333
    assert read_output_files(tmp_path / "a") == read_output_files(tmp_path / "whole")
    assert sorted(os.listdir(tmp_path)) == ["a", "whole"]


@pytest.mark.parametrize("kind", [list, iter])
@pytest.mark.filterwarnings("ignore:the transform or the source")
def test_resume_error_reports_which_argument_changed(tmp_path, kind):
    def write(data=None, transform=tokenize, **options):
        return shardfeed.write(
            tmp_path / "a", kind(data or make_rows()), transform=transform, resume=True, num_workers=0, **options
        )

    with pytest.raises(KeyError, match="row 250"):
        write(transform=lambda row: tokenize({} if row["n"] == 250 else row))
    for change, message in [
        ({"rows_per_shard": 5}, "rows_per_shard changed from None to 5"),
        ({"data": make_rows()[::-1]}, "the source's data changed from"),
        ({"data": make_rows(100)}, "rows changed from 300 to 100|source has only 100 rows, but .* from row"),
        ({"transform": dict}, "The transform or the source has changed"),
        ({"part": (1, 2)}, "parts changed from 1 to 2|part argument requires data that supports len"),
    ]:
        with pytest.raises(ValueError, match=message):
            write(**change)
    assert write() == len(WANT)
    assert read_table(tmp_path / "a").to_pylist() == WANT


@pytest.mark.parametrize(
    "options, problem",
    [
        ({"transform": lambda n: None}, "None for every row"),
        ({"transform": lambda n: {}}, "row 0: The row has no columns"),
        (
            {"transform": lambda n: {"x": {n} if n == 71 else n} if n % 2 else None},
            "row 71: column 'x': Cannot store a value of type set",
        ),
        (
            {"transform": lambda n: n if n < 64 else None if n < 70 else "a"},
            'row 70: column "0" is text, but was int64 in earlier rows',
        ),
        ({"part": (2, 2)}, r"part\[0\] must be between 0 and 1, but got 2"),
    ],
)
def test_failed_write_leaves_no_files(tmp_path, options, problem):
    with pytest.raises(ValueError, match=problem):
        shardfeed.write(tmp_path / "a", range(100), num_workers=0, **options)
    assert os.listdir(tmp_path) == []


def test_multi_part_write_detects_changed_source_files(tmp_path):
    shardfeed.write(tmp_path / "a", make_sharded_dataset(tmp_path), part=(0, 2), num_workers=0)
    os.utime(tmp_path / "raw/part-00003.arrow", (1, 1))
    with pytest.raises(ValueError, match="the source's files and selection changed from"):
        shardfeed.write(tmp_path / "a", tmp_path / "raw", part=(1, 2), num_workers=0)
    assert os.listdir(tmp_path / ".a.writing") == ["0"]


def test_dataset_mixture_is_written_in_loader_order(tmp_path):
    raw = make_sharded_dataset(tmp_path)
    sets = [raw.select([7, 5, 6]), shardfeed.concat([raw.select(range(250, 300)), raw])]
    mixed = shardfeed.mix(sets, [0.3, 0.7], length=150)
    shardfeed.write(tmp_path / "a", mixed, part=(1, 2), num_workers=0)
    with pytest.raises(ValueError, match="selection changed from"):
        shardfeed.write(tmp_path / "a", shardfeed.mix(sets, [0.4, 0.6], length=150), part=(0, 2))
    shardfeed.write(tmp_path / "a", mixed, part=(0, 2), num_workers=0)
    assert read_table(tmp_path / "a")["n"].to_pylist() == [
        n for batch in shardfeed.Loader(mixed, 9, shuffle=False, as_="numpy") for n in batch["n"]
    ]


def test_write_rejects_bucketed_dataset(tmp_path):
    shardfeed.write(tmp_path / "raw", [[1], [2, 3]])
    with pytest.raises(ValueError, match="before calling bucket"):
        shardfeed.write(tmp_path / "a", shardfeed.Dataset(tmp_path / "raw").bucket(4))


def test_progress_is_logged_to_stderr(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr("shardfeed._writing.job.time", SimpleNamespace(monotonic=count(0, 8).__next__))
    shardfeed.write(tmp_path / "a", range(192), transform=lambda n: n or None, num_workers=0)
    assert capsys.readouterr().err == "shardfeed.write: 128 / 192 rows, 1 dropped, 8 rows/s, 0:00:08 left\n"
