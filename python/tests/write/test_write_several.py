"""As in a Stream, a transform in write() may return several rows per input, and may be batched."""

import os
import random
import signal
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

import shardfeed
from stores import s3, versitygw  # noqa: F401
from test_write_executor import Serial, content, corpus, folder, pool, written  # noqa: F401

pytestmark = pytest.mark.filterwarnings("error::UserWarning")

# ruff: noqa: F811

ROWS = [{"n": n} for n in range(280)]  # the same rows as in make_jsonl_corpus()


def rows_of(data, **options):
    return written(data, **options)[2]


def as_list(row):
    """Expand a row into 0 to 10 rows. Raise KeyError on the row that $FAILS_AT specifies."""
    if row["n"] == int(os.environ.get("FAILS_AT", -1)):
        raise KeyError("broken")
    return [{"n": row["n"], "k": k} for k in range(row["n"] * 7 % 11)]


def as_generator(row):
    """Yield the same rows as expand_to_list, reusing one dict and yielding None after each row."""
    reused = {}
    for made in as_list(row):
        reused.update(made)
        yield reused
        yield None


def as_batch(rows):
    return [{**made, "__input__": k} for k, row in enumerate(rows) for made in as_list(row)]


def joining(rows):
    """A batched transform whose output depends on the batch boundaries and on the random seed."""
    made = as_batch(rows)
    return [{"first": rows[0]["n"], "rows": len(rows), "n": row["n"], "draw": random.random()} for row in made[::3]]


def doubled(row):
    row["k"] *= 2
    return [row, row] if row["k"] else None


CUT = [made for row in ROWS for made in as_list(row)]
FORMS = {
    "list": {"transform": as_list},
    "generator": {"transform": as_generator},
    "batched": {"transform": as_batch, "batched": True},
}


@pytest.mark.parametrize("form", FORMS)
def test_the_rows_dont_depend_on_the_division(form):
    options, path = FORMS[form], corpus()
    assert rows_of(iter(ROWS), **options) == CUT
    assert rows_of(path, num_workers=2, rows_per_shard=100, **options) == CUT
    assert rows_of(ROWS, executor=Serial(), tasks=3, **options) == CUT
    assert (
        rows_of(shardfeed.Dataset(path), executor=Serial(), tasks=2, **options) == CUT
    )  # with a Dataset, write() also verifies the source's row count
    assert rows_of(shardfeed.Stream(path, **options)) == CUT
    with pool() as executor:
        assert rows_of(shardfeed.Stream(path, **options), executor=executor, tasks=3) == CUT
    assert sum(shardfeed.write("parts", ROWS, part=(k, 3), num_workers=0, **options) for k in (2, 0, 1)) == len(CUT)
    assert content("parts")[2] == CUT


@pytest.mark.parametrize("first", FORMS)
def test_a_transform_follows_that_of_the_stream(first):
    stream = shardfeed.Stream(corpus(), **FORMS[first])
    assert rows_of(stream, transform=doubled) == [row for made in CUT for row in doubled(dict(made)) or ()]
    assert rows_of(stream, transform={"k": str}) == [{**row, "k": str(row["k"])} for row in CUT]
    assert rows_of(stream, transform=lambda rows: (row for row in rows if row["k"]), batched=True) == [
        row for row in CUT if row["k"]
    ]


def test_batched_calls_get_the_same_rows_and_seeds():
    options = {"transform": joining, "batched": True}
    for data, sizes in (ROWS, {64, 24}), (shardfeed.Stream(corpus()), {64, 6}):
        expected = rows_of(data, **options)
        assert {row["rows"] for row in expected} == sizes
        assert len({row["draw"] for row in expected}) == len(expected)
        assert rows_of(data, num_workers=2, **options) == expected
        assert rows_of(data, executor=Serial(), tasks=3, **options) == expected
    for k in range(7):
        shardfeed.write("parts", ROWS, part=(k, 7), rows_per_shard=10, num_workers=0, **options)
    assert content("parts")[2] == rows_of(ROWS, **options)


def test_a_list_of_numbers_is_one_value():
    def tokens(n):
        return [n, n + 1] if 70 <= n < 100 else []

    assert rows_of(range(200), transform=tokens, names=["ids"]) == [{"ids": tokens(n)} for n in range(200)]
    assert rows_of(range(200), transform=tokens, num_workers=2) == [{"0": tokens(n)} for n in range(200)]
    assert rows_of([1], transform=lambda n: [(n, 2), (3, 4)]) == [{"0": [[1, 2], [3, 4]]}]
    assert rows_of([1], transform=lambda n: [np.arange(2), np.arange(2)], names=["x"]) == [{"x": [[0, 1], [0, 1]]}]
    assert rows_of([1], transform=lambda n: (n, [2])) == [{"0": 1, "1": [2]}]


def test_other_lists_are_several_rows():
    assert rows_of([1], transform=lambda n: [(n, 2), (3, 4)], names=["a", "b"]) == [{"a": 1, "b": 2}, {"a": 3, "b": 4}]
    assert rows_of([1], transform=lambda n: [("x", 2), ("y", 4)]) == [{"0": "x", "1": 2}, {"0": "y", "1": 4}]
    assert rows_of([""] * 70 + ["a b"] + [""] * 70, transform=str.split, names=["word"]) == [
        {"word": "a"},
        {"word": "b"},
    ]
    assert rows_of(range(3), transform=lambda n: (np.arange(2) for _ in range(n)) if n else []) == [{"0": [0, 1]}] * 3


