"""Tests of column types, nulls, matrices and categories in files written by other libraries."""

import datetime
import decimal

import pytest

import shardfeed
from shardfeed import Dataset, Loader

pa, pd, pl = (pytest.importorskip(name) for name in ("pyarrow", "pandas", "polars"))
feather, parquet = (pytest.importorskip(f"pyarrow.{name}") for name in ("feather", "parquet"))
pytestmark = pytest.mark.filterwarnings("error::UserWarning")

SAVE = {
    "parquet": pd.DataFrame.to_parquet,
    "feather": pd.DataFrame.to_feather,
    "arrow": lambda frame, to: frame.to_feather(to, compression="uncompressed"),
    "csv": pd.DataFrame.to_csv,
    "jsonl": lambda frame, to: frame.to_json(to, orient="records", lines=True),
    "shards": lambda frame, to: shardfeed.write(to, frame),
}


@pytest.fixture(autouse=True)
def folder(tmp_path, tmp_path_factory, monkeypatch):
    """Run each test in an empty working directory, with an empty cache."""
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path_factory.mktemp("cache")))
    monkeypatch.chdir(tmp_path)


def read_columns(path=".", **options):
    (batch,) = Loader(path, batch_size=1000, shuffle=False, as_="numpy", **options)
    return {name: values if isinstance(values, list) else values.tolist() for name, values in batch.items()}


def write_parquet_files(*columns, **options):
    """Write one Parquet file per positional argument, with its values in column "v"."""
    for i, column in enumerate(columns):
        parquet.write_table(pa.table({"id": [i] * len(column), "v": column}), f"{i}.parquet", **options)


@pytest.mark.parametrize("ending", SAVE)
def test_matrix_encodes_categories_and_omits_pandas_index(ending):
    SAVE[ending](
        pd.DataFrame({"city": ["Rome", "Bern", "Oslo"], "a": 0.5, "y": [10, 9, 10]}, [7, 2, 3]), f"train.{ending}"
    )
    SAVE[ending](pd.DataFrame({"city": ["Rome", "Agra"], "a": 1.5, "y": 10}, [4, 1]), f"val.{ending}")
    options = dict(columns=["y"], matrices={"x": None}, types={"city": "category", "y": "category"})
    assert read_columns(f"train.{ending}", **options) == {"y": [1, 0, 1], "x": [[2, 0.5], [0, 0.5], [1, 0.5]]}
    with pytest.warns(UserWarning, match="Agra"):
        val = Dataset(f"val.{ending}", **options)
    assert val.categories == {"city": ["Bern", "Oslo", "Rome", "Agra"], "y": ["9", "10"]}
    assert (val.classes, val[0]["y"], val[0]["x"].tolist()) == (["9", "10"], 1, [2, 1.5])


@pytest.mark.parametrize("ending", ["parquet", "csv"])
def test_nulls_in_categorical_column_use_the_fill_value(ending):
    SAVE[ending](pd.DataFrame({"v": ["low", None, "high"]}), f"a.{ending}")
    assert read_columns(types={"v": ["low", "high"]}, fill=-1)["v"] == [0, -1, 1]
    assert read_columns(types={"v": "category"}, fill={"v": "none"})["v"] == [1, 2, 0]


@pytest.mark.parametrize("ending", ["parquet", "arrow", "shards"])
def test_named_pandas_index_is_excluded_from_feature_matrix(ending):
    SAVE[ending](pd.DataFrame({"key": [5, 1, 2], "a": [1, 2, 3]}).set_index("key"), f"a.{ending}")
    assert read_columns(f"a.{ending}", matrices={"x": None}) == {"x": [[1], [2], [3]]}


def test_nulls_in_batches_raise_unless_fill_is_set():
    table = pa.table(
        {"a": [1, None, 2], "b": [None, 0.5, 0.5], "t": ["x", "", None], "y": pa.array([0, 1, 1], pa.uint8())}
    )
    parquet.write_table(table, "a.parquet")
    with pytest.raises(ValueError, match=r'missing in "a" \(1\), "b" \(1\), "t" \(1\).*fill'):
        read_columns()
    assert read_columns(fill=-1) == {"a": [1, -1, 2], "b": [-1, 0.5, 0.5], "t": ["x", "", ""], "y": [0, 1, 1]}
    assert Dataset(".", fill={"*": 0, "t": "?"}).column("t") == ["x", "", "?"]
    medians = table.to_pandas().median(numeric_only=True)
    with pytest.warns(UserWarning, match="converted to float64"):
        assert read_columns(columns=["a"], fill=medians) == {"a": [1, 1.5, 2]}
    with pytest.warns(UserWarning, match="converted to float64"):
        assert Dataset(".", fill=medians).column("a").tolist() == [1, 1.5, 2]


@pytest.mark.parametrize(
    "options, message",
    [
        (dict(pad={"v": 2**24 + 1}), "pad: .* rounds"),
        (dict(fill={"v": 1e-60}), "fill: .* rounds"),
        (dict(types={"id": "float64"}), "types has no effect"),
        (dict(types={"other": "category"}), "types has no effect"),
    ],
)
def test_lossy_or_ineffective_options_warn(options, message):
    write_parquet_files(pa.array([[1]], pa.list_(pa.float32())))
    with pytest.warns(UserWarning, match=message):
        read_columns(**{"pad": {"v": 0.1}, **options})


