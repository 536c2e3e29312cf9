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


def parquet(folder, **columns):
    pq.write_table(pa.table(columns), folder / "source.parquet")
    return folder / "source.parquet"


def lines(folder, rows):
    (folder / "source.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    return folder / "source.jsonl"


def written(folder, data, **options):
    write(folder / "out", data, **{"num_workers": 0, **options})
    return folder / "out"


def batch(path, **options):
    with Loader(path, 8, shuffle=False, as_="numpy", **options) as loader:
        return {
            name: (str(v.dtype), v.tolist()) if isinstance(v, np.ndarray) else v
            for name, v in next(iter(loader)).items()
        }


def arrow_of(out):
    return pa.concat_tables(pa.ipc.open_file(path).read_all() for path in sorted(out.glob("*.arrow")))


@pytest.mark.parametrize("transform", [None, dict])
def test_the_batches_of_a_file(tmp_path, transform):
    source = parquet(
        tmp_path,
        done=[True, False],
        mask=[[True], [False, True]],
        watched=pa.array([5, 6], pa.duration("s")),
        at=pa.array([1, 1001], pa.timestamp("ns")),
        messages=[[{"role": "user"}], [{"role": "tool"}]],
    )
    assert batch(written(tmp_path, source, transform=transform), pad={"mask": 0}) == {
        "done": ("bool", [True, False]),
        "mask": ("bool", [[True, False], [False, True]]),
        "watched": ("int64", [5, 6]),
        "at": ("int64", [1, 1001]),
        "messages.role": [["user"], ["tool"]],
    }


@pytest.mark.parametrize(
    ("rows", "version"), [([{"n": 1, "text": "a", "ids": [1, 2]}], 1), ([{"n": 1, "at": dt.date(2024, 1, 2)}], 2)]
)
def test_only_typed_columns_need_version_2(tmp_path, rows, version):
    assert json.loads((written(tmp_path, rows) / "index.json").read_text())["version"] == version


def test_lists_of_booleans_and_bytes_are_lists(tmp_path):
    out = written(tmp_path, [{"mask": np.ones(n, bool), "small": np.full(n, 7, np.uint8)} for n in (2, 1)])
    assert repr(Dataset(out)[0]) == repr({"mask": [True, True], "small": [7, 7]})
    assert batch(out, pad={"mask": 0, "small": 0}) == {
        "mask": ("uint8", [[1, 1], [1, 0]]),
        "small": ("uint8", [[7, 7], [7, 0]]),
    }


@pytest.mark.parametrize("first", [1, 200])
def test_an_optional_key(tmp_path, first):
    rows = [{"text": "a"}] * first + [{"text": "b", "tools": [{"name": "f"}]}] + [{"text": "c"}] * 100
    assert list(Dataset(written(tmp_path, rows, rows_per_shard=90))) == [{"tools": None, **row} for row in rows]


def test_series(tmp_path):
    pd = pytest.importorskip("pandas")
    columns = {"id": pd.Series([2**60 + 1, None], [7, 3], "Int64"), "text": pd.Series(["a", None], dtype="string")}
    assert list(Dataset(written(tmp_path, columns))) == [{"id": 2**60 + 1, "text": "a"}, {"id": None, "text": None}]


def test_class_names_in_lists(tmp_path):
    datasets = pytest.importorskip("datasets")
    features = datasets.Features({"tags": datasets.Sequence(datasets.ClassLabel(names=["O", "PLACE"]))})
    data = datasets.Dataset.from_dict({"tags": [[0, 1], [1]]}, features)
    assert Dataset(written(tmp_path, data, transform=dict)).categories == {"tags": ["O", "PLACE"]}


def test_fill_within_objects(tmp_path):
    source = lines(tmp_path, [{"meta": {"a": 1}}, {"meta": {"a": None}}, {"meta": None}])
    assert list(Dataset(written(tmp_path, source), fill=0)) == list(Dataset(source, fill=0))


def test_a_function_for_columns_gets_advice(tmp_path):
    with pytest.raises(TypeError, match="receives a list of rows"):
        written(
            tmp_path,
            lines(tmp_path, [{"text": "a"}]),
            transform=lambda columns: {"n": len(columns["text"])},
            batched=True,
        )


def test_only_what_arrow_lacks_is_json(tmp_path):
    rows = [{"price": Decimal(text), "even": Decimal("1.25")} for text in ("1.50", "2.5")]
    out = written(tmp_path, rows)
    assert repr(list(Dataset(out))) == repr(rows)
    table = arrow_of(out)
    assert table.column_names == ["price", "price.__exact__", "even"]
    assert table["price"].to_pylist() == [Decimal("1.5"), Decimal("2.5")]


def test_irregular_json_comes_back(tmp_path):
    values = [{"a": 1, "b": [1, "x"]}, {"b": None, "a": 2.5}, {}, {"a": {"deep": [[], [{}]]}}, None, {"c": 2**70}]
    rows = [{"n": n, "meta": values[n % 6] if n > 100 else {"a": n}} for n in range(200)]
    assert repr(list(Dataset(written(tmp_path, lines(tmp_path, rows), transform=dict, rows_per_shard=70)))) == repr(
        rows
    )


def in_place(row):
    row["meta"]["tags"].append("new")
    return row


def only_the_type(row):
    row["meta"]["score"] = float(row["meta"]["score"])
    return row


def swapped(row):
    return {**row, "left": row["right"], "right": row["left"]}


def reversed_in_place(row):
    row["ids"].reverse()
    return row


def twice(row):
    yield row
    row["ids"].append(9)
    yield row


class Earlier:
    """A stateful transform that appends to the previous row's `ids` list and returns it in the current row."""

    ids = None

    def __call__(self, row):
        before, self.ids = self.ids or [0], row["ids"]
        before.append(5)
        return {**row, "ids": before}


@pytest.mark.filterwarnings("ignore:.*is stateful")
@pytest.mark.parametrize("batched", [False, True])
@pytest.mark.parametrize("kind", ["parquet", "stream", "table"])
@pytest.mark.parametrize("change", [in_place, only_the_type, swapped, reversed_in_place, twice, Earlier])
def test_changes_are_stored(tmp_path, change, kind, batched):
    rows = [
        {"left": f"l{n}", "right": f"r{n}", "ids": [n, 1000 + n], "meta": {"score": n, "tags": ["a"]}}
        for n in range(70)
    ]

    def of_rows(function, rows):
        results = map(function, rows)
        return [copy.deepcopy(row) for result in results for row in ([result] if type(result) is dict else result)]

    want = of_rows(change() if change is Earlier else change, copy.deepcopy(rows))
    function = change() if change is Earlier else change
    table = pa.Table.from_pylist(rows)
    source = parquet(tmp_path, **table.to_pydict())
    data = {"parquet": source, "stream": Stream(source), "table": table}[kind]
    out = written(
        tmp_path, data, transform=(lambda rows: of_rows(function, rows)) if batched else function, batched=batched
    )
    assert repr(list(Dataset(out))) == repr(want)


def test_a_renamed_column_keeps_its_type(tmp_path):
    columns = {
        "small": pa.array([1, 2], pa.int8()),
        "ids": pa.array([[1], [2, 3]], pa.list_(pa.uint16())),
        "at": pa.array([1, 2], pa.timestamp("ms")),
    }
    out = written(
        tmp_path,
        parquet(tmp_path, **columns),
        transform=lambda row: {name.upper(): value for name, value in row.items()},
    )
    assert arrow_of(out).to_pydict() == {name.upper(): values.to_pylist() for name, values in columns.items()}
    assert arrow_of(out).schema.types == [values.type for values in columns.values()]


@pytest.mark.parametrize(
    ("bad", "message"),
    [("text", r"row 200: column .n. .*(text|string).*; \w+"), (object(), r"row 200: column .n.: .*object.*\. Convert")],
    ids=["clash", "object"],
)
def test_a_resume_goes_on_after_a_bad_value(tmp_path, bad, message):
    source = parquet(tmp_path, n=range(300), at=pa.array(range(300), pa.timestamp("s")))
    seen = []

    def transform(row):
        seen.append(row["n"])
        return {**row, "n": bad} if row["n"] == 200 and bad is not None else row

    with pytest.raises(ValueError, match=message):
        written(tmp_path, source, transform=transform, resume=True)
    bad = None
    seen.clear()
    assert list(Dataset(written(tmp_path, source, transform=transform, resume=True))) == list(Dataset(source))
    assert seen[-108:] == list(range(192, 300))


@pytest.mark.parametrize("more", [{}, {"meta": {"a": 1}}])
@pytest.mark.parametrize("transform", [None, dict])
def test_batches_lack_a_key_that_is_always_null(tmp_path, transform, more):
    source = lines(tmp_path, [{"x": 1, "never": None, **more}] * 2)
    out = written(tmp_path, source, transform=transform)
    assert list(Dataset(out)) == list(Dataset(source))
    assert batch(out) == batch(source)


def test_a_deep_copy_keeps_nanoseconds(tmp_path):
    source = parquet(tmp_path, at=pa.array([1001, 2002], pa.timestamp("ns")))
    assert batch(written(tmp_path, source, transform=copy.deepcopy)) == {"at": ("int64", [1001, 2002])}


def relabeled(rows):
    return [
        {"text": row["text"][: row["n"] % 4], "number": row["n"], "n": 7, "meta": row["meta"], "ids": list(row["ids"])}
        for row in rows
    ]


def some_in_place(rows):
    for row in rows[::3]:
        row["ids"].append(1)
        row["meta"] = None
    return rows


@pytest.mark.parametrize(
    "transform", [relabeled, some_in_place, lambda rows: [{**row, "new": 1} if len(rows) < 64 else row for row in rows]]
)
def test_marking_by_column_is_marking_by_row(tmp_path, monkeypatch, transform):
    meta = pa.array([{"at": n} if n % 5 else None for n in range(150)], pa.struct({"at": pa.timestamp("ms")}))
    ids = pa.array([[1] * (n % 3) for n in range(150)], pa.list_(pa.int16()))
    source = parquet(tmp_path, n=pa.array(range(200, 350), pa.int32()), text=["abc"] * 150, meta=meta, ids=ids)
    write(tmp_path / "columns", source, transform=transform, batched=True, num_workers=0)
    monkeypatch.setattr("shardfeed._transforms.copies.columns_of", lambda rows, kind: None)
    write(tmp_path / "rows", source, transform=transform, batched=True, num_workers=0)
    assert arrow_of(tmp_path / "columns").equals(arrow_of(tmp_path / "rows"), check_metadata=True)


@pytest.mark.parametrize("batched", [False, True])
def test_other_classes_lose_their_names(tmp_path, batched):
    features = json.dumps({"info": {"features": {"label": {"_type": "ClassLabel", "names": ["no", "yes"]}}}})
    table = pa.table({"label": [0, 1] * 40}, metadata={"huggingface": features})
    for name, change, classes in (
        ("same", lambda label: label, {"label": ["no", "yes"]}),
        ("flipped", lambda label: 1 - label, {}),
    ):

        def of_row(row, change=change):
            return {"label": change(row["label"])}

        write(
            tmp_path / name,
            table,
            transform=(lambda rows: list(map(of_row, rows))) if batched else of_row,
            batched=batched,
            num_workers=0,
        )
        assert Dataset(tmp_path / name).categories == classes


@pytest.mark.parametrize("batched", [False, True])
@pytest.mark.parametrize(
    "dropped",
    [[n % 8 for n in range(100)], [2.5, 1, 0, 2] * 25, [1, "a", True, 0] * 25, [["a"], []] * 50, "uint64", "int8"],
)
def test_new_values_take_no_type_of_a_dropped_column(tmp_path, dropped, batched):
    texts = ["x" * (n % 7) for n in range(100)]
    if isinstance(dropped, str):
        source = parquet(tmp_path, text=texts, other=pa.array([n % 8 for n in range(100)], dropped))
    else:
        source = lines(tmp_path, [{"text": text, "other": other} for text, other in zip(texts, dropped)])

    def of_row(row):
        return {"n": len(row["text"]), "signed": len(row["text"]) - 3, "ids": list(row["text"].encode())}

    out = written(
        tmp_path, source, transform=(lambda rows: list(map(of_row, rows))) if batched else of_row, batched=batched
    )
    assert [kind for kind, _ in batch(out, pad={"ids": 0}).values()] == ["int64"] * 3
    assert repr(list(Dataset(out))) == repr([of_row({"text": text}) for text in texts])


def test_renamed_columns_with_equal_values(tmp_path):
    columns = {
        "a": pa.array([1, 2], pa.int8()),
        "b": pa.array([1, 3], pa.int16()),
        "c": pa.array([True, False]),
        "d": pa.array([True, True]),
    }
    out = written(
        tmp_path,
        parquet(tmp_path, **columns),
        transform=lambda row: {name.upper(): value for name, value in row.items()},
    )
    assert arrow_of(out).schema.types == [values.type for values in columns.values()]


def test_a_transform_gets_the_scalars_of_a_series(tmp_path):
    pd = pytest.importorskip("pandas")
    columns = {"ok": pd.Series([True, False], [5, 4]), "n": pd.Series([7, None], dtype="Int32")}
    out = written(
        tmp_path,
        columns,
        transform=lambda row: {**row, "not": ~row["ok"], "half": row["n"] and row["n"].astype(float) / 2},
    )
    assert repr(list(Dataset(out))) == repr(
        [{"ok": True, "n": 7, "not": False, "half": 3.5}, {"ok": False, "n": None, "not": True, "half": None}]
    )
    assert arrow_of(out)["n"].type == pa.int32()


@pytest.mark.filterwarnings("ignore:Nanoseconds are truncated")
@pytest.mark.parametrize("open_", [Dataset, Stream])
def test_moved_times_keep_their_units(tmp_path, open_):
    kinds = {"ns": pa.timestamp("ns"), "ms": pa.timestamp("ms", "UTC"), "s": pa.duration("s"), "clock": pa.time32("ms")}
    times = {name: pa.array([1001, 2002], kind) for name, kind in kinds.items()}
    source = parquet(
        tmp_path,
        meta=pa.StructArray.from_arrays(list(times.values()), list(times)),
        **{name + "_": v for name, v in times.items()},
    )

    def moved(row):
        meta = row.pop("meta")
        return {**meta, "nested": row, "changed": {**meta, "new": 1}}

    found = batch(written(tmp_path, open_(source), transform=moved))
    del found["changed.new"]
    assert list(found.values()) == [(kind, [1001, 2002]) for kind in ("int64", "int64", "int64", "int32")] * 3


def test_durations_within_json_keep_their_form(tmp_path):
    kind = pa.duration("s")
    source = parquet(
        tmp_path,
        map=pa.array([[("a", 5)], []], pa.map_(pa.string(), kind)),
        lists=pa.array([[[1], [2, 3]], []], pa.list_(pa.list_(kind))),
    )
    out = written(tmp_path, source)
    write(tmp_path / "again", out, num_workers=0)
    assert batch(tmp_path / "again") == batch(out) == batch(source)