@pytest.mark.parametrize(
    "options", [FORMS["generator"], {"transform": joining, "batched": True}], ids=["generator", "batched"]
)
@pytest.mark.parametrize("target", ["folder", "folder without its log", "store"])
def test_a_resume_within_the_rows_of_one_input(options, target, monkeypatch, request):
    pa = pytest.importorskip("pyarrow")
    path = request.getfixturevalue("s3").url + "/cut" if target == "store" else "cut"
    data = shardfeed.Stream(corpus())
    expected = rows_of(data, **options)
    for fails_at in 75, 150:
        monkeypatch.setenv("FAILS_AT", str(fails_at))
        with pytest.raises(KeyError, match=rf"row {fails_at % 70} of .*{fails_at // 70}\.jsonl"):
            shardfeed.write(path, data, rows_per_shard=47, resume=True, num_workers=0, **options)
        if target == "folder without its log":  # as after a crash
            for log in Path(".cut.writing").glob("*/*/log"):
                log.unlink()
    monkeypatch.delenv("FAILS_AT")
    assert shardfeed.write(path, data, rows_per_shard=47, resume=True, num_workers=2, **options) == len(expected)
    assert content(path)[2] == expected
    if target != "store":
        assert {len(pa.ipc.open_file(shard).read_all()) for shard in sorted(Path("cut").glob("*.arrow"))[:-1]} == {47}


KILLED = """
import os, signal, sys, shardfeed

def cut(n):
    for k in range(30):
        if (n, k) == (130, 12) and os.environ.get("KILLS"):
            os.kill(os.getpid(), signal.SIGKILL)
        yield {"n": n, "k": k}

shardfeed.write("out", range(200), transform=cut, rows_per_shard=700, num_workers=0, resume=True)
"""


def test_a_kill_between_two_rows_of_one_input():
    killed = subprocess.run([sys.executable, "-c", KILLED], env={**os.environ, "KILLS": "1"}, capture_output=True)
    assert killed.returncode == -signal.SIGKILL
    subprocess.run([sys.executable, "-c", KILLED], check=True)
    assert content("out")[2] == [{"n": n, "k": k} for n in range(200) for k in range(30)]


def test_a_resume_refuses_an_input_that_gives_fewer_rows(monkeypatch):
    def cut(n):
        return [{"n": 1 // (n != int(os.environ["FAILS_AT"]))}] * (int(os.environ["COUNT"]) if n == 100 else 1)

    monkeypatch.setenv("COUNT", "20")
    monkeypatch.setenv("FAILS_AT", "130")
    with pytest.raises(ZeroDivisionError):
        shardfeed.write("out", range(200), transform=cut, rows_per_shard=110, num_workers=0, resume=True)
    Path(".out.writing/0/1/saved").unlink()
    monkeypatch.setenv("COUNT", "5")
    monkeypatch.setenv("FAILS_AT", "-1")
    with pytest.raises(ValueError, match="row 100 now produces fewer output rows .* previous run, .* more than 10;"):
        shardfeed.write("out", range(200), transform=cut, rows_per_shard=110, num_workers=0, resume=True)


def test_errors_name_the_row_of_the_source(monkeypatch):
    def unfit(row):
        return [{"n": 1}, {"n": object() if row["n"] == 137 else 2}]

    with pytest.raises(ValueError, match="row 137: .*'n'"):
        written(ROWS, transform=unfit)
    with pytest.raises(ValueError, match=r"row 67 of .*1\.jsonl: .*'n'"):
        written(shardfeed.Stream(corpus(), unfit))
    with pytest.raises(ValueError, match="rows 128 to 191: item 19 of the transform's result: .*'n'"):
        written(ROWS, transform=lambda rows: [made for row in rows for made in unfit(row)], batched=True)
    with pytest.raises(ValueError, match="row 128: "):
        written(ROWS, transform=lambda row: [{"n": np.zeros((1, 2) if row["n"] < 128 else (1, 2, 3))}] * 3)
    monkeypatch.setenv("FAILS_AT", "137")
    for options in FORMS.values():
        with pytest.raises(KeyError, match="in row 137"):
            written(ROWS, **options)


@pytest.mark.parametrize("form", FORMS)
def test_skip_bad_leaves_out_all_rows_of_an_input(form, monkeypatch):
    monkeypatch.setenv("FAILS_AT", "137")
    with pytest.warns(UserWarning, match="Skipping row 67 of"):
        assert rows_of(shardfeed.Stream(corpus(), skip_bad=1, **FORMS[form])) == [row for row in CUT if row["n"] != 137]


@pytest.mark.parametrize("batched", [False, True])
def test_a_transform_that_remembers_rows_gets_its_warning(batched):
    seen = set()

    def new(row):
        return [] if row["n"] % 15 in seen else seen.add(row["n"] % 15) or [row]

    transform = (lambda rows: [row for row in rows if new(row)]) if batched else new
    with pytest.warns(UserWarning, match="is stateful"):
        written(shardfeed.Stream(corpus(), transform, batched=batched), num_workers=2)


def test_mistakes():
    path = corpus(1)
    for data, options, kind, message in [
        (ROWS, {"batched": True}, ValueError, "Pass one, or omit batched"),
        (ROWS, {"batched": True, "transform": {"n": str}}, ValueError, "Pass one, or omit batched"),
        (ROWS, {"batched": 8, "transform": as_batch}, TypeError, "True or False"),
        (ROWS, {"batched": True, "transform": lambda rows: {"n": [1]}}, TypeError, "one dict per row"),
        (ROWS, {"batched": True, "transform": lambda rows: None}, TypeError, "must return a list of rows"),
        (shardfeed.Stream(path, lambda row: [1, 2]), {}, TypeError, "a list of integers"),
        (shardfeed.Stream(path, as_list, max_length=4), {}, ValueError, "Pass max_length to the Loader"),
    ]:
        with pytest.raises(kind, match=message):
            written(data, **options)
