"""write() preserves types and units, and never mistakes a modified value for an unmodified one."""

import copy
import datetime as dt
import json
from decimal import Decimal

import numpy as np
import pytest

from shardfeed import Dataset, Loader, Stream, write

pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")


def write_parquet(folder, **columns):
    pq.write_table(pa.table(columns), folder / "source.parquet")
    return folder / "source.parquet"


def write_jsonl(folder, rows):
    (folder / "source.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    return folder / "source.jsonl"


def write_shards(folder, data, **options):
    write(folder / "out", data, **{"num_workers": 0, **options})
    return folder / "out"


def first_batch(path, **options):
    with Loader(path, 8, shuffle=False, as_="numpy", **options) as loader:
        return {
            name: (str(v.dtype), v.tolist()) if isinstance(v, np.ndarray) else v
            for name, v in next(iter(loader)).items()
        }


def read_table(out):
    return pa.concat_tables(pa.ipc.open_file(path).read_all() for path in sorted(out.glob("*.arrow")))


@pytest.mark.parametrize("transform", [None, dict])
def test_parquet_column_types_are_preserved_in_batches(tmp_path, transform):
    source = write_parquet(
        tmp_path,
        done=[True, False],
        mask=[[True], [False, True]],
        watched=pa.array([5, 6], pa.duration("s")),
        at=pa.array([1, 1001], pa.timestamp("ns")),
        messages=[[{"role": "user"}], [{"role": "tool"}]],
    )
    assert first_batch(write_shards(tmp_path, source, transform=transform), pad={"mask": 0}) == {
        "done": ("bool", [True, False]),
        "mask": ("bool", [[True, False], [False, True]]),
        "watched": ("int64", [5, 6]),
        "at": ("int64", [1, 1001]),
        "messages.role": [["user"], ["tool"]],
    }


@pytest.mark.parametrize(
    ("rows", "version"), [([{"n": 1, "text": "a", "ids": [1, 2]}], 1), ([{"n": 1, "at": dt.date(2024, 1, 2)}], 2)]
)
def test_format_version_2_is_used_only_when_needed(tmp_path, rows, version):
    assert json.loads((write_shards(tmp_path, rows) / "index.json").read_text())["version"] == version


def test_ragged_bool_and_uint8_arrays_are_read_as_lists(tmp_path):
    out = write_shards(tmp_path, [{"mask": np.ones(n, bool), "small": np.full(n, 7, np.uint8)} for n in (2, 1)])
    assert repr(Dataset(out)[0]) == repr({"mask": [True, True], "small": [7, 7]})
    assert first_batch(out, pad={"mask": 0, "small": 0}) == {
        "mask": ("uint8", [[1, 1], [1, 0]]),
        "small": ("uint8", [[7, 7], [7, 0]]),
    }


@pytest.mark.parametrize("first", [1, 200])
def test_key_missing_from_a_row_is_read_as_none(tmp_path, first):
    rows = [{"text": "a"}] * first + [{"text": "b", "tools": [{"name": "f"}]}] + [{"text": "c"}] * 100
    assert list(Dataset(write_shards(tmp_path, rows, rows_per_shard=90))) == [{"tools": None, **row} for row in rows]


def test_nullable_pandas_series_round_trip(tmp_path):
    pd = pytest.importorskip("pandas")
    columns = {"id": pd.Series([2**60 + 1, None], [7, 3], "Int64"), "text": pd.Series(["a", None], dtype="string")}
    assert list(Dataset(write_shards(tmp_path, columns))) == [
        {"id": 2**60 + 1, "text": "a"},
        {"id": None, "text": None},
    ]


def test_class_names_of_list_column_are_preserved(tmp_path):
    datasets = pytest.importorskip("datasets")
    features = datasets.Features({"tags": datasets.Sequence(datasets.ClassLabel(names=["O", "PLACE"]))})
    data = datasets.Dataset.from_dict({"tags": [[0, 1], [1]]}, features)
    assert Dataset(write_shards(tmp_path, data, transform=dict)).categories == {"tags": ["O", "PLACE"]}


def test_null_filling_in_nested_fields_matches_source(tmp_path):
    source = write_jsonl(tmp_path, [{"meta": {"a": 1}}, {"meta": {"a": None}}, {"meta": None}])
    assert list(Dataset(write_shards(tmp_path, source), fill=0)) == list(Dataset(source, fill=0))


def test_batched_transform_expecting_columns_gets_clear_error(tmp_path):
    with pytest.raises(TypeError, match="receives a list of rows"):
        write_shards(
            tmp_path,
            write_jsonl(tmp_path, [{"text": "a"}]),
            transform=lambda columns: {"n": len(columns["text"])},
            batched=True,
        )


def test_only_mixed_scale_decimals_need_an_extra_column(tmp_path):
    rows = [{"price": Decimal(text), "even": Decimal("1.25")} for text in ("1.50", "2.5")]
    out = write_shards(tmp_path, rows)
    assert repr(list(Dataset(out))) == repr(rows)
    table = read_table(out)
    assert table.column_names == ["price", "price.__exact__", "even"]
    assert table["price"].to_pylist() == [Decimal("1.5"), Decimal("2.5")]


def test_irregular_json_round_trips(tmp_path):
    values = [{"a": 1, "b": [1, "x"]}, {"b": None, "a": 2.5}, {}, {"a": {"deep": [[], [{}]]}}, None, {"c": 2**70}]
    rows = [{"n": n, "meta": values[n % 6] if n > 100 else {"a": n}} for n in range(200)]
    assert repr(
        list(Dataset(write_shards(tmp_path, write_jsonl(tmp_path, rows), transform=dict, rows_per_shard=70)))
    ) == repr(rows)


def append_tag_in_place(row):
    row["meta"]["tags"].append("new")
    return row


def cast_score_to_float(row):
    row["meta"]["score"] = float(row["meta"]["score"])
    return row


def swap_left_and_right(row):
    return {**row, "left": row["right"], "right": row["left"]}


def reverse_ids_in_place(row):
    row["ids"].reverse()
    return row


def yield_before_and_after_mutation(row):
    yield row
    row["ids"].append(9)
    yield row


class ReusePreviousIds:
    """A stateful transform that appends to the previous row's `ids` list and returns it in the current row."""

    ids = None

    def __call__(self, row):
        before, self.ids = self.ids or [0], row["ids"]
        before.append(5)
        return {**row, "ids": before}


@pytest.mark.filterwarnings("ignore:.*is stateful")
@pytest.mark.parametrize("batched", [False, True])
@pytest.mark.parametrize("kind", ["parquet", "stream", "table"])
@pytest.mark.parametrize(
    "change",
    [
        append_tag_in_place,
        cast_score_to_float,
        swap_left_and_right,
        reverse_ids_in_place,
        yield_before_and_after_mutation,
        ReusePreviousIds,
    ],
)
def test_modifications_made_by_transform_are_stored(tmp_path, change, kind, batched):
    rows = [
        {"left": f"l{n}", "right": f"r{n}", "ids": [n, 1000 + n], "meta": {"score": n, "tags": ["a"]}}
        for n in range(70)
    ]

    def apply_to_rows(function, rows):
        results = map(function, rows)
        return [copy.deepcopy(row) for result in results for row in ([result] if type(result) is dict else result)]

    want = apply_to_rows(change() if change is ReusePreviousIds else change, copy.deepcopy(rows))
    function = change() if change is ReusePreviousIds else change
    table = pa.Table.from_pylist(rows)
    source = write_parquet(tmp_path, **table.to_pydict())
    data = {"parquet": source, "stream": Stream(source), "table": table}[kind]
    out = write_shards(
        tmp_path, data, transform=(lambda rows: apply_to_rows(function, rows)) if batched else function, batched=batched
    )
    assert repr(list(Dataset(out))) == repr(want)


def test_renamed_column_keeps_its_type(tmp_path):
    columns = {
        "small": pa.array([1, 2], pa.int8()),
        "ids": pa.array([[1], [2, 3]], pa.list_(pa.uint16())),
        "at": pa.array([1, 2], pa.timestamp("ms")),
    }
    out = write_shards(
        tmp_path,
        write_parquet(tmp_path, **columns),
        transform=lambda row: {name.upper(): value for name, value in row.items()},
    )
    assert read_table(out).to_pydict() == {name.upper(): values.to_pylist() for name, values in columns.items()}
    assert read_table(out).schema.types == [values.type for values in columns.values()]


@pytest.mark.parametrize(
    ("bad", "message"),
    [("text", r"row 200: column .n. .*(text|string).*; \w+"), (object(), r"row 200: column .n.: .*object.*\. Convert")],
    ids=["clash", "object"],
)
def test_write_resumes_after_invalid_value_is_fixed(tmp_path, bad, message):
    source = write_parquet(tmp_path, n=range(300), at=pa.array(range(300), pa.timestamp("s")))
    seen = []

    def transform(row):
        seen.append(row["n"])
        return {**row, "n": bad} if row["n"] == 200 and bad is not None else row

    with pytest.raises(ValueError, match=message):
        write_shards(tmp_path, source, transform=transform, resume=True)
    bad = None
    seen.clear()
    assert list(Dataset(write_shards(tmp_path, source, transform=transform, resume=True))) == list(Dataset(source))
    assert seen[-108:] == list(range(192, 300))


@pytest.mark.parametrize("more", [{}, {"meta": {"a": 1}}])
@pytest.mark.parametrize("transform", [None, dict])
def test_all_null_column_reads_the_same_after_write(tmp_path, transform, more):
    source = write_jsonl(tmp_path, [{"x": 1, "never": None, **more}] * 2)
    out = write_shards(tmp_path, source, transform=transform)
    assert list(Dataset(out)) == list(Dataset(source))
    assert first_batch(out) == first_batch(source)


def test_deepcopy_transform_preserves_nanoseconds(tmp_path):
    source = write_parquet(tmp_path, at=pa.array([1001, 2002], pa.timestamp("ns")))
    assert first_batch(write_shards(tmp_path, source, transform=copy.deepcopy)) == {"at": ("int64", [1001, 2002])}


def rename_and_modify_columns(rows):
    return [
        {"text": row["text"][: row["n"] % 4], "number": row["n"], "n": 7, "meta": row["meta"], "ids": list(row["ids"])}
        for row in rows
    ]


def mutate_every_third_row(rows):
    for row in rows[::3]:
        row["ids"].append(1)
        row["meta"] = None
    return rows


@pytest.mark.parametrize(
    "transform",
    [
        rename_and_modify_columns,
        mutate_every_third_row,
        lambda rows: [{**row, "new": 1} if len(rows) < 64 else row for row in rows],
    ],
)
def test_column_wise_change_detection_matches_row_wise(tmp_path, monkeypatch, transform):
    meta = pa.array([{"at": n} if n % 5 else None for n in range(150)], pa.struct({"at": pa.timestamp("ms")}))
    ids = pa.array([[1] * (n % 3) for n in range(150)], pa.list_(pa.int16()))
    source = write_parquet(tmp_path, n=pa.array(range(200, 350), pa.int32()), text=["abc"] * 150, meta=meta, ids=ids)
    write(tmp_path / "columns", source, transform=transform, batched=True, num_workers=0)
    monkeypatch.setattr("shardfeed._transforms.values.copies.transpose_rows", lambda rows, kind: None)
    write(tmp_path / "rows", source, transform=transform, batched=True, num_workers=0)
    assert read_table(tmp_path / "columns").equals(read_table(tmp_path / "rows"), check_metadata=True)


@pytest.mark.parametrize("batched", [False, True])
def test_remapping_labels_drops_class_names(tmp_path, batched):
    features = json.dumps({"info": {"features": {"label": {"_type": "ClassLabel", "names": ["no", "yes"]}}}})
    table = pa.table({"label": [0, 1] * 40}, metadata={"huggingface": features})
    for name, change, classes in (
        ("same", lambda label: label, {"label": ["no", "yes"]}),
        ("flipped", lambda label: 1 - label, {}),
    ):

        def transform_row(row, change=change):
            return {"label": change(row["label"])}

        write(
            tmp_path / name,
            table,
            transform=(lambda rows: list(map(transform_row, rows))) if batched else transform_row,
            batched=batched,
            num_workers=0,
        )
        assert Dataset(tmp_path / name).categories == classes


@pytest.mark.parametrize("batched", [False, True])
@pytest.mark.parametrize(
    "dropped",
    [[n % 8 for n in range(100)], [2.5, 1, 0, 2] * 25, [1, "a", True, 0] * 25, [["a"], []] * 50, "uint64", "int8"],
)
def test_new_column_does_not_inherit_dropped_column_type(tmp_path, dropped, batched):
    texts = ["x" * (n % 7) for n in range(100)]
    if isinstance(dropped, str):
        source = write_parquet(tmp_path, text=texts, other=pa.array([n % 8 for n in range(100)], dropped))
    else:
        source = write_jsonl(tmp_path, [{"text": text, "other": other} for text, other in zip(texts, dropped)])

    def transform_row(row):
        return {"n": len(row["text"]), "signed": len(row["text"]) - 3, "ids": list(row["text"].encode())}

    out = write_shards(
        tmp_path,
        source,
        transform=(lambda rows: list(map(transform_row, rows))) if batched else transform_row,
        batched=batched,
    )
    assert [kind for kind, _ in first_batch(out, pad={"ids": 0}).values()] == ["int64"] * 3
    assert repr(list(Dataset(out))) == repr([transform_row({"text": text}) for text in texts])


def test_renamed_columns_with_overlapping_values_keep_types(tmp_path):
    columns = {
        "a": pa.array([1, 2], pa.int8()),
        "b": pa.array([1, 3], pa.int16()),
        "c": pa.array([True, False]),
        "d": pa.array([True, True]),
    }
    out = write_shards(
        tmp_path,
        write_parquet(tmp_path, **columns),
        transform=lambda row: {name.upper(): value for name, value in row.items()},
    )
    assert read_table(out).schema.types == [values.type for values in columns.values()]


def test_transform_receives_numpy_scalars_from_pandas_series(tmp_path):
    pd = pytest.importorskip("pandas")
    columns = {"ok": pd.Series([True, False], [5, 4]), "n": pd.Series([7, None], dtype="Int32")}
    out = write_shards(
        tmp_path,
        columns,
        transform=lambda row: {**row, "not": ~row["ok"], "half": row["n"] and row["n"].astype(float) / 2},
    )
    assert repr(list(Dataset(out))) == repr(
        [{"ok": True, "n": 7, "not": False, "half": 3.5}, {"ok": False, "n": None, "not": True, "half": None}]
    )
    assert read_table(out)["n"].type == pa.int32()


@pytest.mark.filterwarnings("ignore:Nanoseconds are truncated")
@pytest.mark.parametrize("open_", [Dataset, Stream])
def test_times_moved_between_fields_keep_their_units(tmp_path, open_):
    kinds = {"ns": pa.timestamp("ns"), "ms": pa.timestamp("ms", "UTC"), "s": pa.duration("s"), "clock": pa.time32("ms")}
    times = {name: pa.array([1001, 2002], kind) for name, kind in kinds.items()}
    source = write_parquet(
        tmp_path,
        meta=pa.StructArray.from_arrays(list(times.values()), list(times)),
        **{name + "_": v for name, v in times.items()},
    )

    def move_time_fields(row):
        meta = row.pop("meta")
        return {**meta, "nested": row, "changed": {**meta, "new": 1}}

    found = first_batch(write_shards(tmp_path, open_(source), transform=move_time_fields))
    del found["changed.new"]
    assert list(found.values()) == [(kind, [1001, 2002]) for kind in ("int64", "int64", "int64", "int32")] * 3


def test_durations_in_maps_and_nested_lists_round_trip(tmp_path):
    kind = pa.duration("s")
    source = write_parquet(
        tmp_path,
        map=pa.array([[("a", 5)], []], pa.map_(pa.string(), kind)),
        lists=pa.array([[[1], [2, 3]], []], pa.list_(pa.list_(kind))),
    )
    out = write_shards(tmp_path, source)
    write(tmp_path / "again", out, num_workers=0)
    assert first_batch(tmp_path / "again") == first_batch(out) == first_batch(source)
