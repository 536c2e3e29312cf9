"""Tests of concat and mix with sources that store nested columns, timestamps or classes differently."""

import datetime
import json
import subprocess

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from shardfeed import Dataset, Loader, Stream, concat, mix, write

CALL = {"id": "c1", "function": {"name": "add", "arguments": '{"a": "\\n"}'}}
TEXT = [
    [
        {"role": "user", "content": 'h"é\n', "tool_calls": None},
        {"role": "assistant", "content": None, "tool_calls": [CALL]},
    ],
    [],
]
PARTS = [
    [{"role": "user", "content": [{"type": "text", "text": "look"}, {"type": "image", "text": None}], "weight": 1.0}],
    [{"role": "user", "content": [], "weight": 0.5}],
]
OTHER = [
    [{"role": "user", "content": [{"type": "image", "url": "u"}]}, {"role": "tool", "content": "3", "name": "add"}]
] * 2
NOON = datetime.datetime(2020, 1, 1, 12)
MICROSECONDS = 1577880000 * 10**6


def store(path, **columns):
    path.parent.mkdir(exist_ok=True)
    if path.suffix == ".jsonl":
        path.write_text("".join(json.dumps(dict(zip(columns, row))) + "\n" for row in zip(*columns.values())))
    elif path.suffix == ".parquet":
        pq.write_table(pa.table(columns), path)
    else:
        with pa.ipc.new_file(path, pa.table(columns).schema) as file:
            file.write(pa.table(columns))
    return path


def first(data, size, **options):
    with Loader(data, size, shuffle=False, as_="numpy", **options) as loader:
        return next(iter(loader))


def same(row):
    """Return the input unchanged."""
    return row


def in_any_order(values):
    return sorted(json.dumps(value, sort_keys=True) for value in values)


@pytest.fixture
def chats(tmp_path):
    """Return the paths of three chat datasets, each with a different file format and message schema."""
    return [
        store(tmp_path / "text.parquet", n=[0, 1], messages=TEXT),
        store(tmp_path / "other.jsonl", n=[2, 3], messages=OTHER),
        store(tmp_path / "parts.arrow", n=[4, 5], messages=PARTS),
    ]


def test_chats_in_rows_and_batches(chats):
    want = TEXT + OTHER + PARTS
    both = concat([Dataset(path) for path in chats])
    assert [row["messages"] for row in both] == want
    batch = first(both, 6)
    assert list(batch) == ["n", "messages"]
    assert batch["n"].tolist() == list(range(6))
    assert json.dumps(batch["messages"]) == json.dumps(want)  # JSON text distinguishes 1.0 from 1
    assert first(concat(chats[::-1]), 6)["messages"] == PARTS + OTHER + TEXT


@pytest.mark.parametrize("source", [Dataset, Stream])
def test_chats_in_a_mixture(chats, source):
    want = in_any_order(TEXT + OTHER + PARTS)
    mixed = mix([source(path, columns=["messages"]) for path in chats], [1, 1, 1])
    assert in_any_order(first(mixed, 6)["messages"]) == want
    assert in_any_order(row["messages"] for row in first(mixed, 6, collate_rows=same, num_workers=0)) == want


def test_converted_chats_beside_their_sources(chats, command, tmp_path):
    subprocess.run([command, "convert", chats[2], "--out", tmp_path / "shards"], check=True, capture_output=True)
    both = concat([tmp_path / "shards", chats[1]])
    assert [row["messages"] for row in both] == PARTS + OTHER
    assert first(both, 4)["messages"] == PARTS + OTHER


def test_written_chats_beside_their_sources(chats, tmp_path):
    write(tmp_path / "shards", concat(chats), num_workers=0)
    want = (TEXT + OTHER + PARTS) * 2
    both = concat([tmp_path / "shards", *chats])
    assert [row["messages"] for row in both] == want
    assert first(both, 12)["messages"] == want


def test_a_directory_with_both_kinds_of_content(chats, tmp_path):
    store(tmp_path / "both/a.parquet", n=[0, 1], messages=TEXT)
    store(tmp_path / "both/b.parquet", n=[0, 1], messages=PARTS)
    assert [row["messages"] for row in concat([tmp_path / "both", chats[1]])] == TEXT + PARTS + OTHER


@pytest.mark.parametrize("source", [Dataset, Stream])
def test_a_struct_beside_an_object(tmp_path, source):
    struct = {"ok": True, "half": np.float16(0.5), "inner": {"big": 2**63 - 1}}
    obj = {"v1.5": 3, "v1": {"6": [1, 2]}, "ok": "maybe"}
    halves = pa.struct({"ok": pa.bool_(), "half": pa.float16(), "inner": pa.struct({"big": pa.int64()})})
    paths = store(tmp_path / "a.arrow", meta=pa.array([struct], halves)), store(tmp_path / "b.jsonl", meta=[obj])
    mixed = mix([source(path, columns=["meta"]) for path in paths], [1, 1])
    assert in_any_order(first(mixed, 2)["meta"]) == in_any_order([{**struct, "half": 0.5}, obj])