@pytest.mark.parametrize(
    "first, second",
    [([1], pa.array([2**64 - 1], pa.uint64())), ([2**63 - 1], pa.array([-2.0])), ([3], pa.array([0.5]))],
)
def test_numeric_type_promotion_across_files_is_lossless(first, second):
    write_parquet_files(first, second)
    assert read_columns()["v"] == first + second.to_pylist()


def test_rounding_an_integer_fails_only_if_the_column_is_read():
    write_parquet_files([2**53 + 1], [0.5])
    assert read_columns(columns=["id"])["id"][0] == 0
    with pytest.raises(ValueError, match='"v".*would be rounded'):
        read_columns()


def test_precision_loss_warns_only_if_the_column_is_read():
    write_parquet_files([decimal.Decimal("0.12345678901234567891")])
    assert read_columns(columns=["id"])["id"][0] == 0
    with pytest.warns(UserWarning, match='"v".*rounded'):
        read_columns()


def test_spark_timestamps_outside_nanosecond_range_are_read():
    times = [datetime.datetime(2000, 1, 1), None, datetime.datetime.max, datetime.datetime.min]
    write_parquet_files(times[:2], times[2:], use_deprecated_int96_timestamps=True, store_schema=False)
    with pytest.warns(UserWarning, match="1µs"):
        assert read_columns(fill=0)["v"] == pa.array(times).cast("int64").fill_null(0).to_pylist()
    assert Dataset(".").column("v") == times


def test_dataset_warns_when_truncating_nanoseconds():
    write_parquet_files(pa.array([1001], pa.duration("ns")))
    with pytest.warns(UserWarning, match="Nanoseconds"):
        assert Dataset(".")[0]["v"] == datetime.timedelta(microseconds=1)


@pytest.mark.parametrize("lists", [[[[1, 2]], [[3]]], [[], [[]]]])
def test_inner_list_lengths_may_differ_between_row_groups(lists):
    write_parquet_files(pa.array(lists, pa.list_(pa.list_(pa.int8()))), row_group_size=1)
    assert read_columns()["v"] == lists


def test_column_method_truncates_nested_lists_to_max_length():
    write_parquet_files([{"ids": [1, 2, 3]}])
    assert Dataset(".", max_length=2).column("v") == [{"ids": [1, 2]}]


@pytest.mark.parametrize("write", [parquet.write_table, feather.write_feather])
def test_conflicting_columns_raise_only_if_selected(write):
    for i, clash in enumerate([1, "a"]):
        small = pa.array([1], pa.decimal32(3, 0))
        write(
            pa.table([[1], ["b"], [clash], small, [i]], names=["twice", "twice", "clash", "small", "id"]), f"{i}.data"
        )
    assert read_columns(columns=["id"]) == {"id": [0, 1]}
    for name in "twice", "clash":
        with pytest.raises(ValueError, match=f'.data.*"{name}"'):
            read_columns(columns=[name])


def test_unselected_union_column_in_arrow_v4_file_is_skipped():
    table = pa.table({"u": pa.UnionArray.from_sparse(pa.array([0], pa.int8()), [pa.array([5])]), "id": [7]})
    with pa.ipc.new_file(
        "a.arrow", table.schema, options=pa.ipc.IpcWriteOptions(metadata_version=pa.ipc.MetadataVersion.V4)
    ) as file:
        file.write_table(table)
    assert read_columns(columns=["id"]) == {"id": [7]}


def test_reads_polars_enum_categorical_and_int128():
    values = {"e": ["y" * 20, "x"], "c": ["a", "b"], "wide": [-(2**62) - 1, 1]}
    pl.DataFrame(values, {"e": pl.Enum(values["e"]), "c": pl.Categorical, "wide": pl.Int128}).write_ipc("a.arrow")
    assert read_columns() == values
    assert Dataset(".")[1] == {"e": "x", "c": "b", "wide": 1}


def test_reads_duckdb_specific_types_and_intervals():
    query = "select 9007199254740993::decimal(38) d, 5::hugeint h, 'a'::enum('a') e, null n, uuid() u, interval 3 day i"
    pytest.importorskip("duckdb").sql(query).write_parquet("a.parquet")
    want = parquet.read_table("a.parquet").to_pydict()
    assert read_columns(fill=0) == {**want, "n": [0], "u": [want["u"][0].bytes]}
    feather.write_feather(pa.table({"i": pa.array([(1, 2, 3)], pa.month_day_nano_interval())}), "a.arrow")
    assert Dataset("a.arrow")[0] == {"i": {"months": 1, "days": 2, "nanoseconds": 3}}


@pytest.mark.parametrize("names", [["s"], ["s", "chat", "a.b"]])
def test_write_preserves_nested_columns(names):
    chats = [[{"role": "user", "n": 1}, {"role": "bot", "n": 2}], [], None]
    table = pa.table({"s": [{"x": 1, "in": {"t": "a"}}] * 3, "chat": chats, "a.b": [1, 2, 3]}).select(names)
    shardfeed.write("out", table)
    assert list(Dataset("out", max_length=1 if "chat" in names else None)) == table.to_pylist()
    assert Dataset("out").column("s") == table["s"].to_pylist()
    assert Dataset("out", columns=["s.x"])[0] == {"s.x": 1}
    assert read_columns("out", columns=["s.in.t"]) == {"s.in.t": ["a"] * 3}


def test_reads_lists_of_dictionary_encoded_timestamps():
    times = pa.array([5, 5], pa.timestamp("s")).dictionary_encode()
    feather.write_feather(pa.table({"v": pa.ListArray.from_arrays([0, 2], times)}), "a.arrow")
    assert read_columns(pad={"v": 0}) == {"v": [[5, 5]]}
