"""Tests of the column without a name that pandas writes for its index, and that Polars and pyarrow then keep."""

import pytest

from shardfeed import Dataset, Loader, Stream, write

pa, pd, pl = (pytest.importorskip(name) for name in ("pyarrow", "pandas", "polars"))
csv, feather, parquet = (pytest.importorskip(f"pyarrow.{name}") for name in ("csv", "feather", "parquet"))

CONVERTERS = {
    "pandas.csv": lambda source, to: source.copy(to),
    "polars.parquet": lambda source, to: pl.read_csv(source).write_parquet(to),
    "polars.arrow": lambda source, to: pl.read_csv(source).write_ipc(to),
    "pyarrow.arrow": lambda source, to: feather.write_feather(csv.read_csv(source), to, "uncompressed"),
    "compressed.arrow": lambda source, to: feather.write_feather(csv.read_csv(source), to, "zstd"),
    "without_schema.parquet": lambda source, to: parquet.write_table(csv.read_csv(source), to, store_schema=False),
    "written_from_memory": lambda source, to: write(to, pl.read_csv(source)),
}


def first_batch(data):
    with Loader(data, 2, shuffle=False, as_="numpy") as loader:
        return {name: values.tolist() for name, values in next(iter(loader)).items()}


@pytest.mark.parametrize("converter", CONVERTERS)
@pytest.mark.parametrize("feature, index", [("a", "f0"), ("f0", "Unnamed: 0")])
def test_unnamed_index_is_read_as_in_csv(tmp_path, converter, feature, index):
    source, path = tmp_path / "source.csv", tmp_path / converter
    pd.DataFrame({feature: [10, 11], "y": [20, 21]}).to_csv(source)
    CONVERTERS[converter](source, path)

    columns = {index: [0, 1], feature: [10, 11], "y": [20, 21]}
    assert first_batch(Dataset(path)) == first_batch(Stream(path)) == columns
    assert Dataset(path)[1] == {index: 1, feature: 11, "y": 21}
    assert first_batch(Dataset(path, columns=[feature])) == {feature: [10, 11]}
    assert first_batch(Dataset(path, columns=["y"], matrices={"x": None})) == {"y": [20, 21], "x": [[10], [11]]}


@pytest.mark.parametrize("converter", ["pandas.csv", "pyarrow.arrow", "without_schema.parquet"])
def test_matrix_omits_all_levels_of_an_index(tmp_path, converter):
    pd.DataFrame({"a": [10, 11]}, index=[[1, 2], [3, 4]]).to_csv(tmp_path / "source.csv")
    CONVERTERS[converter](tmp_path / "source.csv", tmp_path / converter)
    assert first_batch(Dataset(tmp_path / converter, matrices={"x": None})) == {"x": [[10], [11]]}


def test_matrix_omits_an_index_with_an_empty_json_key(tmp_path):
    pd.DataFrame({"a": [10, 11]}).to_csv(tmp_path / "source.csv")
    pl.read_csv(tmp_path / "source.csv").write_ndjson(tmp_path / "a.jsonl")
    assert first_batch(Dataset(tmp_path / "a.jsonl", matrices={"x": None})) == {"x": [[10], [11]]}


def test_unnamed_struct_in_memory_mapped_file(tmp_path):
    feather.write_feather(pa.table({"a": [1], "": [{"p": 2}]}), tmp_path / "a.arrow", "uncompressed")
    assert Dataset(tmp_path / "a.arrow")[0] == {"a": 1, "f1": {"p": 2}}


@pytest.mark.parametrize("name", ["a.arrow", "a.parquet"])
def test_unnamed_column_keeps_its_type_and_is_no_index_in_the_middle(tmp_path, name):
    table = pa.table({"a": [1, 2], "": pa.array([[3, 4], [5, 6]], pa.list_(pa.int64(), 2))})
    if name == "a.arrow":
        feather.write_feather(table, tmp_path / name, "uncompressed")
    else:
        parquet.write_table(table, tmp_path / name)
    assert list(Dataset(tmp_path / name)[1]["f1"]) == [5, 6]
    assert first_batch(Dataset(tmp_path / name, matrices={"x": None})) == {"x": [[1, 3, 4], [2, 5, 6]]}