def test_structs_that_match_stay_flat(tmp_path):
    paths = [store(tmp_path / name, meta=[{"a": 1, "b": "x"}]) for name in ("a.parquet", "b.jsonl")]
    batch = first(concat(paths), 2)
    assert batch["meta.a"].tolist() == [1, 1] and batch["meta.b"] == ["x", "x"]
    assert list(first(Dataset(paths[1], columns=["meta"]), 1)) == ["meta.a", "meta.b"]


def test_regular_lists_of_lists_beside_irregular_ones(tmp_path):
    paths = [
        store(tmp_path / "a.parquet", spans=[[[1, 2], [3, 4]]]),
        store(tmp_path / "b.jsonl", spans=[[[1], [2, 3]]]),
    ]
    assert first(concat(paths), 2)["spans"] == [[[1, 2], [3, 4]], [[1], [2, 3]]]


def test_columns_that_clash(chats, tmp_path):
    text = store(tmp_path / "text.jsonl", n=[0], messages=["hi"])
    with pytest.raises(ValueError, match="columns of the sources differ"):
        first(mix([Stream(chats[0]), Stream(text)], [1, 1]), 2)
    (tmp_path / "a.csv").write_text("Sepal.Length\n1\n")
    (tmp_path / "b.csv").write_text("Sepal.Width\n1\n")
    with pytest.raises(ValueError, match='no column "Sepal.Length"'):
        first(mix([Stream(tmp_path / "a.csv"), Stream(tmp_path / "b.csv")], [1, 1]), 2)


@pytest.mark.parametrize("source", [Dataset, Stream])
def test_times_get_the_finest_unit(tmp_path, source):
    paths = [
        store(tmp_path / "ms.parquet", at=pa.array([NOON], pa.timestamp("ms"))),
        store(tmp_path / "us.parquet", at=pa.array([NOON], pa.timestamp("us", "UTC"))),
        store(tmp_path / "s.arrow", at=pa.array([NOON], pa.timestamp("s"))),
        store(tmp_path / "day.parquet", at=[NOON.date()]),
    ]
    times = first(mix([source(path) for path in paths], [1] * 4), 4)["at"]
    assert sorted(times.tolist()) == [MICROSECONDS - 12 * 3600 * 10**6] + [MICROSECONDS] * 3


@pytest.mark.filterwarnings("error")
def test_written_times_get_the_finest_unit(tmp_path):
    write(
        tmp_path / "shards",
        Dataset(store(tmp_path / "ms.parquet", at=pa.array([NOON], pa.timestamp("ms")))),
        num_workers=0,
    )
    both = concat([tmp_path / "shards", store(tmp_path / "ns.parquet", at=pa.array([NOON], pa.timestamp("ns")))])
    assert first(both, 2)["at"].tolist() == [MICROSECONDS * 1000] * 2
    assert list(both) == [{"at": NOON}] * 2


def test_times_in_nested_columns(tmp_path):
    coarse = pa.array([[{"at": NOON, "a": 1}]], pa.list_(pa.struct({"at": pa.timestamp("ms"), "a": pa.int8()})))
    paths = [store(tmp_path / "ms.parquet", log=coarse), store(tmp_path / "us.parquet", log=[[{"at": NOON}]])]
    assert first(concat(paths), 2)["log"] == [[{"at": MICROSECONDS, "a": 1}], [{"at": MICROSECONDS}]]


def test_times_that_cant_be_converted(tmp_path):
    fine = store(tmp_path / "ns.parquet", at=pa.array([NOON], pa.timestamp("ns")))
    late = store(tmp_path / "late.parquet", at=pa.array([datetime.datetime(9999, 1, 1)], pa.timestamp("ms")))
    null = store(tmp_path / "null.parquet", at=pa.array([None, NOON], pa.timestamp("ms")))
    with pytest.raises(OSError, match='late.parquet.*a time value in column "at" is out of range'):
        first(concat([fine, late]), 2)
    with pytest.raises(OSError, match="use 0 as the fill value"):
        first(concat([fine, null]), 3, fill=-1)
    assert first(concat([fine, null]), 3, fill=0)["at"].tolist() == [MICROSECONDS * 1000, 0, MICROSECONDS * 1000]
    with pytest.raises(ValueError, match="is read into a matrix"):
        first(concat([fine, late]), 2, matrices={"x": ["at"]})


def test_times_beside_plain_numbers(tmp_path):
    paths = store(tmp_path / "a.parquet", at=[NOON]), store(tmp_path / "b.jsonl", at=[5])
    with pytest.raises(ValueError, match="columns of the sources differ"):
        mix([Stream(path) for path in paths], [1, 1])


def test_classes_that_differ_after_a_source_without_any(tmp_path):
    """Conflicting class names in later sources are detected even if the first source has no class names."""
    paths = [store(tmp_path / "plain.parquet", label=[0])]
    for names in ["cat", "dog"], ["dog", "cat"]:
        info = {"info": {"features": {"label": {"_type": "ClassLabel", "names": names}}}}
        paths.append(tmp_path / f"{names[0]}.parquet")
        pq.write_table(pa.table({"label": [0]}, metadata={"huggingface": json.dumps(info)}), paths[-1])
    with pytest.raises(ValueError, match=r"source 2 .* has the classes .* source 1 "):
        concat(paths)
