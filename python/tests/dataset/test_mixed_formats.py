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


def write_columns(path, **columns):
    path.parent.mkdir(exist_ok=True)
    if path.suffix == ".jsonl":
        path.write_text("".join(json.dumps(dict(zip(columns, row))) + "\n" for row in zip(*columns.values())))
    elif path.suffix == ".parquet":
        pq.write_table(pa.table(columns), path)
    else:
        with pa.ipc.new_file(path, pa.table(columns).schema) as file:
            file.write(pa.table(columns))
    return path


def first_batch(data, size, **options):
    with Loader(data, size, shuffle=False, as_="numpy", **options) as loader:
        return next(iter(loader))


def same(row):
    """Return the input unchanged."""
    return row


def to_sorted_json(values):
    return sorted(json.dumps(value, sort_keys=True) for value in values)


@pytest.fixture
def chats(tmp_path):
    """Return the paths of three chat datasets, each with a different file format and message schema."""
    return [
        write_columns(tmp_path / "text.parquet", n=[0, 1], messages=TEXT),
        write_columns(tmp_path / "other.jsonl", n=[2, 3], messages=OTHER),
        write_columns(tmp_path / "parts.arrow", n=[4, 5], messages=PARTS),
    ]


def test_concat_preserves_chats_with_different_schemas(chats):
    want = TEXT + OTHER + PARTS
    both = concat([Dataset(path) for path in chats])
    assert [row["messages"] for row in both] == want
    batch = first_batch(both, 6)
    assert list(batch) == ["n", "messages"]
    assert batch["n"].tolist() == list(range(6))
    assert json.dumps(batch["messages"]) == json.dumps(want)  # JSON text distinguishes 1.0 from 1
    assert first_batch(concat(chats[::-1]), 6)["messages"] == PARTS + OTHER + TEXT


@pytest.mark.parametrize("source", [Dataset, Stream])
def test_mix_preserves_chats_with_different_schemas(chats, source):
    want = to_sorted_json(TEXT + OTHER + PARTS)
    mixed = mix([source(path, columns=["messages"]) for path in chats], [1, 1, 1])
    assert to_sorted_json(first_batch(mixed, 6)["messages"]) == want
    assert to_sorted_json(row["messages"] for row in first_batch(mixed, 6, collate_rows=same, num_workers=0)) == want


def test_concat_of_converted_shards_and_jsonl_preserves_chats(chats, command, tmp_path):
    subprocess.run([command, "convert", chats[2], "--out", tmp_path / "shards"], check=True, capture_output=True)
    both = concat([tmp_path / "shards", chats[1]])
    assert [row["messages"] for row in both] == PARTS + OTHER
    assert first_batch(both, 4)["messages"] == PARTS + OTHER


def test_concat_of_shards_and_source_files_preserves_chats(chats, tmp_path):
    write(tmp_path / "shards", concat(chats), num_workers=0)
    want = (TEXT + OTHER + PARTS) * 2
    both = concat([tmp_path / "shards", *chats])
    assert [row["messages"] for row in both] == want
    assert first_batch(both, 12)["messages"] == want


def test_directory_may_mix_string_and_list_message_content(chats, tmp_path):
    write_columns(tmp_path / "both/a.parquet", n=[0, 1], messages=TEXT)
    write_columns(tmp_path / "both/b.parquet", n=[0, 1], messages=PARTS)
    assert [row["messages"] for row in concat([tmp_path / "both", chats[1]])] == TEXT + PARTS + OTHER


@pytest.mark.parametrize("source", [Dataset, Stream])
def test_mix_combines_arrow_struct_with_json_object(tmp_path, source):
    struct = {"ok": True, "half": np.float16(0.5), "inner": {"big": 2**63 - 1}}
    obj = {"v1.5": 3, "v1": {"6": [1, 2]}, "ok": "maybe"}
    halves = pa.struct({"ok": pa.bool_(), "half": pa.float16(), "inner": pa.struct({"big": pa.int64()})})
    paths = (
        write_columns(tmp_path / "a.arrow", meta=pa.array([struct], halves)),
        write_columns(tmp_path / "b.jsonl", meta=[obj]),
    )
    mixed = mix([source(path, columns=["meta"]) for path in paths], [1, 1])
    assert to_sorted_json(first_batch(mixed, 2)["meta"]) == to_sorted_json([{**struct, "half": 0.5}, obj])


def test_concat_flattens_structs_with_matching_fields(tmp_path):
    paths = [write_columns(tmp_path / name, meta=[{"a": 1, "b": "x"}]) for name in ("a.parquet", "b.jsonl")]
    batch = first_batch(concat(paths), 2)
    assert batch["meta.a"].tolist() == [1, 1] and batch["meta.b"] == ["x", "x"]
    assert list(first_batch(Dataset(paths[1], columns=["meta"]), 1)) == ["meta.a", "meta.b"]


