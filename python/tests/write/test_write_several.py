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
from test_write_executor import (
    SerialExecutor,
    read_output,
    make_jsonl_corpus,
    folder,  # noqa: F401
    make_process_pool,
    write_and_read,
)

pytestmark = pytest.mark.filterwarnings("error::UserWarning")

# ruff: noqa: F811

ROWS = [{"n": n} for n in range(280)]  # the same rows as in make_jsonl_corpus()


def write_and_read_rows(data, **options):
    return write_and_read(data, **options)[2]


def expand_to_list(row):
    """Expand a row into 0 to 10 rows. Raise KeyError on the row that $FAILS_AT specifies."""
    if row["n"] == int(os.environ.get("FAILS_AT", -1)):
        raise KeyError("broken")
    return [{"n": row["n"], "k": k} for k in range(row["n"] * 7 % 11)]


def expand_to_generator(row):
    """Yield the same rows as expand_to_list, reusing one dict and yielding None after each row."""
    reused = {}
    for made in expand_to_list(row):
        reused.update(made)
        yield reused
        yield None


def expand_batch(rows):
    return [{**made, "__input__": k} for k, row in enumerate(rows) for made in expand_to_list(row)]


def summarize_batch(rows):
    """A batched transform whose output depends on the batch boundaries and on the random seed."""
    made = expand_batch(rows)
    return [{"first": rows[0]["n"], "rows": len(rows), "n": row["n"], "draw": random.random()} for row in made[::3]]


def duplicate_or_drop(row):
    row["k"] *= 2
    return [row, row] if row["k"] else None


EXPANDED_ROWS = [made for row in ROWS for made in expand_to_list(row)]
FORMS = {
    "list": {"transform": expand_to_list},
    "generator": {"transform": expand_to_generator},
    "batched": {"transform": expand_batch, "batched": True},
}


@pytest.mark.parametrize("form", FORMS)
def test_output_does_not_depend_on_how_work_is_split(form):
    options, path = FORMS[form], make_jsonl_corpus()
    assert write_and_read_rows(iter(ROWS), **options) == EXPANDED_ROWS
    assert write_and_read_rows(path, num_workers=2, rows_per_shard=100, **options) == EXPANDED_ROWS
    assert write_and_read_rows(ROWS, executor=SerialExecutor(), tasks=3, **options) == EXPANDED_ROWS
    assert (
        write_and_read_rows(shardfeed.Dataset(path), executor=SerialExecutor(), tasks=2, **options) == EXPANDED_ROWS
    )  # with a Dataset, write() also verifies the source's row count
    assert write_and_read_rows(shardfeed.Stream(path, **options)) == EXPANDED_ROWS
    with make_process_pool() as executor:
        assert write_and_read_rows(shardfeed.Stream(path, **options), executor=executor, tasks=3) == EXPANDED_ROWS
    assert sum(shardfeed.write("parts", ROWS, part=(k, 3), num_workers=0, **options) for k in (2, 0, 1)) == len(
        EXPANDED_ROWS
    )
    assert read_output("parts")[2] == EXPANDED_ROWS


@pytest.mark.parametrize("first", FORMS)
def test_write_transform_runs_after_stream_transform(first):
    stream = shardfeed.Stream(make_jsonl_corpus(), **FORMS[first])
    assert write_and_read_rows(stream, transform=duplicate_or_drop) == [
        row for made in EXPANDED_ROWS for row in duplicate_or_drop(dict(made)) or ()
    ]
    assert write_and_read_rows(stream, transform={"k": str}) == [{**row, "k": str(row["k"])} for row in EXPANDED_ROWS]
    assert write_and_read_rows(stream, transform=lambda rows: (row for row in rows if row["k"]), batched=True) == [
        row for row in EXPANDED_ROWS if row["k"]
    ]


def test_batched_transform_is_independent_of_parallelism():
    options = {"transform": summarize_batch, "batched": True}
    for data, sizes in (ROWS, {64, 24}), (shardfeed.Stream(make_jsonl_corpus()), {64, 6}):
        expected = write_and_read_rows(data, **options)
        assert {row["rows"] for row in expected} == sizes
        assert len({row["draw"] for row in expected}) == len(expected)
        assert write_and_read_rows(data, num_workers=2, **options) == expected
        assert write_and_read_rows(data, executor=SerialExecutor(), tasks=3, **options) == expected
    for k in range(7):
        shardfeed.write("parts", ROWS, part=(k, 7), rows_per_shard=10, num_workers=0, **options)
    assert read_output("parts")[2] == write_and_read_rows(ROWS, **options)


def test_returned_list_of_numbers_is_stored_as_one_row():
    def tokens(n):
        return [n, n + 1] if 70 <= n < 100 else []

    assert write_and_read_rows(range(200), transform=tokens, names=["ids"]) == [{"ids": tokens(n)} for n in range(200)]
    assert write_and_read_rows(range(200), transform=tokens, num_workers=2) == [{"0": tokens(n)} for n in range(200)]
    assert write_and_read_rows([1], transform=lambda n: [(n, 2), (3, 4)]) == [{"0": [[1, 2], [3, 4]]}]
    assert write_and_read_rows([1], transform=lambda n: [np.arange(2), np.arange(2)], names=["x"]) == [
        {"x": [[0, 1], [0, 1]]}
    ]
    assert write_and_read_rows([1], transform=lambda n: (n, [2])) == [{"0": 1, "1": [2]}]


def test_returned_list_of_records_is_stored_as_multiple_rows():
    assert write_and_read_rows([1], transform=lambda n: [(n, 2), (3, 4)], names=["a", "b"]) == [
        {"a": 1, "b": 2},
        {"a": 3, "b": 4},
    ]
    assert write_and_read_rows([1], transform=lambda n: [("x", 2), ("y", 4)]) == [
        {"0": "x", "1": 2},
        {"0": "y", "1": 4},
    ]
    assert write_and_read_rows([""] * 70 + ["a b"] + [""] * 70, transform=str.split, names=["word"]) == [
        {"word": "a"},
        {"word": "b"},
    ]
    assert (
        write_and_read_rows(range(3), transform=lambda n: (np.arange(2) for _ in range(n)) if n else [])
        == [{"0": [0, 1]}] * 3
    )


@pytest.mark.parametrize(
    "options", [FORMS["generator"], {"transform": summarize_batch, "batched": True}], ids=["generator", "batched"]
)
@pytest.mark.parametrize("target", ["folder", "folder without its log", "store"])
def test_one_to_many_transform_resumes_after_exception(options, target, monkeypatch, request):
    pa = pytest.importorskip("pyarrow")
    path = request.getfixturevalue("s3").url + "/cut" if target == "store" else "cut"
    data = shardfeed.Stream(make_jsonl_corpus())
    expected = write_and_read_rows(data, **options)
    for fails_at in 75, 150:
        monkeypatch.setenv("FAILS_AT", str(fails_at))
        with pytest.raises(KeyError, match=rf"row {fails_at % 70} of .*{fails_at // 70}\.jsonl"):
            shardfeed.write(path, data, rows_per_shard=47, resume=True, num_workers=0, **options)
        if target == "folder without its log":  # as after a crash
            for log in Path(".cut.writing").glob("*/*/log"):
                log.unlink()
    monkeypatch.delenv("FAILS_AT")
    assert shardfeed.write(path, data, rows_per_shard=47, resume=True, num_workers=2, **options) == len(expected)
    assert read_output(path)[2] == expected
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


def test_one_to_many_transform_resumes_after_sigkill():
    killed = subprocess.run([sys.executable, "-c", KILLED], env={**os.environ, "KILLS": "1"}, capture_output=True)
    assert killed.returncode == -signal.SIGKILL
    subprocess.run([sys.executable, "-c", KILLED], check=True)
    assert read_output("out")[2] == [{"n": n, "k": k} for n in range(200) for k in range(30)]