def test_concat_combines_rectangular_and_ragged_lists(tmp_path):
    paths = [
        write_columns(tmp_path / "a.parquet", spans=[[[1, 2], [3, 4]]]),
        write_columns(tmp_path / "b.jsonl", spans=[[[1], [2, 3]]]),
    ]
    assert first_batch(concat(paths), 2)["spans"] == [[[1, 2], [3, 4]], [[1], [2, 3]]]


def test_mix_rejects_incompatible_columns(chats, tmp_path):
    text = write_columns(tmp_path / "text.jsonl", n=[0], messages=["hi"])
    with pytest.raises(ValueError, match="columns of the sources differ"):
        first_batch(mix([Stream(chats[0]), Stream(text)], [1, 1]), 2)
    (tmp_path / "a.csv").write_text("Sepal.Length\n1\n")
    (tmp_path / "b.csv").write_text("Sepal.Width\n1\n")
    with pytest.raises(ValueError, match='no column "Sepal.Length"'):
        first_batch(mix([Stream(tmp_path / "a.csv"), Stream(tmp_path / "b.csv")], [1, 1]), 2)


@pytest.mark.parametrize("source", [Dataset, Stream])
def test_mix_converts_timestamps_to_the_finest_unit(tmp_path, source):
    paths = [
        write_columns(tmp_path / "ms.parquet", at=pa.array([NOON], pa.timestamp("ms"))),
        write_columns(tmp_path / "us.parquet", at=pa.array([NOON], pa.timestamp("us", "UTC"))),
        write_columns(tmp_path / "s.arrow", at=pa.array([NOON], pa.timestamp("s"))),
        write_columns(tmp_path / "day.parquet", at=[NOON.date()]),
    ]
    times = first_batch(mix([source(path) for path in paths], [1] * 4), 4)["at"]
    assert sorted(times.tolist()) == [MICROSECONDS - 12 * 3600 * 10**6] + [MICROSECONDS] * 3


@pytest.mark.filterwarnings("error")
def test_concat_converts_shard_timestamps_to_the_finest_unit(tmp_path):
    write(
        tmp_path / "shards",
        Dataset(write_columns(tmp_path / "ms.parquet", at=pa.array([NOON], pa.timestamp("ms")))),
        num_workers=0,
    )
    both = concat(
        [tmp_path / "shards", write_columns(tmp_path / "ns.parquet", at=pa.array([NOON], pa.timestamp("ns")))]
    )
    assert first_batch(both, 2)["at"].tolist() == [MICROSECONDS * 1000] * 2
    assert list(both) == [{"at": NOON}] * 2


def test_concat_unifies_timestamp_units_in_nested_columns(tmp_path):
    coarse = pa.array([[{"at": NOON, "a": 1}]], pa.list_(pa.struct({"at": pa.timestamp("ms"), "a": pa.int8()})))
    paths = [
        write_columns(tmp_path / "ms.parquet", log=coarse),
        write_columns(tmp_path / "us.parquet", log=[[{"at": NOON}]]),
    ]
    assert first_batch(concat(paths), 2)["log"] == [[{"at": MICROSECONDS, "a": 1}], [{"at": MICROSECONDS}]]


def test_concat_raises_if_timestamp_units_cannot_be_unified(tmp_path):
    fine = write_columns(tmp_path / "ns.parquet", at=pa.array([NOON], pa.timestamp("ns")))
    late = write_columns(tmp_path / "late.parquet", at=pa.array([datetime.datetime(9999, 1, 1)], pa.timestamp("ms")))
    null = write_columns(tmp_path / "null.parquet", at=pa.array([None, NOON], pa.timestamp("ms")))
    with pytest.raises(OSError, match='late.parquet.*a time value in column "at" is out of range'):
        first_batch(concat([fine, late]), 2)
    with pytest.raises(OSError, match="use 0 as the fill value"):
        first_batch(concat([fine, null]), 3, fill=-1)
    assert first_batch(concat([fine, null]), 3, fill=0)["at"].tolist() == [MICROSECONDS * 1000, 0, MICROSECONDS * 1000]
    with pytest.raises(ValueError, match="is read into a matrix"):
        first_batch(concat([fine, late]), 2, matrices={"x": ["at"]})


def test_mixing_timestamp_and_integer_columns_raises(tmp_path):
    paths = write_columns(tmp_path / "a.parquet", at=[NOON]), write_columns(tmp_path / "b.jsonl", at=[5])
    with pytest.raises(ValueError, match="columns of the sources differ"):
        mix([Stream(path) for path in paths], [1, 1])


def test_concat_rejects_conflicting_class_names(tmp_path):
    """Conflicting class names in later sources are detected even if the first source has no class names."""
    paths = [write_columns(tmp_path / "plain.parquet", label=[0])]
    for names in ["cat", "dog"], ["dog", "cat"]:
        info = {"info": {"features": {"label": {"_type": "ClassLabel", "names": names}}}}
        paths.append(tmp_path / f"{names[0]}.parquet")
        pq.write_table(pa.table({"label": [0]}, metadata={"huggingface": json.dumps(info)}), paths[-1])
    with pytest.raises(ValueError, match=r"source 2 .* has the classes .* source 1 "):
        concat(paths)