def test_resume_raises_if_input_now_yields_fewer_rows(monkeypatch):
    def expand_row_100(n):
        return [{"n": 1 // (n != int(os.environ["FAILS_AT"]))}] * (int(os.environ["COUNT"]) if n == 100 else 1)

    monkeypatch.setenv("COUNT", "20")
    monkeypatch.setenv("FAILS_AT", "130")
    with pytest.raises(ZeroDivisionError):
        shardfeed.write("out", range(200), transform=expand_row_100, rows_per_shard=110, num_workers=0, resume=True)
    Path(".out.writing/0/1/saved").unlink()
    monkeypatch.setenv("COUNT", "5")
    monkeypatch.setenv("FAILS_AT", "-1")
    with pytest.raises(ValueError, match="row 100 now produces fewer output rows .* previous run, .* more than 10;"):
        shardfeed.write("out", range(200), transform=expand_row_100, rows_per_shard=110, num_workers=0, resume=True)


def test_errors_report_source_row_number(monkeypatch):
    def make_row_137_unstorable(row):
        return [{"n": 1}, {"n": object() if row["n"] == 137 else 2}]

    with pytest.raises(ValueError, match="row 137: .*'n'"):
        write_and_read(ROWS, transform=make_row_137_unstorable)
    with pytest.raises(ValueError, match=r"row 67 of .*1\.jsonl: .*'n'"):
        write_and_read(shardfeed.Stream(make_jsonl_corpus(), make_row_137_unstorable))
    with pytest.raises(ValueError, match="rows 128 to 191: item 19 of the transform's result: .*'n'"):
        write_and_read(
            ROWS, transform=lambda rows: [made for row in rows for made in make_row_137_unstorable(row)], batched=True
        )
    with pytest.raises(ValueError, match="row 128: "):
        write_and_read(ROWS, transform=lambda row: [{"n": np.zeros((1, 2) if row["n"] < 128 else (1, 2, 3))}] * 3)
    monkeypatch.setenv("FAILS_AT", "137")
    for options in FORMS.values():
        with pytest.raises(KeyError, match="in row 137"):
            write_and_read(ROWS, **options)


@pytest.mark.parametrize("form", FORMS)
def test_skip_bad_drops_all_outputs_of_failing_row(form, monkeypatch):
    monkeypatch.setenv("FAILS_AT", "137")
    with pytest.warns(UserWarning, match="Skipping row 67 of"):
        assert write_and_read_rows(shardfeed.Stream(make_jsonl_corpus(), skip_bad=1, **FORMS[form])) == [
            row for row in EXPANDED_ROWS if row["n"] != 137
        ]


@pytest.mark.parametrize("batched", [False, True])
def test_stateful_transform_warns(batched):
    seen = set()

    def drop_duplicates(row):
        return [] if row["n"] % 15 in seen else seen.add(row["n"] % 15) or [row]

    transform = (lambda rows: [row for row in rows if drop_duplicates(row)]) if batched else drop_duplicates
    with pytest.warns(UserWarning, match="is stateful"):
        write_and_read(shardfeed.Stream(make_jsonl_corpus(), transform, batched=batched), num_workers=2)


def test_invalid_transform_options_and_results_raise():
    path = make_jsonl_corpus(1)
    for data, options, kind, message in [
        (ROWS, {"batched": True}, ValueError, "Pass one, or omit batched"),
        (ROWS, {"batched": True, "transform": {"n": str}}, ValueError, "Pass one, or omit batched"),
        (ROWS, {"batched": 8, "transform": expand_batch}, TypeError, "True or False"),
        (ROWS, {"batched": True, "transform": lambda rows: {"n": [1]}}, TypeError, "one dict per row"),
        (ROWS, {"batched": True, "transform": lambda rows: None}, TypeError, "must return a list of rows"),
        (shardfeed.Stream(path, lambda row: [1, 2]), {}, TypeError, "a list of integers"),
        (shardfeed.Stream(path, expand_to_list, max_length=4), {}, ValueError, "Pass max_length to the Loader"),
    ]:
        with pytest.raises(kind, match=message):
            write_and_read(data, **options)
